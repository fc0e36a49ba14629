# Limits of the collector: many databases, a wall clock that is set back, and jobs that are hidden for weeks.
# tier: long
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(sleep));    # it counts the runs of one keeper
turn_off(qw(collector));    # the test runs it by hand

my $node = with_clock(sub { new_node('collector_bounds', settings => clock_settings() . "queen.databases = 'postgres'\nautovacuum = off\n") });
my $sql = sub { my ($what, $db) = @_; return $node->safe_psql($db // 'postgres', $what) };
my $set = sub { $sql->("ALTER SYSTEM SET $_[0]"); $sql->('SELECT pg_reload_conf()') };
my $record = 'queen.pg_stat_queen_collector';

# ---- many databases ----

my $in_each = sub { my ($what, @numbers) = @_; return $sql->(join('', map { "\\connect d$_\n\\set n $_\n$what;\n" } @numbers)) };
my $add = q{SELECT FROM generate_series(1, 1 + :n % 3), queen.subscribe(:n || '_' || gen_random_uuid() || generate_series, 'g' || :n); SELECT FROM queen.collect()};
my $is_own = q{SELECT ARRAY(SELECT queue FROM queen.pg_stat_queen_groups WHERE consumer_group = 'g' || :n ORDER BY 1) =
	(SELECT array_agg(name::text ORDER BY name) FROM queen.queues)};

$sql->('CREATE DATABASE base');
$sql->('CREATE EXTENSION queen', 'base');
$sql->(join('', map { "CREATE DATABASE d$_ TEMPLATE base STRATEGY file_copy;\n" } 1 .. 70));
$in_each->($add, 1 .. 70);
is($in_each->($is_own, 1 .. 70), join("\n", ('t') x 70), 'each of 70 databases has the statistics of its queues');
$in_each->($add, 1, 30, 70);
$in_each->('DROP EXTENSION queen; CREATE EXTENSION queen; SELECT queen.collect()', 2, 66);
$in_each->($add, 66, 2);
is($in_each->($is_own, 1 .. 70), join("\n", ('t') x 70), '... also after others have gained and lost some');
$set->("queen.collect_interval = '1 s'");
my $task = q{queen.pg_stat_queen_workers WHERE worker = 'keeper' AND task = 'state' AND database = current_database()};
wait_for_sql($node, "SELECT collected_at IS NOT NULL FROM $record", 'a collection');

# ---- the clock is set back by an hour ----

set_clock(-3600);
my ($attempts, $set_at) = split /\|/, $sql->("SELECT attempts, clock_timestamp() FROM $record");
wait_for_sql($node, "SELECT attempts >= $attempts + 2 FROM $record", 'two collections');
pass('where the clock is set back, collections go on');
is($sql->("SELECT collected_at BETWEEN '$set_at' AND clock_timestamp() FROM $record"), 't', 'and what they find is shown');
$set->('queen.collect_interval = 0');
wait_for_sql($node, "SELECT NOT isfinite(next_run) FROM $task", 'collections to stop');
my $age = $sql->("SELECT snapshot_age FROM $record");
set_clock(-7200);
advance_clock(60);
cmp_ok($sql->("SELECT snapshot_age FROM $record"), '>=', $age + 60, 'what is shown grows older, whatever the clock says');
is($sql->("SELECT longest_time >= 0 AND total_time >= 0 AND last_time >= 0 FROM $record"), 't', 'and nothing takes less than no time');

# ---- many distant jobs ----

my $reads = q{SELECT sum(idx_tup_read) FROM pg_stat_all_indexes WHERE relid = 'queen.messages'::regclass};
my $jobs = q{SELECT in_flight, scheduled, running, retrying, oldest_in_flight_age > 60 FROM queen.pg_stat_queen_queues WHERE priority = 'medium'};
# Each collection reports the statistics of the one before.
my $collect = sub {
	foreach (1 .. 2)
	{
		my $before = $sql->("SELECT attempts FROM $record");

		advance_clock($_[0] // 1);
		$sql->('SELECT pg_reload_conf()');
		wait_for_sql($node, "SELECT attempts > $before FROM $record", 'a collection');
	}
};

$sql->(q{SELECT count(queen.enqueue('jobs', '1')) FROM generate_series(1, 1200);
	SELECT count(queen.postpone(message_id, receipt, '3 d')) FROM queen.dequeue('jobs', 900);
	SELECT count(queen.retry(message_id, receipt, '2 d')) FROM queen.dequeue('jobs', 300);
	VACUUM queen.messages});
$set->("queen.collect_interval = '1 s'");
$collect->(60);
my $read = $sql->($reads);
$sql->(q{SELECT count(queen.enqueue('jobs', '1')) FROM generate_series(1, 3);
	SELECT queen.dequeue('jobs', 2, '6 h'); SELECT queen.retry(message_id, receipt, '1 h') FROM queen.dequeue('jobs')});
$collect->();
cmp_ok($sql->($reads) - $read, '<', 600, 'jobs that are hidden for days are not read by each collection');
is($sql->($jobs), '1203|900|2|301|t', '... but are counted, beside the others');
$sql->(q{SELECT count(queen.enqueue('jobs', '1')) FROM generate_series(1, 10);
	SELECT count(queen.retry(message_id, receipt, '2 d')) FROM queen.dequeue('jobs', 10)});
$collect->();
is($sql->($jobs), '1213|900|2|311|t', 'they are read again when their number changes');
$collect->(25 * 3600);
is($sql->($jobs), '900|900|0|0|t', '... and when time passes');

check_log($node);
$node->stop;
done_testing();
