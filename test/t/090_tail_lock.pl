# The tail lock: what it excludes, how its waits end, and when an append takes the heavyweight lock instead.
#
# An append is stalled in its index insertion by an uncommitted row with the same key. Timeouts are off, except where a
# wait can only end by one.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(cleanup));    # the test runs it by hand

# no deadlock checks: a process that is stopped during one would block the lock manager
my $node = new_node('tail_lock', preload => 'queen_test, queen',
	settings => "queen.flush_timeout = 0\ndeadlock_timeout = 1h\nmax_prepared_transactions = 1\nautovacuum = off");
my ($main, $staller) = map { background($node) } 1 .. 2;
my $patience = $PostgreSQL::Test::Utils::timeout_default;
my $impatient = 'SET queen.flush_timeout = 10';
my $partitions = 'queen.log_partitions p JOIN queen.queues q USING (log_id)';
my ($sessions, $stopped, $holder, $waiter, $other);

END { kill 'CONT', $stopped if $stopped }

$_->set_query_timer_restart for $main, $staller;
sub sql { return scalar $main->query_safe($_[0]) }
sub push_to { return "SELECT queen.push('$_[0]', '1')" }

# A push that does not compress.
sub push_kilobytes
{
	my ($queue, $size) = @_;
	return "SELECT queen.push_bytes('$queue', string_agg(sha256(int4send(n)), '')) FROM generate_series(1, 32 * $size) n";
}

# Run commands in a new session, without waiting for them.
sub start
{
	my $run = { name => 'session' . ++$sessions, out => '', err => '' };

	$run->{h} = IPC::Run::start(
		[ 'psql', '-XqAt', '-v', 'VERBOSITY=sqlstate', '-d', $node->connstr('postgres') . " application_name=$run->{name}", map { ('-c', $_) } @_ ],
		'<', \undef, '>', \$run->{out}, '2>', \$run->{err}, IPC::Run::timeout($patience));
	return $run;
}

# Wait for the session to end, and return its first SQLSTATE or 'ok'.
sub outcome
{
	my ($run) = @_;

	$run->{h}->finish;
	return $run->{err} =~ /(?:WARNING|ERROR|FATAL): +(\w{5})/ ? $1 : $run->{err} || 'ok';
}

# Wait for the session to block or end, and return the kind of lock. Also sets its pid.
sub waits_for
{
	my ($run) = @_;

	return wait_until(sub {
		my $row = sql("SELECT pid, CASE wait_event_type WHEN 'Extension' THEN 'tail' ELSE wait_event END FROM pg_stat_activity
			WHERE application_name = '$run->{name}' AND (wait_event_type = 'Extension' OR wait_event IN ('advisory', 'transactionid', 'relation'))");

		if ($row =~ /(\d+)\|(\w+)/)
		{
			$run->{pid} = $1;
			return "$2";
		}
		$run->{h}->pump_nb;
		return !$run->{h}->pumpable && 'nothing';
	}, "$run->{name} to block or end");
}

# Create a queue with a message at offset 0, and occupy offset 1 until resume.
sub obstruct
{
	my ($queue) = @_;

	sql(push_to($queue));
	$staller->query_safe("BEGIN; INSERT INTO queen.log_segments SELECT partition_id, 1, 1, now(), '' FROM $partitions WHERE q.name = '$queue'");
}

sub resume { $staller->query_safe('ROLLBACK') }

# Return a session that is in the middle of an append to a new queue.
sub stall
{
	my ($queue, @commands) = @_;

	obstruct($queue);
	my $run = start(@commands ? @commands : push_to($queue));
	waits_for($run) eq 'transactionid' or die "the append to $queue did not stall: $run->{err}";
	return $run;
}

sub offsets
{
	return sql("SELECT string_agg(base_offset::text, ' ' ORDER BY base_offset) FROM $partitions JOIN queen.log_segments USING (partition_id) WHERE q.name = '$_[0]'");
}

sub all_succeed
{
	my ($queue, $offsets, @runs) = @_;

	is(join(' ', (map { outcome($_) } @runs), offsets($queue)), 'ok ' x @runs . $offsets, "$queue: the offsets are $offsets");
}

sql('ALTER TABLE queen.log_segments DISABLE TRIGGER loaded');

# ---- waits for a holder that has been stopped ----

$holder = stall('stopped');
kill 'STOP', $stopped = $holder->{pid};
resume();
$waiter = start(push_to('stopped'));
is(waits_for($waiter), 'tail', 'an append waits for the tail lock');
is(sql("SELECT count(*) FROM pg_locks WHERE objsubid = x'5153'::int"), '0', 'neither has taken the heavyweight lock');
wait_for_sql($node, 'SELECT count(*) > 0 FROM queen.pg_stat_queen_blocked', 'the wait is shown');
is(sql('SELECT queue, partition, consumer_group, reason, blocking_pid FROM queen.pg_stat_queen_blocked'),
	"stopped|Default||append lock|$stopped", 'pg_stat_queen_blocked names the holder');
is(outcome(start($impatient, push_to('stopped'))), 'QN002', 'a wait times out');
for ([ cancel => '57014' ], [ terminate => '57P01' ])
{
	my ($action, $state) = @$_;

	$other = start(push_to('stopped'));
	waits_for($other);
	sql("SELECT pg_${action}_backend($other->{pid})");
	is(outcome($other), $state, "pg_${action}_backend ends a wait");
}
is(outcome(start("SELECT count(queen.push('wide', '1', 'p' || n)) FROM generate_series(1, 2000) n")), 'ok',
	'partitions in the same hash bucket do not wait');
kill 'CONT', $stopped;
undef $stopped;
all_succeed('stopped', '0 1 2', $holder, $waiter);
is(sql('SELECT count(*) FROM queen.pg_stat_queen_blocked'), '0', 'nothing is shown afterwards');

# ---- a holder fails, or is prepared ----

for my $action (qw(cancel terminate))
{
	$holder = stall($action);
	$waiter = start(push_to($action));
	waits_for($waiter);
	sql("SELECT pg_${action}_backend($holder->{pid})");
	outcome($holder);
	resume();
	all_succeed($action, '0 1', $waiter);
}

# a push from another library's commit callback is written at once, here in a subtransaction; without BEGIN, because
# the server's assertions reject a rollback to a savepoint during an explicit COMMIT
obstruct('caught');
$holder = start(push_to('savepoint') . qq{, queen_test_run_at_commit(\$q\$ DO \$\$ BEGIN
		$impatient;
		PERFORM queen.push('caught', '1');
	EXCEPTION WHEN SQLSTATE 'QN002' THEN
		PERFORM queen.push('savepoint', '1');
	END \$\$ \$q\$)});
all_succeed('savepoint', '0 1', $holder);
resume();

$holder = stall('prepared', 'BEGIN', push_to('prepared'), "PREPARE TRANSACTION 'p'");
$waiter = start(push_to('prepared'));
waits_for($waiter);
resume();
all_succeed('prepared', '0 2', $holder, $waiter);
sql("COMMIT PREPARED 'p'");
all_succeed('prepared', '0 1 2');

# ---- the holder's tail is evicted, and a large append takes the heavyweight lock ----

$holder = stall('evicted');
sql('UPDATE queen.log_starts SET partition_id = partition_id WHERE false');
$waiter = start(push_kilobytes('evicted', 80));
is(waits_for($waiter), 'tail', 'the lock outlasts the cached tail');
resume();
all_succeed('evicted', '0 1 2', $holder, $waiter);

$holder = stall('large', push_kilobytes('large', 80));
$waiter = start(push_to('large'));
is(waits_for($waiter), 'advisory', 'a small append waits for a large one');
resume();
all_succeed('large', '0 1 2', $holder, $waiter);

# ---- retention and drop ----

sql(q{SELECT queen.create_queue('retained', options => '{"completed_retention": 0}')});
$holder = stall('retained');
sql("SELECT count(*) FROM queen.pop('retained', auto_ack => true)");
is(outcome(start($impatient, 'CALL queen.maintain()')), 'ok', 'retention does not wait for an append');
resume();
all_succeed('retained', '1', $holder);

$holder = stall('dropped');
$waiter = start("SELECT queen.drop_queue('dropped')");
is(waits_for($waiter), 'tail', 'a drop waits for an append');
resume();
is(outcome($holder) . outcome($waiter), 'okok', 'both succeed');
all_succeed('dropped', '0', start(push_to('dropped')));

# ---- nothing that could deadlock happens under the tail lock ----

sql(push_to('toasted'));
$staller->query_safe('BEGIN; REINDEX INDEX '
	. sql("SELECT indexrelid::regclass FROM pg_index JOIN pg_class c ON indrelid = reltoastrelid WHERE c.oid = 'queen.log_segments'::regclass"));
$waiter = start(push_kilobytes('toasted', 4));
is(waits_for($waiter), 'relation', 'an append waits for the TOAST table');
$other = start(push_to('toasted'));
is(waits_for($other), 'nothing', 'without holding the tail lock');
resume();
all_succeed('toasted', '0 1 2', $waiter, $other);

sql('CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NEW; END $$');
my $alter = 'ALTER TABLE queen.log_segments';
for (
	[ index => 'CREATE INDEX extra ON queen.log_segments (abs(end_offset))', 'DROP INDEX queen.extra' ],
	[ trigger => 'CREATE TRIGGER extra BEFORE INSERT ON queen.log_segments FOR EACH ROW EXECUTE FUNCTION pass()', 'DROP TRIGGER extra ON queen.log_segments' ],
	[ constraint => "$alter ADD CONSTRAINT extra CHECK (end_offset >= 0)", "$alter DROP CONSTRAINT extra" ],
	[ column => "$alter ADD extra int DEFAULT 1", "$alter DROP extra" ])
{
	my ($kind, $add, $remove) = @$_;

	sql($add);
	$holder = stall($kind);
	$waiter = start(push_to($kind));
	is(waits_for($waiter), 'advisory', "with an added $kind, appends take the heavyweight lock");
	resume();
	all_succeed($kind, '0 1 2', $holder, $waiter);
	sql($remove);
}

$_->quit for $main, $staller;
check_partitions($node);
check_log($node);
$node->stop;
done_testing;
