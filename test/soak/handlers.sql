-- Handlers that record their effects, and the rules for that history. For the soak and test/t/308_handler_history.pl.
CREATE SCHEMA handled;

-- If a key runs one job at a time, a job can be overtaken only after it has come back. The history does not show that of jobs
-- which a failing array gives back at the end of its process's turn, so 'handled batches' has one worker.
CREATE TABLE handled.handlers (queue, grp, function, is_ordered, workers) AS VALUES
	('handled jobs', '', 'handled.job(queen.delivery)', true, 3),
	('handled batches', '', 'handled.jobs(queen.delivery[])', true, 1),
	('handled unlimited', '', 'handled.jobs(queen.delivery[])', false, 3),
	('handled log', 'single', 'handled.event(queen.message)', true, 3),
	('handled log', 'router', 'handled.route(queen.message[])', true, 3),
	('handled routed', 'array', 'handled.events(queen.message[])', true, 3);

-- A key of jobs, or a partition. Its row stays locked until the sender commits, so the numbers are the order in the queue.
CREATE TABLE handled.keys AS
SELECT DISTINCT queue, 'k' || k AS key, 0 AS last FROM handled.handlers, generate_series(1, 8) k WHERE queue <> 'handled routed';

-- Also the message itself. Its first `fails` attempts raise an error after their effect: at once, or in a deferred trigger.
CREATE TABLE handled.sent (queue text, key text, n integer, fails integer, defers boolean, seconds float8, PRIMARY KEY (queue, key, n));

-- No unique index: it would turn a doubled effect into a failed attempt.
CREATE TABLE handled.effects (id bigserial, grp text, attempt integer, batch integer, LIKE handled.sent);
CREATE INDEX ON handled.effects (queue, grp, key, n);

CREATE FUNCTION handled.max_attempts() RETURNS integer IMMUTABLE RETURN 4;

CREATE FUNCTION handled.fail() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	RAISE 'planned failure of %/%.', NEW.key, NEW.n;
END $$;
CREATE TRIGGER at_once AFTER INSERT ON handled.effects
	FOR EACH ROW WHEN (NEW.attempt <= NEW.fails AND NOT NEW.defers) EXECUTE FUNCTION handled.fail();
CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON handled.effects INITIALLY DEFERRED
	FOR EACH ROW WHEN (NEW.attempt <= NEW.fails AND NEW.defers) EXECUTE FUNCTION handled.fail();

CREATE FUNCTION handled.apply(message jsonb, grp text, attempt integer, batch integer) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	m handled.sent = jsonb_populate_record(NULL::handled.sent, message);
BEGIN
	-- gives another process the time to overtake
	PERFORM pg_sleep(m.seconds);
	INSERT INTO handled.effects VALUES (DEFAULT, grp, attempt, batch, m.*);
END $$;

CREATE FUNCTION handled.send(m handled.sent) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	INSERT INTO handled.sent VALUES (m.*);
	IF m.queue IN ('handled log', 'handled routed') THEN
		PERFORM queen.push(m.queue, to_jsonb(m), partition => m.key);
	ELSE
		PERFORM queen.enqueue(m.queue, to_jsonb(m), key => m.key);
	END IF;
END $$;

CREATE FUNCTION handled.job(j queen.delivery) RETURNS void LANGUAGE sql AS $$
	SELECT handled.apply(j.message, '', j.attempt, 1) $$;
CREATE FUNCTION handled.jobs(js queen.delivery[]) RETURNS void LANGUAGE sql AS $$
	SELECT count(handled.apply(message, '', attempt, cardinality(js))) FROM unnest(js) $$;
CREATE FUNCTION handled.event(m queen.message) RETURNS void LANGUAGE sql AS $$
	SELECT handled.apply(m.message, m.consumer_group, m.attempt, 1) $$;
CREATE FUNCTION handled.events(ms queen.message[]) RETURNS void LANGUAGE sql AS $$
	SELECT count(handled.apply(message, consumer_group, attempt, cardinality(ms))) FROM unnest(ms) $$;
-- A push is an effect of another kind, since it is written at the commit.
CREATE FUNCTION handled.route(ms queen.message[]) RETURNS void LANGUAGE sql AS $$
	SELECT count(handled.send(jsonb_populate_record(NULL::handled.sent, message || '{"queue": "handled routed"}'))) FROM unnest(ms);
	SELECT handled.events(ms) $$;

-- Sends a few messages to one key, unless its handlers are far behind. The seed is between 0 and 1.
CREATE FUNCTION handled.send_some(seed float8) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
	k handled.keys;
	added integer;
BEGIN
	PERFORM setseed(seed);
	added = 1 + floor(random() * 8);
	SELECT * INTO k FROM handled.keys ORDER BY md5(queue || key || seed) LIMIT 1;
	IF EXISTS (SELECT FROM handled.handlers h WHERE queue = k.queue AND k.last > 20 +
		(SELECT coalesce(max(n), 0) FROM handled.effects WHERE (queue, grp, key) = (k.queue, h.grp, k.key))) THEN
		RETURN;
	END IF;
	-- A row is free as soon as its commit is visible, which is before dequeues are told of the jobs. This lock lasts longer.
	PERFORM pg_advisory_xact_lock(hashtext(k.queue), hashtext(k.key)) WHERE k.queue <> 'handled log';
	UPDATE handled.keys SET last = last + added WHERE (queue, key) = (k.queue, k.key) RETURNING * INTO k;
	PERFORM handled.send((k.queue, k.key, n,
		CASE WHEN random() < 0.03 THEN 1000 WHEN random() < 0.08 THEN 1 + floor(random() * 2) ELSE 0 END,
		random() < 0.3, CASE WHEN random() < 0.1 THEN random() * 0.02 ELSE 0 END)::handled.sent)
	FROM generate_series(k.last - added + 1, k.last) n;
END $$;

CREATE VIEW handled.dead AS
SELECT queue COLLATE "default", coalesce(consumer_group, '') COLLATE "default" AS grp, message ->> 'key' AS key,
	(message ->> 'n')::integer AS n, attempts, error
FROM queen.dead_letters WHERE queue IN (SELECT queue FROM handled.handlers);

CREATE VIEW handled.ends AS
SELECT queue, grp, key, n FROM handled.effects UNION ALL SELECT queue, grp, key, n FROM handled.dead;

CREATE VIEW handled.expected AS SELECT queue, grp, key, n FROM handled.sent JOIN handled.handlers USING (queue);

-- "lost" holds only when nothing is pending. The other rules hold in every snapshot.
CREATE VIEW handled.violations (rule, queue, grp, key, n) AS
SELECT 'lost', * FROM (TABLE handled.expected EXCEPT TABLE handled.ends) v
UNION ALL
SELECT 'invented', * FROM (TABLE handled.ends EXCEPT TABLE handled.expected) v
UNION ALL
SELECT 'doubled', * FROM handled.ends GROUP BY queue, grp, key, n HAVING count(*) > 1
UNION ALL
SELECT 'out of order', queue, grp, key, n
FROM (SELECT *, max(n) OVER (PARTITION BY queue, grp, key ORDER BY id) AS highest FROM handled.effects) e
	JOIN handled.handlers USING (queue, grp)
WHERE is_ordered AND n < highest AND (grp <> '' OR attempt = 1)
UNION ALL
SELECT 'wrongly dead', queue, grp, key, n FROM handled.dead
WHERE attempts <> handled.max_attempts() OR substring(error FROM 'planned failure of (\w+/\d+)') <> key || '/' || n;

-- By queen's own account, so that a lost effect ends the wait and is reported.
CREATE FUNCTION handled.pending() RETURNS numeric LANGUAGE sql AS $$
	SELECT (SELECT count(*) FROM queen.messages JOIN queen.queues USING (log_id) JOIN handled.handlers ON name = queue) + count(*)
	FROM handled.handlers h JOIN queen.queues q ON q.name = h.queue JOIN queen.log_partitions p USING (log_id)
		JOIN queen.log_groups g ON (g.queue_id, g.name) = (q.queue_id, h.grp) LEFT JOIN queen.log_cursors c USING (partition_id, group_id)
	WHERE coalesce(c.committed, -1) < (SELECT max(end_offset) FROM queen.log_segments s WHERE s.partition_id = p.partition_id) $$;

-- What the load has met, for the handler that has met the least of it. The last two are sums.
CREATE VIEW handled.figures AS
SELECT min(effects) AS effects, min(retried) AS retried, min(batched) FILTER (WHERE function LIKE '%[])') AS batched,
	sum(interrupted)::bigint AS interrupted, (SELECT count(*) FROM handled.dead) AS dead
FROM handled.handlers h, LATERAL (
	SELECT count(*) AS effects, count(*) FILTER (WHERE fails > 0) AS retried, count(*) FILTER (WHERE batch > 1) AS batched,
		count(*) FILTER (WHERE attempt > fails + 1) AS interrupted
	FROM handled.effects WHERE (queue, grp) = (h.queue, h.grp)) e;

SELECT queen.create_queue(queue, 'work', jsonb_strip_nulls(jsonb_build_object('retry_delay', 0,
	'max_delivery_attempts', handled.max_attempts(), 'max_in_flight_per_key', CASE WHEN is_ordered THEN 1 END)))
FROM handled.handlers WHERE grp = '';
SELECT queen.create_queue(queue, 'log', jsonb_build_object('retry_delay', 0.01, 'max_deliveries', handled.max_attempts()))
FROM handled.handlers WHERE grp <> '' GROUP BY queue;
SELECT queen.declare_handler(queue, function::regprocedure, nullif(grp, ''),
	jsonb_strip_nulls(jsonb_build_object('workers', workers, 'max_messages', CASE WHEN function LIKE '%[])' THEN 7 END)))
FROM handled.handlers;
