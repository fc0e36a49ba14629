# A session remembers where it has seen the row of a queue or job. Others may put another row there, or cut the page off.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(cleanup));    # the test runs it by hand

my $node = new_node('row_places', settings => "autovacuum = off\n");
my $session = background($node);

sub sql { return $node->safe_psql('postgres', $_[0]) }
sub send_to { $session->query_safe("SELECT queen.enqueue('$_[0]', '1')") foreach 1 .. 2 }
sub jobs_of { return sql("SELECT count(*) FROM queen.list_jobs('$_[0]')") }

sub start_over
{
	sql('SELECT queen.drop_queue(queue) FROM queen.describe_queues(); DELETE FROM queen.messages');
	wait_until(sub { sql(q{CALL queen.maintain(); VACUUM (TRUNCATE, INDEX_CLEANUP ON) queen.queues, queen.messages; SELECT pg_relation_size('queen.queues') + pg_relation_size('queen.messages')}) == 0 },
		'the tables to be truncated');
}

send_to('mail');
my $receipt = $session->query_safe(q{SELECT format('%L, %L', message_id, receipt) FROM queen.dequeue('mail', 1, '1 h')});

$session->query_safe("BEGIN; SELECT queen.complete($receipt); ROLLBACK");
start_over();
is($session->query_safe("SELECT queen.requeue($receipt)"), 'f', "a job's page has been cut off");
send_to('mail');
is(jobs_of('mail'), 2, "a queue's page has been cut off");

start_over();
sql(q{SELECT queen.create_queue('other', 'work')});
send_to('mail');
is(jobs_of('other'), 0, 'another queue has taken its place');

$session->query_safe(q{SET queen.tenant = '00000000-0000-0000-0000-000000000001'});
send_to('mail');
is(jobs_of('mail'), 2, 'another tenant has a queue of the same name');

$session->quit;
check_log($node);
done_testing();
