-- Dead letters: search, delete, retry.
\getenv inputdir PG_ABS_SRCDIR
\set topic dead
\set helpers :inputdir /sql/helpers.inc
\ir :helpers

-- Give up everything that a group has, one by one.
CREATE FUNCTION give_up(queue text, consumer_group text DEFAULT 'default', error text DEFAULT 'bad') RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
	n bigint := 0;
BEGIN
	WHILE EXISTS (SELECT FROM take(give_up.queue, give_up.consumer_group)) LOOP
		PERFORM queen.nack(lease(), error => give_up.error, dead => true);
		n := n + 1;
	END LOOP;
	RETURN n;
END
$$;
-- Numbered by group and place: partitions are taken in any order.
CREATE FUNCTION letters(queue text, consumer_group text DEFAULT NULL) RETURNS TABLE (n bigint, partition text, consumer_group text, msg_offset bigint, content text, headers jsonb, attempts int, error text) LANGUAGE sql AS $$
	SELECT row_number() OVER (ORDER BY consumer_group, partition, msg_offset), partition, consumer_group, msg_offset, coalesce(message::text, payload::text), headers, attempts, error
	FROM queen.search_dead(letters.queue, consumer_group => letters.consumer_group)
$$;
-- What is in the log behind an offset, without what differs from run to run.
CREATE FUNCTION since(queue text, partition text, from_offset bigint) RETURNS TABLE (msg_offset bigint, content text, headers text) LANGUAGE sql AS $$
	SELECT msg_offset, coalesce(message::text, payload::text), masked(headers::text) FROM queen.peek(since.queue, since.partition, from_offset, 100000)
$$;

SELECT count(queen.push('dead', to_jsonb(p || i), p, CASE i WHEN 1 THEN '{"h": 1, "queen_redriven": "mine"}'::jsonb END)) FROM generate_series(0, 2) i, unnest(ARRAY['b', 'a']) p;
SELECT count(queen.push_bytes('dead', '\x00ff', 'a'));
SELECT queen.push('dead', 'null', 'b') IS NOT NULL;
SELECT give_up('dead'), give_up('dead', 'other', NULL);
SELECT * FROM letters('dead');
SELECT * FROM letters('dead', 'other');
SELECT * FROM letters('dead', 'nobody');
-- Page by page, each once.
WITH RECURSIVE pages AS (
	SELECT array_agg(dead_id) AS page, (array_agg(resume_after ORDER BY dead_id DESC))[1] AS last FROM queen.search_dead('dead', max_rows => 3)
	UNION ALL
	SELECT n.* FROM pages p, LATERAL (
		SELECT array_agg(dead_id), (array_agg(resume_after ORDER BY dead_id DESC))[1] FROM queen.search_dead('dead', after => p.last, max_rows => 3)) n
	WHERE p.page IS NOT NULL)
SELECT count(*) AS pages, sum(cardinality(page)) AS letters, (SELECT count(DISTINCT i) FROM pages, unnest(page) i) AS distinct_letters FROM pages WHERE page IS NOT NULL;
-- The columns are those of the message that died.
SELECT count(*) FROM queen.search_dead('dead') d JOIN queen.peek('dead', 'a') m USING (message_id, msg_offset, enqueued_at)
WHERE d.partition = 'a' AND d.dead_at > d.enqueued_at AND m.message IS NOT DISTINCT FROM d.message AND m.payload IS NOT DISTINCT FROM d.payload;

-- Retry: to the same partition, in the order of the log, each once, with the headers that it had.
\set chosen 'consumer_group => ''default'', matching => ''$ like_regex "a0|a2|b0|b1"'', to_group_only => false, out_of_order => true'
SELECT queen.retry_dead('dead', :chosen);
SELECT * FROM since('dead', 'a', 4);
SELECT * FROM since('dead', 'b', 4);
SELECT count(*) FROM queen.search_dead('dead');
-- The letters are gone: nothing goes back twice.
SELECT queen.retry_dead('dead', :chosen);
-- A group's; a message is new: its own id and time, delivered to every group, counted anew.
SELECT queen.retry_dead('dead', consumer_group => 'default', to_group_only => false, out_of_order => true);
SELECT count(*) FROM queen.search_dead('dead', consumer_group => 'default');
SELECT partition, count(*), count(DISTINCT message_id) FROM unnest(ARRAY['a', 'b']) p, queen.peek('dead', p, max_messages => 1000) m GROUP BY partition ORDER BY 1;
SELECT partition, msg_offset, message, attempt FROM take('dead', max_messages => 100, max_partitions => 10);
SELECT queen.ack_all(array_agg(DISTINCT lease)) FROM taken;
SELECT partition, msg_offset, message, attempt FROM take('dead', 'other', 100, max_partitions => 10);
SELECT queen.ack_all(array_agg(DISTINCT lease)) FROM taken;
SELECT queen.retry_dead('dead', consumer_group => 'nobody');
-- Letters of one message that several groups gave up go back as one.
SELECT queen.delete_dead('dead', before => 'infinity') > 0;
SELECT count(queen.push('dead two', to_jsonb(i))) FROM generate_series(0, 1) i;
SELECT give_up('dead two'), give_up('dead two', 'other');
SELECT queen.seek('dead two', 'other', 0), give_up('dead two', 'other');
SELECT queen.retry_dead('dead two', before => 'infinity', out_of_order => true);
SELECT * FROM since('dead two', 'Default', 2);
-- Not more than asked for, the oldest deaths first; again, until none is left.
SELECT give_up('dead two');
SELECT queen.retry_dead('dead two', before => 'infinity', max_rows => 1, out_of_order => true), queen.retry_dead('dead two', before => 'infinity', max_rows => 1, out_of_order => true), queen.retry_dead('dead two', before => 'infinity', max_rows => 100000, out_of_order => true);
SELECT * FROM since('dead two', 'Default', 4);

-- With the transaction, and with the savepoint.
SELECT give_up('dead two');
BEGIN;
SELECT queen.retry_dead('dead two', before => 'infinity', max_rows => 1, out_of_order => true);
SAVEPOINT s;
SELECT queen.retry_dead('dead two', before => 'infinity', out_of_order => true);
SELECT count(*) FROM queen.search_dead('dead two');
ROLLBACK TO s;
SELECT count(*) FROM queen.search_dead('dead two');
COMMIT;
SELECT count(*) FROM queen.search_dead('dead two');
SELECT msg_offset, content FROM since('dead two', 'Default', 6);
BEGIN;
SELECT queen.retry_dead('dead two', before => 'infinity', out_of_order => true), queen.delete_dead('dead two', before => 'infinity');
ROLLBACK;
SELECT count(*) FROM queen.search_dead('dead two');
SELECT msg_offset, content FROM since('dead two', 'Default', 7);
-- With other pushes of the transaction, in the order of the calls.
BEGIN;
SELECT queen.push('dead two', '"before"') IS NOT NULL;
SELECT queen.retry_dead('dead two', before => 'infinity', out_of_order => true);
SELECT queen.push('dead two', '"after"') IS NOT NULL;
COMMIT;
SELECT msg_offset, content FROM since('dead two', 'Default', 7);
-- What is purged or dropped behind it goes along.
SELECT give_up('dead two');
BEGIN;
SELECT queen.retry_dead('dead two', before => 'infinity', max_rows => 1, out_of_order => true), queen.purge_queue('dead two');
COMMIT;
SELECT stored('dead two');
-- Dead letters outlive the purge, and go back to partitions that are born again; from every isolation level.
SET queen.auto_create = off;
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT count(*) > 0 AS some FROM queen.search_dead('dead two');
SELECT queen.retry_dead('dead two', before => 'infinity', out_of_order => true) > 0 AS some;
COMMIT;
RESET queen.auto_create;
SELECT count(*) FROM queen.search_dead('dead two');
SELECT count(*) FROM since('dead two', 'Default', 0);
-- A prepared transaction cannot hold letters.
BEGIN;
SELECT queen.retry_dead('dead two', before => 'infinity', out_of_order => true);
PREPARE TRANSACTION 'dead';

-- Large ones, and many: compressed or not, what comes back is what went.
CREATE TABLE large AS SELECT i, string_agg(md5((i * 1000 + j)::text), '') AS s FROM generate_series(1, 3) i, generate_series(1, 20000) j GROUP BY i;
SELECT count(queen.push('dead large', to_jsonb(s))) FROM (SELECT s FROM large ORDER BY i) l;
SELECT count(queen.push_bytes('dead large', s::bytea)) FROM (SELECT s FROM large ORDER BY i) l;
SELECT give_up('dead large');
SET queen.push_buffer_size = '1MB';
SELECT queen.retry_dead('dead large', before => 'infinity', out_of_order => true);
RESET queen.push_buffer_size;
SELECT m.msg_offset, l.i FROM queen.peek('dead large', from_offset => 6) m JOIN large l ON l.s = coalesce(m.message #>> '{}', convert_from(m.payload, 'UTF8')) ORDER BY 1;
SELECT count(queen.push('dead many', to_jsonb(i))) FROM generate_series(1, 2500) i;
DO $$
BEGIN
	WHILE EXISTS (SELECT FROM take('dead many', max_messages => 1)) LOOP
		EXIT WHEN (SELECT min(msg_offset) FROM taken) >= 1200;
		PERFORM queen.nack(lease(), dead => true);
	END LOOP;
END $$;
SELECT queen.retry_dead('dead many', before => 'infinity', max_rows => 1000, out_of_order => true), queen.retry_dead('dead many', before => 'infinity', out_of_order => true), queen.retry_dead('dead many', before => 'infinity', out_of_order => true);
SELECT count(*), bool_and(message = to_jsonb(msg_offset - 2499)) AS in_order FROM queen.peek('dead many', from_offset => 2500, max_messages => 10000);

-- Delete: by group, content, time, all of these.
SELECT count(queen.push('dead purge', to_jsonb(i))) FROM generate_series(0, 3) i;
SELECT give_up('dead purge'), give_up('dead purge', 'other');
SELECT queen.delete_dead('dead purge', consumer_group => 'default', containing => '0'), queen.delete_dead('dead purge', consumer_group => 'other', containing => '3');
SELECT consumer_group, msg_offset FROM letters('dead purge');
SELECT queen.delete_dead('dead purge', error => 'bad', containing => '1', max_rows => 1);
SELECT queen.delete_dead('dead purge', containing => '4');
SELECT queen.delete_dead('dead purge', before => '-infinity'), queen.delete_dead('dead purge', before => min(dead_at)) FROM queen.search_dead('dead purge');
SELECT queen.delete_dead('dead purge', consumer_group => 'other', before => max(dead_at)) FROM queen.search_dead('dead purge');
SELECT consumer_group, msg_offset FROM letters('dead purge');
SELECT queen.delete_dead('dead purge', before => 'infinity'), queen.delete_dead('dead purge', before => 'infinity');

-- To the group that gave them up, alone: others pass them by, wherever they lie, without a delivery, a lease or a lag.
CREATE FUNCTION lags(of_queue text) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(format('%s %s', consumer_group, lag), ', ') FROM queen.list_groups(of_queue)
$$;
SELECT count(queen.push('dead only', to_jsonb(i))) FROM generate_series(0, 3) i;
SELECT count(*) FROM queen.pop('dead only', 'good', 100, auto_ack => true);
SELECT give_up('dead only', 'bad');
BEGIN;
SELECT queen.retry_dead('dead only', consumer_group => 'bad', max_rows => 2, out_of_order => true);
SELECT count(queen.push('dead only', to_jsonb(n))) FROM unnest(ARRAY['new', 'newer']) n;
SELECT queen.retry_dead('dead only', consumer_group => 'bad', out_of_order => true);
COMMIT;
SELECT * FROM since('dead only', 'Default', 4);
SELECT lags('dead only');
SELECT msg_offset, message, attempt FROM take('dead only', 'good', 100);
SELECT time_passes('dead only');
SELECT msg_offset, message, attempt FROM take('dead only', 'good', 100);
SELECT queen.nack(lease(), 6, delay => '0'), lags('dead only');
SELECT msg_offset, message, attempt FROM take('dead only', 'good', 100);
SELECT queen.ack(lease()), lags('dead only');
SELECT msg_offset, message, attempt FROM take('dead only', 'good', 100);
SELECT queen.ack(lease()), lags('dead only');
CALL queen.wait('dead only', 'good', '0');
SELECT count(*) FROM take('dead only', 'good', 100);
SELECT lags('dead only');
CALL queen.wait('dead only', 'good', '0');
SELECT msg_offset, message, attempt FROM take('dead only', 'bad', 100);
SELECT queen.ack(lease(), 5), queen.nack(lease(), 8, dead => true), lags('dead only');
SELECT msg_offset, message, attempt FROM take('dead only', 'bad', 100);
SELECT queen.ack(lease()), lags('dead only');
-- What is passed by ends no call that can find something else; what two groups gave up is for both.
SELECT count(queen.push('dead only', to_jsonb(p), p)) FROM unnest(ARRAY['a', 'b', 'c']) p;
SELECT count(*) FROM queen.pop('dead only', 'good', 100, max_partitions => 10, auto_ack => true);
SELECT give_up('dead only', 'bad'), give_up('dead only', 'worse') > 3 AS all_of_them;
SELECT sum(queen.retry_dead('dead only', partition => p, out_of_order => true)) FROM unnest(ARRAY['a', 'b', 'c']) p;
SELECT queen.delete_dead('dead only', before => 'infinity') > 3 AS others;
SELECT count(queen.push('dead only', '"d"', 'd'));
SELECT message FROM queen.pop('dead only', 'good', auto_ack => true);
SELECT FROM queen.subscribe('dead only', 'new');
SELECT g, (SELECT string_agg(message::text, ' ' ORDER BY partition) FROM queen.pop('dead only', g, 100, max_partitions => 10, auto_ack => true)) AS got
FROM unnest(ARRAY['bad', 'worse', 'new']) g;
SELECT count(*) FROM queen.pop('dead only', 'good', 100, max_partitions => 10, auto_ack => true);
SELECT lags('dead only');
-- Through the buffer's file, and for a group that is gone.
SELECT count(queen.push('dead only', to_jsonb(s), 'large')) FROM large;
SELECT count(*) FROM queen.pop('dead only', 'good', 100, 'large', auto_ack => true);
SELECT give_up('dead only', 'bad');
SET queen.push_buffer_size = '1MB';
SELECT queen.retry_dead('dead only', consumer_group => 'bad', out_of_order => true);
RESET queen.push_buffer_size;
SELECT count(*) FROM queen.pop('dead only', 'good', 100, auto_ack => true);
SELECT count(*) FROM queen.pop('dead only', 'bad', 100, auto_ack => true);
SELECT count(queen.push('dead only', '1'));
SELECT give_up('dead only', 'bad'), queen.unsubscribe('dead only', 'bad');
SELECT attempts($$SELECT queen.retry_dead('dead only', consumer_group => 'bad')$$, $$SELECT queen.retry_dead('dead only', before => 'infinity', to_group_only => NULL)$$);
SELECT queen.retry_dead('dead only', consumer_group => 'bad', to_group_only => false, out_of_order => true);
SELECT v.object, v.problem FROM queen.verify() v, queen.log_partitions p JOIN queen.queues q USING (log_id) WHERE q.name = 'dead only' AND v.object LIKE format('partition %s,%%', p.partition_id);

-- Only the queue's own: neither another queue's nor another tenant's of the same name.
SELECT count(queen.push('dead own', '0'));
SELECT give_up('dead own');
SELECT queen.create_queue('dead none');
SET queen.tenant = 'dddddddd-dddd-dddd-dddd-dddddddddddd';
SELECT queen.create_queue('dead own');
SELECT count(*) FROM queen.search_dead('dead own');
SELECT queen.retry_dead('dead own', before => 'infinity'), queen.delete_dead('dead own', before => 'infinity');
SELECT stored('dead own');
SELECT attempts(
	$$SELECT * FROM queen.search_dead('dead none')$$,
	$$SELECT queen.retry_dead('dead none', before => 'infinity')$$,
	$$SELECT queen.delete_dead('dead none', before => 'infinity')$$);
RESET queen.tenant;
SELECT queen.retry_dead('dead none', before => 'infinity'), queen.delete_dead('dead none', before => 'infinity');
SELECT count(*) FROM queen.search_dead('dead own');

-- Odd names, and a row that somebody else has written.
SELECT count(queen.push('dead ''"\ é', '"odd"', 'p ''"\ é'));
SELECT give_up('dead ''"\ é', 'g ''"\ é');
SELECT queen.retry_dead('dead ''"\ é', consumer_group => 'g ''"\ é');
SELECT * FROM since('dead ''"\ é', 'p ''"\ é', 1);
INSERT INTO queen.dead_letters (dead_id, tenant, queue_id, queue, kind, message_id, message, attempts, enqueued_at, dead_at)
SELECT 9000000000000, tenant, queue_id, name, kind, gen_random_uuid(), '1', 1, now(), now() FROM queen.queues WHERE name = 'dead none';
SELECT attempts($$SELECT queen.retry_dead('dead none', before => 'infinity')$$);
SELECT queen.retry_dead('dead none', consumer_group => 'default');
SELECT count(*) FROM queen.search_dead('dead none');
SELECT queen.delete_dead('dead none', before => 'infinity');
