# queen.backfill: its batches, its waits, resuming it, and a projection that is built and rebuilt beside writers.
# tier: more
use strict;
use warnings;

use FindBin;
use lib $FindBin::RealBin;
use Capture;
use Queen;
use Test::More;

my $node = capture_node();

sub start_backfill
{
	my ($arguments) = @_;
	my $session = background($node);

	$session->{pid} = $session->query_safe('SELECT pg_backend_pid()');
	$session->query_until(qr/sent/, "\\echo sent\nCALL queen.backfill($arguments);\n");
	wait_for_sql($node, "SELECT wait_event = 'transactionid' AND backend_xid IS NULL FROM pg_stat_activity WHERE pid = $session->{pid}", 'the backfill to wait for a row');
	return $session;
}

sub finish { $_[0]->query('SELECT 1'); $_[0]->quit; }
sub cancel { sql("SELECT pg_cancel_backend($_[0]{pid})"); finish($_[0]); }
sub count_new { return sql("SELECT count(*), count(DISTINCT event -> 'after') FROM fetch_events('$_[0]') WHERE event ->> 'op' = 'r'"); }

# ---- all rows, once ----

sql(q{
	CREATE TABLE p (c timestamptz, b text, a int, PRIMARY KEY (a, b, c)) PARTITION BY LIST (a);
	CREATE TABLE p1 (a int NOT NULL, b text NOT NULL, c timestamptz NOT NULL, UNIQUE (a, b, c)); ALTER TABLE p ATTACH PARTITION p1 FOR VALUES IN (1);
	CREATE TABLE empty PARTITION OF p FOR VALUES IN (7); CREATE TABLE rest PARTITION OF p DEFAULT;
	INSERT INTO p SELECT to_timestamp(n * 1000.001), n % 5 || '"', n % 3 FROM generate_series(1, 20000) n});
fails(q{CALL queen.backfill('p', 'p')}, '42704', 'not captured into queue "p".*declare_capture');
sql(q{SELECT queen.declare_capture('p', 'p'); SET TimeZone = 'Asia/Dhaka'; SET DateStyle = 'SQL, DMY'; SET default_transaction_isolation = serializable;
	CALL queen.backfill('p', 'p')});
is(count_new('p'), '20000|20000', 'each row of a partitioned table with a composite key is sent once');
fails(q{BEGIN; CALL queen.backfill('p', 'p')}, '2D000', 'transaction block');
fails(q{CALL queen.backfill('p', 'p', '{"consumer_group": "typo"}')}, '42704', 'typo');
fails(q{CALL queen.backfill('p', 'p', '{"group": "test"}')}, '22023', 'unknown option');

sql(q{SELECT queen.subscribe('p', 'late', 'latest'); CALL queen.backfill('p', 'p', '{"consumer_group": "late"}'); INSERT INTO p VALUES (now(), '', 1);
	CALL queen.erase('p', containing => '{"after": {"a": 0}}')});
is(events('p', q{event ->> 'op'}), 'c', 'other groups skip a backfill for one group, even after an erasure in it');
sql('CREATE TABLE late (op text)');
drain($node, 'p', 'late', q{INSERT INTO late SELECT message ->> 'op' FROM queen.pop('p', 'late', 10000, max_partitions => 64, auto_ack => true)});
is(sql('SELECT op, count(*) FROM late GROUP BY 1 ORDER BY 1'), "c|1\nr|13334", 'which gets the rest');
cmp_ok(sql('SELECT count(*) FROM queen.log_segments'), '<', 20000, 'its events share segments');

# ---- beside an open transaction ----

sql(q{CREATE TABLE t (id int PRIMARY KEY, v int) PARTITION BY RANGE (id);
	CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (10); CREATE TABLE high PARTITION OF t DEFAULT;
	INSERT INTO t SELECT generate_series(1, 5), 0; SELECT queen.declare_capture('t', 't', '{"partitions": 1}')});
my $writer = background($node);
for (
	['UPDATE t SET v = 1 WHERE id = 3', 'r:1 r:2 u:3 u:2 r:3 r:4 r:5', 'an update'],
	['DELETE FROM t WHERE id = 3', 'r:1 r:2 d:3 u:2 r:4 r:5', 'a deletion'],
	['UPDATE t SET id = 14 WHERE id = 4', 'r:1 r:2 d:4 c:14 u:2 r:5 r:14', 'a move to another partition'])
{
	my ($statement, $expected, $name) = @$_;

	$writer->query_safe("BEGIN; $statement");
	my $backfill = start_backfill(q{'t', 't'});
	$writer->query_safe('UPDATE t SET v = v + 1 WHERE id = 2; COMMIT');
	finish($backfill);
	is(events('t'), $expected, "it waits for $name, and holds no other row meanwhile");
	is_complete('t', 'and sends no old version');
}

$writer->query_safe('BEGIN; UPDATE t SET v = 9 WHERE id = 1');
my $waiting = start_backfill(q{'t', 't'});
$writer->query_safe('ALTER TABLE t ALTER v TYPE bigint; COMMIT');
finish($waiting);
is(events('t', q{event ->> 'op'}), 'u r r r r', 'the transaction that it waits for may rewrite the table');

# ---- resuming ----

sql(q{CREATE TABLE big (id int PRIMARY KEY); INSERT INTO big SELECT generate_series(1, 140000); SELECT queen.declare_capture('big', 'big'), queen.subscribe('big', 'test')});
sub interrupt
{
	$writer->query_safe('BEGIN; SELECT FROM big WHERE id = 140000 FOR UPDATE');
	cancel(start_backfill(q{'big', 'big'}));
	$writer->query_safe('ROLLBACK');
}
sub sent_by
{
	my $total = q{SELECT sum(end_offset + 1) FROM queen.lag('big', 'test')};
	my $before = sql($total) || 0;

	sql("CALL queen.backfill('big', 'big', '$_[0]')");
	return sql($total) - $before;
}
interrupt();
is(sent_by('{"resume": true, "consumer_group": "test"}'), 140000, 'a backfill for one group does not resume that for all');
sql(q{SELECT queen.seek_to_end('big', 'test')});
my ($skipped) = error_of(q{CALL queen.backfill('big', 'big', '{"resume": true}')}) =~ /resuming the backfill after (\d+) rows/;
cmp_ok($skipped, '>', 0, 'an interrupted backfill has saved its position');
is(sql(q{SELECT count(*), min((event #>> '{after, id}')::int) FROM fetch_events('big')}), (140000 - $skipped) . '|' . ($skipped + 1), 'and goes on from there');
is(sql(q{SELECT coalesce(more_options ? 'backfills', false) FROM queen.queues WHERE name = 'big'}), 'f', 'a finished one leaves no position');
interrupt();
is(sent_by('{}'), 140000, 'without the option, it starts again');
interrupt();
sql(q{SELECT queen.drop_capture('big', 'big'); SELECT queen.declare_capture('big', 'big')});
is(sent_by('{"resume": true}'), 140000, 'and after changes may have been missed');
is(sql(q{SELECT coalesce(more_options ? 'backfills', false) FROM queen.queues WHERE name = 'big'}), 'f', 'the position of the dropped capture is gone');

# The first backfill gets far, while a later one stops at the first row.
my $locker = background($node);
$locker->query_safe('BEGIN; SELECT FROM big WHERE id = 2 FOR UPDATE');
my $earlier = start_backfill(q{'big', 'big'});
$writer->query_safe('BEGIN; SELECT FROM big WHERE id IN (1, 140000) FOR UPDATE');
cancel(start_backfill(q{'big', 'big'}));
$locker->quit;
my $xid = $writer->query_safe('SELECT pg_current_xact_id()::xid');
wait_for_sql($node, "SELECT true FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE transactionid = '$xid' AND pid = $earlier->{pid} AND backend_xid IS NULL", 'the last row');
cancel($earlier);
$writer->query_safe('ROLLBACK');
is(sent_by('{"resume": true}'), 140000, 'of two backfills, the later one is resumed');
interrupt();
# without updates, the migration itself sends no rows
sql(q{SELECT queen.declare_capture('big', 'big', '{"operations": "insert"}'); ALTER TABLE big ALTER id TYPE text});
is(sent_by('{"resume": true}'), 140000, 'it also starts again after the order of the key has changed');

sql(q{SELECT queen.subscribe('t', 'gone')});
for my $statement (q{SELECT queen.unsubscribe('t', 'gone')}, q{SELECT queen.purge_queue('t')})
{
	$writer->query_safe('BEGIN; SELECT FROM t FOR UPDATE');
	cancel(start_backfill($statement =~ /gone/ ? q{'t', 't', '{"consumer_group": "gone"}'} : q{'t', 't'}));
	$writer->query_safe('ROLLBACK');
	sql("$statement; CALL queen.backfill('t', 't')");
	is(sql(q{SELECT coalesce(more_options ? 'backfills', false) FROM queen.queues WHERE name = 't'}), 'f', "no position remains after $statement");
}

$writer->query_safe('BEGIN; UPDATE t SET v = 7 WHERE id = 2');
my $backfill = start_backfill(q{'t', 't'});
sql(q{SELECT queen.purge_queue('t')});
$writer->query_safe('ROLLBACK');
$backfill->query('SELECT 1');
like($backfill->{stderr}, qr/backfill into queue "t" is out of date/, 'a purge ends a backfill');
$backfill->quit;
$writer->quit;

# ---- a projection ----

sql(q{
	CREATE TABLE orders (id int PRIMARY KEY, customer int, amount int);
	INSERT INTO orders SELECT n, n % 10, n FROM generate_series(1, 2000) n;
	CREATE TABLE copy (LIKE orders INCLUDING INDEXES);
	CREATE TABLE totals (customer int PRIMARY KEY, total bigint);
	CREATE FUNCTION project(e jsonb) RETURNS void LANGUAGE sql AS $$
		WITH old AS (DELETE FROM copy WHERE id = coalesce(e #>> '{after,id}', e #>> '{before,id}')::int RETURNING *)
		UPDATE totals SET total = total - old.amount FROM old WHERE totals.customer = old.customer;
		WITH new AS (INSERT INTO copy SELECT * FROM jsonb_populate_record(NULL::copy, e -> 'after') WHERE e ->> 'op' <> 'd' RETURNING *)
		INSERT INTO totals SELECT customer, amount FROM new ON CONFLICT (customer) DO UPDATE SET total = totals.total + excluded.total
	$$;
	-- locks the tables in the order of the TRUNCATE below, which a cached plan does not
	CREATE FUNCTION project_all(events jsonb[]) RETURNS void LANGUAGE sql AS $$
		LOCK copy, totals IN ROW EXCLUSIVE MODE; SELECT project(e) FROM unnest(events) e $$});
my $load = load($node, '-c 4 -R 400', 'write@20' => q{
	\set id random(1, 2500)
	INSERT INTO orders VALUES (:id, random() * 9, 1) ON CONFLICT (id) DO UPDATE SET customer = excluded.customer, amount = orders.amount + 1;},
	'hot@10' => q{
	\set id random(1, 3)
	BEGIN; UPDATE orders SET amount = amount + 1 WHERE id = :id; SELECT pg_sleep(0.005); COMMIT;},
	'delete@5' => q{
	\set id random(4, 2500)
	DELETE FROM orders WHERE id = :id;});
sql(q{SELECT queen.declare_capture('orders', 'orders'), queen.declare_handler('orders', 'project_all(jsonb[])', 'totals'); CALL queen.backfill('orders', 'orders')});
sql(q{TRUNCATE orders; INSERT INTO orders SELECT n, n % 10, n FROM generate_series(1, 2000) n ORDER BY n ON CONFLICT DO NOTHING});
sql(q{TRUNCATE copy, totals; CALL queen.backfill('orders', 'orders', '{"consumer_group": "totals"}')}) for 1 .. 3;
stop_load($load);
finish_load($load, 'no writer has failed');
wait_for_sql($node, q{SELECT sum(lag) = 0 FROM queen.lag('orders', 'totals')}, 'the handler');
is(sql('SELECT count(*) FROM orders o FULL JOIN copy c USING (id) WHERE o::text IS DISTINCT FROM c::text'), 0, 'the copy equals the table');
is(sql('SELECT * FROM totals WHERE total <> 0 ORDER BY 1'), sql('SELECT customer, sum(amount) FROM orders GROUP BY 1 ORDER BY 1'), 'and so do the sums');

check_log($node);
done_testing();
