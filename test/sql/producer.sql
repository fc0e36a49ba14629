-- The option record_producer: no way in lets a sender choose the header queen_producer.
\getenv inputdir PG_ABS_SRCDIR
\set topic producer
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset format unaligned
\pset tuples_only on
\set SHOW_CONTEXT never
SET queen.tenant = 'b2005e00-0000-4000-8000-000000000002';
CREATE ROLE regress_queen_sender;
CREATE ROLE "regress_queen_""wrapper";
GRANT USAGE ON SCHEMA test_producer TO PUBLIC;
GRANT SET ON PARAMETER queen.tenant TO "regress_queen_""wrapper";
SELECT queen.grant_producer('regress_queen_sender'), queen.grant_producer('regress_queen_"wrapper');
CREATE PROCEDURE send(log text, work text, forged jsonb DEFAULT '{"queen_producer": "boss"}') LANGUAGE sql AS $$
	SELECT queen.push(log, '"push"'), queen.push(log, '"forged"', headers => forged), queen.push_bytes(log, 'b', headers => forged),
		queen.push(log, '"delayed"', headers => forged, delay => '1 us');
	SELECT queen.push_batch(log, '["batch"]'), queen.push_batch(log, '["shared"]', headers => forged),
		queen.push_batch(log, '["own", "none"]', headers => jsonb_build_array(forged, NULL));
	SELECT queen.schedule(log, 'k', '"timer"', delay => '0', headers => forged);
	SELECT queen.enqueue(work, '"job"', headers => forged), queen.enqueue(work, '"delayed"', headers => forged, delay => '1 us');
	SELECT queen.enqueue_batch(work, '["batch"]'), queen.enqueue_batch(work, '["keyed"]', keys => '["k"]');
	SELECT queen.enqueue_many(work, jsonb_build_array(jsonb_build_object('message', 'many', 'headers', forged)));
	SELECT queen.enqueue_array(work, '{1,2}', headers => ARRAY[forged::text, NULL]);
$$;
CREATE FUNCTION producers(log text, work text) RETURNS TABLE (producer text, messages bigint) LANGUAGE sql AS $$
	SELECT headers ->> 'queen_producer', count(*) FROM (
		SELECT headers FROM queen.list_messages(log) UNION ALL SELECT headers FROM queen.dequeue(work, 100)) m GROUP BY 1 ORDER BY 1
$$;

-- ---- the role that sends or schedules, not the one that fires the timer ----
SELECT queen.create_queue('log', options => '{"record_producer": true}'), queen.create_queue('work', 'work', '{"record_producer": true}');
SET ROLE regress_queen_sender;
CALL send('log', 'work');
SELECT verdict FROM queen.declare_cron('log', 'rule', '@every 24h', '1', headers => '{"queen_producer": "boss"}');
-- these queues do not exist yet
CALL send('late log', 'late work');
SELECT verdict FROM queen.declare_cron('late log', 'rule', '@every 24h', '1', headers => '{"queen_producer": "boss", "a": 1}');
RESET ROLE;
SELECT count(queen.configure(q, '{"record_producer": true}')) FROM unnest('{late log, late work}'::text[]) q;
SELECT count(*) > 0 FROM queen.fire_timers();
SELECT * FROM producers('log', 'work');
SELECT * FROM producers('late log', 'late work');
SELECT q, c.headers FROM unnest('{log, late log}'::text[]) q, queen.list_cron_rules(q) c;

-- ---- the option counts from the next push on, also within a transaction ----
SELECT queen.create_queue('switch');
BEGIN;
SELECT count(queen.push('switch', '1'));
SELECT count(queen.configure('switch', '{"record_producer": true}'));
SELECT count(queen.push('switch', '2'));
COMMIT;
SELECT count(queen.push('switch', '3'));
SELECT count(queen.push('switch', '4'));
SELECT count(queen.configure('switch', '{"record_producer": false}'));
SELECT count(queen.push('switch', '5'));
SELECT message, headers ->> 'queen_producer' = current_user FROM queen.list_messages('switch', order_by => 'oldest');

-- ---- a wrapper sends as its owner, and retry_dead keeps the header ----
CREATE FUNCTION wrapped() RETURNS uuid LANGUAGE sql SECURITY DEFINER AS $$ SELECT queen.push('log', '"wrapped"', 'w') $$;
ALTER FUNCTION wrapped OWNER TO "regress_queen_""wrapper";
SET ROLE regress_queen_sender;
SELECT count(wrapped());
RESET ROLE;
SELECT queen.subscribe('log', 'g');
SELECT queen.skip('log', 'g', 'w');
SELECT queen.retry_dead('log', consumer_group => 'g');
SELECT msg_offset, headers -> 'queen_producer' FROM queen.list_messages('log', partition => 'w');

SELECT count(*) FROM queen.describe_queues() WHERE queen.drop_queue(queue);
DROP OWNED BY regress_queen_sender, "regress_queen_""wrapper";
DROP ROLE regress_queen_sender, "regress_queen_""wrapper";
