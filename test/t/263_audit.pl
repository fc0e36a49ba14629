# What destroys messages leaves a line in the server's log, with role and queue; routine calls leave none.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('main', no_extension => 1);
my $session = background($node);

# What the server logs for these statements.
sub logged
{
	my $from = -s $node->logfile;

	$session->query($_[0]);
	return join("\n", slurp_file($node->logfile, $from) =~ /(?:LOG:  queen: (?=role)|(?=ERROR:|STATEMENT:))(.*)/g);
}

sub line { return qq{role "ops" $_[0] in database "postgres"} . ($_[1] // '') }

$session->query('CREATE EXTENSION queen; CREATE ROLE ops SUPERUSER LOGIN');
$session->query("\\c - ops\nSET client_min_messages = error");
is(logged(q{
	SELECT queen.declare_queue('w', 'work', '{"message_ttl": "1 h"}'), queen.subscribe('l', 'g'), queen.subscribe('l', 'h');
	SELECT queen.enqueue('w', to_jsonb(n)), queen.push('l', to_jsonb(n)), queen.schedule('l', 't' || n, '1', delay => '1 h') FROM generate_series(1, 9) n;
	SELECT queen.complete(message_id, receipt) FROM queen.dequeue('w');
	SELECT queen.fail(message_id, receipt) FROM queen.dequeue('w', 4);
	SELECT queen.cancel_job('w', queen.enqueue('w', '0')), queen.cancel('l', 't1'), queen.cancel_prefix('l', 't2');
	SELECT count(*) FROM queen.pop('l', 'g', auto_ack => true);
	SELECT queen.seek('l', 'g', 0), queen.configure('w', '{"message_ttl": "2 h", "keep_finished": "1 h", "on_expiry": "dead"}'), queen.delete_dead('l', before => 'infinity'), queen.drop_queue('none');
	CREATE TABLE mine (); TRUNCATE mine}), '', 'routine calls, and those that destroy nothing');
is(logged("BEGIN; SELECT queen.drop_queue('w'); ROLLBACK"), '', 'a rollback');
is(logged("BEGIN; SELECT queen.skip('l', 'g', 'Default'); SAVEPOINT a; SAVEPOINT b; SELECT queen.drop_queue('w'); RELEASE b; ROLLBACK TO a; COMMIT"),
	line('skipped messages for consumer group "g" of queue "l"', ', count 1'), 'skip, beside a savepoint that is rolled back');

foreach my $case (
	[ "SELECT queen.delete_dead('w', containing => message) FROM (SELECT * FROM queen.search_dead('w') LIMIT 3) d", 'deleted dead letters of queue "w"', ', count 3' ],
	[ "SELECT queen.delete_dead('w', before => now())", 'deleted dead letters of queue "w"', ', count 1' ],
	[ "SELECT queen.cancel_jobs('w', state => 'ready')", 'cancelled jobs of queue "w"', ', count 4' ],
	[ "SELECT queen.cancel_prefix('l', 't')", 'cancelled timers of queue "l"', ', count 7' ],
	[ "SELECT queen.seek_to_end('l', 'g')", 'moved consumer group "g" past messages of queue "l"' ],
	[ "SELECT queen.seek('l', 'h', 3, 'Default')", 'moved consumer group "h" past messages of queue "l"' ],
	[ "SELECT queen.unsubscribe(queen.optional(NULL), 'h')", 'removed consumer group "h" of queue "l"' ],
	[ q{SELECT queen.configure('l', '{}'), queen.configure('l', '{"retention": "1 h"}')}, 'lowered retention to 01:00:00 for queue "l"' ],
	[ q{SELECT queen.configure('w', '{"keep_finished": null}')}, 'lowered keep_finished to 00:00:00 for queue "w"' ],
	[ q{SELECT queen.configure('w', '{"on_expiry": "delete"}')}, 'stopped keeping expired jobs of queue "w"' ],
	[ "SELECT queen.purge_queue('w')", 'purged queue "w"' ],
	[ "SELECT queen.drop_queue('w')", 'dropped queue "w"' ],
	[ 'TRUNCATE queen.dead_letters', 'truncated table "queen.dead_letters" of all queues' ])
{
	is(logged($case->[0]), line(@$case[ 1, 2 ]), $case->[1]);
}
is(logged("CALL queen.erase('l', containing => '5')"), line('began to erase messages of queue "l"') . "\n" . line('erased messages of queue "l"', ', count 1'),
	'an erasure, without its criteria');

my $tenant = '00000000-0000-0000-0000-000000000007';
is(logged(qq{
	CREATE ROLE "a\tb" SUPERUSER; SET ROLE "a\tb"; SET queen.tenant = '$tenant';
	SELECT queen.enqueue('x" %s', '1'), queen.drop_queue('x" %s'); RESET ROLE; RESET queen.tenant}),
	qq{role "a\\tb" dropped queue "x\\" %s" in database "postgres", tenant $tenant, logged in as "ops"}, 'names are escaped; tenant and login are named');
is(logged('DROP EXTENSION queen'), line('dropped extension "queen" with all its messages'), 'DROP EXTENSION');
$session->quit;

check_log($node);
done_testing();
