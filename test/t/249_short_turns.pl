# Workers that leave as soon as they may: nothing restarts them in vain, and making way is no failure.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(cleanup collector));    # it turns the collector on at a chosen point

my $node = new_node('short', settings => "queen.sleep_after = 0\nqueen.wake_interval = 300ms\nqueen.max_workers = 2\nautovacuum = off\n");
my $sql = sub { $node->safe_psql($_[1] // 'postgres', $_[0]) };
my $set = sub { $sql->("ALTER SYSTEM SET $_[0]; SELECT pg_reload_conf()") };
my $workers = q{queen.pg_stat_queen_workers WHERE worker <> 'launcher'};
my $sleeps = "SELECT count(pid) = 0 AND min(next_start) > now() + '1 s' FROM $workers";

$sql->('CREATE DATABASE other TEMPLATE postgres STRATEGY file_copy');

# more queues than one step looks at
$sql->(q{SELECT queen.create_queue('n' || i, 'work', '{"notify": true}') FROM generate_series(1, 310) i});

my $listener = background($node);

$listener->query_safe('LISTEN ' . $sql->(q{SELECT queen.notify_channel('n310')}) . q{; SELECT queen.enqueue('n310', '1')});
wait_for_sql($node, $sleeps, 'the workers to sleep');
$listener->query('SELECT 1');
$set->(q{queen.partition_expiry = '8 d'});
ok(eval { wait_until(sub { $listener->query('SELECT 1') =~ /Asynchronous notification/ }, 'a notification') }, 'a short visit gets to the last queue');
ok($node->poll_query_until('postgres', $sleeps), 'and leaves no notifications to a successor');
$listener->quit;
$set->($_) foreach 'queen.wake_interval = 5', 'queen.collect_interval = 1';

my $locker = background($node, database => 'other');

$locker->query_safe(q{SELECT queen.enqueue('q', '1'); BEGIN; LOCK queen.messages});
wait_for_sql($node, q{SELECT count(*) > 0 FROM pg_stat_activity WHERE query = 'queen keeper: state' AND wait_event_type = 'Lock'}, 'a collection to wait');
$sql->(q{SELECT queen.enqueue('later', '1', delay => '10 ms')});
wait_for_sql($node, 'SELECT count(*) = 0 FROM queen.log_timers', 'the timer');
$locker->quit;
is($sql->('SELECT failures FROM queen.pg_stat_queen_collector', 'other'), 0, 'a collection that makes way has not failed');
unlike(slurp_file($node->logfile), qr/ERROR:  canceling/, 'and logs no error');

$set->("queen.databases = 'other'");
wait_for_sql($node, "SELECT count(*) = 0 FROM $workers AND database = 'postgres'", 'the workers to leave');
foreach my $case ([ 'wait', "'wait'" ], [ 'wait_any', "'{wait_any}'" ])
{
	my ($call, $queues) = @$case;

	$sql->("SELECT queen.push('$call', '1'); SELECT queen.pop('$call', lease_time => '1 s')");
	is($node->psql('postgres', "SET queen.wait_poll_interval = '1 h'; SET statement_timeout = '${PostgreSQL::Test::Utils::timeout_default}s'; CALL queen.$call($queues, timeout => '1 h')"),
		0, "without a pulse, $call notices the end of a lease");
}

check_log($node);
done_testing();
