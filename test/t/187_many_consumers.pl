# A dequeue does not step over the rows of all other consumers. Sessions are stopped in the middle of their dequeues, or
# after them, and one more call counts the index entries that it reads.
# The wall clock is stopped, so no scan begins at the bottom, where it would find what a mark has wrongly passed.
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

my ($consumers, $batch) = (32, 20);

my $node = with_clock(sub { new_node('consumers', settings => "queen.databases = 'none'\nqueen.wait_poll_interval = '1h'\nautovacuum = off\nfsync = off\nrestart_after_crash = on\n") });
stop_clock('wall');
my $main = background($node);
my $sql = sub { return $main->query_safe($_[0]) };
my @sessions = map { background($node) } 1 .. $consumers;

# A session waits for the advisory lock when it is about to write row number test.stop_at of its transaction.
$sql->(q{
	CREATE FUNCTION stop() RETURNS trigger LANGUAGE plpgsql AS $$
	BEGIN
		IF current_setting('test.stop_at', true) <> '' THEN
			IF set_config('test.stop_at', (current_setting('test.stop_at')::int - 1)::text, true) = '0' THEN
				PERFORM pg_advisory_xact_lock_shared(1);
			END IF;
		END IF;
		RETURN NEW;
	END $$;
	CREATE TRIGGER stop BEFORE UPDATE ON queen.messages FOR EACH ROW EXECUTE FUNCTION stop();
	CREATE TABLE delivered (queue text, message int, serial serial);
	CREATE FUNCTION take(q text, n int) RETURNS bigint LANGUAGE sql AS $$
		WITH i AS (
			INSERT INTO delivered
			SELECT q, message::int FROM queen.dequeue(q, n, '1 h') WHERE q !~ 'bulk'
			UNION ALL SELECT q, message::text::int FROM queen.dequeue_many(q, n, '1 h') WHERE q ~ 'bulk'
			RETURNING 1)
		SELECT count(*) FROM i
	$$;
	CREATE FUNCTION entries_read(q text, n int) RETURNS bigint LANGUAGE plpgsql AS $$
	DECLARE
		counter text := 'SELECT sum(pg_stat_get_xact_tuples_returned(indexrelid)) FROM pg_index WHERE indrelid = ''queen.messages''::regclass';
		before bigint;
		after bigint;
	BEGIN
		EXECUTE counter INTO before;
		ASSERT take(q, n) = n;
		EXECUTE counter INTO after;
		RETURN after - before;
	END $$});

sub start
{
	my ($session, $script) = @_;

	$session->query_until(qr/started/, "\\echo started\n$script\n");
	return;
}

# Returns when so many sessions wait for the advisory lock.
sub await_stopped
{
	my ($count) = @_;

	wait_until(sub { $sql->(q{SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted}) == $count }, "$count sessions stop");
	return;
}

sub fill
{
	my ($queue, $options, $keys, $count) = @_;
	my $all = "FROM generate_series(1, $count) i";

	$sql->(qq{SELECT queen.create_queue('$queue', 'work', '{"retry_delay": 0, "max_delivery_attempts": 100$options}')});
	# the first scans begin at the bottom
	$sql->("SELECT FROM queen.dequeue('$queue')");
	$sql->("SELECT FROM queen.enqueue_batch('$queue', (SELECT jsonb_agg(i) $all)" . ($keys ? ", keys => (SELECT jsonb_agg((i % $keys)::text) $all))" : ')'));
	return;
}

my @cases = (
	{ queue => 'plain', ordered => 1 },
	{ queue => 'finished', ordered => 1, stop_at => $batch + 1 },
	{ queue => 'single', ordered => 1, batch => 1, stop_at => 1 },
	{ queue => 'limited', ordered => 1, options => ', "max_in_flight": 100000' },
	{ queue => 'retries', retries => 1 },
	{ queue => 'one_key', ordered => 1, keys => 1 },
	{ queue => 'many_keys', keys => 200 },
	{ queue => 'bulk_two_keys', keys => 2, batch => 100, stop_at => 9, messages => 4000 },
	{ queue => 'bulk_many_keys', keys => 200 });

for my $case (@cases)
{
	my $queue = $case->{queue};
	my $n = $case->{batch} // $batch;
	my $messages = $case->{messages} // 1000;
	my $stop_at = $case->{stop_at} // $batch - 1;

	fill($queue, $case->{options} // '', $case->{keys}, $messages);
	if ($case->{retries})
	{
		$sql->("SELECT count(queen.retry(message_id, receipt, message::int * interval '1 us')) FROM queen.dequeue('$queue', $messages)");
		advance_clock(0.01, 'wall');
	}
	$sql->("SELECT take('$queue', $n)");

	my $alone = $sql->("SELECT entries_read('$queue', $n)");

	$sql->('SELECT pg_advisory_lock(1)');
	for my $i (1 .. $consumers)
	{
		start($sessions[ $i - 1 ], "BEGIN; SET LOCAL test.stop_at = $stop_at; SELECT take('$queue', $n); SELECT pg_advisory_xact_lock_shared(1);");
		await_stopped($i);
	}

	my $beside = $sql->("SELECT entries_read('$queue', $n)");

	# a claim reads its entries twice, and a scan that is stopped may have left some rows above the mark
	cmp_ok($beside, '<=', $alone + ($n > 1 ? $n + 10 : 3), "$queue: a call reads $alone entries alone, and $beside beside $consumers others");

	# one session is terminated, one is cancelled, one rolls back after its call, and the others commit
	my @pids = split /\n/, $sql->(q{SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND NOT granted});
	my $killed = background($node);

	start($killed, "BEGIN; SET LOCAL test.stop_at = $stop_at; SELECT take('$queue', $n); SELECT pg_advisory_xact_lock_shared(1);");
	await_stopped($consumers + 1);
	$sql->(
		"SELECT pg_terminate_backend(pid, 1000 * $PostgreSQL::Test::Utils::timeout_default) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted AND pid NOT IN (" . join(', ', @pids) . ')');
	$killed->{run}->finish;
	$sql->("SELECT pg_cancel_backend($pids[1])");
	await_stopped($consumers - 1);
	$sql->('SELECT pg_advisory_unlock(1)');
	$sessions[$_]->query($_ == 2 ? 'ROLLBACK' : 'COMMIT') for 0 .. $#sessions;
	$_->{stderr} = '' for @sessions;

	my $first = $sql->('SELECT max(serial) FROM delivered');

	$sql->("DO \$\$ BEGIN WHILE take('$queue', 100) > 0 LOOP COMMIT; END LOOP; END \$\$");
	is($sql->("SELECT count(*), count(DISTINCT message) FROM delivered WHERE queue = '$queue'"), "$messages|$messages", '… and each message is delivered once, however they end');
	next unless $case->{ordered};
	# messages whose delivery was rolled back come alone, so a batch passes them
	is($sql->("SELECT count(*) FROM (SELECT message < lag(message) OVER (ORDER BY serial) AS early FROM delivered d WHERE serial > $first AND "
			  . "EXISTS (SELECT FROM queen.messages m JOIN queen.queues q USING (log_id) WHERE q.name = d.queue AND m.message::int = d.message AND delivery_attempts = 1)) s WHERE early"),
		0, '… the rest in order');
}

# ---- a claim that is given back ----

# Messages 2 and 3 must be delivered alone. A call that finds 1 locked claims all the others, but takes only 2.
my ($locker, $claimer, $waiter) = @sessions[ 3 .. 5 ];
fill('back', '', 0, 30);
$sql->(q{BEGIN; SELECT FROM queen.dequeue('back', 3); ROLLBACK; SELECT pg_advisory_lock(1)});
$locker->query_safe(q{BEGIN; SELECT FROM queen.messages JOIN queen.queues q USING (log_id) WHERE q.name = 'back' AND message = '1' FOR UPDATE OF messages});
start($claimer, q{BEGIN; SET LOCAL test.stop_at = 1; SELECT take('back', 50);});
await_stopped(1);

my $pid = $waiter->query_safe('SELECT pg_backend_pid()');

start($waiter, q{SELECT message FROM queen.dequeue('back', wait => '1 h');});
wait_for_sql($node, "SELECT wait_event_type = 'Extension' FROM pg_stat_activity WHERE pid = $pid", 'a consumer waits while all messages are claimed');
$sql->('SELECT pg_advisory_unlock(1)');
is($waiter->query_safe(''), 3, 'a waiter is woken for the first message that a claim gives back');
is($sql->(q{SELECT take('back', 50)}), 27, 'the others can be taken, too');

$_->quit for @sessions;

# ---- a crash during a claim ----

# The claimer has met a locked row, and the next call has taken what lies beyond its claim.
($locker, $claimer) = map { background($node) } 1 .. 2;
fill('crash', '', 0, 100);
$sql->('SELECT pg_advisory_lock(1)');
$locker->query_safe(q{BEGIN; SELECT FROM queen.messages JOIN queen.queues q USING (log_id) WHERE q.name = 'crash' AND message = '1' FOR UPDATE OF messages});
start($claimer, q{BEGIN; SET LOCAL test.stop_at = 5; SELECT take('crash', 50);});
await_stopped(1);
is($sql->(q{SELECT take('crash', 100)}), 49, 'a claim hides messages that are not locked yet');

kill_and_revive($node, $sql->(q{SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND NOT granted}));
$_->{run}->finish for $locker, $claimer, $main;
$main = background($node);
is($sql->(q{SELECT take('crash', 100)}), 51, 'the first call after a crash finds them');

# ---- at full speed ----

# Without the trigger, dequeue_many moves rows.
$sql->('DROP TRIGGER stop ON queen.messages');
for my $keys (0, 2)
{
	my $queue = "busy$keys";
	my $key = $keys ? ", key => (:client_id % $keys)::text" : '';
	my $take = sub { "INSERT INTO delivered SELECT '$queue', 0 FROM queen.$_[0]('$queue', :n, '1 h');" };
	my $size = "\\set n random(1, 60)\n";

	fill($queue, '', $keys, 4000);
	finish_load(
		load(
			$node, '-c 8 -j 2 -t 60',
			'add@3' => "SELECT FROM queen.enqueue_array('$queue', array_fill('0'::text, '{20}')$key); INSERT INTO delivered VALUES ('$queue added', 20);",
			'take@3' => $size . $take->('dequeue'),
			'many@3' => $size . $take->('dequeue_many'),
			'undo@1' => "$size BEGIN; SAVEPOINT s; SELECT FROM queen.dequeue_many('$queue', 9); ROLLBACK TO s; " . $take->('dequeue') . ' COMMIT;'),
		"$queue: eight clients add, take and roll back");
	$sql->("DO \$\$ BEGIN WHILE take('$queue', 100) > 0 LOOP COMMIT; END LOOP; END \$\$");
	is($sql->("SELECT count(*) FILTER (WHERE queue = '$queue') - sum(message) FILTER (WHERE queue = '$queue added') FROM delivered"), 4000, '… and each message is delivered once');
}

$main->quit;
check_log($node);
done_testing();
