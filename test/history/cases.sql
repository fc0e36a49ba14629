-- Operations that change one row, or reuse one key, again and again. Their cost must not depend on how often that has
-- happened, even if the old row versions cannot be removed. bench/history.sh times them, and test/t/140_history.pl counts
-- their pages. Both need queen.timers = off, so that the measured session fires the timers.
CREATE SCHEMA history;

-- The statements are PL/pgSQL. They can use the queue's name q, the number of steps n, the step's number i, and a record r.
CREATE TABLE history.cases (
	id              serial,
	name            text PRIMARY KEY,
	kind            text NOT NULL,
	options         jsonb NOT NULL DEFAULT '{}',
	setup           text NOT NULL DEFAULT '',
	aside           text NOT NULL DEFAULT '',       -- runs before each step, and is not measured
	step            text NOT NULL,                  -- in one transaction, COMMIT is left out
	needs_commits   boolean NOT NULL DEFAULT false
);

\set complete 'PERFORM queen.complete(message_id, receipt) FROM queen.dequeue(q); ASSERT FOUND;'
\set postpone_zero 'PERFORM CASE message WHEN ''0'' THEN queen.postpone(message_id, receipt, ''0'') ELSE queen.complete(message_id, receipt) END FROM queen.dequeue(q, 2);'
\set one_job 'PERFORM queen.enqueue(q, ''1'');'
\set one_message 'PERFORM queen.push(q, ''1''); PERFORM queen.subscribe(q, ''default'');'
\set backlog 'FOR i IN 1..n LOOP PERFORM queen.push(q, ''1''); COMMIT; END LOOP; PERFORM queen.subscribe(q, ''default'');'

INSERT INTO history.cases (name, kind, options, setup, step) VALUES
('jobs without a key', 'work', '{}', '', :'one_job' || 'COMMIT;' || :'complete'),
('jobs of one key', 'work', '{}', '', $$PERFORM queen.enqueue(q, '1', key => 'k'); COMMIT;$$ || :'complete'),
('jobs of one key, in-flight limit', 'work', '{"max_in_flight_per_key": 1}', '',
	$$PERFORM queen.enqueue(q, '1', key => 'k'); COMMIT;$$ || :'complete'),
('jobs of one key, rate limit', 'work', '{"rate_limit_per_key": 1000000, "rate_interval_per_key": "1 day"}', '',
	$$PERFORM queen.enqueue(q, '1', key => 'k'); COMMIT;$$ || :'complete'),
('backlog of many keys, in-flight limit', 'work', '{"max_in_flight_per_key": 1}',
	$$PERFORM queen.enqueue(q, '1', key => 'k' || k) FROM generate_series(1, n) k;$$, :'complete'),
('job dedup_key, completed', 'work', '{}', '', $$PERFORM queen.enqueue(q, '1', dedup_key => 'k'); COMMIT;$$ || :'complete'),
('job dedup_key, dropped', 'work', '{}', '', $$PERFORM queen.enqueue(q, '1', dedup_key => 'k');$$),
('job dedup_key, dropped for a timer', 'work', '{}', '', $$PERFORM queen.enqueue(q, '1', dedup_key => 'k', delay => '1 h');$$),
('job dedup_key, dropped with an earlier time', 'work', '{}', '',
	$$PERFORM queen.enqueue(q, '1', dedup_key => 'k', delay => interval '2 days' - i * interval '1 s');$$),
('job dedup_key, replaced', 'work', '{}', '', $$PERFORM queen.enqueue(q, '1', dedup_key => 'k', on_duplicate => 'replace');$$),
('job dedup_key, replaced and delayed', 'work', '{}', '',
	$$PERFORM queen.enqueue(q, '1', dedup_key => 'k', on_duplicate => 'replace', delay => '1 h');$$),
('job dedup_key, dead', 'work', '{"max_delivery_attempts": 1, "dedup_until": "window"}', '',
	$$PERFORM queen.enqueue(q, '1', dedup_key => 'k'); COMMIT;
	PERFORM queen.retry(message_id, receipt) FROM queen.dequeue(q); ASSERT FOUND;$$),
('heartbeats of one job', 'work', '{}', :'one_job' || $$SELECT * INTO r FROM queen.dequeue(q, 1, '1 h');$$,
	$$ASSERT queen.change_visibility(r.message_id, r.receipt, '1 h') IS NOT NULL;$$),
('one job requeued', 'work', '{}', :'one_job', $$PERFORM queen.requeue(message_id, receipt) FROM queen.dequeue(q); ASSERT FOUND;$$),
('one job postponed', 'work', '{}', :'one_job', $$PERFORM queen.postpone(message_id, receipt, '0') FROM queen.dequeue(q); ASSERT FOUND;$$),
('a backlog beside a job that is postponed', 'work', '{}', $$PERFORM queen.enqueue(q, to_jsonb(k)) FROM generate_series(0, 2 * n) k;$$,
	:'postpone_zero'),
('a backlog beside a job that is postponed, one key', 'work', '{}',
	$$PERFORM queen.enqueue(q, to_jsonb(k), key => 'k') FROM generate_series(0, 2 * n) k;$$, :'postpone_zero'),
('jobs with a history', 'work', '{"keep_finished": "1 day", "retry_delay": 0}', '',
	:'one_job' || 'PERFORM queen.retry(message_id, receipt) FROM queen.dequeue(q); COMMIT;' || :'complete'),
('retries of one job', 'work', '{"retry_delay": 0, "max_delivery_attempts": 100}', '',
	$$IF i % 100 = 1 THEN PERFORM queen.enqueue(q, '1'); END IF;
	PERFORM queen.retry(message_id, receipt) FROM queen.dequeue(q); ASSERT FOUND;$$),
('dead jobs retried', 'work', '{"max_delivery_attempts": 1}', '',
	:'one_job' || $$PERFORM queen.retry(message_id, receipt) FROM queen.dequeue(q); COMMIT; ASSERT queen.retry_dead(q, before => 'infinity') = 1;$$ || :'complete'),
('dead jobs retried by their ids', 'work', '{"max_delivery_attempts": 1}', 'SELECT NULL::text AS resume_after, 0::bigint AS dead_id INTO r;',
	:'one_job' || $$PERFORM queen.retry(message_id, receipt) FROM queen.dequeue(q); COMMIT;
	SELECT resume_after, dead_id INTO r FROM queen.search_dead(q, after => r.resume_after); ASSERT queen.retry_dead(q, dead_ids => ARRAY[r.dead_id]) = 1;$$ || :'complete'),
('one timer rescheduled', 'log', '{}', '', $$PERFORM queen.schedule(q, 'k', '1', delay => '1 h');$$),
('one timer scheduled and cancelled', 'log', '{}', '',
	$$PERFORM queen.schedule(q, 'k', '1', delay => '1 h'); COMMIT; ASSERT queen.cancel(q, 'k') = 'cancelled';$$),
('one timer scheduled and fired', 'log', '{}', '',
	$$PERFORM queen.schedule(q, 'k', '1', delay => '0'); COMMIT; ASSERT queen.fire_timers() = 1;$$),
('timers of different keys fired', 'log', '{}', '',
	$$PERFORM queen.schedule(q, 'k' || i, '1', delay => '0'); COMMIT; ASSERT queen.fire_timers() = 1;$$),
('timers of different prefixes cancelled', 'log', '{}', '',
	$$PERFORM queen.schedule(q, 1000000 - i || ':a', '1', delay => '1 h'); COMMIT; ASSERT queen.cancel_prefix(q, 1000000 - i || ':') = 1;$$),
('timers of different prefixes counted', 'log', '{}', '',
	$$PERFORM queen.schedule(q, 1000000 - i || ':a', '1', delay => '1 h'); COMMIT; ASSERT queen.count_timers(q, 1000000 - i || ':') = 1;
	PERFORM queen.cancel(q, 1000000 - i || ':a');$$),
('timers of one prefix cancelled', 'log', '{}', '',
	$$PERFORM queen.schedule(q, 'k' || i, '1', delay => '1 h'); COMMIT; ASSERT queen.cancel_prefix(q, 'k') = 1;$$),
('cancelled timers of different keys peeked', 'log', '{}', '',
	$$PERFORM queen.schedule(q, 1000000 - i || '', '1', delay => '1 h'); COMMIT; PERFORM queen.cancel(q, 1000000 - i || '');
	PERFORM queen.peek_timer(q, 1000000 - i || ''); ASSERT NOT FOUND;$$),
('one timer rescheduled and peeked', 'log', '{}', '',
	$$PERFORM queen.schedule(q, 'k', '1', delay => '1 h'); COMMIT; PERFORM queen.peek_timer(q, 'k'); ASSERT FOUND;$$),
('one cron rule declared', 'log', '{}', '', $$PERFORM queen.declare_cron(q, 'k', '@yearly', '1');$$),
('one cron rule changed', 'log', '{}', '', $$PERFORM queen.declare_cron(q, 'k', '@every ' || 10000 + i || 's', '1');$$),
('push dedup_key, dropped', 'log', '{}', '', $$PERFORM queen.push(q, '1', dedup_key => 'k');$$),
('push dedup_key, expired', 'log', '{"dedup_window": "1 microsecond"}', '', $$PERFORM queen.push(q, '1', dedup_key => 'k');$$),
('one partition popped', 'log', '{}', :'backlog', $$PERFORM queen.ack(lease) FROM queen.pop(q); ASSERT FOUND;$$),
('one partition popped, rate limit', 'log', '{"rate_limit": 1000000, "rate_interval": "1 day", "max_in_flight": 5}', :'backlog',
	$$PERFORM queen.ack(lease) FROM queen.pop(q); ASSERT FOUND;$$),
('heartbeats of one lease', 'log', '{}', :'one_message' || $$COMMIT; SELECT * INTO r FROM queen.pop(q, lease_time => '1 h');$$,
	$$PERFORM queen.extend(r.lease, '1 h');$$),
('one lease released', 'log', '{}', :'one_message', $$PERFORM queen.release(lease) FROM queen.pop(q); ASSERT FOUND;$$),
('retries of one message', 'log', '{"retry_delay": 0, "max_deliveries": 1000}', :'backlog',
	$$PERFORM queen.nack(lease) FROM queen.pop(q); ASSERT FOUND;$$),
('one group moved', 'log', '{}', :'one_message', $$PERFORM queen.seek(q, 'default', i % 2, 'Default');$$),
('one group subscribed while it exists', 'log', '{}', '', $$PERFORM queen.subscribe(q, 'default', expires => '1 h');$$),
('one group subscribed and unsubscribed', 'log', '{}', '',
	$$PERFORM queen.subscribe(q, 'default'); COMMIT; ASSERT queen.unsubscribe(q, 'default');$$),
('one group paused and resumed', 'log', '{}', :'one_message',
	$$ASSERT queen.pause(q, 'default'); COMMIT; ASSERT queen.resume(q, 'default');$$),
('one queue paused and resumed', 'work', '{}', '', $$ASSERT queen.pause(q); COMMIT; ASSERT queen.resume(q);$$),
('one queue declared', 'work', '{}', '', $$PERFORM queen.create_queue(q, 'work', '{"max_in_flight": 5}');$$),
('one queue configured', 'work', '{}', '', $$PERFORM queen.configure(q, jsonb_build_object('max_in_flight', i));$$),
('one queue purged', 'work', '{}', '', :'one_job' || $$COMMIT; ASSERT queen.purge_queue(q);$$);

INSERT INTO history.cases (name, kind, options, setup, step, needs_commits) VALUES
('one partition pushed and popped', 'log', '{}', '',
	$$PERFORM queen.push(q, '1'); COMMIT; PERFORM queen.ack(lease) FROM queen.pop(q); ASSERT FOUND;$$, true),
('new partitions of a queue that is configured', 'log', '{}', '',
	$$PERFORM queen.configure(q, jsonb_build_object('max_in_flight', i)); COMMIT; PERFORM queen.push(q, '1', 'p' || i);$$, true),
('push dedup_key, after its window, dead', 'log', '{"dedup_window": "1 microsecond"}', '',
	$$PERFORM queen.push(q, '1', dedup_key => 'k'); COMMIT; PERFORM queen.nack(lease, dead => true) FROM queen.pop(q); ASSERT FOUND;$$, true);

-- An UPDATE of a stored time stands for the passing of that time.
INSERT INTO history.cases (name, kind, options, setup, aside, step, needs_commits) VALUES
('one partition under retention', 'log', '{"retention": "1 microsecond"}', :'one_message', 'CALL queen.maintain();',
	$$PERFORM queen.push(q, '1'); COMMIT; PERFORM queen.pop(q, auto_ack => true); ASSERT FOUND;$$, true),
('empty pops under retention', 'log', '{"retention": "1 microsecond"}', :'one_message', $$PERFORM queen.push(q, '1'); COMMIT; CALL queen.maintain();$$,
	$$PERFORM queen.pop(q, partition => 'Default'); ASSERT NOT FOUND;$$, true),
('lag under retention', 'log', '{"retention": "1 microsecond"}', :'one_message', $$PERFORM queen.push(q, '1'); COMMIT; CALL queen.maintain();$$,
	$$PERFORM queen.lag(q, 'default');$$, true),
('retention of one partition', 'log', '{"retention": "1 microsecond"}', '', $$PERFORM queen.push(q, '1');$$, 'CALL queen.maintain();', true),
('occurrences of one cron rule', 'log', '{}', $$PERFORM queen.declare_cron(q, 'k', '@yearly', '1');$$,
	$$UPDATE queen.log_timers SET deliver_at = clock_timestamp() WHERE queue = q;$$, $$ASSERT queen.fire_timers() = 1;$$, false),
('activity of one group', 'log', '{}', :'backlog',
	$$UPDATE queen.log_groups g SET active_at = active_at - interval '2 minutes' FROM queen.queues u WHERE u.name = q AND u.queue_id = g.queue_id;$$,
	$$PERFORM queen.pop(q, auto_ack => true); ASSERT FOUND;$$, false);

-- Costs that are known to grow. most is the growth in pages that the test accepts; null means any.
CREATE TABLE history.exceptions AS
SELECT unnest(names) AS name, most, reason FROM (VALUES
	('{one timer scheduled and cancelled, one timer scheduled and fired, one group subscribed and unsubscribed}'::text[], NULL,
		'a unique index checks a name against each deleted row that had it'),
	('{timers of different keys fired, occurrences of one cron rule}', 50, 'fire_timers passes the fired timers; background workers do not'),
	('{timers of one prefix cancelled}', NULL, 'cancel_prefix passes the deleted timers that have the prefix'),
	('{dead jobs retried}', 50, 'retry_dead passes the deleted dead letters of the queue, and its ended leases'),
	('{empty pops under retention}', 20, 'a pop passes up to 1,000 deleted segments')) e (names, most, reason);

-- Each case runs with commits under a snapshot that another session holds, and in one transaction if it can.
CREATE VIEW history.runs AS
SELECT c.id, c.name, m.one_transaction, CASE WHEN e.name IS NULL THEN 2 ELSE e.most END AS most, e.reason
FROM history.cases c JOIN (VALUES (false), (true)) m (one_transaction) ON NOT (m.one_transaction AND c.needs_commits)
	LEFT JOIN history.exceptions e ON e.name = c.name;

CREATE TABLE history.costs (
	name            text NOT NULL,
	one_transaction boolean NOT NULL,
	steps           integer NOT NULL,
	amounts         numeric[] NOT NULL      -- of each step if pages are counted; else only their sum has a meaning
);

-- The pages of queen's tables that this session has asked for; the count is not reset during a statement. Indexes are left out,
-- because they gain a level at some size. A scan that meets an old version has to read the table, too.
SELECT format('CREATE FUNCTION history.pages() RETURNS bigint LANGUAGE sql RETURN %s', string_agg(format('pg_stat_get_xact_blocks_fetched(%s)', oid), ' + '))
FROM pg_class WHERE relnamespace = 'queen'::regnamespace AND relkind = 'r' \gexec

-- The processor time of this session, which other processes hardly affect; elapsed time where Linux does not tell.
CREATE FUNCTION history.microseconds() RETURNS numeric LANGUAGE plpgsql AS $$
BEGIN
	PERFORM pg_sleep(0.000001); -- the kernel updates the figure when the process leaves the processor
	RETURN coalesce(split_part(pg_read_file('/proc/self/schedstat', 0, 100, true), ' ', 1)::numeric / 1000,
		extract(epoch FROM clock_timestamp()) * 1e6);
END $$;

-- A statement that runs a case on a new queue, and adds a row to history.costs. unit is pages or microseconds.
CREATE FUNCTION history.run(c history.cases, steps integer, one_transaction boolean, unit text) RETURNS text LANGUAGE sql
BEGIN ATOMIC
SELECT format($run$
	DO $do$
	DECLARE
		q text := gen_random_uuid();
		n integer := %1$s;
		r record;
		began numeric;
		amounts numeric[];
	BEGIN
		PERFORM queen.create_queue(q, %2$L, %3$L);
		%4$s
		COMMIT;
		%5$s
		FOR i IN 1..n LOOP
			%7$s
		END LOOP;
		COMMIT;
		%6$s
		INSERT INTO history.costs VALUES (%8$L, %9$L, n, amounts);
		PERFORM queen.drop_queue(q);
	END $do$ $run$,
	steps, c.kind, c.options, c.setup, resume, suspend,
	replace(CASE WHEN c.aside <> '' OR unit = 'pages' THEN suspend || c.aside || 'COMMIT;' || resume ELSE '' END || c.step || 'COMMIT;',
		'COMMIT;', CASE WHEN one_transaction THEN '' ELSE 'COMMIT;' END),
	c.name, one_transaction)
FROM (VALUES (format('began := history.%I();', unit), format('amounts := array_append(amounts, history.%I() - began);', unit))) meter (resume, suspend);
END;
