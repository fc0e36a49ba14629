# Trouble of the server holds a handler, uses no attempt, and shows as a problem.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use File::Copy;
use Handlers;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = handlers_node('handler_trouble');
my $library = PostgreSQL::Test::Utils::tempdir_short() . '/version.so';
my ($libraries) = run_command([ 'pg_config', '--pkglibdir' ]);

sub problem { return "SELECT detail FROM queen.list_problems('$_[0]') WHERE code = 'handler_blocked'" }
sub once { return $_[0] =~ /^log/ ? '"max_deliveries": 1' : '"max_delivery_attempts": 1' }

sub held
{
	my ($queue) = @_;

	return wait_until(sub { sql(problem($queue)) || sql("SELECT 'dead: ' || min(error) FROM queen.search_dead('$queue')") }, 'a problem');
}

sql(q{CREATE TABLE trouble (code text); GRANT ALL ON trouble TO app;
	CREATE FUNCTION suffer() RETURNS void LANGUAGE plpgsql AS $$
	DECLARE code text = (TABLE trouble);
	BEGIN IF code IS NOT NULL THEN RAISE 'trouble %', code USING ERRCODE = code; END IF; END $$});
declare('healthy');

foreach my $case ([qw(log_disk 53100)], [qw(disk 53100)], [qw(io 58030)])
{
	my ($queue, $code) = @$case;

	declare($queue, function => 'act(jsonb[])', queue => once($queue));
	sql("INSERT INTO trouble VALUES ('$code')");
	send_to($queue, map { qq{$_, "see": "suffer()"} } 1 .. 3);
	like(held($queue), qr/messages wait, because of trouble in the server: trouble $code/, "$queue: a problem names the error");
	sql('DELETE FROM trouble');
	is(join(' ', $queue =~ /^log/ ? await_effects($queue, 3) : sort split ' ', await_effects($queue, 3)), '1= 2= 3=', "$queue: afterwards all go through");
	ok(await('NOT EXISTS (' . problem($queue) . ')'), "$queue: the problem ends");
}

copy("$libraries/pgstattuple.so", $library) or die $!;
sql("CREATE FUNCTION pages(regclass) RETURNS bigint LANGUAGE C AS '$library', 'pg_relpagesbyid_v1_5'");
declare('library', queue => once('library'));
rename($library, "$library.away") or die $!;
append_to_file($library, 'half unpacked');
send_to('library', q{1, "do": "SELECT pages('trouble')"});
like(held('library'), qr/could not load library/, 'so does a library that cannot be loaded');
send_to('healthy', 1);
is(await_effects('healthy', 1), 1, 'the other handlers of the role go on');
rename("$library.away", $library) or die $!;
is(await_effects('library', 1), 1, 'and it has used no attempt');

copy($library, "$library.secret") or die $!;
sql("CREATE FUNCTION secret(regclass) RETURNS bigint LANGUAGE C AS '$library.secret', 'pg_relpagesbyid_v1_5'; CREATE TABLE sealed (); GRANT ALL ON sealed TO app");
foreach my $case ([ unreadable => "$library.secret", "SELECT secret('trouble')" ],
	[ unwritable => $node->data_dir . '/' . sql(q{SELECT pg_relation_filepath('sealed')}), 'INSERT INTO sealed DEFAULT VALUES' ])
{
	my ($queue, $file, $statement) = @$case;

	declare($queue, queue => once($queue));
	sql('CHECKPOINT');
	chmod(0, $file) or die $!;
	send_to($queue, qq{1, "do": "$statement"});
	like(held($queue), qr/trouble in the server: .*Permission denied/, "so does an $queue file");
	chmod(0600, $file) or die $!;
	is(await_effects($queue, 1), 1, "$queue: it has used no attempt");
}

foreach my $queue (qw(memory log_memory))
{
	declare($queue, function => 'act(jsonb[])', queue => once($queue));
	sql(q{TRUNCATE trouble; INSERT INTO trouble VALUES ('53200')});
	sql(sprintf q{SELECT queen.%s('%s', jsonb_build_object('queue', '%2$s', 'n', n, 'do', CASE n WHEN 2 THEN 'SELECT suffer()' ELSE 'SELECT' END)%s) FROM generate_series(1, 4) n},
		$queue =~ /^log/ ? ('push', $queue, ', n::text') : ('enqueue', $queue, ''));
	like(held($queue), qr/trouble 53200/, "$queue: so does a lack of memory");
	is(join(' ', sort split ' ', await_effects($queue, 3)), '1 3 4', "$queue: the message that may cause it lets the others pass");
	wait_until(sub { send_to($queue, 5); sql("SELECT count(*) FROM queen.search_dead('$queue')") }, 'a dead letter');
	like(dead($queue), qr/^2\|1\|trouble 53200/, "$queue: if only it keeps failing, that is its own fault");
}

declare('many', queue => once('many'));
send_to('many', (map { qq{$_, "see": "suffer()"} } 1 .. 20), 21);
is(await_effects('many', 1), 21, 'a job passes many that may cause trouble');
sql(q{SELECT queen.drop_queue('many')});

sql('GRANT EXECUTE ON FUNCTION pg_read_file(text) TO app');
declare('file', queue => once('file'));
send_to('file', q{1, "see": "pg_read_file('missing')"});
like(dead('file'), qr/^1\|1\|could not open file/, 'a missing file that a message names is its own fault');

sql(q{ALTER SYSTEM SET queen.handlers = off; UPDATE trouble SET code = '53100'});
$node->restart;
send_to('disk', '4, "see": "suffer()"');
like(error_as('app', q{CALL queen.run_handlers('disk')}), qr/WARNING:  53100: .* is held up by trouble in the server/, 'run_handlers warns, and returns');
sql(q{DELETE FROM trouble; SELECT queen.run_job('disk', message_id) FROM queen.list_jobs('disk')});
is(sql_as('app', q{CALL queen.run_handlers('disk')}), '1|0', 'it has used no attempt either');
check_log($node);

done_testing();
