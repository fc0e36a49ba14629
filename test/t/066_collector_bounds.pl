# Limits of the collector: more databases than slots, and a wall clock that is set back.
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = with_clock(sub { new_node('collector_bounds', settings => clock_settings() . "queen.databases = 'postgres, d1'\nautovacuum = off\n") });
my $sql = sub { my ($what, $db) = @_; return $node->safe_psql($db // 'postgres', $what) };
my $set = sub { $sql->("ALTER SYSTEM SET $_[0]"); $sql->('SELECT pg_reload_conf()') };
my $record = 'queen.pg_stat_queen_collector';

# ---- more databases than slots ----

$sql->('CREATE DATABASE base');
$sql->('CREATE EXTENSION queen', 'base');
$sql->(join('', map { "CREATE DATABASE d$_ TEMPLATE base STRATEGY file_copy;\n\\connect d$_\nSELECT queen.collect();\n" } 1 .. 64));
my $state = q{SELECT state FROM queen.status() WHERE item = 'state'};
is($sql->($state, 'd64'), 'off', 'the 64th database has its place');
is($sql->($state), 'no room', 'the next one has none, and queen.status() says so');
my ($status, $out, $err) = $node->psql('postgres', 'SELECT queen.collect()', extra_params => [ '-v', 'VERBOSITY=verbose' ]);
like($err, qr/ERROR:  53400: too many databases with queue statistics/, 'queen.collect() does');
$set->("queen.collect_interval = '1 s'");
my $task = q{queen.pg_stat_queen_workers WHERE worker = 'keeper' AND task = 'state' AND database = current_database()};
wait_for_sql($node, "SELECT isfinite(next_run) AND next_run > clock_timestamp() FROM $task", 'the keeper to rest');
pass('its keeper does not collect all the time what nobody would see');
# a keeper gives the slot back only if it has started
wait_for_sql($node, q{SELECT runs > 0 FROM queen.pg_stat_queen_workers WHERE task = 'state' AND database = 'd1'}, 'the keeper of d1');
$set->("queen.databases = 'postgres'");
$node->poll_query_until('postgres', "SELECT collected_at IS NOT NULL FROM $record") or die 'timed out: a collection';
pass('when another database gives its place back, it collects');
is($sql->($state), 'collected', 'and says that it does');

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

check_log($node);
$node->stop;
done_testing();
