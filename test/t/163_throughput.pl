# queen.throughput(), with clocks that only the test moves.
# tier: more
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

my $node = with_clock(sub { new_node('throughput', settings => "autovacuum = off\nwal_level = minimal\nmax_wal_senders = 0\n" . clock_settings()) });
my $sql = sub { return $node->safe_psql('postgres', $_[0], extra_params => [ defined $_[1] ? ('-U', $_[1]) : () ]) };
my $other = '00000000-0000-0000-0000-000000000001';

# The keeper does not notice that a clock has moved until it is woken.
sub wake
{
	my $before = $sql->('SELECT clock_timestamp()');

	$sql->('SELECT pg_reload_conf()');
	wait_for_sql($node, "SELECT last_run > '$before' AND last_run <= clock_timestamp() FROM queen.pg_stat_queen_workers WHERE task = 'throughput' AND database = 'postgres'", 'the sampler');
}

sub minute_passes
{
	$sql->('SELECT queen.collect()');
	advance_clock(60);
	wake();
	$sql->('SELECT queen.collect()');
}

sub column
{
	my ($column, $minutes, $arguments, $role) = @_;

	return $sql->("SELECT string_agg(coalesce(($column)::text, '-'), ' ') FROM queen.throughput($arguments, period => '$minutes min')", $role);
}

sub error_of { return ($node->psql('postgres', "\\set VERBOSITY sqlstate\n$_[0]"))[2] =~ s/.*ERROR:\s+//sr }
sub enqueue { $sql->("SELECT queen.enqueue('$_[0]', '1') FROM generate_series(1, $_[1])") }

stop_clock();
advance_clock($sql->('SELECT 70 - extract(second FROM clock_timestamp())::int'));
$sql->(q{SELECT queen.create_queue('jobs', kind => 'work'), queen.create_queue('log'), queen.subscribe('log', 'g'), queen.subscribe('log', 'h')});
is(column('added', 2, q{'jobs'}), '- -', 'nothing is known while no statistics are collected');
$sql->(q{ALTER SYSTEM SET queen.collect_interval = '1 d'});
wake();

# ---- counts and backlogs

enqueue('jobs', 10);
$sql->(q{SELECT queen.push('log', '1') FROM generate_series(1, 7)});
is(column('added', 2, q{'jobs'}), '- 10', 'the current minute is up to date');
minute_passes();
$sql->(q{
	SELECT queen.complete(message_id, receipt) FROM queen.dequeue('jobs', 3);
	SELECT queen.reset_state_stats();
	SELECT queen.retry(message_id, receipt, '1 d') FROM queen.dequeue('jobs', 2);
	SELECT queen.fail(message_id, receipt) FROM queen.dequeue('jobs', 1);
	SELECT FROM queen.pop('log', 'g', 4, auto_ack => true);
	BEGIN; SELECT queen.enqueue('jobs', '1'); ROLLBACK});
minute_passes();
my $wal = $sql->('SELECT pg_current_wal_insert_lsn()');
minute_passes();
is($sql->('SELECT pg_current_wal_insert_lsn()'), $wal, 'a minute with a standing backlog writes no WAL');
my $all = q{CASE WHEN minutes > 0 THEN concat_ws('/', added, delivered, completed, failed, dead, backlog) END};
is(column($all, 5, q{'jobs'}), '- 10/0/0/0/0/10 0/6/3/3/1/4 0/0/0/0/0/4 0/0/0/0/0/4', 'each minute has its own counts, whether or not they were reset');
is(column('round(oldest_age)', 4, q{'jobs'}), '0 60 170 180', 'a standing backlog ages');
is(column($all, 4, q{'log', 'g'}), '7/0/0/0/0/7 0/4/4/0/0/3 0/0/0/0/0/3 0/0/0/0/0/3', 'a group has its own history');
is(column($all, 6, q{NULL, step => '3 min'}), '17/0/0/0/0/17 0/10/7/3/1/11', 'steps and queues are added up');
is(column('minutes', 5, q{'jobs', step => '3 min'}), '1 3', 'a period is rounded up to whole steps');
is(column('completed', 2, q{'jobs', until => date_trunc('minute', now()) - interval '1 min'}), '0 3', 'a period may end in the past');
is($sql->(q{SELECT count(*), max(start_at) = date_trunc('minute', now()) FROM queen.throughput(period => '1 day')}), '1440|t', 'a day has all its minutes');

$sql->(q{SELECT FROM queen.pop('log', 'g', 1, auto_ack => true); SELECT queen.purge_queue('log'), queen.purge_queue('jobs')});
minute_passes();
is(column($all, 5, q{'log', 'g'}), '7/0/0/0/0/7 0/4/4/0/0/3 0/0/0/0/0/3 0/1/1/0/0/0 0/0/0/0/0/0', 'a purge ends the backlog and keeps the history');
$sql->(q{SELECT queen.drop_queue('log'); SELECT queen.push('log', '1')});
is(column('added', 5, q{'log'}), '0 0 0 0 1', 'a new queue does not inherit the history of its name');
is(column('added', 5, 'NULL'), '17 0 0 0 1', '... and the sum keeps that of the dropped one');

# ---- rights and arguments

$sql->(qq{
	CREATE ROLE boss LOGIN; CREATE ROLE clerk LOGIN; CREATE ROLE monitor LOGIN IN ROLE pg_monitor;
	SELECT queen.grant_admin('boss'), queen.grant_admin('clerk', 'jobs');
	SET queen.tenant = '$other'; SELECT queen.enqueue('jobs', '1') FROM generate_series(1, 100)});
enqueue('jobs', 10);
is(join(' ', map { column('added', 1, 'NULL', $_) } qw(monitor boss clerk)), '111 11 10', 'the sum is of the queues that a role may see');
is(column('added', 1, "'jobs', tenant => '$other'", 'monitor'), '100', 'pg_monitor may name a tenant');
is(error_of($_->[0]), $_->[1], $_->[0]) foreach (
	[ "SET ROLE boss; SELECT queen.throughput(tenant => '$other')", '42501' ],
	[ "SET ROLE clerk; SELECT queen.throughput('log')", '42501' ],
	[ "SELECT queen.throughput('nothing')", '42704' ],
	[ "SELECT queen.throughput('log', 'nobody')", '42704' ],
	[ "SELECT queen.throughput('jobs', 'g')", '42809' ],
	[ "SELECT queen.throughput(consumer_group => 'g')", '22023' ],
	[ "SELECT queen.throughput(step => '90 s')", '22023' ],
	[ "SELECT queen.throughput(step => '0')", '22023' ],
	[ "SELECT queen.throughput(period => '2 days')", '22023' ],
	[ "SELECT queen.throughput(until => 'infinity')", '22023' ],
	[ 'SELECT queen.throughput(period => NULL)', '22004' ],
	[ "SELECT queen.throughput((SELECT name FROM queen.queues WHERE false))", '' ]);
minute_passes();

# ---- trouble with time

enqueue('jobs', 5);
advance_clock(180);
wake();
is(column('added', 5, q{'jobs'}), '10 5 - - 0', 'what happened while the keeper was held up goes to the open minute, and the others are unknown');
enqueue('jobs', 1);
set_clock(180);
wake();
is(column('added', 4, q{'jobs'}), '1 - - 0', 'minutes that the clock has skipped are unknown');
enqueue('jobs', 2);
set_clock(0);
wake();
enqueue('jobs', 3);
minute_passes();
is(column('added', 2, q{'jobs'}), '4 0', 'a minute that comes twice has the events of both');

# ---- restarts

enqueue('jobs', 4);
my $keeper = $sql->(q{SELECT pid FROM queen.pg_stat_queen_workers WHERE task = 'throughput' AND database = 'postgres'});
$sql->("SELECT pg_terminate_backend($keeper)");
wait_for_sql($node, "SELECT count(*) = 0 FROM queen.pg_stat_queen_workers WHERE pid = $keeper", 'the keeper to end');
minute_passes();
my $history = q{concat_ws('/', added, backlog)};
is(column($history, 3, q{'jobs'}), '4/21 4/25 0/25', 'a new keeper goes on where the last one stopped');

sub restart
{
	my ($how) = @_;

	resume_clock();
	with_clock($how);
	stop_clock();
	wait_for_sql($node, q{SELECT runs > 0 FROM queen.pg_stat_queen_workers WHERE task = 'throughput' AND database = 'postgres'}, 'the keeper');
}

my $past = q{'jobs', until => '} . $sql->(q{SELECT date_trunc('minute', now())}) . q{'};
restart(sub { $node->stop; $node->start });
is(column($history, 2, $past), '4/21 4/25', 'the history survives a restart');
restart(sub { kill_and_revive($node, 0) });
is(column('added', 2, $past), '4 4', '... and a crash');

# ---- minutes that are not recorded

advance_clock($sql->('SELECT 70 - extract(second FROM clock_timestamp())::int'));
wake();
enqueue('fresh', 1);
minute_passes();
enqueue('fresh', 2);
my $locker = background($node);
$locker->query_safe('BEGIN; LOCK queen.history IN SHARE MODE');
advance_clock(60);
$node->reload;
# the keeper's short wait for the lock ends only if the clock moves
wait_until(sub { advance_clock(0.02); slurp_file($node->logfile) =~ /could not record the history/ }, 'the keeper to give up');
wake();
$locker->quit;
enqueue('fresh', 3);
is(column('added', 3, q{'fresh'}), '1 - 3', 'a minute that could not be written is unknown');
minute_passes();
is(column('added', 4, q{'fresh'}), '1 - 3 0', '... also after the next one was');

# ---- a reader beside the keeper

my $reader = background($node);
$reader->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
enqueue('fresh', 4);
minute_passes();
is($reader->query_safe(q{SELECT sum(added) FROM queen.throughput('fresh')}), 8, 'an old snapshot misses no minute');
$reader->query_safe('COMMIT; CREATE TABLE enough ()');

# Events that are missed or counted twice for a moment make the sum fall.
$reader->query_until(qr/reading/, q{\echo reading
	DO $$ DECLARE before bigint = 0; sum bigint; BEGIN
		WHILE NOT EXISTS (SELECT FROM enough) LOOP
			sum = (SELECT sum(added) FROM queen.stat_history(period => '1 hour'));
			IF sum < before THEN RAISE LOG 'the sum has fallen from % to %', before, sum; END IF;
			before = sum;
		END LOOP; END $$;
});
my $then = q{'fresh', until => '} . $sql->(q{SELECT date_trunc('minute', now())}) . q{'};
foreach (1 .. 8)
{
	$sql->(q{SELECT queen.enqueue('q' || i, '1') FROM generate_series(1, 100) i});
	minute_passes();
}
$sql->('INSERT INTO enough DEFAULT VALUES');
$reader->query_safe('SELECT 1');
$reader->quit;
unlike(slurp_file($node->logfile), qr/LOG: .*the sum has fallen/, 'a reader sees each event once while the keeper records it');

# ---- age

sub hours_pass
{
	advance_clock(3600 * $_[0]);
	wake();
	enqueue('jobs', 1);
	minute_passes();
}

hours_pass(23);
is(column('added', 4, $then), '1 - 3 4', 'the minutes of a whole day are kept');
hours_pass(3);
is(column('added', 4, $then), '- - - -', 'older ones are unknown');
is($sql->(q{SELECT sum(added) FROM queen.stat_history('fresh', period => '2 days')}), 8, '... and count for their hour');

resume_clock();
check_log($node);

# ---- without a keeper

my $known = q{SELECT count(*), sum(added) FROM queen.throughput('jobs')};
$node->stop;
$node->append_conf('postgresql.conf', 'queen.throughput_size = 20MB');
with_clock(sub { $node->start });
is($sql->($known), '60|1', 'a server starts with the setting of 1.4 for the memory of the history');
$node->stop;
$node->append_conf('postgresql.conf', q{shared_preload_libraries = ''});
with_clock(sub { $node->start });
is($sql->("$known; SELECT count(*) FROM queen.pg_stat_queen_consumers; SELECT count(consumers) FROM queen.collect(), queen.pg_stat_queen_queues"),
	"60|1\n0\n0", 'without preloading, what was recorded shows');
is(column('added', 1, q{'jobs'}), '-', '... and the present is unknown');
$node->stop;
done_testing;
