# Limits whose keys, leases and queues do not fit into queen.limits_size: they hold exactly, and stop nothing.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Clock;
use PostgreSQL::Test::Utils;
use Queen;
use Test::More;

turn_off(qw(cleanup));    # the test runs it by hand

# The memory has room for some 400 entries of each kind.
my $keys = 1500;
my $node = with_clock(sub {
	new_node('overflow', settings => "queen.limits_size = 64kB\nqueen.wait_poll_interval = '1h'\nautovacuum = off\nmax_worker_processes = 12\n" . clock_settings());
});
my $database = 'postgres';

# A warning is a failure.
sub sql
{
	my ($status, $out, $err) = $node->psql($database, $_[0], timeout => $PostgreSQL::Test::Utils::timeout_default);

	die "$_[0]: $err" if $status != 0 || $err ne '';
	return $out;
}

my $functions = qq{
	CREATE TABLE held (queue text, id uuid, token uuid, key text);
	CREATE FUNCTION fill(q text, options jsonb, each_key int, keys int DEFAULT $keys) RETURNS void LANGUAGE sql AS \$\$
		SELECT queen.create_queue(q, 'work', options || '{"retry_delay": 0, "max_delivery_attempts": 100}');
		SELECT count(*) FROM (SELECT jsonb_agg(0) AS m, jsonb_agg('k' || i % keys) AS k FROM generate_series(1, keys * each_key) i) s,
			queen.enqueue_batch(q, m, keys => k)
	\$\$;
	-- Take all that the limits allow.
	CREATE FUNCTION take(q text) RETURNS bigint LANGUAGE plpgsql AS \$\$
	DECLARE
		before bigint := count(*) FROM held;
	BEGIN
		LOOP
			IF q LIKE 'log%' THEN
				INSERT INTO held SELECT q, NULL, lease FROM queen.pop(q, max_messages => 100, max_partitions => 100, lease_time => '1 h');
			ELSE
				INSERT INTO held SELECT q, message_id, receipt, headers ->> 'queen_key' FROM queen.dequeue(q, 500, '1 h');
			END IF;
			EXIT WHEN NOT FOUND;
		END LOOP;
		RETURN count(*) - before FROM held;
	END \$\$;
	CREATE FUNCTION finish(q text, most int DEFAULT NULL) RETURNS bigint LANGUAGE sql AS \$\$
		WITH done AS (DELETE FROM held WHERE token IN (SELECT token FROM held WHERE queue = q ORDER BY key DESC LIMIT most) RETURNING *)
		SELECT count(*) FROM done WHERE CASE WHEN id IS NULL THEN queen.ack(token) > 0 ELSE queen.complete(id, token) END
	\$\$};
sql($functions);

sub daily { return qq{'{"rate_limit_per_key": $_[0], "rate_interval_per_key": "1 day"}'}; }
sub restart { with_clock(sub { $node->restart }); }
sub overflow { return sql("SELECT state FROM queen.status() WHERE item = 'limits'"); }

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

# The index scans of the cheapest of three calls, since one may be an audit.
sub scans
{
	my ($before, $call) = @_;
	my $count = "SELECT sum(pg_stat_get_xact_numscans(indexrelid)) FROM pg_index WHERE indrelid IN ('queen.messages'::regclass, 'queen.recent_deliveries'::regclass)";

	return (sort { $a <=> $b } map { sql($before); (split /\n/, sql("BEGIN; $call; $count; COMMIT"))[-1] } 1 .. 3)[0];
}

sql("SELECT fill('small', ${\daily(1)}, 2, 10), take('small')");
is(overflow(), '', 'status() is silent while everything fits');
sql("SELECT fill('turns', '{}', 2)");
is(sql("SELECT count(DISTINCT headers) FROM queen.dequeue('turns', $keys, '1 h')"), $keys, 'keys that do not fit take turns');

# rates of keys
sql("SELECT fill('daily', ${\daily(2)}, 4)");
is(sql("SELECT take('daily'), finish('daily'); SELECT take('daily')"), 2 * $keys . '|' . 2 * $keys . "\n0", 'each key gets exactly its rate');
is(overflow(), 'overflowing', 'status() reports the overflow');
is(sql('SET ROLE pg_monitor; SELECT queen_internal.stat_limit_overflows() > 0'), 't', 'and so does the function for exporters');
is(sql("SELECT count(*), min(delivered), max(at_limit) FROM queen.pg_stat_queen_limits WHERE queue = 'daily' AND key IS NOT NULL"),
	"$keys|2|rate_limit_per_key", 'the view has all keys that wait');
my $new_key = "SELECT queen.enqueue('daily', '0', key => gen_random_uuid()::text)";
cmp_ok(scans($new_key, "SELECT 1 / count(*) FROM queen.dequeue('daily', 10)"), '<', 20, 'a new key does not pay for them');
cmp_ok(scans("SELECT queen.enqueue('daily', '0')", "SELECT 1 / count(*) FROM queen.dequeue('daily', 10)"), '<', 20, 'nor does a message without a key');
sql("DELETE FROM queen.messages WHERE state = 'IN_FLIGHT'");
restart();
sql($new_key);
is(sql("SELECT take('daily'), finish('daily')"), '1|1', 'a restart forgets no rate');
cmp_ok(scans('', "SELECT count(*) FROM queen.dequeue('daily')"), '<', 20, 'and the keys are looked up only once');
is_woken('daily', sub { sql("SELECT queen.configure('daily', ${\daily(3)})") }, 'a higher rate wakes a waiter');
is(sql("SELECT take('daily'), finish('daily')"), "$keys|$keys", 'and applies to all keys at once');

stop_clock();
sql(qq{SELECT fill('hourly', '{"rate_limit_per_key": 1, "rate_interval_per_key": "1 h"}', 3), take('hourly'), finish('hourly')});
advance_clock(3599.5);
is_woken('hourly', sub { advance_clock(2) }, 'a waiter sleeps until the rate of a key allows more');
resume_clock();
is(sql("SELECT take('hourly'), finish('hourly')"), "$keys|$keys", 'and then all keys are due');
sql(q{SELECT queen.configure('hourly', '{"rate_interval_per_key": "3 h"}'), take('hourly')});
advance_clock(4000);
is(sql("CALL queen.maintain(); SELECT take('hourly')"), 0, 'the clean-up keeps what counts under a longer interval');

sql("SELECT fill('undone', ${\daily(2)}, 4)");
is(sql("BEGIN; SELECT count(*) FROM queen.dequeue('undone', $keys); ROLLBACK"), $keys, 'a transaction takes more than the memory holds');
is(sql("BEGIN; SAVEPOINT s; SELECT count(*) FROM queen.dequeue('undone'); ROLLBACK TO s; SELECT take('undone'); COMMIT; SELECT take('undone')"),
	"1\n" . ($keys - 1) . "\n0", 'deliveries that roll back count');
sql("SELECT fill('kept', ${\daily(1)}, 2, 5); BEGIN; SELECT take('kept'); ROLLBACK");
sql("SELECT fill('added', ${\daily(1)}, 1, 600), take('added')");
sql(q{SELECT queen.configure('added', '{"rate_limit": 10, "rate_interval": "1 day"}'), count(queen.enqueue('added', '0')) FROM generate_series(1, 20)});
is(sql("SELECT count(*) FROM queen.dequeue('added', 4, '1 h')"), 4, 'a new rate does not count what was delivered under the rates of keys');
advance_clock(2);
sql('CALL queen.maintain()');
restart();
is(sql("SELECT take('added')"), 6, 'nor after a restart');
is(sql("SELECT take('kept')"), 0, 'rollbacks outlast a restart once the clean-up has run');

my $session = background($node);
sql("SELECT fill('open', ${\daily(1)}, 2)");
is($session->query("BEGIN; SELECT take('open')"), $keys, 'an open transaction uses up the rates');
is(sql("SELECT take('open')"), 0, 'for other sessions, too');
$session->query('COMMIT');

# A sequence counts the deliveries that roll back, too.
sql(qq{SELECT fill('raced', ${\daily(2)}, 3, 600); CREATE SEQUENCE deliveries;
	CREATE PROCEDURE race() LANGUAGE plpgsql AS \$\$ BEGIN
		PERFORM nextval('deliveries'), queen.complete(message_id, receipt) FROM queen.dequeue('raced', 3);
		IF random() < 0.3 THEN ROLLBACK; END IF;
	END \$\$});
finish_load(load($node, '-c 4 -t 150', race => 'CALL race()'), 'four sessions race for the same keys');
is(sql("SELECT take('raced') + last_value FROM deliveries"), 1200, 'and get exactly the rate between them');

# leases
sql(qq{SELECT fill('busy', '{"max_in_flight_per_key": 1}', 4)});
is($session->query("BEGIN; SAVEPOINT s; SELECT take('busy')"), $keys, 'each key gets its place');
is(sql("SELECT take('busy')"), 0, 'which an open transaction holds');
is_woken('busy', sub { $session->query('ROLLBACK TO s') }, 'its rollback wakes a waiter');
is(sql("SELECT take('busy'); SELECT take('busy')"), "$keys\n0", 'and frees all places');
is($session->query("SELECT finish('busy', 700); SELECT take('busy')"), "700\n700", 'a transaction reuses the places that it frees');
is(sql("SELECT take('busy')"), 0, 'and no other does');
$session->query('ROLLBACK');
is(sql("SELECT count(queen.change_visibility(id, token, '2 h')) FROM held WHERE queue = 'busy'; SELECT take('busy')"), "$keys\n0",
	'leases that do not fit can be extended, and still count');
is_woken('busy', sub { sql("SELECT finish('busy', 1)") }, 'an acknowledgement wakes a waiter');
is(sql("SELECT finish('busy', 999); SELECT take('busy')"), "999\n1000", 'and frees the place of its key');
is(sql("SELECT count(*), max(in_flight) FROM queen.pg_stat_queen_limits WHERE queue = 'busy'"), $keys + 1 . "|$keys", 'the view counts them');
advance_clock(7300);
is(sql("SELECT take('busy')"), $keys, 'places are free when their leases end');

sql(qq{SELECT fill('total', '{"max_in_flight": 1000}', 1), queen.create_queue('log', 'log', '{"max_in_flight": 1000}');
	SELECT count(queen.push('log', '0', i::text)) FROM generate_series(1, $keys) i});
foreach my $q ('total', 'log')
{
	is(sql("SELECT take('$q'); SELECT take('$q')"), "1000\n0", "$q: max_in_flight may exceed the memory");
	is_woken($q, sub { sql("SELECT finish('$q', 300)") }, "$q: an acknowledgement wakes a waiter");
	is(sql("SELECT take('$q')"), 300, "$q: and frees as many places");
}
sql("SELECT queen.subscribe('log', 'auto')");
is(sql("SELECT count(*) FROM generate_series(1, 12) i, queen.pop('log', 'auto', 100 * i / i, max_partitions => 100, auto_ack => true)"), 1000,
	'so may the partitions that a transaction acknowledges as it takes them');

# Deliveries that are far enough apart need an entry each.
sql(qq{SELECT queen.create_queue('log_rate', 'log', '{"rate_limit": 700, "rate_interval": "1 day"}'); SELECT queen.subscribe('log_rate', 'g');
	INSERT INTO queen.recent_deliveries SELECT queue_id, group_id, now() + '1 day', i, now() - i * interval '1 min', 0, 1
		FROM queen.log_groups JOIN queen.queues q USING (queue_id), generate_series(1, 650) i WHERE q.name = 'log_rate';
	SELECT count(queen.push('log_rate', '0', (i % 10)::text)) FROM generate_series(1, 200) i});
is(sql("SELECT count(*) FROM queen.pop('log_rate', 'g', 100, max_partitions => 10)"), 50, "a group's own rate holds without its entries");

# more queues than the memory has room for
my $take_all = "SELECT count(*) FROM generate_series(1, 1200) i, queen.dequeue('q' || i, 5, '1 h')";
sql(q{DO $$ BEGIN FOR i IN 1..1200 LOOP
	PERFORM queen.create_queue('q' || i, 'work', '{"max_in_flight": 1}'), queen.enqueue_batch('q' || i, '[1, 2]');
	COMMIT;
	ASSERT count(*) = 1 FROM queen.dequeue('q' || i, 5, '1 h');
	COMMIT;
END LOOP; END $$});
is(sql($take_all), 0, 'queues make way for each other, and keep their limits');
sql(q{DO $$ BEGIN FOR i IN 1..150 LOOP
	PERFORM fill('n' || i, '{"rate_limit_per_key": 5, "rate_interval_per_key": "1 day", "max_in_flight": 5}', 1, 10);
	COMMIT;
	PERFORM queen.dequeue('n' || i, 10, '1 h');
	COMMIT;
END LOOP; END $$});
sql(q{SELECT queen.create_queue('plain', 'work', '{"rate_limit": 1000, "rate_interval": "1 h"}'), count(queen.enqueue('plain', '0')) FROM generate_series(1, 100)});
cmp_ok(sql("BEGIN; SELECT FROM generate_series(1, 100) i, queen.dequeue('plain', i / i) \\g /dev/null
	SELECT pg_stat_get_xact_tuples_returned('queen.recent_deliveries_pkey'::regclass); COMMIT"), '<', 200, "they leave room for a queue's own rate");

my $dump = PostgreSQL::Test::Utils::tempdir() . '/dump';
sql('CREATE DATABASE restored');
$node->command_ok([ 'pg_dump', '-f', $dump, 'postgres' ], 'a dump');
$node->command_ok([ 'psql', '-Xq', '-v', 'ON_ERROR_STOP=1', '-f', $dump, 'restored' ], 'is restored');
$database = 'restored';
is(sql("$new_key \\g /dev/null\nSELECT take('daily'), take('busy'), take('total')"), '1|0|0', 'with its limits');

$session->quit;

# The launcher, the keeper and the pulse take all slots.
$database = 'postgres';
sql('DROP DATABASE restored WITH (FORCE)');
$node->append_conf('postgresql.conf', "max_worker_processes = 3\nqueen.max_workers = 3\nmax_logical_replication_workers = 0");
restart();
wait_for_sql($node, "SELECT count(*) = 2 FROM pg_stat_activity WHERE backend_type IN ('queen keeper', 'queen pulse')", 'the workers run');
sql("SELECT fill('no_slot', ${\daily(1)}, 2)");
is(sql("BEGIN; SELECT take('no_slot'); ROLLBACK; SELECT take('no_slot')"), "$keys\n0", 'without a free worker slot, the keeper stores deliveries');

check_log($node);
done_testing();
