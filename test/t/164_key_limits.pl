# Limits of single keys: queen.configure_key and queen.list_key_limits.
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
my $node = with_clock(sub {
	new_node('key_limits', streaming => 1, settings => "queen.limits_size = 64kB\nqueen.wait_poll_interval = '1h'\nautovacuum = off\n" . clock_settings());
});
my $database = 'postgres';

sub sql { return $node->safe_psql($database, $_[0]); }
sub stderr_of { return ($node->psql($database, "\\set VERBOSITY verbose\n$_[0]"))[2]; }
sub restart { with_clock(sub { $node->restart }); }
sub set { return "SELECT FROM queen.configure_key('$_[0]', '$_[1]', '$_[2]')"; }
sub take { return sql("SELECT take('$_[0]')"); }
sub finish { sql("SELECT finish('$_[0]')"); }

my $hold = '{"max_in_flight_per_key": 0}';
sql(q{
	CREATE TABLE held (queue text, id uuid, receipt uuid, key text);
	CREATE FUNCTION fill(q text, options jsonb, each_key int, keys text[] DEFAULT '{a,b,c,d}') RETURNS void LANGUAGE sql AS $$
		SELECT queen.create_queue(q, 'work', options || '{"retry_delay": 0, "max_delivery_attempts": 100, "message_ttl": "30 days"}');
		SELECT count(*) FROM (SELECT jsonb_agg(0) AS m, jsonb_agg(k) AS k FROM unnest(keys) k, generate_series(1, each_key)) s, queen.enqueue_batch(q, m, keys => k)
	$$;
	-- Take all that the limits allow, and count it by the first letter of the key.
	CREATE FUNCTION take(q text) RETURNS text LANGUAGE plpgsql AS $$
	DECLARE
		keys text[];
		more text[];
	BEGIN
		LOOP
			WITH taken AS (INSERT INTO held SELECT q, message_id, receipt, headers ->> 'queen_key' FROM queen.dequeue(q, 500, '6 h') RETURNING key)
			SELECT array_agg(left(key, 1)) INTO more FROM taken;
			EXIT WHEN more IS NULL;
			keys := keys || more;
		END LOOP;
		RETURN string_agg(k || n, ' ' ORDER BY k) FROM (SELECT k, count(*) AS n FROM unnest(keys) k GROUP BY k) c;
	END $$;
	CREATE FUNCTION finish(q text) RETURNS bigint LANGUAGE sql AS $$
		WITH done AS (DELETE FROM held WHERE queue = q RETURNING *) SELECT count(*) FROM done WHERE queen.complete(id, receipt)
	$$});

# The first poll would come after six minutes, so only a wake ends this wait.
sub is_woken
{
	my ($queue, $statement, $what) = @_;
	my $waiter = background($node);

	$waiter->query_until(qr/sent/, "\\echo sent\nCALL queen.wait('$queue', timeout => '1 h');\n");
	wait_for_sql($node, "SELECT count(*) = 1 FROM pg_stat_activity WHERE query LIKE 'CALL queen.wait%' AND wait_event_type = 'Extension'", $what);
	sql($statement);
	is($waiter->query(''), 't', $what);
	$waiter->quit;
}

sub scans_of
{
	my ($table, $statement) = @_;

	return (split /\n/, sql("BEGIN; $statement; SELECT sum(pg_stat_get_xact_numscans(indexrelid)) FROM pg_index WHERE indrelid = 'queen.$table'::regclass; COMMIT"))[-1];
}

sub view
{
	return sql("SELECT key, at_limit, max_in_flight, rate_limit, rate_interval, overridden FROM queen.pg_stat_queen_limits WHERE queue = '$_[0]' ORDER BY key");
}

# in flight
sql(q{SELECT fill('flight', '{"max_in_flight_per_key": 2, "max_in_flight": 100}', 10)});
is(scans_of('key_limits', "SELECT take('flight')"), 0, 'a queue without overrides does not read their table');
is_woken('flight', set('flight', 'a', '{"max_in_flight_per_key": 5}'), 'a higher limit wakes a waiter');
is(take('flight'), 'a3', 'and counts the jobs that were running');
sql(join ';', set('flight', 'b', '{"max_in_flight_per_key": 1}'), set('flight', 'c', '{"max_in_flight_per_key": "off"}'));
is(take('flight'), 'c8', 'a limit can be turned off');
is(view('flight'), "a|max_in_flight_per_key|5|||t\nb|max_in_flight_per_key|1|||t\nd|max_in_flight_per_key|2|||f\n||100|||f", 'the view has the limits that apply');
finish('flight');
is(take('flight'), 'a5 b1 d2', 'or be lower');
is(sql(q{SELECT queen.configure_key('flight', 'b', '{"rate_limit_per_key": 9}')}),
	'{"rate_limit_per_key": 9, "max_in_flight_per_key": 1, "rate_interval_per_key": "00:00:01"}', 'options are merged, and returned with the inherited ones');
is(sql("SELECT key, options FROM queen.list_key_limits('flight', max_rows => 2)"),
	qq(a|{"max_in_flight_per_key": 5}\nb|{"rate_limit_per_key": 9, "max_in_flight_per_key": 1}), 'the list has what was set');
is(sql("SELECT key FROM queen.list_key_limits('flight', after => 'b'); SELECT key FROM queen.list_key_limits('flight', 'b'); SELECT key FROM queen.list_key_limits('flight', 'b', 'b')"),
	"c\nb", 'it pages, and finds one key');
is_woken('flight', set('flight', 'b', 'null'), 'removing a lower limit wakes a waiter');
is(take('flight'), 'b1', "and restores the queue's");
is(sql("BEGIN; ${\set('flight', 'c', '{\"max_in_flight_per_key\": \"off\"}')}; SELECT pg_current_xact_id_if_assigned() IS NULL; COMMIT"), 't', 'a call that changes nothing writes nothing');

# transactions
my $other = background($node);
$other->query_safe('BEGIN; ' . set('flight', 'd', '{"max_in_flight_per_key": 3}'));
is($other->query_safe("SELECT take('flight')"), 'd1', 'a transaction dequeues under its own change');
$other->query_safe('ROLLBACK; BEGIN; ' . set('flight', 'd', '{"max_in_flight_per_key": 4}'));
is(take('flight'), '', 'a change that is rolled back or not committed does not count');
$other->query_safe('SAVEPOINT s; ' . set('flight', 'b', '{"max_in_flight_per_key": 4}') . '; ROLLBACK TO s; COMMIT');
is(take('flight'), 'd2', 'the commit frees a key that was parked meanwhile');
finish('flight');
$other->query_safe("BEGIN; ${\set('flight', 'b', $hold)}; ${\set('flight', 'd', $hold)}; SELECT take('flight')");
is(take('flight'), 'b2 d4', 'a hold that is not committed parks nothing');
$other->query_safe('ROLLBACK');
$other->quit;

# holds, where the queue has no limits
sql("SELECT fill('plain', '{}', 3); SELECT take('plain'); ${\set('plain', 'a', $hold)}");
is(sql("SELECT count(*) FROM held WHERE queue = 'plain' AND queen.change_visibility(id, receipt, '1 h') IS NOT NULL"), 12, 'running jobs of a held key go on');
sql("WITH done AS (DELETE FROM held WHERE queue = 'plain' RETURNING *) SELECT count(queen.retry(id, receipt)) FROM done");
is(take('plain'), 'b3 c3 d3', 'its retries are held');
is(sql("SELECT count(*) FROM queen.messages m JOIN queen.queues q USING (log_id) WHERE name = 'plain' AND state = 'READY'"), 3, 'out of the way of later calls');
is(view('plain'), "a|max_in_flight_per_key|0|||t\n|||||f", 'the view has the held key');
is_woken('plain', set('plain', 'a', '{"max_in_flight_per_key": 2}'), 'the end of a hold wakes a waiter');
is(take('plain'), 'a2', 'one key can be limited alone');
sql("UPDATE queen.key_limits SET max_in_flight = 3 WHERE key = 'a' AND max_in_flight = 2");
is(take('plain'), 'a1', 'a change by SQL is noticed');
sql(set('plain', 'a', 'null') . "; SELECT fill('plain', '{}', 1)");
is(scans_of('key_limits', "SELECT take('plain')") . view('plain'), 0, 'without its last override the queue has no limits');

# rates
sql(join ';', q{SELECT fill('rate', '{"rate_limit_per_key": 2, "rate_interval_per_key": "1 h"}', 20), take('rate')},
	set('rate', 'a', '{"rate_limit_per_key": 5}'), set('rate', 'b', '{"rate_limit_per_key": 3, "rate_interval_per_key": "1 day"}'),
	set('rate', 'c', '{"rate_interval_per_key": "1 min"}'), q{SELECT fill('one', '{}', 5)},
	set('one', 'a', '{"rate_limit_per_key": 2, "rate_interval_per_key": "1 day"}'));
is(take('rate'), 'a3 b1', 'a higher rate counts the earlier deliveries');
is(take('one'), 'a2 b5 c5 d5', 'one key can have a rate alone');
is(sql("SELECT sum(messages) FROM queen.recent_deliveries JOIN queen.queues USING (queue_id) WHERE name = 'one'"), 2, 'the others write no rows for it');
is(view('one'), "a|rate_limit_per_key||2|24:00:00|t\n|||||f", 'the view has the rate');
advance_clock(120);
is(take('rate'), 'c2', 'a key can have a shorter interval');
finish($_) for qw(rate one);
advance_clock(3700);
is(take('rate'), 'a5 c2 d2', 'or a longer one');
finish('rate');
sql('CALL queen.maintain()');
restart();
is(take('rate') . take('one'), '', 'neither the clean-up nor a restart forgets a rate');
advance_clock(86400);
is(take('rate') . ', ' . take('one'), 'a5 b3 c2 d2, a2', 'each interval ends');
finish($_) for qw(rate one);

# more overrides than fit
my $many = "ARRAY(SELECT l || i FROM unnest('{h,n,r,u}'::text[]) l, generate_series(1, 500) i)";
sql(qq{SELECT fill('many', '{"max_in_flight_per_key": 1}', 4, $many);
	SELECT count(queen.configure_key('many', k, CASE left(k, 1) WHEN 'h' THEN '$hold' WHEN 'u' THEN '{"max_in_flight_per_key": 3}'
		ELSE '{"max_in_flight_per_key": "off", "rate_limit_per_key": 2, "rate_interval_per_key": "1 day"}' END::jsonb)) FROM unnest($many) k WHERE k !~ '^n'});
is(take('many'), 'n500 r1000 u1500', 'limits hold exactly when they do not fit into memory');
is(sql("SELECT count(*) FROM queen.pg_stat_queen_limits WHERE queue = 'many' AND key IS NOT NULL"), 2000, 'the view has all keys that wait');
finish('many');
is(take('many'), 'n500 u500', 'also later');
is_woken('many', set('many', 'h7', 'null'), 'a key without memory is woken');
is(take('many'), 'h1', 'and no other');
is_woken('many', "SELECT count(queen.configure_key('many', key, 'null')) FROM queen.list_key_limits('many', max_rows => 9999)", 'so are many at once');
is(take('many'), 'h499 r500', 'all of them');
finish('many');
sql("SELECT queen.drop_queue('many')");
restart();
sql("SELECT fill('few', '{}', 1, ARRAY(SELECT 'k' || i FROM generate_series(1, 100) i)); ${\set('few', 'x', $hold)}");
cmp_ok(scans_of('key_limits', "SELECT take('few')"), '<', 20, 'keys without an override are not looked up one by one');

# A standby has no ledger, and answers from the tables.
sql(join ';', q{SELECT fill('why', '{"max_in_flight_per_key": 1}', 3)}, set('why', 'a', $hold), set('why', 'b', '{"max_in_flight_per_key": 2}'),
	set('why', 'c', '{"max_in_flight_per_key": "off", "rate_limit_per_key": 1, "rate_interval_per_key": "1 day"}'), "SELECT take('why')");
$node->backup('backup');
my $standby = PostgreSQL::Test::Cluster->new('standby');
$standby->init_from_backup($node, 'backup', has_streaming => 1);
with_clock(sub { $standby->start });
is($_->safe_psql('postgres', "SELECT DISTINCT key, wait_reason, wait_until > now() + '23 h' FROM queen.list_jobs('why') WHERE state = 'ready' ORDER BY 1"),
	"a|max_in_flight_per_key|\nb|max_in_flight_per_key|\nc|rate_limit_per_key|t\nd|max_in_flight_per_key|", 'jobs say which limit holds them on ' . $_->name)
	for $node, $standby;
is($standby->safe_psql('postgres', "SELECT count(*) FROM queen.list_key_limits('why'); SELECT key FROM queen.pg_stat_queen_limits WHERE queue = 'why' AND overridden"),
	"3\na", 'a standby lists the limits, and shows a hold');
$standby->stop;

# purge, dump, erase and drop
sql("SELECT fill('life', '{}', 2); ${\set('life', 'a', $hold)}; ${\set('life', 'b', $hold)}; SELECT take('life'); SELECT queen.purge_queue('life'); SELECT fill('life', '{}', 2)");
is(take('life'), 'c2 d2', 'limits survive a purge');
sql("SELECT fill('life', '{}', 1); CREATE DATABASE restored");
$node->command_ok(['pg_dump', '-Fc', '-f', $node->basedir . '/dump', $node->connstr('postgres')], 'dump');
$node->command_ok(['pg_restore', '--exit-on-error', '-d', $node->connstr('restored'), $node->basedir . '/dump'], 'restore');
is($node->safe_psql('restored', "SELECT take('life'), take('one')"), 'c1 d1|', 'and a restore');
is(stderr_of(q{CALL queen.erase('life', key => 'a', matching => '$ == 1')}), '', 'erasing some jobs of a key keeps its limits');
like(stderr_of("CALL queen.erase('life', key => 'a')"), qr/NOTICE: .*limits were removed/, 'erasing the key says that they go');
is(sql("SELECT key FROM queen.list_key_limits('life'); SELECT take('life')"), "b\nc1 d1", 'and keeps those of other keys');
is(sql("SELECT count(*) FROM queen.verify()"), 0, 'verify finds nothing');
is(sql("BEGIN; UPDATE queen.key_limits SET queue_id = 0 WHERE key = 'x'; SELECT item FROM queen.verify(); ROLLBACK"), 'key limits', 'but it finds limits without a queue');
is(sql("SELECT count(queen.drop_queue(queue)) FROM queen.describe_queues() WHERE queue <> 'few'; SELECT key FROM queen.key_limits"), "6\nx", 'a drop removes them');

# bad input
sql("SELECT queen.create_queue('log')");
for (
	['missing', 'a', '{}', '42704'], ['log', 'a', '{}', '42809'], ['few', '', '{}', '22023'], ['few', 'a', '[]', '22023'], ['few', 'a', '3', '22023'],
	['few', 'a', '{"max_in_flight": 1}', '22023.*Valid options'], ['few', 'a', '{"max_in_flight_per_key": -1}', '22023'],
	['few', 'a', '{"rate_limit_per_key": 0}', '22023'], ['few', 'a', '{"rate_interval_per_key": "off"}', '22007'], ['few', 'a', '{"rate_limit_per_key": {}}', '22023'])
{
	like(stderr_of(set(@$_[0 .. 2])), qr/ERROR:  $_->[3]/s, "refused: @$_[0 .. 2]");
}
like(stderr_of("SELECT queen.configure_key('few', 'x', NULL)"), qr/22004/, 'a null from SQL removes nothing');

check_log($node);
$node->append_conf('postgresql.conf', "shared_preload_libraries = ''");
restart();
like(stderr_of(set('few', 'y', $hold)), qr/55000/, 'without preloading no limit can be set');
is(sql(set('few', 'x', 'null') . "; SELECT fill('few', '{}', 1, '{x}'); SELECT take('few')"), "\nx1", 'but one can be removed');

done_testing();
