# Limits of queues: with open transactions, savepoints, killed consumers, a crash, a clock that jumps, and under load.
# Turns of keys stay cheap.
# tier: quick
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(cleanup));    # the test runs it by hand

my $node = with_clock(sub { new_node('limits', settings => "queen.wait_poll_interval = '1h'\nqueen.flush_timeout = 0\nautovacuum = off\nmax_prepared_transactions = 1") });
sub sql { return $node->safe_psql('postgres', $_[0], timeout => $PostgreSQL::Test::Utils::timeout_default); }
sql(q{
	CREATE TABLE held (queue text, id uuid, token uuid);
	-- Both kinds of queue, with one message in each of 20 partitions.
	CREATE FUNCTION fill(q text, kind text, options jsonb) RETURNS void LANGUAGE sql AS $$
		SELECT queen.create_queue(q, kind, options || '{"retry_delay": 0}');
		SELECT count(CASE kind WHEN 'log' THEN queen.push(q, '0', 'p' || i) ELSE queen.enqueue(q, '0', key => 'k' || i % 2) END) FROM generate_series(1, 20) i
	$$;
	-- Take all that the limits allow.
	CREATE FUNCTION take(q text, lease interval DEFAULT '1 h') RETURNS bigint LANGUAGE plpgsql AS $$
	DECLARE
		before bigint := count(*) FROM held;
	BEGIN
		LOOP
			IF q LIKE 'log%' THEN
				INSERT INTO held SELECT q, NULL, m.lease FROM queen.pop(q, max_messages => 100, max_partitions => 100, lease_time => take.lease) m;
			ELSE
				INSERT INTO held SELECT q, message_id, receipt FROM queen.dequeue(q, 100, lease);
			END IF;
			EXIT WHEN NOT FOUND OR lease < '1 h';
		END LOOP;
		RETURN count(*) - before FROM held;
	END $$;
	CREATE FUNCTION finish(q text) RETURNS boolean LANGUAGE sql AS $$
		DELETE FROM held WHERE token = (SELECT token FROM held WHERE queue = q LIMIT 1)
		RETURNING CASE WHEN id IS NULL THEN queen.ack(token) > 0 ELSE queen.complete(id, token) END
	$$});

sub limits { return sql("SELECT key, at_limit, in_flight, delivered FROM queen.pg_stat_queen_limits WHERE queue = '$_[0]' ORDER BY key"); }

# The first poll would come after six minutes, so only a wake or a deadline ends this wait.
sub is_woken
{
	my ($queue, $action, $what) = @_;
	my $waiter = background($node);

	$waiter->query_until(qr/sent/, "\\echo sent\nCALL queen.wait('$queue', timeout => '1 h');\n");
	wait_for_sql($node, "SELECT count(*) = 1 FROM pg_stat_activity WHERE query LIKE 'CALL queen.wait%' AND wait_event_type = 'Extension'", $what);
	$action->();
	is($waiter->query(''), 't', $what);
	$waiter->quit;
}

foreach my $q ('work', 'log')
{
	my $session = background($node);
	my $pid = $session->query('SELECT pg_backend_pid()');

	sql(qq{SELECT fill('$q', '$q', '{"max_in_flight": 2}')});
	is($session->query("BEGIN; SAVEPOINT s; SELECT take('$q')"), 2, "$q: a call stops at the limit");
	is(sql("SELECT take('$q')"), 0, "$q: an open transaction holds its places");
	is(limits($q), '|max_in_flight|2|', "$q: the view says so");
	is_woken($q, sub { $session->query('ROLLBACK TO s') }, "$q: a rollback to a savepoint wakes a waiter");
	is(sql("SELECT take('$q')"), 2, "$q: and frees the places");
	$session->query("SELECT finish('$q')");
	is(sql("SELECT take('$q')"), 0, "$q: an uncommitted acknowledgement frees nothing for others");
	is($session->query("SELECT take('$q')"), 1, "$q: but for its own transaction");
	sql("SELECT pg_terminate_backend($pid, 1000 * $PostgreSQL::Test::Utils::timeout_default)");
	$session->{run}->kill_kill;
	is(limits($q), '|max_in_flight|2|', "$q: killing the session undoes both");
	is_woken($q, sub { sql("SELECT finish('$q')") }, "$q: an acknowledgement wakes a waiter");
	is(sql("SELECT take('$q')"), 1, "$q: and frees one place");
	is_woken($q, sub { sql(qq{SELECT queen.configure('$q', '{"max_in_flight": 3}')}) }, "$q: a higher limit wakes a waiter");
	# the lease must not end before the waiter sleeps
	stop_clock('wall');
	is(sql("SELECT take('$q', '1 s')"), 1, "$q: and applies at once");
	is_woken($q, sub { advance_clock(1.1, 'wall') }, "$q: a waiter knows when a lease ends");
	is(sql("SELECT take('$q')"), 1, "$q: and its place is free then");

	# The waiter cannot know when the lease ends, because it is not committed yet.
	sql(qq{SELECT fill('${q}_open', '$q', '{"max_in_flight": 1}')});
	like(($node->psql('postgres', "BEGIN; SELECT take('${q}_open'); PREPARE TRANSACTION 'x'"))[2], qr/cannot PREPARE/, "$q: a place cannot be prepared");
	$session = background($node);
	is($session->query("BEGIN; SELECT take('${q}_open', '1 s')"), 1, "$q: and is free again");
	is_woken("${q}_open", sub { $session->query('COMMIT'); advance_clock(1.1, 'wall') }, "$q: a waiter learns of a lease that was committed while it slept");
	$session->quit;
	resume_clock('wall');

	sql(qq{SELECT fill('${q}_rate', '$q', '{"rate_limit": 3, "rate_interval": "1 h"}'), fill('${q}_undone', '$q', '{"rate_limit": 3, "rate_interval": "1 h"}')});
	is(sql("SELECT take('${q}_rate'), finish('${q}_rate'); SELECT take('${q}_rate')"), "3|t\n0", "$q: a rate counts completed messages");
	is(sql("BEGIN; SELECT take('${q}_undone'); ROLLBACK; SELECT take('${q}_undone')"), "3\n0", "$q: and deliveries that roll back");
	sql(qq{SELECT queen.configure('${q}_undone', '{"rate_interval": "1 s"}')});
	is(sql("CALL queen.wait('${q}_undone', timeout => '1 h'); SELECT take('${q}_undone') > 0"), "t\nt", "$q: until the interval has passed");
}
sql("SELECT queen.subscribe('log', 'other')");
is(sql("SELECT count(*) FROM queen.pop('log', 'other', 100, max_partitions => 100)"), 3, 'each group has its own limit');

sql("SELECT take('work_open')");
is_woken('work_open', sub { sql("SELECT queen.change_visibility(id, token, '10 ms') FROM held WHERE queue = 'work_open'") }, 'a waiter learns of a shortened lease');
sql("DELETE FROM held WHERE queue LIKE '%open'");
is(sql("SELECT take('log_open'); SELECT queen.release(token) FROM held WHERE queue = 'log_open'; SELECT take('log_open')"), "1\nt\n1", 'a release frees its place');
is(sql("SELECT take('work_open'); SELECT queen.requeue(id, token) FROM held WHERE queue = 'work_open'; SELECT take('work_open')"), "1\nt\n1", 'so does a requeue');

# The clock goes forward by two hours, and back again.
sql(qq{SELECT fill('${_}_clock', '$_', '{"max_in_flight": 2}'), take('${_}_clock')}) foreach 'work', 'log';
sql('CREATE TABLE expired AS TABLE held');
set_clock(7200);
is(sql("SELECT take('work_rate'), take('log_rate')"), '0|0', 'a clock that jumps forward does not refill rates');
is(sql("SELECT take('work_clock'), take('log_clock')"), '2|2', 'it ends leases, and frees their places once');
set_clock(-7200);
is(sql("SELECT sum(take(q)) FROM unnest('{work_rate, log_rate, work_clock, log_clock}'::text[]) q"), 0, 'a clock that jumps back frees nothing');
sql("DELETE FROM held WHERE queue LIKE '%clock' AND token IN (SELECT token FROM expired)");
is(sql("SELECT finish('${_}_clock'); SELECT take('${_}_clock')"), "t\n1", "$_: and loses no place") foreach 'work', 'log';
set_clock(0);

sql(q{SELECT fill('log_late', 'log', '{"max_in_flight": 2}')});
my $late = sql("SELECT lease FROM queen.pop('log_late', partition => 'p1', lease_time => '1 s')");
advance_clock(1.1, 'wall');
sql("SELECT queen.pop('log_late', partition => p, lease_time => '1 h') FROM unnest('{p2, p3}'::text[]) p");
is(sql("SELECT queen.extend_all('{$late}')"), '{}', 'an expired lease cannot be extended once its place is taken');

sql(q{SELECT fill('keyed', 'work', '{"max_in_flight_per_key": 2}'); SELECT queen.enqueue_batch('keyed', '[1, 2, 3]');
	SELECT fill('keyed_rate', 'work', '{"rate_limit_per_key": 2, "rate_interval_per_key": "1 h"}')});
is(sql("SELECT take('keyed'), take('keyed_rate')"), '7|4', 'each key has its own limit, and messages without a key have none');
is(limits('keyed'), "k0|max_in_flight_per_key|2|\nk1|max_in_flight_per_key|2|\n||7|", 'the view names the keys that wait');
sql("SELECT queen.change_visibility(id, token, '2 h') FROM held WHERE queue = 'keyed'");

kill_and_revive($node, 0);
sql("BEGIN; SELECT finish('$_'); SELECT take('$_'); ROLLBACK") foreach 'work', 'log';
is(sql("SELECT sum(take(q)) FROM unnest('{work, log, work_rate, log_rate, keyed, keyed_rate}'::text[]) q"), 0, 'all limits hold after a crash');
sql(q{SELECT queen.configure('keyed', '{"max_in_flight_per_key": "off"}')});
is(sql("SELECT take('keyed')"), 16, 'turning a limit off releases the keys');
sql("DELETE FROM queen.messages WHERE message_id IN (SELECT id FROM held WHERE queue = 'work'); DELETE FROM held WHERE queue = 'work'");
ok($node->poll_query_until('postgres', "SELECT take('work') + count(*) = 3 FROM held WHERE queue = 'work'"), 'places of messages that SQL has deleted become free');

sql(q{SELECT fill('fair', 'work', '{"max_in_flight": 1}')});
sql("SELECT take('fair'); SELECT finish('fair');" x 6);
is(sql("SELECT count(*) FROM queen.messages JOIN queen.queues USING (log_id) WHERE name = 'fair' GROUP BY key_hash"), "7\n7", 'a key that meets the limit keeps its turn');

sql(q{SELECT queen.create_queue('retries', 'work', '{"retry_delay": 0}');
	SELECT count(queen.enqueue('retries', '0', key => 'a')) FROM generate_series(1, 500);
	SELECT count(queen.retry(message_id, receipt, error => 'down')) FROM queen.dequeue('retries', 500, '1 h');
	SELECT queen.configure('retries', '{"max_in_flight_per_key": 1}'); SELECT take('retries')});
is(sql("SELECT count(*) <= 101 FROM queen.messages WHERE last_error = 'down' AND state = 'IN_FLIGHT'; SELECT count(*) FROM queen.verify()"), "t\n0",
	'retries of a key at its limit are moved out of the way');
sql(q{SELECT fill('retried', 'work', '{}'); SELECT queen.retry(message_id, receipt) FROM queen.dequeue('retried', 20, '1 h');
	SELECT queen.configure('retried', '{"max_in_flight_per_key": 1}'); SELECT take('retried')});
is(limits('retried'), "k0|max_in_flight_per_key|1|\nk1|max_in_flight_per_key|1|\n||2|", 'the view names keys that have only retries waiting');
sql(q{SELECT queen.configure('retried', '{"max_in_flight_per_key": 2, "max_in_flight": 2}')});
is(limits('retried'), '|max_in_flight|2|', 'and applies new limits before any consumer has');
sql(q{SELECT queen.configure('retries', '{"max_in_flight_per_key": null}')});
is(sql("SELECT attempt, count(*) FROM queen.dequeue('retries', 500) GROUP BY 1"), '2|499', 'and keep their attempts');

# Retries go first within their key, and take its turn.
foreach my $key ("'a'", 'NULL')
{
	sql(qq{SELECT queen.drop_queue('failing'), queen.create_queue('failing', 'work', '{"retry_delay": 0}');
		SELECT count(queen.enqueue('failing', '0', key => $key)) FROM generate_series(1, 400);
		SELECT count(queen.retry(message_id, receipt)) FROM queen.dequeue('failing', 400, '1 h');
		SELECT queen.enqueue('failing', '1', key => $key), queen.enqueue('failing', '2', key => 'b')});
	is(sql("SELECT message FROM queen.dequeue('failing', 1, '1 h');" x 2) =~ tr/\n//dr =~ s/20/02/r, '02', "the retries of key $key do not delay another key");
	is(sql("SELECT max(message::int) FROM queen.dequeue('failing', 399, '1 h'); SELECT message FROM queen.dequeue('failing')"), "0\n1", 'and come before its new messages');
}
sql(q{SELECT queen.create_queue('behind', 'work', '{"retry_delay": 0}');
	SELECT count(queen.enqueue('behind', '0', key => 'a')) FROM generate_series(1, 400);
	SELECT count(queen.retry(message_id, receipt)) FROM queen.dequeue('behind', 400, '1 h');
	SELECT queen.enqueue('behind', '1', key => 'b'); SELECT queen.enqueue('behind', '2', key => 'b');
	SELECT count(CASE message WHEN '1' THEN queen.retry(message_id, receipt) END) FROM queen.dequeue('behind', 2, '1 h')});
is(sql("SELECT message, attempt FROM queen.dequeue('behind', 2) ORDER BY 1"), "0|2\n1|2", "nor another key's retry");

foreach my $q ('work', 'log')
{
	my $session = background($node);
	my $more = $q eq 'log' ? "queen.push('log_purged', '0', i::text)" : "queen.enqueue('work_purged', '0')";

	sql(qq{SELECT fill('${q}_purged', '$q', '{"rate_limit": 5, "rate_interval": "1 h"}')});
	sql(qq{SELECT queen.configure('${q}_purged', '{"rate_limit": 2}'); SELECT take('${q}_purged'); SELECT queen.configure('${q}_purged', '{"rate_limit": 4}');
		BEGIN; SELECT take('${q}_purged'); ROLLBACK; SELECT queen.configure('${q}_purged', '{"rate_limit": 5}');
		SELECT queen.purge_queue('${q}_purged'); SELECT count($more) FROM generate_series(1, 9) i});
	is(sql("SELECT take('${q}_purged')"), 1, "$q: a purge forgets no delivery");

	sql("SELECT fill('${q}_first', '$q', '{}')");
	$session->query("BEGIN; SELECT count(*) FROM "
		  . ($q eq 'log' ? "queen.pop('log_first', max_messages => 2, max_partitions => 2, lease_time => '1 s')" : "queen.dequeue('work_first', 2, '1 s')"));
	sql(qq{SELECT queen.configure('${q}_first', '{"max_in_flight": 3}')});
	advance_clock(2, 'wall');
	is(sql("SELECT take('${q}_first')"), 1, "$q: a first limit counts the expired leases that an open transaction holds");
	is_woken("${q}_first", sub { $session->query('COMMIT') }, "$q: a waiter learns of that transaction's end");
	is(sql("SELECT take('${q}_first')"), 2, "$q: and their places are free at once");
	$session->quit;
}

sql(q{SELECT queen.create_queue('poison', 'work', '{"max_delivery_attempts": 2}'); SELECT queen.enqueue('poison', '0', dedup_key => 'x');
	BEGIN; SELECT take('poison'); ROLLBACK; SELECT queen.enqueue('poison', '1', dedup_key => 'x', on_duplicate => 'replace')});
is(sql("SELECT message, attempt FROM queen.dequeue('poison')"), '1|1', 'a replacement does not inherit rollbacks');
sql(q{SELECT queen.create_queue('dying', 'work', '{"max_delivery_attempts": 1}'); SELECT queen.enqueue('dying', '0', dedup_key => 'x');
	BEGIN; SELECT take('dying'); ROLLBACK; SELECT queen.enqueue('dying', '1', dedup_key => 'x'); SELECT queen.dequeue('dying')});
is(sql("SELECT message FROM queen.dequeue('dying')"), 1, 'a job without attempts left has no duplicates');
sql(q{SELECT queen.create_queue('rekeyed', 'work', '{"max_in_flight_per_key": 1}'); SELECT queen.enqueue('rekeyed', '0', key => 'a', dedup_key => 'x');
	BEGIN; SELECT queen.requeue(message_id, receipt) FROM queen.dequeue('rekeyed');
	SELECT queen.enqueue('rekeyed', '1', key => 'b', dedup_key => 'x', on_duplicate => 'replace'); SELECT take('rekeyed'); COMMIT;
	SELECT queen.enqueue('rekeyed', '2', key => 'b')});
is(sql("SELECT take('rekeyed')"), 0, 'a replacement counts for its own key');

# Under load, advisory locks count the workers: each needs one of the queue's three and its key's only one.
sql(q{
	SELECT queen.create_queue('load', 'work', '{"max_in_flight": 3, "max_in_flight_per_key": 1, "retry_delay": 0, "max_delivery_attempts": 100}');
	SELECT count(queen.enqueue('load', to_jsonb(i), key => (i % 5)::text)) FROM generate_series(1, 3000) i;
	CREATE PROCEDURE work() LANGUAGE plpgsql AS $$
	DECLARE
		job queen.delivery;
		is_committed boolean := random() < 0.5;
	BEGIN
		SELECT * INTO job FROM queen.dequeue('load', 1, '1 h', '5 ms');
		IF NOT FOUND THEN RETURN; END IF;
		IF is_committed THEN COMMIT; END IF;
		ASSERT pg_try_advisory_lock(1) OR pg_try_advisory_lock(2) OR pg_try_advisory_lock(3)
			OR (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 1) < 3, 'max_in_flight is exceeded';
		ASSERT pg_try_advisory_lock(0, (job.headers ->> 'queen_key')::int), 'max_in_flight_per_key is exceeded';
		PERFORM pg_sleep(0.001);
		PERFORM pg_advisory_unlock_all();
		LOOP
			PERFORM CASE (random() * 4)::int WHEN 0 THEN queen.retry(job.message_id, job.receipt) WHEN 1 THEN queen.requeue(job.message_id, job.receipt)
				ELSE queen.complete(job.message_id, job.receipt) END;
			EXIT WHEN random() < 0.8;
			ROLLBACK;
			-- otherwise that has also undone the delivery
			EXIT WHEN NOT is_committed;
		END LOOP;
	END $$});
finish_load(load($node, '-c 8 -t 200', work => 'CALL work()'), 'eight workers never exceed a limit');
is(sql("SELECT count < 2950 FROM queen.count_jobs('load', 'ready'); SELECT take('load')"), "t\n3", 'and lose no place');

with_clock(sub { $node->restart });

# A held snapshot keeps the index entries of delivered messages and of keys that are done.
my $holder = background($node);
$holder->query('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1');
sql(q{
	SELECT count(queen.enqueue('churn', '0', key => CASE WHEN i <= 3000 THEN i::text ELSE 'big' END)) FROM generate_series(1, 9000) i;
	SELECT count(*) FROM queen.dequeue('churn', 6000, '1 h') WHERE queen.complete(message_id, receipt)});
my $entries = "pg_stat_get_xact_tuples_returned('queen.messages_keyed_idx'::regclass)";
is(sql("SELECT min(n) < 10 FROM (SELECT -$entries + (SELECT 0 * count(*) FROM queen.dequeue('churn', i / i)) + $entries AS n FROM generate_series(1, 5) i) s WHERE n > 0"),
	't', 'a turn does not visit them');

# It also keeps the leases of finished jobs, whose ends are still ahead.
stop_clock();
sql(q{SELECT queen.create_queue('flaky', 'work', '{"retry_delay": 0}');
	CREATE FUNCTION fail_once() RETURNS bigint LANGUAGE plpgsql AS $$
	DECLARE
		entries bigint := pg_stat_get_xact_tuples_returned('queen.messages_leased_idx'::regclass);
	BEGIN
		PERFORM queen.enqueue('flaky', '0');
		PERFORM queen.retry(message_id, receipt) FROM queen.dequeue('flaky', 1, '1 h');
		ASSERT (SELECT queen.complete(message_id, receipt) FROM queen.dequeue('flaky', 10, '1 h'));
		RETURN pg_stat_get_xact_tuples_returned('queen.messages_leased_idx'::regclass) - entries;
	END $$;
	SELECT count(fail_once()) FROM generate_series(1, 200)});
advance_clock(1);
cmp_ok(sql('SELECT min(fail_once()) FROM generate_series(1, 3)'), '<', 20, 'a retry does not visit them');
resume_clock();
$holder->quit;

stop_clock('wall');
sql(q{SELECT queen.create_queue('two_retries', 'work', '{"retry_delay": 0}'), queen.enqueue_batch('two_retries', '[1, 2, 3]', keys => '["a", "a", "b"]');
	CREATE TABLE two_retries AS SELECT * FROM queen.dequeue('two_retries', 3, '1 h');
	SELECT queen.retry(message_id, receipt) FROM two_retries WHERE message = '1';
	SELECT queen.configure('two_retries', '{"retry_delay": "1 s", "max_in_flight_per_key": 1}');
	SELECT queen.retry(message_id, receipt) FROM two_retries WHERE message = '3';
	SELECT queen.dequeue('two_retries')});
is_woken('two_retries', sub { advance_clock(2, 'wall') }, 'a waiter knows of a retry that is due after one at a limit');
resume_clock('wall');

foreach my $of ('', '_per_key')
{
	sql(qq{SELECT fill('shortened$of', 'work', '{"rate_limit$of": 1, "rate_interval$of": "31 days"}'), take('shortened$of')});
	advance_clock(3);
	sql(qq{SELECT queen.configure('shortened$of', '{"rate_interval$of": "2 s"}')});
	is(sql("SELECT count(*) FROM queen.dequeue('shortened$of')"), 1, "a shorter rate_interval$of applies at once");
}

# A producer that drops a duplicate keeps the earlier job from starting before its own commit.
my $producer = background($node);
my $enqueue = "SELECT queen.enqueue('unique', '0', dedup_key => 'x')";
my $id = $producer->query("$enqueue; BEGIN");
is($producer->query($enqueue), $id, 'a duplicate returns the earlier id');
is(sql("SELECT take('unique')"), 0, 'the job waits for that producer');
like(($node->psql('postgres', "SET queen.flush_timeout = 50; $enqueue"))[2], qr/could not lock dedup_key "x"/, 'so does another producer, for a while');
is_woken('unique', sub { $producer->query('COMMIT') }, 'its commit wakes a worker');
$producer->quit;
sql("SELECT queen.create_queue('racing', 'work')");
finish_load(load($node, '-c 4 -t 100', add => "SELECT queen.enqueue('racing', '0', dedup_key => floor(random() * 5)::text, on_duplicate => 'replace')"),
	'producers replace the same jobs');
is(sql("SELECT take('racing')"), 5, 'one of each remains');

sql('CALL queen.maintain()');
is(sql("SELECT name, sum(messages) FROM queen.recent_deliveries JOIN queen.queues USING (queue_id) WHERE name LIKE 'work%rate' GROUP BY 1"), 'work_rate|3',
	'the clean-up keeps the deliveries that still count');
is(sql('SELECT count(*) FROM queen.verify()'), 0, 'the tables are consistent');

$node->append_conf('postgresql.conf', "shared_preload_libraries = ''");
$node->restart;
like(($node->psql('postgres', "SELECT take('work')"))[2], qr/not preloaded/, 'limits are never ignored');
check_log($node);
done_testing();
