# Waits for locks are the server's own, and a call that sleeps is in nobody's way.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

my $node = new_node('lock_waits', settings => "queen.databases = 'none'\n");
my $sql = sub { return $node->safe_psql('postgres', $_[0]) };
my $state_of = sub { return ($node->psql('postgres', "\\set VERBOSITY sqlstate\n$_[0]"))[2] =~ s/.*ERROR: +//sr };
my $sessions = 0;

# Run statements in a new session, until it waits as the condition on pg_stat_activity says.
sub start
{
	my ($condition, @statements) = @_;
	my $run = { out => '', name => 'session ' . ++$sessions };

	local $ENV{PGAPPNAME} = $run->{name};
	$run->{h} = IPC::Run::start([ 'psql', '-qXAt', '-d', $node->connstr('postgres'), map { ('-c', $_) } @statements ], '<', \undef, '>&', \$run->{out});
	$run->{pid} = wait_until(sub { $sql->("SELECT pid FROM pg_stat_activity WHERE application_name = '$run->{name}' AND $condition") }, $condition);
	return $run;
}

sub result
{
	my ($run) = @_;

	wait_until(sub { $run->{h}->pump_nb if $run->{h}->pumpable; !$run->{h}->pumpable }, "$run->{name} to end");
	$run->{h}->finish;
	return $run->{out} =~ s/\s+$//r;
}

my $worker = background($node);
my $blocked = 'pg_blocking_pids(pid) = ARRAY[' . $worker->query_safe('SELECT pg_backend_pid()') . ']';

# ---- a heartbeat meets its worker ----

sub leases
{
	my ($queue, @times) = @_;

	$sql->("SELECT queen.push('$queue', '1', 'p$_')") foreach 0 .. $#times;
	return map { $sql->("SELECT lease FROM queen.pop('$queue', partition => 'p$_', lease_time => '$times[$_]')") } 0 .. $#times;
}

foreach my $call ('cardinality(queen.extend_all(%s))', 'queen.release_all(%s)')
{
	my ($name) = $call =~ /queen\.(\w+)/;
	my ($one, $two) = leases($name, '1 h', '1 h');
	my $both = 'SELECT ' . sprintf($call, "'{$one, $two}'");
	my $beat;

	$worker->query_safe("BEGIN; SELECT queen.ack('$two')");
	$beat = start($blocked, $both);
	pass("pg_blocking_pids shows for whom $name waits");
	is($state_of->("SET lock_timeout = '10 ms'; $both"), '55P03', 'lock_timeout ends the wait');
	is($worker->query_safe("SELECT queen.ack('$one'); COMMIT"), 1, 'the worker completes its other lease meanwhile');
	is(result($beat), 0, 'and both are left out');

	($one, $two) = leases("$name again", '1 h', '1 h');
	$worker->query_safe("BEGIN; SELECT queen.ack('$two')");
	$beat = start($blocked, 'SELECT ' . sprintf($call, "'{$one, $two}'"));
	$worker->query_safe('ROLLBACK');
	is(result($beat), 2, 'after a rollback it gets both');
}

my ($short, $long) = leases('patience', '1 s', '1 h');
$worker->query_safe("BEGIN; SELECT queen.ack('$long')");
$sql->("SELECT queen.extend('$short', '2 s')");
# if the machine stalls until the short lease has expired, there is nothing to save, and lock_timeout ends the wait
like(join('', ($node->psql('postgres', "SET lock_timeout = '3 s'; SELECT queen.extend_all('{$short, $long}', '1 h')"))[ 1, 2 ]),
	qr/^\{$short\}$|lock timeout/, 'a lease that stays locked does not make the others expire');
$worker->query_safe('ROLLBACK');

# ---- lock_timeout, where queen.flush_timeout applies ----

$sql->("SELECT queen.create_queue('jobs', 'work'), queen.create_queue('log')");
foreach my $case (
	[ "queen.create_queue('new')", "queen.create_queue('new')" ],
	[ "queen.subscribe('log', 'new')", "queen.subscribe('log', 'new')" ],
	[ "queen.enqueue('jobs', '1', dedup_key => 'k')", "queen.enqueue('jobs', '1', dedup_key => 'k')" ],
	[ "queen.enqueue('jobs', '1')", "queen.purge_queue('jobs')" ],
	[ "queen.purge_queue('jobs')", "queen.enqueue('jobs', '1')" ])
{
	$worker->query_safe("BEGIN; SELECT $case->[0]");
	is($state_of->("SET lock_timeout = '10 ms'; SET queen.flush_timeout = '2 s'; SELECT $case->[1]"), '55P03', "a shorter lock_timeout ends $case->[1]");
	is($state_of->("SET lock_timeout = '1 h'; SET queen.flush_timeout = '10 ms'; SELECT $case->[1]"), 'QN002', 'a longer one does not');
	$worker->query_safe('ROLLBACK');
}

# ---- sleeping calls and DDL ----

$sql->(q{SELECT queen.subscribe('log', 'default'), queen.subscribe('log', 'first'), queen.subscribe('log', 'third'),
	queen.create_queue('limited', 'work', '{"max_in_flight": 1}');
	SELECT queen.enqueue_batch('limited', '[1, 2]'); SELECT queen.dequeue('limited', visibility => '1 h');
	UPDATE queen.log_groups SET active_at = active_at - interval '1 h'});
my $asleep = "wait_event_type = 'Extension'";
my @sleepers = map { start($asleep, $_) } (
	"SELECT message FROM queen.dequeue('jobs', wait => '1 h')",
	"SELECT message FROM queen.pop('log', wait => '1 h', ack => '{}')",
	"SELECT message FROM queen.pop('log', 'first', partition => 'Default', wait => '1 h')",
	"SELECT message FROM queen.pop('later', wait => '1 h')",
	"CALL queen.wait('log', 'third', timeout => '1 h')");
my $limited = start($asleep, "SELECT message FROM queen.dequeue('limited', wait => '1 h')");
my $ddl = q{BEGIN; ALTER SEQUENCE queen.queue_ids SET LOGGED;
	LOCK TABLE queen.queues, queen.messages, queen.log_groups, queen.log_cursors, queen.log_segments; COMMIT};

wait_for_sql($node, q{SELECT count(*) = 0 FROM pg_locks JOIN pg_stat_activity USING (pid)
	WHERE application_name LIKE 'session %' AND locktype <> 'virtualxid'}, 'sleepers to hold no locks');
pass('a sleeping call has locked nothing');
$sql->("SELECT queen.pause('log', 'default'); SELECT queen.resume('log', 'default')");
my $holder = start($asleep, 'BEGIN', "SELECT queen.dequeue('jobs')", "SELECT count(*) FROM queen.dequeue('limited', wait => '1 h')", 'COMMIT');
$sql->($ddl);
is(result($holder), 0, 'a call whose transaction has earlier locks returns when DDL waits for them');
$sql->("SELECT queen.enqueue('jobs', '7'), queen.push('log', '7'), queen.push('later', '7')");
is(join(' ', map { result($_) } @sleepers), '7 7 7 7 t', 'the others sleep on, and get their messages');
$sql->("SELECT pg_cancel_backend($limited->{pid})");
like(result($limited), qr/canceling statement/, 'they can be cancelled');

is($sql->(q{SELECT count(queen.push('large', to_jsonb(repeat('x', 1000)), 'p' || i % 4)) FROM generate_series(1, 400) i; SET work_mem = '64kB';
	SELECT count(*) FROM queen.pop('large', max_messages => 1000, max_partitions => 4, wait => '1 h')}), "400\n400", 'a waiting pop can sort on disk');

my $orphan = start($asleep, "SELECT queen.dequeue('jobs', wait => '1 h')");
$sql->("BEGIN; DROP EXTENSION queen CASCADE; CREATE EXTENSION queen; SELECT queen.enqueue('jobs', '8'); COMMIT");
like(result($orphan), qr/extension queen was dropped while/, 'a sleeping call takes nothing from a new installation');

$worker->quit;
check_log($node);
done_testing();
