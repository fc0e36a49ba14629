# More busy databases than the budget has processes: all are served, and the server keeps its other worker slots.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use List::Util 'max';
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;
use Workers;

my $node = new_node('turns', settings => "queen.collect_interval = 1\nautovacuum = off\nlog_min_messages = debug1\n");
my $sql = sub { $node->safe_psql($_[1] // 'postgres', $_[0]) };
my $set = sub { $sql->("ALTER SYSTEM SET $_[0]; SELECT pg_reload_conf()") };
my @databases = map { "d$_" } 1 .. 7;
my $round = 0;

# Each gets a timer, whose job must then show in its statistics.
sub all_are_served
{
	my ($what, @names) = @_;

	$round++;
	$sql->("SELECT queen.enqueue('q$round', '1', delay => '10 ms')", $_) foreach @names;
	is(scalar(grep { $node->poll_query_until($_, "SELECT sum(ready) = 1 FROM queen.pg_stat_queen_queues WHERE queue = 'q$round'") } @names),
		scalar @names, $what);
}

# The postmaster logs each slot that it hands out and takes back.
sub most_slots
{
	my ($offset) = @_;
	my ($taken, $most) = (0, 0);

	$most = max($most, $taken += $_ eq '' ? 1 : -1) foreach slurp_file($node->logfile, $offset) =~ /DEBUG:  (un|)registering background worker "queen/g;
	return $most;
}

$sql->(join ';', map { "CREATE DATABASE $_ TEMPLATE postgres STRATEGY file_copy" } @databases);
all_are_served('eight databases share three processes', @databases);
is(most_slots(0), 4, 'queen has never held more than half of the slots');
is($sql->(q{SELECT count(*) FROM queen.list_problems() WHERE code IN ('worker_absent', 'stale_statistics')}, 'd7'), '0', 'taking turns is no problem');

my @lockers = map { background($node, database => $_) } @databases[ 0 .. 3 ];

# a worker reads the catalog when it starts
foreach my $table ('queen.log_timers', 'pg_extension')
{
	$_->query_safe("SELECT queen.enqueue('locked', '1', delay => '100 ms'); BEGIN; LOCK $table") foreach @lockers;
	wait_for_sql($node, q{SELECT count(*) > 0 FROM pg_stat_activity WHERE backend_type LIKE 'queen%' AND wait_event_type = 'Lock'}, 'a worker to wait');
	all_are_served("a lock on $table in four databases does not stop the others", @databases[ 4 .. 6 ]);
	$_->query_safe('COMMIT') foreach @lockers;
}
$_->quit foreach @lockers;

like(($node->psql('postgres', 'ALTER SYSTEM SET queen.max_workers = 1'))[2], qr/The launcher needs one process/, 'a budget without a worker is refused');
$set->('queen.max_workers = 2');
wait_for_sql($node, q{SELECT count(*) <= 2 FROM pg_stat_activity WHERE backend_type LIKE 'queen%'}, 'the budget to shrink');
all_are_served('one process serves them all', @databases);

# ---- after a restart, the database with a timer comes first ----

foreach my $case ([ 'd3', 'fast' ], [ 'd6', 'immediate' ])
{
	my ($database, $mode) = @$case;
	my $oid = $sql->("SELECT oid FROM pg_database WHERE datname = '$database'");
	my $file = $node->data_dir . '/pg_stat/queen_timers.stat';
	my $holder = background($node, database => $database);

	# a session that has loaded rows keeps the workers from firing
	$holder->query_safe(q{INSERT INTO queen.job_keys SELECT * FROM queen.job_keys WHERE false; SELECT queen.schedule('log', 'k', '1', delay => '-1 h')});
	wait_until(sub { -e $file && { unpack 'q*', slurp_file($file) }->{$oid} }, 'the file of timers');
	$node->stop($mode);
	$holder->{run}->kill_kill;

	my $offset = -s $node->logfile;

	$node->start;
	ok($node->poll_query_until($database, 'SELECT count(*) = 0 FROM queen.log_timers'), "$mode shutdown: the timer fires");
	is((slurp_file($node->logfile, $offset) =~ /registering background worker "queen \w+: (\w+)"/)[0], $database, 'and its database was the first');
}

# ---- the budget is larger than what the server has left ----

$set->($_) foreach 'queen.max_workers = 8', 'max_worker_processes = 3';
$node->restart;
all_are_served('databases share the one slot that is free', @databases);

$set->('queen.max_databases = 7');
$node->restart;
$node->wait_for_log(qr/serve only 7 databases/);
is(scalar(grep { $sql->(q{SELECT hint FROM queen.list_problems() WHERE code = 'worker_absent'}, $_) =~ /queen.max_databases/ } 'postgres', @databases),
	1, 'a database beyond queen.max_databases names that setting');
quickly($node, 'postgres', 'DROP DATABASE ' . pop @databases, 'DROP DATABASE');
all_are_served('and gets the place of a dropped one', 'postgres', @databases);

$set->('max_worker_processes = 2');
$node->restart;
ok($node->poll_query_until('postgres', q{SELECT hint ~ 'max_worker_processes' FROM queen.list_problems() WHERE code = 'worker_absent'}),
	'no free slot at all is a problem');
is(scalar(() = slurp_file($node->logfile) =~ /no slot for a background worker/g), 1, 'and one line in the log');
quickly($node, 'postgres', 'CREATE DATABASE copy TEMPLATE d1', 'a database whose workers wait for a slot can be copied');

check_log($node);
done_testing();
