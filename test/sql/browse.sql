-- queen.list_messages, list_partitions and follow, in one session.
\getenv inputdir PG_ABS_SRCDIR
\set topic browse
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset format unaligned
\pset tuples_only on
\set SHOW_CONTEXT never
SET queen.tenant = 'b2005e00-0000-4000-8000-000000000001';

-- All pages of a listing, with the rows that end a call early.
CREATE FUNCTION pages(queue text, order_by text, size int, examined int DEFAULT 2000000, containing jsonb DEFAULT NULL,
	since timestamptz DEFAULT NULL, until timestamptz DEFAULT NULL, part text DEFAULT NULL)
RETURNS uuid[] LANGUAGE plpgsql SET client_min_messages = warning AS $$
DECLARE
	ids uuid[] := '{}';
	page uuid[];
	after text;
BEGIN
	LOOP
		SELECT array_agg(m.message_id ORDER BY ordinality), (array_agg(m.resume_after ORDER BY ordinality DESC))[1] INTO page, after
		FROM queen.list_messages(queue, size, part, since, until, containing => containing, order_by => order_by, after => after,
			max_examined => examined) WITH ORDINALITY m;
		EXIT WHEN page IS NULL;
		ASSERT cardinality(page) <= size;
		ids := ids || array_remove(page, NULL);
	END LOOP;
	RETURN ids;
END
$$;
CREATE FUNCTION followed(queue text, size int DEFAULT 1000) RETURNS text LANGUAGE sql AS $$
	SELECT string_agg(partition || '=' || message, ' ' ORDER BY ordinality) FROM queen.follow(queue, max_rows => size) WITH ORDINALITY
$$;

-- ---- the last messages of a log ----
SELECT count(*) FROM queen.push_batch('q', '[{"n": 1}, {"n": 2}, {"n": 3}]', 'a');
SELECT count(queen.push_bytes('q', '\x04', 'b', '{"h": 1}'));
SELECT queen.push('q', '{"n": 5}', 'a') AS id \gset
SELECT partition, msg_offset, message, payload, headers FROM queen.list_messages('q', 3);
SELECT message FROM queen.list_messages('q', message_ids => ARRAY[:'id'::uuid]);
SELECT payload FROM queen.list_messages('q', headers => '{"h": 1}');
SELECT message FROM queen.list_messages('q', matching => '$.n < $most', vars => '{"most": 3}', order_by => 'oldest');
SELECT count(*) FROM queen.list_messages('q', partition => 'nowhere');
SELECT message, resume_after IS NOT NULL FROM queen.list_messages('q', containing => '{"n": 5}', max_examined => 4);
SELECT message FROM queen.list_messages('q', containing => '{"n": 5}', max_examined => 5);
BEGIN READ ONLY;
SELECT count(*), pg_current_xact_id_if_assigned() FROM queen.list_messages('q'), queen.list_partitions('q') p, queen.follow('q', after => 'now') f;
COMMIT;
SELECT count(*) FROM queen.list_groups('q');

-- ---- every order, page size and bound agrees with queen.peek, in a log wide enough to use the push feed ----
DO $$
BEGIN
	FOR round IN 1 .. 12 LOOP
		PERFORM queen.push('wide', jsonb_build_object('r', round, 'm', (p + i) % 7), 'p' || p)
		FROM generate_series(1, 300) p, generate_series(1, 1 + p % 2) i WHERE p % round = 0 AND (round = 1 OR p < 40);
		COMMIT;
	END LOOP;
END $$;
SELECT count(queen.push('wide', '{"r": 13, "m": 0}', 'p7')) FROM generate_series(1, 40);
CALL queen.erase('wide', containing => '{"m": 3}');
CREATE TABLE wide AS SELECT p.partition_id, m.*
FROM queen.log_partitions p JOIN queen.queues q USING (log_id), queen.peek('wide', p.name, 0, 1000) m
WHERE q.name = 'wide' AND q.tenant = current_setting('queen.tenant')::uuid;
SELECT min(enqueued_at) FILTER (WHERE message @> '{"r": 3}') AS t1, max(enqueued_at) FILTER (WHERE message @> '{"r": 9}') AS t2 FROM wide \gset
CREATE VIEW comparison AS
SELECT o, count(*) AS cases, count(*) FILTER (WHERE pages('wide', o, size, examined, c, since, until, part) IS DISTINCT FROM (
	SELECT array_agg(message_id ORDER BY CASE WHEN o = 'partition' THEN 0 ELSE sign * extract(epoch FROM enqueued_at) END,
		sign * partition_id, sign * msg_offset)
	FROM wide WHERE (message @> c AND enqueued_at >= since AND enqueued_at < until AND partition = part) IS NOT FALSE)) AS wrong
FROM (VALUES ('newest', -1), ('oldest', 1), ('partition', 1)) orders (o, sign),
	(VALUES (1000, 2000000, NULL::jsonb, NULL::timestamptz, NULL::timestamptz, NULL), (70, 2000000, NULL, NULL, NULL, NULL),
		(5, 2000000, '{"m": 0}', NULL, NULL, NULL), (50, 90, '{"m": 1}', NULL, NULL, NULL), (9, 2000000, NULL, :'t1', :'t2', NULL),
		(1000, 40, NULL, :'t1', :'t2', NULL), (3, 2, NULL, NULL, NULL, 'p7'), (1, 1, NULL, :'t1', :'t2', 'p36')) cases (size, examined, c, since, until, part)
GROUP BY o ORDER BY o;
SELECT * FROM comparison;
-- a round's probes count, so that one call does not probe all partitions again and again
SET work_mem = '64kB';
SELECT count(queen.push('wider', '0', p::text)) FROM generate_series(1, 3000) p;
SELECT count(*) FROM queen.list_messages('wider', containing => '1', max_examined => 4000);
SELECT queen.drop_queue('wider');
RESET work_mem;

-- ---- partitions ----
SELECT queen.subscribe('q', 'g');
SELECT count(*) FROM take('q', 'g', 2, 'a', auto_ack => true);
SELECT partition, first_offset, end_offset, messages, newest_at IS NOT NULL, committed, lag, state FROM queen.list_partitions('q');
SELECT partition, committed, lag, oldest_at IS NOT NULL, state FROM queen.list_partitions('q', consumer_group => 'g');
SELECT string_agg(partition, ' '), max(resume_after COLLATE "C") AS after FROM queen.list_partitions('wide', 4, 'p29') \gset
\echo :string_agg
SELECT string_agg(partition, ' ') FROM queen.list_partitions('wide', prefix => 'p29', after => :'after');
SELECT string_agg(partition, ' ') FROM queen.list_partitions('wide', prefix => 'p30', after => :'after');
SELECT count(*) FROM queen.list_partitions('wide', prefix => 'p%');

-- ---- following in a session: one position for each set of criteria ----
SELECT followed('q');
SELECT count(*) FROM queen.follow('q', partition => 'new');
SELECT count(*) FROM queen.push_batch('q', '[10, 11, 12]', 'b');
SELECT count(*) FROM queen.push_batch('q', '[13, 14]', 'new');
SELECT count(*) FROM queen.push_batch('q', '[15]', 'a');
SELECT followed('q');
SELECT followed('q');
SELECT message FROM queen.follow('q', partition => 'new');
-- a call that is cut short goes on, and what comes meanwhile follows
SELECT count(*) FROM unnest('{a, b}'::text[]) p, queen.push_batch('q', '[20, 21, 22]', p);
SELECT followed('q', 2);
SELECT count(*) FROM unnest('{a, b}'::text[]) p, queen.push_batch('q', '[23]', p);
SELECT followed('q', 2);
SELECT followed('q', 4);
-- the follower's own pushes
BEGIN;
SELECT count(queen.push('q', '30', 'a')), pg_current_xact_id() IS NOT NULL;
SELECT followed('q');
COMMIT;
SELECT followed('q');
-- neither erasing nor freezing makes old messages new, or new ones old
SELECT count(*) FROM queen.push_batch('q', '[40, "gone", 41]', 'b');
CALL queen.erase('q', matching => '$ == "gone" || $ == 13');
SELECT followed('q');
SELECT count(*) FROM queen.push_batch('q', '[42, "gone"]', 'b');
CALL queen.erase('q', matching => '$ == "gone" || $ == 14');
VACUUM FREEZE queen.log_segments;
SELECT followed('q');

-- ---- following with a position; falling behind ----
SELECT * FROM queen.follow('r');
SELECT queen.create_queue('r', options => '{"delayed_processing": "1 day"}'), count(queen.push('r', '1'));
SELECT resume_after AS after FROM queen.follow('r', after => 'now') \gset
SELECT count(*) FROM queen.push_batch('r', '[2, 3]');
SELECT message, missed, resume_after IS NOT NULL FROM queen.follow('r', after => :'after');
SELECT message, missed FROM queen.follow('r', after => :'after', containing => '3');
SELECT resume_after AS cut FROM queen.follow('r', after => :'after', max_examined => 1) WHERE missed IS NOT NULL \gset
SELECT resume_after AS current FROM queen.follow('r', after => :'cut') WHERE missed IS NOT NULL \gset
SELECT queen.configure('r', '{"retention": 0}') IS NOT NULL;
CALL queen.maintain();
SELECT queen.configure('r', '{"retention": null}') IS NOT NULL;
SELECT first_offset, end_offset, messages, newest_at FROM queen.list_partitions('r');
SELECT count(queen.push('r', '4'));
SELECT message, missed FROM queen.follow('r', after => :'after');
SELECT message, missed FROM queen.follow('r', after => :'cut');
SELECT message, missed FROM queen.follow('r', after => :'current');
SELECT queen.purge_queue('r');
SELECT count(queen.push('r', '5'));
SELECT message, missed FROM queen.follow('r', after => :'current');
SELECT message FROM queen.list_messages('r');
SELECT queen.purge_queue('wide');
SELECT count(queen.push('wide', '0', 'p' || p)) FROM generate_series(1, 300) p;
SELECT count(*) FROM queen.list_messages('wide', 1000);

-- ---- damage hides only its own segment ----
SELECT resume_after AS after FROM queen.follow('r', after => 'now') \gset
SELECT count(*) FROM queen.push_batch('r', '[6, 7]');
SELECT count(queen.push('r', '8'));
CREATE VIEW damaged AS SELECT * FROM queen.log_segments WHERE end_offset = base_offset + 1 AND partition_id IN (
	SELECT partition_id FROM queen.log_partitions JOIN queen.queues q USING (log_id)
	WHERE q.name = 'r' AND q.tenant = current_setting('queen.tenant')::uuid);
UPDATE damaged SET blob = set_byte(blob, length(blob) - 1, get_byte(blob, length(blob) - 1) # 1);
SELECT message FROM queen.list_messages('r');
SELECT message, missed FROM queen.follow('r', after => :'after');
SELECT queen.drop_queue('r');

-- ---- bad input ----
SELECT count(queen.enqueue('work', '1'));
SELECT attempts($$SELECT queen.list_messages('work')$$, $$SELECT queen.follow('work')$$, $$SELECT queen.list_partitions('work')$$,
	$$SELECT queen.list_messages('q', 0)$$, $$SELECT queen.list_messages('q', order_by => 'time')$$,
	$$SELECT queen.list_messages('q', since => '2001-01-02', until => '2001-01-01')$$,
	$$SELECT queen.list_messages('q', after => 'O:1:1:1')$$, $$SELECT queen.list_partitions('q', after => 'a')$$,
	$$SELECT queen.list_partitions('q', consumer_group => 'nobody')$$, $$SELECT queen.follow('q', after => 'F:1')$$);
SELECT left(attempt(format('SELECT queen.follow(''q'', after => %L)', :'after')), 5) LIMIT 1;
SELECT a, left(min(e), 5) FROM unnest('{"", N, N:1:1, N:1:1:1:#:, N:1:0:1:#, N:9223372036854775807:1:1:#, N:1:1:99999999999999999999:#}'::text[]) a,
	(SELECT split_part(resume_after, ':', 5) FROM queen.list_messages('q', 1)) s (selection),
	attempt(format('SELECT queen.list_messages(''q'', after => %L)', replace(a, '#', selection))) e WHERE e ~ '^\w' GROUP BY a ORDER BY a COLLATE "C";
SELECT count(*) FROM queen.list_messages('q', since => 'infinity');
SELECT count(*) FROM queen.list_messages('q', until => '-infinity', order_by => 'oldest');
SELECT count(*) FROM (VALUES ('q'), ('wide'), ('work')) v (q) WHERE queen.drop_queue(q);
