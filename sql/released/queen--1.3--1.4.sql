-- queen--1.3--1.4.sql: what ALTER EXTENSION queen UPDATE runs on version 1.3. It must end in what a fresh install of 1.4 makes.
\echo Use "ALTER EXTENSION queen UPDATE TO '1.4'" to load this file. \quit

-- Take locks in the order in which calls do, to avoid deadlocks. LOCK TABLE refuses a sequence, so that is locked by a
-- change that changes nothing.
DO $$
DECLARE
	awaited regclass;
BEGIN
	LOOP
		BEGIN
			awaited := NULL;
			ALTER SEQUENCE queen.queue_ids SET LOGGED; -- every call that writes locks it first
			-- a transaction that has read one of these may be waiting to write
			FOR awaited IN SELECT oid FROM pg_class WHERE relnamespace = 'queen'::regnamespace AND relkind = 'r' ORDER BY oid LOOP
				EXECUTE format('LOCK TABLE %s NOWAIT', awaited);
			END LOOP;
			EXIT;
		EXCEPTION WHEN lock_not_available THEN
			IF awaited IS NULL THEN
				RAISE; -- the caller's lock_timeout
			END IF;
		END;
		-- wait for that transaction while holding nothing, and release the lock again
		BEGIN
			EXECUTE format('LOCK TABLE %s', awaited);
			RAISE EXCEPTION 'release';
		EXCEPTION WHEN raise_exception THEN
			NULL;
		END;
	END LOOP;
END
$$;

-- A change of pg_extension invalidates no cache. This does, so that open sessions compare the version with their library's again.
ALTER TABLE queen.queues ALTER queue_id RESET (n_distinct_inherited);

SET LOCAL search_path = pg_catalog, pg_temp;

-- Before 1.3, visibility_timeout and lease_time also said how long a silent worker keeps its messages. Queues that never ran under 1.3
-- keep that meaning. They are known by the list of members that the update to 1.3 has left in this transaction.
DO $$
DECLARE
	members oid[] := nullif(current_setting('queen_update.members', true), '');
	chosen bigint[] := ARRAY(
		SELECT queue_id FROM queen.queues
		WHERE coalesce(visibility_timeout, lease_time) < 300000000 AND more_options -> 'worker_timeout' IS NULL);
BEGIN
	IF chosen <> '{}' AND 'queen.queues'::regclass::oid = ANY (members) AND 'queen.handlers'::regclass::oid <> ALL (members) THEN
		UPDATE queen.queues SET more_options = coalesce(more_options, '{}') || '{"worker_timeout": 0}' WHERE queue_id = ANY (chosen);
	END IF;
END
$$;

-- 90_rights.sql tells new objects from these.
SELECT pg_catalog.set_config('queen_update.members', pg_catalog.array_agg(d.objid)::pg_catalog.text, true)
FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_extension e ON e.oid OPERATOR(pg_catalog.=) d.refobjid
WHERE e.extname OPERATOR(pg_catalog.=) 'queen' AND d.refclassid OPERATOR(pg_catalog.=) e.tableoid AND d.deptype OPERATOR(pg_catalog.=) 'e';
-- ---- steps ----

ALTER TABLE queen.handlers ADD step_options jsonb;

CREATE OR REPLACE FUNCTION queen.load_steps(message_id uuid, receipt uuid, options jsonb DEFAULT NULL)
RETURNS json LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_load_steps';
CREATE OR REPLACE FUNCTION queen.step_key(idempotency_key uuid, step text, options jsonb DEFAULT NULL)
RETURNS uuid LANGUAGE C STABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_step_key';
CREATE OR REPLACE FUNCTION queen.signal_by_key(queue text, dedup_key text, step text, result jsonb DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_signal_by_key';
CREATE OR REPLACE FUNCTION queen.forget_failure(queue text, message_id uuid, step text, options jsonb DEFAULT NULL)
RETURNS integer LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_forget_failure';
CREATE OR REPLACE FUNCTION queen.check_lease(message_id uuid, lease uuid, committed jsonb, options jsonb DEFAULT NULL)
RETURNS uuid LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_check_lease';
CREATE OR REPLACE FUNCTION queen.verify_pages(options jsonb DEFAULT NULL, OUT table_name text, OUT relation text, OUT block bigint, OUT error text, OUT repair text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_verify_pages';
CREATE OR REPLACE FUNCTION queen.verify(repair boolean DEFAULT false, OUT item text, OUT object text, OUT problem text, OUT repaired boolean)
RETURNS SETOF record LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
#variable_conflict use_column
BEGIN
RETURN QUERY SELECT 'page', format('block %s of %s', p.block, p.relation), format('cannot be read (%s). To repair it, run: %s', p.error, p.repair), false
	FROM queen.verify_pages() p;
-- even planning the other checks could read such a page
IF FOUND THEN
	RETURN;
END IF;
RETURN QUERY WITH
-- logs and partitions that are in use; what a filing in log_dropped names is being deleted in pieces, and may be half there
live_logs AS (
	SELECT log_id, queue_id FROM queen.queues),
live AS (
	SELECT p.partition_id, p.log_id, l.queue_id FROM queen.log_partitions p JOIN live_logs l USING (log_id)),
explained AS (
	SELECT partition_id FROM live
	UNION
	SELECT p.partition_id FROM queen.log_partitions p JOIN queen.log_dropped d USING (log_id)
	UNION
	SELECT partition_id FROM queen.log_dropped WHERE partition_id IS NOT NULL
	UNION
	-- a log's own row of log_starts
	SELECT -log_id FROM live_logs
	UNION
	SELECT -log_id FROM queen.log_dropped WHERE log_id IS NOT NULL),
unreadable AS (
	SELECT * FROM queen.verify_segments(verify.repair)),
spans AS (
	SELECT partition_id, base_offset, end_offset, created_at,
		lag(end_offset) OVER w AS end_before, lag(created_at) OVER w AS created_before
	FROM queen.log_segments WINDOW w AS (PARTITION BY partition_id ORDER BY base_offset, end_offset)),
ends AS (
	SELECT l.partition_id, s.first_offset, s.first_at, t.log_start, t.last_created_at,
		greatest(s.last_offset, t.log_start - 1, -1) AS last_offset
	FROM live l
	LEFT JOIN (
		SELECT partition_id, min(base_offset) AS first_offset, max(end_offset) AS last_offset, min(created_at) AS first_at
		FROM queen.log_segments GROUP BY partition_id) s USING (partition_id)
	LEFT JOIN queen.log_starts t USING (partition_id)),
used AS (
	SELECT partition_id, 'log_segments' AS in_table, count(*) AS n FROM queen.log_segments GROUP BY partition_id
	UNION ALL
	SELECT partition_id, 'log_txns', count(*) FROM queen.log_txns GROUP BY partition_id
	UNION ALL
	SELECT partition_id, 'log_starts', count(*) FROM queen.log_starts GROUP BY partition_id
	UNION ALL
	SELECT partition_id, 'log_consumers', count(*) FROM queen.log_consumers GROUP BY partition_id
	UNION ALL
	SELECT partition_id, 'log_cursors', count(*) FROM queen.log_cursors GROUP BY partition_id
	UNION ALL
	SELECT partition_id, 'log_partitions', count(*) FROM queen.log_partitions GROUP BY partition_id),
states AS (
	SELECT partition_id, group_id, count(*) AS n FROM queen.log_cursors GROUP BY partition_id, group_id),
-- an occurrence has its rule's key behind one more byte, and the rule's message; it is tried for as long as somebody has the rule, or it cannot be read
pending AS NOT MATERIALIZED (
	SELECT k.*, 1 - r.is_occurrence::int AS messages, CASE WHEN r.is_occurrence THEN 2147483647 ELSE 4 END AS most_attempts, r.is_occurrence, r.shown_key,
		format('%s "%s" of queue "%s" of tenant %s', CASE WHEN r.is_occurrence THEN 'occurrence of rule' ELSE 'timer' END, left(r.shown_key, 100), left(k.queue, 100), k.tenant) AS what
	FROM queen.log_timers k, LATERAL (
		SELECT starts_with(k.timer_key, E'\x01') AS is_occurrence, CASE WHEN starts_with(k.timer_key, E'\x01') THEN substr(k.timer_key, 2) ELSE k.timer_key END AS shown_key) r),
problems (item, object, problem, mend, first_id, second_id) AS (
	-- queues
	SELECT 'queue', format('queue "%s" of tenant %s', name, tenant),
		format('is there %s times: ids %s', count(*), string_agg(queue_id::text, ', ' ORDER BY queue_id)), NULL, NULL::bigint, NULL::bigint
	FROM queen.queues GROUP BY tenant, name HAVING count(*) > 1
	UNION ALL
	SELECT 'queue', format('log %s', log_id),
		format('belongs to %s queues: ids %s', count(*), string_agg(queue_id::text, ', ' ORDER BY queue_id)), NULL, NULL, NULL
	FROM queen.queues GROUP BY log_id HAVING count(*) > 1
	UNION ALL
	SELECT 'queue', format('queue %s', l.queue_id), 'its log is filed in log_dropped, and queen.maintain() deletes it', NULL, NULL, NULL
	FROM live_logs l WHERE l.log_id IN (SELECT d.log_id FROM queen.log_dropped d)
	UNION ALL
	-- partitions
	SELECT 'partition', format('partition "%s" of log %s', name, log_id),
		format('is there %s times: ids %s', count(*), string_agg(partition_id::text, ', ' ORDER BY partition_id)), NULL, NULL, NULL
	FROM queen.log_partitions GROUP BY log_id, name HAVING count(*) > 1
	UNION ALL
	SELECT 'partition', format('partition %s', l.partition_id), 'is filed in log_dropped, and queen.maintain() deletes it', NULL, NULL, NULL
	FROM live l WHERE l.partition_id IN (SELECT d.partition_id FROM queen.log_dropped d)
	UNION ALL
	SELECT 'partition', format('partition %s', u.partition_id),
		format('no queue has it, and it has rows in %s', string_agg(format('%s (%s)', u.in_table, u.n), ', ' ORDER BY u.in_table COLLATE "C")),
		CASE WHEN bool_and(u.in_table <> 'log_segments') THEN 'partition' END, u.partition_id, 0
	FROM used u WHERE NOT EXISTS (SELECT FROM explained e WHERE e.partition_id = u.partition_id) GROUP BY u.partition_id
	UNION ALL
	-- segments
	SELECT 'segment', format('partition %s, offset %s', partition_id, base_offset),
		CASE
			WHEN base_offset < 0 OR end_offset < base_offset THEN format('ends at %s', end_offset)
			WHEN base_offset <= end_before THEN format('overlaps the one before, which ends at %s', end_before)
			ELSE format('is of %s, the one before of %s', created_at, created_before)
		END, NULL, NULL, NULL
	FROM spans WHERE base_offset < 0 OR end_offset < base_offset OR base_offset <= end_before OR created_at < created_before
	UNION ALL
	SELECT 'segment', format('partition %s, offset %s', s.partition_id, s.base_offset), s.problem, NULL, NULL, NULL
	FROM unreadable s WHERE s.partition_id IS NOT NULL
	UNION ALL
	SELECT 'message', split_part(s.problem, E'\t', 1), split_part(s.problem, E'\t', 2), NULL, NULL, NULL
	FROM unreadable s WHERE s.partition_id IS NULL
	UNION ALL
	-- beginnings
	SELECT 'start', format('partition %s', partition_id),
		CASE
			WHEN log_start = 9223372036854775807 THEN 'is marked as deleted in log_starts'
			WHEN first_offset < log_start THEN format('has a segment at offset %s, and begins at %s', first_offset, log_start)
			WHEN first_at < last_created_at THEN format('has a segment of %s, and deleted ones of %s', first_at, last_created_at)
			ELSE format('begins at %s', log_start)
		END, NULL, NULL, NULL
	FROM ends WHERE log_start = 9223372036854775807 OR first_offset < log_start OR first_at < last_created_at OR log_start < 0
	UNION ALL
	-- groups
	SELECT 'group', format('consumer group "%s" of queue %s', name, queue_id),
		format('is there %s times: ids %s', count(*), string_agg(group_id::text, ', ' ORDER BY group_id)), NULL, NULL, NULL
	FROM queen.log_groups GROUP BY queue_id, name HAVING count(*) > 1
	UNION ALL
	SELECT 'group', format('queue %s', g.queue_id), format('is not there, and has %s consumer groups', count(*)), 'groups', g.queue_id, 0
	FROM queen.log_groups g
	WHERE NOT EXISTS (SELECT FROM live_logs l WHERE l.queue_id = g.queue_id)
		AND NOT EXISTS (SELECT FROM queen.log_dropped d WHERE d.queue_id = g.queue_id)
	GROUP BY g.queue_id
	UNION ALL
	SELECT 'group', format('consumer group %s', g.group_id), 'has another tenant than its queue', NULL, NULL, NULL
	FROM queen.log_groups g JOIN queen.queues q USING (queue_id) WHERE g.tenant <> q.tenant
	UNION ALL
	SELECT 'group', format('consumer group %s', g.group_id), 'is filed in log_retired_groups, and queen.maintain() deletes its positions', NULL, NULL, NULL
	FROM queen.log_groups g JOIN queen.log_retired_groups r USING (group_id)
	UNION ALL
	SELECT 'group', format('consumer group %s', s.group_id), format('is not there, and has positions in %s partitions', count(*)),
		'cursors', s.group_id, l.log_id
	FROM states s JOIN live l USING (partition_id)
	WHERE NOT EXISTS (SELECT FROM queen.log_groups g WHERE g.group_id = s.group_id)
		AND NOT EXISTS (SELECT FROM queen.log_retired_groups r WHERE r.group_id = s.group_id)
	GROUP BY s.group_id, l.log_id
	UNION ALL
	-- positions
	SELECT 'cursor', format('consumer group %s in partition %s', group_id, l.partition_id),
		CASE
			WHEN s.n IS NULL THEN 'has no state: it gets nothing; repaired, it begins where the group does'
			WHEN i.created_at IS NULL THEN 'has no identity'
			ELSE format('has %s states', s.n)
		END, CASE WHEN s.n IS NULL OR i.created_at IS NULL THEN 'cursor' END, l.partition_id, group_id
	FROM queen.log_consumers i FULL JOIN states s USING (partition_id, group_id) JOIN live l USING (partition_id)
	WHERE s.n IS NULL OR i.created_at IS NULL OR s.n > 1
	UNION ALL
	SELECT 'cursor', format('consumer group %s in partition %s', c.group_id, c.partition_id),
		CASE
			WHEN c.era <> c.changes / 16 THEN format('is in era %s after %s changes', c.era, c.changes)
			WHEN c.committed NOT BETWEEN -1 AND e.last_offset THEN format('stands at %s, and the log ends at %s', c.committed, e.last_offset)
			WHEN num_nulls(c.batch_end, c.batch_count, c.lease, c.lease_until) NOT IN (0, 4) THEN 'has half a lease'
			WHEN c.batch_end NOT BETWEEN c.committed + 1 AND e.last_offset OR c.batch_count NOT BETWEEN 1 AND c.batch_end - c.committed
				THEN format('has a lease of %s messages up to %s, stands at %s, and the log ends at %s', c.batch_count, c.batch_end, c.committed, e.last_offset)
			ELSE format('has counted %s deliveries', c.attempts)
		END, CASE WHEN c.committed > e.last_offset OR c.batch_end > e.last_offset THEN 'position' END, c.partition_id, c.group_id
	FROM queen.log_cursors c JOIN ends e USING (partition_id)
	WHERE c.era <> c.changes / 16 OR c.committed NOT BETWEEN -1 AND e.last_offset
		OR num_nulls(c.batch_end, c.batch_count, c.lease, c.lease_until) NOT IN (0, 4)
		OR c.batch_end NOT BETWEEN c.committed + 1 AND e.last_offset OR c.batch_count NOT BETWEEN 1 AND c.batch_end - c.committed
		OR c.attempts < 0
	UNION ALL
	-- dead letters
	SELECT 'dead letters', format('queue %s ("%s" of tenant %s)', d.queue_id, d.queue, d.tenant),
		format('is not there, and has %s dead letters', count(*)), NULL, NULL, NULL
	FROM queen.dead_letters d
	WHERE NOT EXISTS (SELECT FROM queen.queues q WHERE q.queue_id = d.queue_id AND q.tenant = d.tenant)
		AND NOT EXISTS (SELECT FROM queen.log_dropped f WHERE f.queue_id = d.queue_id)
		-- of a timer whose queue could not be made
		AND NOT (d.queue_id = 0 AND d.timer_key IS NOT NULL)
	GROUP BY d.queue_id, d.queue, d.tenant
	UNION ALL
	-- the history of jobs
	SELECT 'history', format('queue %s', h.queue_id), format('is no work queue, and has %s finished jobs and attempts', count(*)), NULL, NULL, NULL
	FROM (SELECT queue_id FROM queen.finished_jobs UNION ALL SELECT queue_id FROM queen.job_attempts) h
	WHERE NOT EXISTS (SELECT FROM queen.queues q WHERE q.queue_id = h.queue_id AND q.kind = 'work')
		AND NOT EXISTS (SELECT FROM queen.log_dropped f WHERE f.queue_id = h.queue_id)
	GROUP BY h.queue_id
	UNION ALL
	SELECT 'history', format('message %s', j.message_id),
		CASE
			WHEN m.message_id IS NOT NULL THEN 'has finished, and is still in its queue'
			WHEN num_nonnulls(j.message, j.payload) <> 1 THEN 'has not one message'
			ELSE format('has finished as "%s" with priority %s', j.state, j.priority)
		END, NULL, NULL, NULL
	FROM queen.finished_jobs j LEFT JOIN queen.messages m USING (message_id)
	WHERE m.message_id IS NOT NULL OR num_nonnulls(j.message, j.payload) <> 1
		OR j.state NOT IN ('cancelled', 'completed', 'expired', 'replaced') OR j.priority NOT BETWEEN 1 AND 3
	UNION ALL
	SELECT 'key limits', format('queue %s', k.queue_id), format('is not there or does not know of its limits for %s keys', count(*)), NULL, NULL, NULL
	FROM queen.key_limits k WHERE NOT EXISTS (SELECT FROM queen.queues q WHERE q.queue_id = k.queue_id AND q.more_options ? 'key_limits')
	GROUP BY k.queue_id
	UNION ALL
	-- messages of work queues
	SELECT 'messages', format('log %s', m.log_id), format('is no work queue''s, and has %s messages', count(*)), NULL, NULL, NULL
	FROM queen.messages m
	WHERE NOT EXISTS (SELECT FROM queen.queues q WHERE q.log_id = m.log_id AND q.kind = 'work')
		AND NOT EXISTS (SELECT FROM queen.log_dropped f WHERE f.log_id = m.log_id)
	GROUP BY m.log_id
	UNION ALL
	SELECT 'message', format('message %s', m.message_id),
		CASE
			WHEN num_nonnulls(m.message, m.payload, m.message_text) <> 1 OR jsonb_typeof(m.headers) <> 'object' THEN 'has not one message, or headers that are no object'
			WHEN m.priority NOT BETWEEN 1 AND 3 OR m.shard NOT BETWEEN 0 AND 31 THEN format('has priority %s and shard %s', m.priority, m.shard)
			WHEN m.expires_at <= m.enqueued_at THEN format('is of %s and expires at %s', m.enqueued_at, m.expires_at)
			ELSE format('is %s after %s deliveries, the last at %s, and seen at %s', m.state, m.delivery_attempts, m.delivered_at, m.visible_at)
		END, NULL, NULL, NULL
	FROM queen.messages m
	WHERE num_nonnulls(m.message, m.payload, m.message_text) <> 1 OR jsonb_typeof(m.headers) <> 'object'
		OR m.priority NOT BETWEEN 1 AND 3 OR m.shard NOT BETWEEN 0 AND 31 OR m.expires_at <= m.enqueued_at
		OR CASE m.state
			WHEN 'READY' THEN num_nonnulls(m.visible_at, m.delivered_at, m.receipt) > 0 OR m.key_hash IS NULL AND (m.delivery_attempts <> 0 OR m.last_error IS NOT NULL)
			WHEN 'IN_FLIGHT' THEN m.visible_at IS NULL OR CASE WHEN m.delivered_at IS NULL THEN m.receipt IS NOT NULL OR m.delivery_attempts < 0
				ELSE m.delivery_attempts <= 0 OR m.visible_at < m.delivered_at END
			ELSE true
		END
	UNION ALL
	SELECT 'message', format('message %s', m.message_id), format('expires at %s, which expires_by_id contradicts', m.expires_at), NULL, NULL, NULL
	FROM queen.messages m
	WHERE CASE m.expires_by_id
		WHEN true THEN date_part('epoch', m.expires_at) - ('x' || encode(substr(uuid_send(m.message_id), 1, 6), 'hex'))::bit(48)::bigint / 1000::float8
			NOT BETWEEN 604799 AND 604802 -- seven days, give or take the cleaner's slack
		WHEN false THEN m.expires_at < '9999-01-01 UTC'
	END
	UNION ALL
	SELECT 'message', format('message %s', m.message_id), 'is promised by a timer, too', NULL, NULL, NULL
	FROM queen.messages m JOIN queen.log_timers t USING (message_id)
	UNION ALL
	-- timers
	SELECT 'timer', t.what,
		CASE
			WHEN num_nonnulls(t.message, t.payload, t.message_text) <> t.messages THEN CASE t.messages WHEN 1 THEN 'has not one message' ELSE 'has a message that is not the rule''s' END
			WHEN t.visible_at <> greatest(t.deliver_at, t.retry_at) OR NOT isfinite(t.visible_at)
				THEN format('is seen at %s, due at %s, and tried again at %s', t.visible_at, t.deliver_at, t.retry_at)
			WHEN t.attempts NOT BETWEEN 0 AND t.most_attempts THEN format('has failed %s times', t.attempts)
			WHEN t.attempts > 0 AND num_nulls(t.retry_at, t.last_error) > 0 THEN 'has failed, and not for a reason or until a time'
			WHEN jsonb_typeof(t.headers) <> 'object' THEN 'has headers that are no object'
			WHEN t.priority NOT BETWEEN 1 AND 3 OR t.ttl <= 0 THEN format('has priority %s and lives for %s microseconds', t.priority, t.ttl)
			ELSE 'has a name that no call lets in'
		END, NULL, NULL, NULL
	FROM pending t
	WHERE num_nonnulls(t.message, t.payload, t.message_text) <> t.messages
		OR t.visible_at <> greatest(t.deliver_at, t.retry_at) OR NOT isfinite(t.visible_at)
		OR t.attempts NOT BETWEEN 0 AND t.most_attempts OR t.attempts > 0 AND num_nulls(t.retry_at, t.last_error) > 0
		OR jsonb_typeof(t.headers) <> 'object' OR t.priority NOT BETWEEN 1 AND 3 OR t.ttl <= 0
		OR octet_length(t.queue) NOT BETWEEN 1 AND 255 OR octet_length(t.partition) NOT BETWEEN 1 AND 255
		OR octet_length(t.shown_key) NOT BETWEEN 1 AND 255
	UNION ALL
	SELECT 'timer', format('message %s', t.message_id), format('is promised by %s timers', count(*)), NULL, NULL, NULL
	FROM queen.log_timers t GROUP BY t.message_id HAVING count(*) > 1
	UNION ALL
	-- rules of recurring timers
	SELECT 'rule', format('rule "%s" of queue "%s" of tenant %s', left(r.timer_key, 100), left(r.queue, 100), r.tenant),
		CASE
			WHEN o.deliver_at <> r.next_at OR o.partition <> r.partition OR r.next_at IS NULL AND o.deliver_at IS NOT NULL
				THEN format('is due next at %s in partition "%s", and what waits at %s in "%s"', r.next_at, left(r.partition, 100), o.deliver_at, left(o.partition, 100))
			WHEN r.misfire NOT IN ('once', 'skip') THEN format('has misfire "%s"', r.misfire)
			WHEN NOT (isfinite(r.anchor_at) AND isfinite(r.next_at)) THEN format('counts from %s and is due next at %s', r.anchor_at, r.next_at)
			WHEN jsonb_typeof(r.headers) <> 'object' THEN 'has headers that are no object'
			WHEN num_nonnulls(r.message, r.payload) <> 1 THEN 'has not one message'
			WHEN jsonb_typeof(r.options) <> 'object' THEN 'has options that are no object'
			ELSE 'has a name that no call lets in'
		END, NULL, NULL, NULL
	FROM queen.log_timer_rules r LEFT JOIN pending o ON o.is_occurrence AND o.tenant = r.tenant AND o.queue = r.queue AND o.shown_key = r.timer_key
	WHERE o.deliver_at <> r.next_at OR o.partition <> r.partition OR r.next_at IS NULL AND o.deliver_at IS NOT NULL
		OR r.misfire NOT IN ('once', 'skip') OR NOT (isfinite(r.anchor_at) AND isfinite(r.next_at)) OR jsonb_typeof(r.headers) <> 'object'
		OR num_nonnulls(r.message, r.payload) <> 1 OR jsonb_typeof(r.options) <> 'object'
		OR octet_length(r.queue) NOT BETWEEN 1 AND 255 OR octet_length(r.partition) NOT BETWEEN 1 AND 255 OR octet_length(r.timer_key) NOT BETWEEN 1 AND 255),
-- one of the two is missing
halves (item, object, problem, tenant, queue, timer_key) AS (
	SELECT 'rule', format('rule "%s" of queue "%s" of tenant %s', left(r.timer_key, 100), left(r.queue, 100), r.tenant),
		'has no occurrence that waits: it is never due; repaired, it goes on where it stopped', r.tenant, r.queue, r.timer_key
	FROM queen.log_timer_rules r
	WHERE r.next_at IS NOT NULL AND NOT EXISTS (SELECT FROM queen.log_timers t WHERE t.tenant = r.tenant AND t.queue = r.queue AND t.timer_key = E'\x01' || r.timer_key)
	UNION ALL
	SELECT 'timer', t.what, 'has no rule', t.tenant, t.queue, t.shown_key
	FROM pending t
	WHERE t.is_occurrence AND NOT EXISTS (SELECT FROM queen.log_timer_rules r WHERE r.tenant = t.tenant AND r.queue = t.queue AND r.timer_key = t.shown_key))
SELECT p.item, p.object, p.problem,
	CASE WHEN verify.repair AND p.mend IS NOT NULL THEN queen.verify_mend(p.mend, p.first_id, p.second_id) ELSE false END
FROM problems p
UNION ALL
SELECT 'table', format('column %s.%s', c.relname, a.attname), 'is not the extension''s: a dump with it is not restored', false
FROM (VALUES ('queues', 24), ('log_partitions', 4), ('log_starts', 3), ('log_dropped', 7), ('log_segments', 5), ('log_txns', 4), ('log_groups', 9),
		('log_retired_groups', 4), ('log_consumers', 3), ('log_cursors', 15), ('dead_letters', 19), ('log_timers', 17), ('log_timer_rules', 14),
		('messages', 17), ('job_keys', 4), ('recent_deliveries', 7), ('finished_jobs', 16), ('job_attempts', 11), ('key_limits', 7), ('handlers', 14),
		('job_steps', 13), ('job_links', 9), ('job_news', 8), ('results', 13), ('cron_runs', 12), ('history', 20), ('dismissals', 6),
		('queue_priority_shards', 4), ('queue_priority_state_shard', 7)) k (name, columns)
	JOIN pg_class c ON c.relname = k.name AND c.relnamespace = 'queen'::regnamespace
	JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > k.columns AND NOT a.attisdropped
		-- the update adds these after those of users
		AND NOT (k.name = 'messages' AND a.attname IN ('ttl_chosen', 'expires_by_id', 'message_text', 'delivery_tag'))
		AND (k.name, a.attname) NOT IN (('log_cursors', 'delivery_tag'), ('log_cursors', 'completions'), ('log_groups', 'library_defaults'))
		AND NOT (k.name = 'log_cursors' AND a.attname IN ('replay_from', 'replay_to', 'replay_letter'))
		AND (k.name, a.attname) NOT IN (('log_txns', 'blob'), ('log_segments', 'pushed_at'), ('log_timers', 'message_text'))
		AND NOT (k.name IN ('messages', 'log_timers', 'dead_letters') AND a.attname = 'dedup_hash')
		AND (k.name, a.attname) NOT IN (('messages', 'flow'), ('messages', 'awaited_step'), ('dead_letters', 'flow'), ('handlers', 'step_options'))
		AND NOT (k.name = 'log_timer_rules' AND a.attname IN ('payload', 'options', 'last_message_id', 'ahead', 'skipped', 'last_skipped_at'))
UNION ALL
SELECT h.item, h.object, h.problem,
	CASE WHEN verify.repair THEN queen.verify_mend_rule(h.tenant, h.queue, h.timer_key) ELSE false END
FROM halves h
UNION ALL
-- rows of counts, whole before they are compared with messages
-- waits that nothing would end; a job with a timeout writes a missing step itself
SELECT 'flow', format('job %s of queue %s', m.message_id, q.queue_id), format('waits for step "%s", which %s', replace(m.awaited_step, chr(31), '#'), w.fault), false
FROM queen.messages m JOIN queen.queues q USING (log_id)
	LEFT JOIN queen.job_steps s ON (s.queue_id, s.job_id, s.step) = (q.queue_id, m.message_id, m.awaited_step),
	LATERAL (
		SELECT count(*) AS unended, min(l.need_id::text) FILTER (WHERE l.need_queue_id NOT IN (SELECT n.queue_id FROM queen.job_news n WHERE n.topic = 3)
			AND l.need_id NOT IN (SELECT n.job_id FROM queen.job_news n WHERE n.from_id IS NOT NULL)
			AND NOT EXISTS (SELECT FROM queen.job_steps e WHERE (e.queue_id, e.job_id, e.step) = (l.need_queue_id, l.need_id, ''))
			AND NOT EXISTS (SELECT FROM queen.messages j JOIN queen.queues r USING (log_id) WHERE (j.message_id, r.queue_id) = (l.need_id, l.need_queue_id))
			AND NOT EXISTS (SELECT FROM queen.dead_letters d WHERE (d.message_id, d.queue_id) = (l.need_id, l.need_queue_id))) AS lost
		FROM queen.job_links l WHERE (l.queue_id, l.job_id, l.step) = (s.queue_id, s.job_id, s.step) AND l.need_end IS NULL) l,
	LATERAL (SELECT CASE
		WHEN s.step IS NULL THEN CASE WHEN m.visible_at > '5000-01-01' THEN 'is not there' END
		WHEN s.outcome IS NOT NULL OR s.failure <> '' THEN
			CASE WHEN m.message_id NOT IN (SELECT n.job_id FROM queen.job_news n WHERE n.topic = 1) THEN 'has ended' END
		WHEN l.unended <> s.total - s.ended THEN format('expects %s more jobs, and has %s', s.total - s.ended, l.unended)
		WHEN l.lost IS NOT NULL THEN format('needs the missing job %s; queen.maintain() ends that wait', l.lost) END AS fault) w
WHERE m.awaited_step IS NOT NULL AND least(m.visible_at, m.expires_at) > clock_timestamp() AND w.fault IS NOT NULL
UNION ALL
SELECT 'counts', format('log %s, priority %s, shard %s', log_id, priority, shard),
	CASE
		WHEN s.era IS NULL THEN 'have no state'
		WHEN i.created_at IS NULL THEN 'have no identity'
		WHEN s.era <> s.changes / 16 THEN format('are in era %s after %s changes', s.era, s.changes)
		WHEN s.in_flight_count < 0 THEN format('are %s in flight', s.in_flight_count)
		ELSE 'are of no shard, or there twice'
	END,
	CASE WHEN verify.repair AND (s.era IS NULL OR i.created_at IS NULL) THEN queen.rollup_mend_row(log_id, priority, shard) ELSE false END
FROM queen.queue_priority_shards i
	FULL JOIN (SELECT *, count(*) OVER (PARTITION BY log_id, priority, shard) AS n FROM queen.queue_priority_state_shard) s USING (log_id, priority, shard)
WHERE s.era IS NULL OR i.created_at IS NULL OR s.era <> s.changes / 16 OR s.in_flight_count < 0 OR s.n > 1
	OR priority NOT BETWEEN 1 AND 3 OR shard NOT BETWEEN 0 AND 31
UNION ALL
SELECT 'counts', format('log %s, priority %s, shard %s', d.log_id, d.priority, d.shard),
	format('are off by %s ready and %s in flight', -d.ready, -d.in_flight),
	CASE WHEN verify.repair THEN queen.rollup_mend(d.log_id) ELSE false END
FROM queen.rollup_drift() d
WHERE NOT EXISTS (SELECT FROM queen.log_dropped f WHERE f.log_id = d.log_id)
UNION ALL
-- other tools than pg_dump may copy rows and leave the sequences where they were
SELECT 'sequence', s.name, format('stands at %s, but ids up to %s are in use', s.last_value, s.used),
	CASE WHEN verify.repair THEN setval(format('queen.%I', s.name)::regclass, s.used) IS NOT NULL ELSE false END
FROM (
	SELECT 'queue_ids' AS name, last_value, is_called,
		greatest((SELECT max(greatest(queue_id, log_id)) FROM queen.queues), (SELECT max(log_id) FROM queen.log_dropped)) AS used FROM queen.queue_ids
	UNION ALL
	SELECT 'partition_ids', last_value, is_called, greatest((SELECT max(partition_id) FROM queen.log_partitions WHERE partition_id <= 68719476735),
		(SELECT max(partition_id) FROM queen.log_starts WHERE partition_id <= 68719476735)) FROM queen.partition_ids
	UNION ALL
	-- once it has been used, this one may have cycled; ids that are in use are then skipped
	SELECT 'group_ids', last_value, is_called, greatest((SELECT max(group_id) FROM queen.log_groups WHERE group_id <= 67108863),
		(SELECT max(group_id) FROM queen.log_retired_groups WHERE group_id <= 67108863)) FROM queen.group_ids WHERE NOT is_called
	UNION ALL
	SELECT 'dead_ids', last_value, is_called, (SELECT max(dead_id) FROM queen.dead_letters) FROM queen.dead_ids
	UNION ALL
	SELECT 'dropped_ids', last_value, is_called, (SELECT max(dropped_id) FROM queen.log_dropped) FROM queen.dropped_ids
	UNION ALL
	-- each value stands for 65536 orders
	SELECT 'message_orders', last_value, is_called, (SELECT max(enqueue_order % (1::bigint << 62)) FROM queen.messages) - 65535 * is_called::int FROM queen.message_orders) s
WHERE s.used > s.last_value - (NOT s.is_called)::int;
END
$$;

-- ---- waiting at a failing message ----

CREATE OR REPLACE FUNCTION queen.retry_blocked(queue text, consumer_group text, options jsonb DEFAULT NULL)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_retry_blocked';
-- ---- replays ----

ALTER TABLE queen.log_cursors ADD replay_from bigint, ADD replay_to bigint, ADD replay_letter bigint;
CREATE INDEX dead_letters_partition_id_msg_offset_idx ON queen.dead_letters (partition_id, msg_offset) WHERE partition_id IS NOT NULL;

CREATE OR REPLACE FUNCTION queen.deleted_until(queue text, partition text DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS timestamptz LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_deleted_until';

-- ---- capture ----

CREATE OR REPLACE FUNCTION queen.declare_capture(source regclass, queue text, options jsonb DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_declare_capture';
CREATE OR REPLACE FUNCTION queen.drop_capture(source regclass, queue text, options jsonb DEFAULT NULL)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_drop_capture';
CREATE OR REPLACE PROCEDURE queen.backfill(source regclass, queue text, options jsonb DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_backfill';
CREATE OR REPLACE FUNCTION queen.list_captures(options jsonb DEFAULT NULL, OUT source regclass, OUT queue text, OUT options jsonb, OUT problem text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 20 AS 'MODULE_PATHNAME', 'queen_list_captures';
CREATE OR REPLACE FUNCTION queen.capture()
RETURNS trigger LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_capture';

-- ---- results ----

CREATE TABLE queen.results (
	key             uuid        NOT NULL,
	tenant          uuid        NOT NULL,
	job_id          uuid,
	job_queue_id    bigint,
	written_at      timestamptz NOT NULL,
	expires_at      timestamptz NOT NULL,
	number          integer,
	counted         integer,
	member          text        NOT NULL COLLATE "C",
	queue           text        NOT NULL COLLATE "C",
	state           text        NOT NULL COLLATE "C",
	error           text,
	value           text,
	PRIMARY KEY (key, member)
) WITH (vacuum_truncate = off);
ALTER TABLE queen.results ALTER value SET STATISTICS 0, ALTER error SET STATISTICS 0;
CREATE INDEX results_expires_at_idx ON queen.results (expires_at);
SELECT pg_catalog.pg_extension_config_dump('queen.results', format(
	'WHERE (SELECT CASE relfilenode WHEN pg_relation_filenode(oid) THEN %L ELSE %L END::boolean FROM pg_class WHERE oid = %L::regclass)',
	'true', 'table queen.results was rewritten during the dump, as by pg_repack: dump again', 'queen.results'));

DO $$
BEGIN
	IF (SELECT 'lz4' = ANY (enumvals) AND (source = 'default' OR setting = 'lz4') FROM pg_settings WHERE name = 'default_toast_compression') THEN
		ALTER TABLE queen.results ALTER value SET COMPRESSION lz4, ALTER error SET COMPRESSION lz4;
	END IF;
END
$$;

CREATE OR REPLACE FUNCTION queen.write_results(writes json, options jsonb DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_write_results';
CREATE OR REPLACE PROCEDURE queen.wait_results(queue text, ids text[], versions bigint[] DEFAULT NULL, timeout interval DEFAULT '30 seconds',
	options jsonb DEFAULT NULL, INOUT results json DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_wait_results';

-- ---- runs of cron rules, history, and dismissals ----

CREATE TABLE queen.cron_runs (
	tenant          uuid        NOT NULL,
	serial          bigint      NOT NULL,
	due_at          timestamptz NOT NULL,
	started_at      timestamptz,
	finished_at     timestamptz,
	skipped         bigint,
	message_id      uuid,
	attempts        integer,
	is_open         boolean,
	queue           text        NOT NULL COLLATE "C",
	timer_key       text        NOT NULL COLLATE "C",
	outcome         text        NOT NULL COLLATE "C",
	PRIMARY KEY (tenant, queue, timer_key, serial)
) WITH (fillfactor = 90, vacuum_truncate = off);
CREATE INDEX cron_runs_open_idx ON queen.cron_runs (tenant, queue, timer_key) WHERE is_open IS NOT NULL;
ALTER TABLE queen.cron_runs ALTER timer_key SET STATISTICS 0;
SELECT pg_catalog.pg_extension_config_dump('queen.cron_runs', format(
	'WHERE (SELECT CASE relfilenode WHEN pg_relation_filenode(oid) THEN %L ELSE %L END::boolean FROM pg_class WHERE oid = %L::regclass)',
	'true', 'table queen.cron_runs was rewritten during the dump, as by pg_repack: dump again', 'queen.cron_runs'));

CREATE TABLE queen.history (
	queue_id        bigint      NOT NULL,
	series          bigint      NOT NULL,
	start_at        timestamptz NOT NULL,
	minutes         bigint      NOT NULL,
	added           bigint,
	delivered       bigint,
	completed       bigint,
	failed          bigint,
	dead            bigint,
	waits           bigint,
	wait_time       bigint,
	runs            bigint,
	run_time        bigint,
	run_steps       bigint,
	longest_run     bigint,
	backlog         bigint,
	age             bigint,
	last_backlog    bigint,
	last_oldest     timestamptz,
	type            text        COLLATE "C",
	PRIMARY KEY (queue_id, series, start_at, minutes)
) WITH (vacuum_truncate = off);
CREATE INDEX history_minutes_start_at_idx ON queen.history (minutes, start_at);

CREATE TABLE queen.dismissals (
	queue_id        bigint      NOT NULL,
	problem         bigint      NOT NULL,
	seen_at         timestamptz NOT NULL,
	weight          bigint      NOT NULL,
	code            text        NOT NULL COLLATE "C",
	role_name       text        NOT NULL COLLATE "C",
	PRIMARY KEY (queue_id, problem)
);
SELECT pg_catalog.pg_extension_config_dump('queen.dismissals', format(
	'WHERE (SELECT CASE relfilenode WHEN pg_relation_filenode(oid) THEN %L ELSE %L END::boolean FROM pg_class WHERE oid = %L::regclass)',
	'true', 'table queen.dismissals was rewritten during the dump, as by pg_repack: dump again', 'queen.dismissals'));

CREATE OR REPLACE FUNCTION queen.list_cron_runs(queue text, timer_key text, max_rows integer DEFAULT 50, options jsonb DEFAULT NULL,
	OUT due_at timestamptz, OUT outcome text, OUT message_id uuid, OUT started_at timestamptz, OUT finished_at timestamptz,
	OUT duration interval, OUT attempts integer, OUT skipped bigint, OUT error text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 50 AS 'MODULE_PATHNAME', 'queen_list_cron_runs';
CREATE OR REPLACE FUNCTION queen.pause_cron(queue text, timer_key text, options jsonb DEFAULT NULL)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_pause_cron';
CREATE OR REPLACE FUNCTION queen.resume_cron(queue text, timer_key text, options jsonb DEFAULT NULL)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_resume_cron';
CREATE OR REPLACE FUNCTION queen.stat_history(queue text DEFAULT NULL, consumer_group text DEFAULT NULL, type text DEFAULT NULL,
	period interval DEFAULT '1 day', until timestamptz DEFAULT NULL, tenant uuid DEFAULT NULL, options jsonb DEFAULT NULL,
	OUT start_at timestamptz, OUT added bigint, OUT delivered bigint, OUT completed bigint, OUT failed bigint, OUT dead bigint,
	OUT backlog bigint, OUT oldest_age double precision, OUT minutes integer,
	OUT wait_mean double precision, OUT run_mean double precision, OUT run_max double precision)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_stat_history';
CREATE OR REPLACE FUNCTION queen.stat_problems(queue text DEFAULT NULL, max_rows integer DEFAULT 100, tenant uuid DEFAULT NULL, options jsonb DEFAULT NULL,
	OUT severity text, OUT code text, OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT since timestamptz,
	OUT message text, OUT detail text, OUT hint text, OUT total bigint, OUT subject text, OUT message_id uuid, OUT dismissed boolean)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 10 AS 'MODULE_PATHNAME', 'queen_list_problems';
CREATE OR REPLACE FUNCTION queen.demand(queue text, consumer_group text DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_demand';
CREATE OR REPLACE FUNCTION queen.stat_demand(options jsonb DEFAULT NULL,
	OUT tenant uuid, OUT queue text, OUT consumer_group text, OUT demand bigint)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_stat_demand';
CREATE OR REPLACE FUNCTION queen.dismiss_problem(queue text, code text, consumer_group text DEFAULT NULL, subject text DEFAULT NULL, options jsonb DEFAULT NULL)
RETURNS integer LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_dismiss_problem';


-- ---- all tables ----

-- Autovacuum truncates under an exclusive lock, for which a standby cancels the transactions that have read the table.
DO $$
DECLARE
	change text;
BEGIN
	FOR change IN
		SELECT format('ALTER TABLE %s SET (%svacuum_truncate = off)', c.oid::regclass, CASE WHEN f.oid <> c.oid THEN 'toast.' END)
		FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig) JOIN pg_class f ON f.oid IN (c.oid, c.reltoastrelid)
		WHERE e.extname = 'queen' AND c.relkind = 'r' AND NOT EXISTS (SELECT FROM unnest(f.reloptions) o WHERE starts_with(o, 'vacuum_truncate='))
	LOOP
		EXECUTE change;
	END LOOP;
END
$$;

-- ---- rights ----

CREATE OR REPLACE FUNCTION queen.list_rights(OUT routine text, OUT right_of text)
RETURNS SETOF record LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 50 SET search_path = pg_catalog, pg_temp AS $$
	VALUES
		('job_type', 'public'),
		('job_arguments', 'public'),
		('error_cause', 'public'),
		('has_right', 'public'),
		('check_lease', 'public'),
		('push', 'producer'),
		('push_batch', 'producer'),
		('push_bytes', 'producer'),
		('push_many', 'producer'),
		('enqueue', 'producer'),
		('enqueue_batch', 'producer'),
		('get_job', 'producer'),
		('enqueue_bytes', 'producer'),
		('enqueue_many', 'producer'),
		('enqueue_array', 'producer'),
		('enqueue_flow', 'producer'),
		('signal_job', 'producer'),
		('signal_by_key', 'producer'),
		('list_steps', 'producer'),
		('wait_job', 'producer'),
		('write_results', 'producer'),
		('wait_results', 'producer'),
		('declare_queue', 'producer'),
		('declare_capture', 'producer'),
		('drop_capture', 'producer'),
		('backfill', 'producer'),
		('list_captures', 'producer'),
		('capture', 'producer'),
		('schedule', 'producer'),
		('schedule_bytes', 'producer'),
		('cancel', 'producer'),
		('cancel_prefix', 'producer'),
		('cancel_job', 'producer'),
		('schedule_cron', 'producer'),
		('declare_cron', 'producer'),
		('unschedule_cron', 'producer'),
		('pause_cron', 'producer'),
		('resume_cron', 'producer'),
		('list_cron_rules', 'producer'),
		('list_cron_runs', 'producer'),
		('pop', 'consumer'),
		('pop_many', 'consumer'),
		('wait', 'consumer'),
		('wait_any', 'consumer'),
		('notify_channel', 'consumer'),
		('peek', 'consumer'),
		('list_messages', 'consumer'),
		('follow', 'consumer'),
		('list_partitions', 'consumer'),
		('idempotency_key', 'consumer'),
		('ack', 'consumer'),
		('ack_all', 'consumer'),
		('nack', 'consumer'),
		('extend', 'consumer'),
		('extend_all', 'consumer'),
		('release', 'consumer'),
		('release_all', 'consumer'),
		('dequeue', 'consumer'),
		('dequeue_any', 'consumer'),
		('dequeue_many', 'consumer'),
		('acknowledge', 'consumer'),
		('acknowledge_batch', 'consumer'),
		('change_visibility', 'consumer'),
		('enqueue_children', 'consumer'),
		('save_step', 'consumer'),
		('await_step', 'consumer'),
		('load_steps', 'consumer'),
		('step_key', 'consumer'),
		('reject', 'consumer'),
		('requeue', 'consumer'),
		('requeue_batch', 'consumer'),
		('complete', 'consumer'),
		('complete_batch', 'consumer'),
		('retry', 'consumer'),
		('postpone', 'consumer'),
		('fail', 'consumer'),
		('count_messages', 'consumer'),
		('list_jobs', 'consumer'),
		('count_jobs', 'consumer'),
		('list_job_causes', 'consumer'),
		('describe_queues', 'consumer'),
		('list_options', 'consumer'),
		('worker_declare', 'consumer'),
		('worker_take', 'consumer'),
		('worker_wait', 'consumer'),
		('worker_report', 'consumer'),
		('subscribe', 'consumer'),
		('unsubscribe', 'consumer'),
		('lag', 'consumer'),
		('list_groups', 'consumer'),
		('list_dead', 'consumer'),
		('list_dead_causes', 'consumer'),
		('search_dead', 'consumer'),
		('hotlist_candidates', 'consumer'),
		('purge_dead', 'admin'),
		('erase', 'admin'),
		('redrive', 'admin'),
		('retry_dead', 'admin'),
		('retry_blocked', 'admin'),
		('delete_dead', 'admin'),
		('run_job', 'admin'),
		('forget_failure', 'admin'),
		('cancel_jobs', 'admin'),
		('skip', 'admin'),
		('find', 'admin'),
		('create_queue', 'admin'),
		('configure', 'admin'),
		('configure_key', 'admin'),
		('list_key_limits', 'admin'),
		('export_queue', 'admin'),
		('import_queue', 'admin'),
		('drop_queue', 'admin'),
		('purge_queue', 'admin'),
		('pause', 'admin'),
		('resume', 'admin'),
		('seek', 'admin'),
		('seek_to_time', 'admin'),
		('seek_to_end', 'admin'),
		('deleted_until', 'admin'),
		('list_queues', 'admin'),
		('list_rights', 'admin'),
		('status', 'admin'),
		('maintain', 'admin'),
		('peek_timer', 'admin'),
		('list_timers', 'admin'),
		('count_timers', 'admin'),
		('next_timer', 'admin'),
		('list_crons', 'admin'),
		('dismiss_problem', 'admin'),
		('hotlist_reseed', 'admin'),
		('declare_handler', 'handlers'),
		('drop_handler', 'handlers'),
		('run_handlers', 'handlers'),
		('bucket', 'owner'),
		('stat_blocked', 'owner'),
		('stat_dedup', 'owner'),
		('stat_limit_overflows', 'owner'),
		('stat_limits', 'owner'),
		('stat_aborted', 'owner'),
		('stat_hotlist', 'owner'),
		('stat_hotlist_pool', 'owner'),
		('reset_hotlist_stats', 'owner'),
		('fire_timers', 'owner'),
		('stat_timers', 'owner'),
		('reset_timer_stats', 'owner'),
		('stat_workers', 'owner'),
		('verify', 'owner'),
		('verify_pages', 'owner'),
		('verify_segments', 'owner'),
		('verify_mend', 'owner'),
		('verify_mend_rule', 'owner'),
		('loaded', 'owner'),
		('counted', 'owner'),
		('leave_subscription', 'owner'),
		('rollup_rebuild', 'owner'),
		('rollup_drift', 'owner'),
		('rollup_mend', 'owner'),
		('rollup_mend_row', 'owner'),
		('stat_rollup', 'owner'),
		('stat_storage', 'owner'),
		('stat_events', 'owner'),
		('stat_events_memory', 'owner'),
		('reset_state_stats', 'owner'),
		('collect', 'owner'),
		('stat_queues', 'owner'),
		('stat_groups', 'owner'),
		('stat_queue_states', 'owner'),
		('stat_group_states', 'owner'),
		('stat_consumers', 'owner'),
		('stat_app_workers', 'owner'),
		('stat_job_types', 'owner'),
		('stat_handlers', 'owner'),
		('throughput', 'owner'),
		('stat_history', 'owner'),
		('list_problems', 'owner'),
		('stat_problems', 'owner'),
		('list_queue_stats', 'owner'),
		('sum_queue_stats', 'owner'),
		('list_blocked', 'owner'),
		('list_limit_stats', 'owner'),
		('demand', 'owner'),
		('stat_demand', 'owner'),
		('stat_collector', 'owner'),
		('reset_collector_stats', 'owner'),
		('change_rights', 'owner'),
		('list_grants', 'owner'),
		('update_grants', 'owner'),
		('name_rights', 'owner'),
		('held_grants', 'owner'),
		('store_grants', 'owner'),
		('lock_grants', 'owner'),
		('adopt_grants', 'owner'),
		('change_statistics_right', 'owner'),
		('list_reader_rights', 'owner'),
		('grant_reader', 'owner'),
		('grant_producer', 'owner'),
		('grant_consumer', 'owner'),
		('grant_admin', 'owner'),
		('grant_handlers', 'owner'),
		('grant_backup', 'owner'),
		('revoke_backup', 'owner'),
		('revoke_reader', 'owner'),
		('revoke_producer', 'owner'),
		('revoke_consumer', 'owner'),
		('revoke_admin', 'owner'),
		('revoke_handlers', 'owner')
$$;
CREATE OR REPLACE FUNCTION queen.name_rights(routines text[], OUT rights text[], OUT due text[])
LANGUAGE sql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp AS $$
	WITH routine AS (
		SELECT l.routine, l.right_of, l.routine = ANY (routines) AS is_held, CASE
			-- these two were an admin's before they became a consumer's
			WHEN l.routine IN ('unsubscribe', 'hotlist_candidates') AND 'create_queue' <> ALL (routines) THEN 1
			-- so were these, and a reader has them in any version
			WHEN l.routine = ANY ('{list_groups, list_dead, list_dead_causes, search_dead, list_cron_rules, list_cron_runs}') AND 'create_queue' <> ALL (routines) THEN NULL
			WHEN l.routine = ANY ('{
				push, push_batch, push_bytes, enqueue, enqueue_batch, schedule, cancel, cancel_prefix, schedule_cron, unschedule_cron, pop,
				wait, notify_channel, peek, ack, ack_all, nack, extend, release, dequeue, acknowledge, acknowledge_batch, change_visibility,
				reject, count_messages, subscribe, lag, list_dead, purge_dead, redrive, find, create_queue, configure, drop_queue,
				purge_queue, pause, resume, unsubscribe, seek, seek_to_time, seek_to_end, list_queues, list_groups, peek_timer, list_timers,
				count_timers, next_timer, list_crons, hotlist_candidates, hotlist_reseed}') THEN 0
			WHEN l.routine = ANY ('{extend_all, release_all, requeue, requeue_batch, erase}') THEN 1
			WHEN l.routine = ANY ('{
				push_many, get_job, enqueue_bytes, enqueue_many, enqueue_array, declare_queue, schedule_bytes, cancel_job, declare_cron,
				pop_many, wait_any, list_messages, follow, list_partitions, idempotency_key, dequeue_any, dequeue_many, complete,
				complete_batch, retry, postpone, fail, list_jobs, count_jobs, describe_queues, list_dead_causes, search_dead, retry_dead,
				delete_dead, run_job, cancel_jobs, skip, configure_key, list_key_limits, export_queue, import_queue, list_cron_rules}') THEN 2
			WHEN l.routine = ANY ('{
				enqueue_flow, signal_job, list_steps, wait_job, enqueue_children, save_step, await_step, list_job_causes, list_options,
				worker_declare, worker_take, worker_wait, worker_report}') THEN 3
			ELSE 4 END AS release
		-- these are not about single queues, and a limited admin lacks them
		FROM queen.list_rights() l WHERE l.right_of NOT IN ('owner', 'public', 'handlers') AND l.routine NOT IN ('status', 'maintain', 'list_rights')),
	dated AS (
		SELECT r.*, CASE r.right_of WHEN 'admin' THEN max(r.release) FILTER (WHERE r.is_held) OVER ()
			ELSE max(r.release) FILTER (WHERE r.is_held) OVER (PARTITION BY r.right_of) END AS granted_in
		FROM routine r),
	judged AS (
		SELECT d.*, bool_and(d.is_held OR coalesce(d.release, 4) > coalesce(d.granted_in, 0)) OVER (PARTITION BY d.right_of) AS is_whole FROM dated d)
	SELECT CASE WHEN bool_and(is_whole) THEN '{admin}' ELSE
			array_agg(DISTINCT CASE WHEN is_whole AND right_of <> 'admin' THEN right_of ELSE routine END) FILTER (WHERE is_whole OR is_held) END,
		array_agg(routine) FILTER (WHERE is_whole AND NOT is_held)
			|| CASE WHEN bool_or(is_whole AND right_of = 'admin') AND 'drop_handler' <> ALL (routines) THEN '{drop_handler}'::text[] END
			|| CASE WHEN bool_or(is_whole AND right_of = 'consumer') AND 'list_blocked' <> ALL (routines) THEN '{list_blocked}'::text[] END
			|| CASE WHEN array_agg(routine) FILTER (WHERE NOT is_held AND routine IN (SELECT queen.list_reader_rights())) = '{list_cron_runs}'
				THEN '{list_cron_runs}'::text[] END
	FROM judged
$$;
CREATE OR REPLACE FUNCTION queen.change_statistics_right(role_id oid, give boolean)
RETURNS void LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
	-- each of these shows an admin or reader only its own tenant and queues
	routines regprocedure[] := '{queen.stat_queues(), queen.stat_groups(), queen.stat_blocked(), queen.stat_limits(),
		queen.stat_queue_states(), queen.stat_group_states(text), queen.stat_consumers(text), "queen.throughput(text, text, interval, interval, timestamptz, uuid)",
		"queen.list_problems(text, integer, uuid)", "queen.list_queue_stats(text, text, text, boolean, text, integer)", queen.sum_queue_stats(),
		"queen.list_limit_stats(text, integer)", queen.stat_app_workers(), "queen.stat_job_types(text, jsonb)",
		"queen.stat_history(text, text, text, interval, timestamptz, uuid, jsonb)", "queen.stat_problems(text, integer, uuid, jsonb)",
		"queen.demand(text, text, jsonb)", queen.stat_demand(jsonb)}';
	views text := 'queen.pg_stat_queen_queues, queen.pg_stat_queen_groups, queen.pg_stat_queen_blocked, queen.pg_stat_queen_limits,
		queen.pg_stat_queen_consumers, queen.pg_stat_queen_app_workers, queen.pg_stat_queen_job_types';
	is_marked boolean := EXISTS (
		SELECT FROM pg_type t, aclexplode(t.typacl || '{}'::aclitem[]) a WHERE t.oid = 'queen.own_statistics'::regtype AND a.grantee = role_id);
BEGIN
	-- what a role was granted by hand shows all tenants, and stays as it is
	IF NOT is_marked AND (NOT give OR EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl || '{}'::aclitem[]) a WHERE p.oid = ANY (routines) AND a.grantee = role_id)) THEN
		RETURN;
	END IF;
	-- the right to handlers includes this view, too
	IF give OR NOT EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl || '{}'::aclitem[]) a
		WHERE p.oid = 'queen.declare_handler(text, regprocedure, text, jsonb)'::regprocedure AND a.grantee = role_id)
	THEN
		routines := routines || 'queen.stat_handlers(jsonb)'::regprocedure;
		views := views || ', queen.pg_stat_queen_handlers';
	END IF;
	-- and a consumer keeps this function
	IF give OR NOT EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl || '{}'::aclitem[]) a WHERE p.oid = 'queen.pop'::regproc AND a.grantee = role_id) THEN
		routines := routines || 'queen.list_blocked(text, integer)'::regprocedure;
	END IF;
	EXECUTE format('%1$s USAGE ON TYPE queen.own_statistics %2$s %3$s; %1$s EXECUTE ON FUNCTION %4$s %2$s %3$s; %1$s SELECT ON %5$s %2$s %3$s',
		CASE WHEN give THEN 'GRANT' ELSE 'REVOKE' END, CASE WHEN give THEN 'TO' ELSE 'FROM' END, role_id::regrole, array_to_string(routines, ', '), views);
END
$$;
CREATE OR REPLACE FUNCTION queen.change_rights(role text, right_of text, give boolean, queue text DEFAULT NULL, queue_prefix text DEFAULT NULL, consumer_group text DEFAULT NULL)
RETURNS void LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
	asked queen.queue_grant := ROW(role, right_of, queue, queue_prefix, consumer_group);
	of_some boolean := num_nonnulls(queue, queue_prefix, consumer_group) > 0;
	grantee_id oid;
	members regprocedure[];
	right_by_routine jsonb;
	reading text[];
	kept_rights text[];
	callable name[];
	is_limited boolean;
	held queen.queue_grant[];
	kept queen.queue_grant[];
	other record;
	problem text;
	changed text;
BEGIN
	IF role IS NULL OR right_of IS NULL OR give IS NULL THEN
		RAISE EXCEPTION '% must not be null', CASE WHEN role IS NULL THEN 'role' WHEN right_of IS NULL THEN 'right_of' ELSE 'give' END
			USING ERRCODE = 'null_value_not_allowed';
	ELSIF right_of NOT IN ('reader', 'producer', 'consumer', 'admin', 'handlers', 'backup') THEN
		RAISE EXCEPTION 'there is no right of "%"', right_of USING ERRCODE = 'invalid_parameter_value',
			HINT = 'Rights are those of reader, producer, consumer, admin, handlers, and backup.';
	ELSIF right_of = 'backup' AND of_some THEN
		RAISE EXCEPTION 'the right to backups cannot be limited' USING ERRCODE = 'invalid_parameter_value';
	ELSIF right_of = 'handlers' AND of_some THEN
		RAISE EXCEPTION 'the right to handlers cannot be limited' USING ERRCODE = 'invalid_parameter_value',
			HINT = 'It holds for the queues that the role may consume.';
	ELSIF queue IS NOT NULL AND queue_prefix IS NOT NULL THEN
		RAISE EXCEPTION 'queue cannot be combined with queue_prefix' USING ERRCODE = 'invalid_parameter_value';
	ELSIF '' IN (queue, queue_prefix, consumer_group) THEN
		RAISE EXCEPTION '% must not be empty', CASE '' WHEN queue THEN 'queue' WHEN queue_prefix THEN 'queue_prefix' ELSE 'consumer_group' END
			USING ERRCODE = 'invalid_parameter_value', HINT = 'Leave it out to mean all.';
	END IF;
	-- GRANT by anybody else would do nothing, with a warning
	IF NOT pg_has_role((SELECT e.extowner FROM pg_extension e WHERE e.extname = 'queen'), 'USAGE') THEN
		RAISE EXCEPTION 'permission denied to change rights on extension queen' USING ERRCODE = 'insufficient_privilege',
			HINT = 'Only the owner of the extension, or a superuser, gives and takes them.';
	END IF;
	-- "public" in quotes is PUBLIC to GRANT all the same; no role can have that name, so the lookup rejects it
	SELECT r.oid INTO grantee_id FROM pg_roles r WHERE r.rolname = role;
	IF grantee_id IS NULL THEN
		RAISE EXCEPTION 'role "%" does not exist', role USING ERRCODE = 'undefined_object',
			HINT = CASE WHEN role = 'public' THEN 'Nothing of queen is for PUBLIC: name roles.'
				ELSE 'The name is taken as it is: no quotes, upper and lower case differ.' END;
	END IF;
	IF right_of = 'backup' THEN
		FOR other IN
			SELECT c.oid::regclass AS name, c.relnamespace::regnamespace AS schema FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig)
			WHERE e.extname IN ('queen', 'queen_cluster') AND (give OR c.relkind = 'r' OR role <> 'pg_database_owner')
		LOOP
			EXECUTE format(CASE WHEN give THEN 'GRANT SELECT ON %s TO %I; GRANT USAGE ON SCHEMA %s TO %2$I' ELSE 'REVOKE SELECT ON %s FROM %I' END,
				other.name, role, other.schema);
		END LOOP;
		-- other rights need the schemas, too: on a proxy, those show by its foreign server
		IF NOT give AND role <> 'pg_database_owner' AND NOT EXISTS (
			SELECT FROM (
				SELECT proacl FROM pg_proc WHERE pronamespace = 'queen'::regnamespace UNION ALL SELECT srvacl FROM pg_foreign_server WHERE srvname = 'queen_cluster') o (acl),
				aclexplode(o.acl || makeaclitem(0, 0, 'EXECUTE', false)) a
			WHERE a.grantee = grantee_id)
		THEN
			EXECUTE format('REVOKE USAGE ON SCHEMA %s FROM %I',
				(SELECT string_agg(nspname, ', ') FROM pg_namespace WHERE nspname IN ('queen', 'queen_cluster', 'queen_proxy', 'queen_node')), role);
		END IF;
		RETURN;
	END IF;
	PERFORM queen.adopt_grants();

	SELECT array_agg(d.objid::regprocedure) INTO members
	FROM pg_depend d JOIN pg_extension e ON e.oid = d.refobjid
	WHERE e.extname = 'queen' AND d.refclassid = 'pg_extension'::regclass AND d.deptype = 'e' AND d.classid = 'pg_proc'::regclass;
	SELECT '{"reader": "reader", "producer": "producer", "consumer": "consumer", "admin": "admin"}' || jsonb_object_agg(l.routine, l.right_of)
	INTO right_by_routine FROM queen.list_rights() l;
	reading := ARRAY(SELECT r FROM queen.list_reader_rights() r WHERE right_by_routine ->> r <> 'owner');
	held := ARRAY(SELECT g FROM queen.held_grants(grantee_id) g WHERE coalesce(right_by_routine ->> g.right_of, g.right_of) <> 'handlers');
	is_limited := EXISTS (SELECT FROM unnest(held) g WHERE num_nonnulls(g.queue, g.queue_prefix, g.consumer_group) > 0) OR EXISTS (
		SELECT FROM pg_type t, aclexplode(t.typacl || '{}'::aclitem[]) a WHERE t.oid = 'queen.queue_grant'::regtype AND a.grantee = grantee_id AND a.grantee <> t.typowner);

	-- a revoke takes the grants that it names, and a right for all queues replaces those for single ones
	WITH given AS (
		SELECT g, CASE WHEN asked.right_of = 'reader' AND g.right_of = ANY (reading) THEN 'reader' ELSE right_by_routine ->> g.right_of END AS part_of,
			(coalesce(asked.queue, asked.queue_prefix) IS NULL OR (g.queue, g.queue_prefix) IS NOT DISTINCT FROM (asked.queue, asked.queue_prefix))
				AND (asked.consumer_group IS NULL OR g.consumer_group IS NOT DISTINCT FROM asked.consumer_group) AS is_named
		FROM unnest(held) g)
	SELECT coalesce(array_agg(v.g), '{}') INTO kept FROM given v
	WHERE give AND of_some OR NOT v.is_named OR v.part_of <> asked.right_of AND NOT (asked.right_of = 'admin' AND NOT give
		-- an admin that lacks a function is listed in parts
		AND (NOT of_some OR EXISTS (SELECT FROM given p WHERE p.is_named AND p.part_of = 'admin' AND (p.g).right_of <> 'admin')));
	kept_rights := ARRAY(SELECT DISTINCT g.right_of FROM unnest(kept) g);

	-- what holds for all queues cannot be limited
	SELECT g.*, right_by_routine ->> g.right_of AS part_of, true AS is_wider INTO other FROM unnest(held) g
	WHERE of_some AND num_nonnulls(g.queue, g.queue_prefix, g.consumer_group) = 0
		AND (right_by_routine ->> g.right_of IN (asked.right_of, 'admin') OR asked.right_of = 'admin' AND kept = held AND g.right_of <> 'reader'
			AND NOT (give AND g.right_of IN ('producer', 'consumer')))
	ORDER BY g.right_of LIMIT 1;
	IF NOT FOUND AND NOT give AND (is_limited AND right_of <> 'handlers' OR right_of = 'reader') THEN
		-- a grant that stays, although it concerns what is revoked
		SELECT g.*, right_by_routine ->> g.right_of AS part_of, w.is_wider INTO other FROM unnest(kept) g, LATERAL (SELECT
			coalesce(g.queue = asked.queue, starts_with(coalesce(asked.queue, asked.queue_prefix, ''), coalesce(g.queue_prefix, '')) AND g.queue IS NULL) AS is_wider,
			asked.queue IS NULL AND starts_with(coalesce(g.queue, g.queue_prefix, ''), coalesce(asked.queue_prefix, '')) AS is_narrower) w
		WHERE (right_by_routine ->> g.right_of = asked.right_of OR g.right_of = 'admin') AND (g.consumer_group = asked.consumer_group) IS NOT FALSE
			AND (w.is_wider OR w.is_narrower AND (kept = held OR g.right_of = 'admin' AND asked.right_of <> 'admin'))
		ORDER BY g.right_of <> 'admin', NOT w.is_wider, g.right_of, g.queue, g.queue_prefix, g.consumer_group LIMIT 1;
	END IF;
	IF FOUND THEN
		problem := format('role "%s" has %s for %s%s', role,
			CASE other.right_of WHEN 'admin' THEN 'the rights of an admin' WHEN other.part_of THEN 'the rights of a ' || other.right_of
				ELSE format('the right to call queen.%s()', other.right_of) END,
			coalesce('queue "' || other.queue || '"', 'the queues that begin with "' || other.queue_prefix || '"', 'all queues'),
			', as consumer group "' || other.consumer_group || '"');
		changed := format('queen.revoke_%s(%s)', other.part_of, concat_ws(', ', quote_literal(role), 'queue => ' || quote_literal(other.queue),
			'queue_prefix => ' || quote_literal(other.queue_prefix), 'consumer_group => ' || quote_literal(other.consumer_group)));
		-- a narrower grant is how a role keeps a part of what is revoked, and a wider one may have replaced it
		IF num_nonnulls(other.queue, other.queue_prefix, other.consumer_group) = 0
			OR other.right_of = 'admin' AND asked.right_of <> 'admin' AND (asked.right_of <> 'reader' OR other.is_wider OR kept = held)
			OR kept = held AND (other.is_wider OR other.consumer_group IS NULL AND asked.consumer_group IS NOT NULL)
		THEN
			RAISE EXCEPTION USING ERRCODE = 'object_not_in_prerequisite_state', MESSAGE = problem, HINT = format('Revoke that first, with %s.', changed);
		END IF;
		RAISE WARNING USING ERRCODE = '01006', MESSAGE = problem, HINT = format('To revoke that too, call %s.', changed);
	END IF;
	IF of_some AND NOT give AND NOT is_limited THEN
		RETURN;
	END IF;

	IF of_some OR is_limited AND right_of <> 'handlers' THEN
		PERFORM queen.store_grants(grantee_id, CASE WHEN give THEN kept || asked ELSE kept END);
	END IF;
	SELECT string_agg(p.oid::regprocedure::text, ', ') INTO changed
	FROM pg_proc p JOIN queen.list_rights() l ON l.routine = p.proname
	WHERE p.oid = ANY (members) AND CASE asked.right_of
			WHEN 'admin' THEN l.right_of NOT IN ('owner', 'public', 'handlers') WHEN 'reader' THEN l.routine = ANY (reading) ELSE l.right_of = asked.right_of END
		-- these are not about single queues
		AND NOT (of_some AND give AND l.routine IN ('status', 'maintain'))
		AND (give OR NOT ('reader' = ANY (kept_rights) AND l.routine = ANY (reading)
			OR (of_some OR asked.right_of = 'reader') AND kept_rights && ARRAY[l.right_of, l.routine, 'admin']));
	IF NOT of_some AND (right_of = 'reader' OR right_of = 'admin' AND NOT give) THEN
		EXECUTE format(CASE WHEN give THEN 'GRANT USAGE ON TYPE queen.reader TO %I' ELSE 'REVOKE USAGE ON TYPE queen.reader FROM %I' END, role);
	END IF;
	IF give THEN
		EXECUTE format('GRANT USAGE ON SCHEMA queen TO %I', role);
		EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO %I', changed, role);
		IF right_of <> 'handlers' THEN
			EXECUTE format('GRANT USAGE ON TYPE queen.job TO %I', role);
		END IF;
		IF right_of NOT IN ('producer', 'handlers') THEN
			EXECUTE format('GRANT USAGE ON TYPE queen.message, queen.message_batch, queen.delivery TO %I', role);
		END IF;
	ELSIF changed IS NOT NULL THEN
		EXECUTE format('REVOKE EXECUTE ON ROUTINE %s FROM %I', changed, role);
		IF NOT EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl) a WHERE p.oid = ANY (members) AND p.prorettype = 'queen.job'::regtype AND a.grantee = grantee_id) THEN
			EXECUTE format('REVOKE USAGE ON TYPE queen.job FROM %I', role);
		END IF;
		IF right_of NOT IN ('producer', 'handlers') AND 'reader' <> ALL (kept_rights)
			AND NOT ((of_some OR right_of = 'reader') AND EXISTS (SELECT FROM unnest(kept) g WHERE right_by_routine ->> g.right_of <> 'producer'))
		THEN
			EXECUTE format('REVOKE USAGE ON TYPE queen.message, queen.message_batch, queen.delivery FROM %I', role);
		END IF;
	END IF;
	IF right_of IN ('admin', 'reader') AND (give OR NOT EXISTS (SELECT FROM unnest(kept) g WHERE right_by_routine ->> g.right_of IN ('admin', 'reader'))) THEN
		PERFORM queen.change_statistics_right(grantee_id, give);
	END IF;

	-- consumers share queen.list_blocked() with those who read statistics
	IF right_of IN ('consumer', 'admin') AND (give OR NOT EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl || '{}'::aclitem[]) a
		WHERE p.oid = ANY (members) AND p.proname IN ('pop', 'stat_blocked') AND a.grantee = grantee_id))
	THEN
		EXECUTE format(CASE WHEN give THEN 'GRANT %s TO %I' ELSE 'REVOKE %s FROM %I' END, 'EXECUTE ON FUNCTION queen.list_blocked(text, integer)', role);
	END IF;

	-- what the right to handlers shares with others stays as long as one of them does
	IF right_of IN ('admin', 'handlers') THEN
		callable := ARRAY(SELECT p.proname FROM pg_proc p, aclexplode(p.proacl || '{}'::aclitem[]) a
			WHERE p.oid = ANY (members) AND p.proname IN ('declare_handler', 'drop_queue', 'stat_queues') AND a.grantee = grantee_id);
		EXECUTE format(CASE WHEN callable && '{declare_handler, drop_queue}' THEN 'GRANT %s TO %I' ELSE 'REVOKE %s FROM %I' END,
			'EXECUTE ON FUNCTION queen.drop_handler(text, text, jsonb)', role);
		IF right_of = 'handlers' AND (give OR 'stat_queues' <> ALL (callable)) THEN
			EXECUTE format('%1$s EXECUTE ON FUNCTION queen.stat_handlers(jsonb) %2$s %3$I; %1$s SELECT ON queen.pg_stat_queen_handlers %2$s %3$I',
				CASE WHEN give THEN 'GRANT' ELSE 'REVOKE' END, CASE WHEN give THEN 'TO' ELSE 'FROM' END, role);
		END IF;
	END IF;

	-- a role is limited as long as it may call anything
	IF NOT give AND NOT EXISTS (SELECT FROM pg_proc p, aclexplode(p.proacl || '{}'::aclitem[]) a WHERE p.oid = ANY (members) AND a.grantee = grantee_id) THEN
		EXECUTE format('REVOKE USAGE ON TYPE queen.queue_grant FROM %I', role);
		-- pg_dump needs that
		IF role <> 'pg_database_owner' AND NOT EXISTS (
			SELECT FROM pg_class c, aclexplode(c.relacl) a WHERE c.oid = 'queen.queue_grants'::regclass AND a.grantee = grantee_id)
		THEN
			EXECUTE format('REVOKE USAGE ON SCHEMA queen FROM %I', role);
		END IF;
	END IF;
END
$$;
CREATE OR REPLACE FUNCTION queen.grant_backup(role text, options jsonb DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
CREATE OR REPLACE FUNCTION queen.revoke_backup(role text, options jsonb DEFAULT NULL)
RETURNS void LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_change_right';
CREATE OR REPLACE FUNCTION queen.update_grants()
RETURNS void LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
	holder record;
BEGIN
	PERFORM queen.adopt_grants();
	FOR holder IN
		WITH member AS (
			SELECT p.oid, p.proname::text AS routine, p.proowner, p.proacl FROM pg_proc p JOIN pg_depend d ON d.objid = p.oid JOIN pg_extension e ON e.oid = d.refobjid
			WHERE e.extname = 'queen' AND d.refclassid = 'pg_extension'::regclass AND d.deptype = 'e' AND d.classid = 'pg_proc'::regclass AND p.proacl IS NOT NULL),
		alike AS (
			SELECT array_agg(grantee) AS grantees, (queen.name_rights(routines)).due FROM (
				SELECT a.grantee, array_agg(m.routine ORDER BY m.routine) AS routines FROM member m, aclexplode(m.proacl || '{}'::aclitem[]) a
				WHERE a.grantee <> m.proowner GROUP BY a.grantee) g
			GROUP BY routines)
		SELECT (SELECT string_agg(CASE g WHEN 0 THEN 'PUBLIC' ELSE g::regrole::text END, ', ') FROM unnest(grantees) g) AS roles,
			(SELECT string_agg(m.oid::regprocedure::text, ', ') FROM member m WHERE m.routine = ANY (due)) AS routines, due && '{get_job, list_jobs}' AS sees_jobs,
			'pop_many' = ANY (due) AS pops
		FROM alike WHERE due IS NOT NULL
	LOOP
		EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO %s', holder.routines, holder.roles);
		IF holder.sees_jobs THEN
			EXECUTE format('GRANT USAGE ON TYPE queen.job TO %s', holder.roles);
		END IF;
		IF holder.pops THEN
			EXECUTE format('GRANT USAGE ON TYPE queen.message_batch TO %s', holder.roles);
		END IF;
	END LOOP;
	PERFORM queen.change_statistics_right(r.oid, true) FROM pg_roles r
	WHERE r.rolname IN (SELECT g.role FROM queen.held_grants(NULL) g WHERE g.right_of IN ('admin', 'reader'));
	-- only pg_dump has a use for this table
	PERFORM queen.grant_backup(r.rolname) FROM pg_class c, aclexplode(c.relacl) a JOIN pg_roles r ON r.oid = a.grantee
	WHERE c.oid = 'queen.queue_grants'::regclass AND a.grantee <> c.relowner AND a.privilege_type = 'SELECT'
		AND has_table_privilege(r.oid, 'queen.messages', 'SELECT') AND has_table_privilege(r.oid, 'queen.log_segments', 'SELECT');
END
$$;

-- All that this script has created belongs to the owner of the extension, not to the superuser that updates it, and is neither for PUBLIC
-- nor for the roles that ALTER DEFAULT PRIVILEGES names. pg_monitor keeps the statistics.
DO $$
DECLARE
	made record;
	grantees text;
BEGIN
	FOR made IN
		WITH member AS (
			SELECT d.classid, d.objid, e.extowner FROM pg_depend d JOIN pg_extension e ON e.oid = d.refobjid
			WHERE e.extname = 'queen' AND d.refclassid = e.tableoid AND d.deptype = 'e' AND d.objid <> ALL (current_setting('queen_update.members')::oid[])),
		object (classid, objid, kind, name, acl, is_statistics) AS (
			SELECT tableoid, oid, 'SCHEMA', oid::regnamespace::text, nspacl, false FROM pg_namespace
			UNION ALL
			SELECT tableoid, oid, 'ROUTINE', oid::regprocedure::text, coalesce(proacl, acldefault('f', proowner)), starts_with(proname, 'stat_') OR proname = 'demand'
			FROM pg_proc WHERE pronamespace = 'queen'::regnamespace
			UNION ALL
			SELECT tableoid, oid, CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, oid::regclass::text, relacl, starts_with(relname, 'pg_stat_')
			FROM pg_class WHERE relnamespace = 'queen'::regnamespace AND relkind IN ('r', 'v', 'S')
			UNION ALL
			SELECT t.tableoid, t.oid, 'TYPE', t.oid::regtype::text, coalesce(t.typacl, acldefault('T', t.typowner)), false
			FROM pg_type t JOIN pg_class c ON c.oid = t.typrelid WHERE c.relnamespace = 'queen'::regnamespace AND c.relkind = 'c')
		-- a sequence of a column can change its owner only with its table
		SELECT * FROM member JOIN object USING (classid, objid) ORDER BY kind = 'SEQUENCE'
	LOOP
		EXECUTE format('ALTER %s %s OWNER TO %s', made.kind, made.name, made.extowner::regrole);
		SELECT string_agg(DISTINCT a.grantee::regrole::text, ', ') INTO grantees FROM aclexplode(made.acl) a WHERE a.grantee NOT IN (0, made.extowner);
		IF made.acl IS NOT NULL THEN
			EXECUTE format('REVOKE ALL ON %s %s FROM %s CASCADE', made.kind, made.name, concat_ws(', ', 'PUBLIC', grantees));
		END IF;
		IF made.is_statistics THEN
			EXECUTE format('GRANT %s ON %s %s TO pg_monitor', CASE made.kind WHEN 'TABLE' THEN 'SELECT' ELSE 'EXECUTE' END, made.kind, made.name);
		END IF;
	END LOOP;
END
$$;

GRANT EXECUTE ON FUNCTION queen.check_lease TO PUBLIC;

-- Roles get the functions that queen.list_rights() has added to their rights. pg_dump would leave out grants that an update makes.
CREATE FUNCTION pg_temp.run_outside_extension(statement text) RETURNS void LANGUAGE C STRICT AS 'MODULE_PATHNAME', 'queen_run_outside_extension';
SELECT pg_temp.run_outside_extension('SELECT queen.update_grants()');
DROP FUNCTION pg_temp.run_outside_extension(text);

COMMENT ON TABLE queen.dead_letters IS
'The dead letters of all tenants: failed or skipped messages, expired jobs, and undeliverable timers. Rows may be deleted. JSON is in "message", and bytes in "payload". "attempts" counts deliveries, "error" is the last one reported, and "priority" is 3 (high), 2 (medium) or 1 (low).';
COMMENT ON FUNCTION queen.loaded() IS
'Trigger of the extension''s tables: makes the server forget what it remembers of them when SQL writes them, as pg_restore does.';
COMMENT ON FUNCTION queen.counted() IS
'Trigger of queen.messages: counts what SQL does to messages of work queues, when the transaction commits. Changes that a replica applies are counted row by row.';
COMMENT ON FUNCTION queen.leave_subscription() IS
'Event trigger: takes the extension''s tables out of subscriptions to all of them that are created or altered.';
COMMENT ON TYPE queen.message IS
'A message of a log queue. JSON is in "message", and bytes in "payload". "attempt" counts the group''s deliveries from 1. "lease" is null with auto_ack and in queen.peek.';
COMMENT ON TYPE queen.delivery IS
'A delivered job, whose receipt is valid until visible_until. JSON is in "message", and bytes in "payload". "attempt" counts from 1.';
COMMENT ON FUNCTION queen.create_queue(text, text, jsonb) IS
'Creates a queue of the kind "log" or "work", or merges the options into an existing one. A queue of the other kind raises 42809. Waits up to queen.flush_timeout for a transaction that creates the same queue (QN002).';
COMMENT ON FUNCTION queen.declare_queue(text, text, jsonb) IS
'Like queen.create_queue, for an application to call at every start: a call that changes nothing neither writes nor waits. Options are merged into earlier declarations, and null withdraws one. Passing options also requires the consumer privilege on the whole queue. A missing queue raises 42704 if queen.auto_create is off.

An option that an admin has set keeps its value, with a notice, until queen.configure sets it to null. Only admins and the role whose declaration created the queue can change options that delete data: message_ttl, on_expiry, "retention", completed_retention, group_expiry, dead_retention, and, once they are on, keep_finished and record_producer. Others only get a warning (01007).';
COMMENT ON FUNCTION queen.configure(text, jsonb) IS
'Changes options of a queue, and returns all options in force. A null value restores what queen.declare_queue declared, or else the default. If you pass all options, as when you write back what you have read, only those that differ count as set by you.

Waits for a transaction that changes the same queue. An unknown queue raises 42704.';
COMMENT ON FUNCTION queen.list_options(text, text, jsonb) IS
'Returns each option''s value and its "source", the first of these that sets it: "admin" (queen.configure, queen.create_queue), "application" (queen.declare_queue, or a worker''s code), "library" (its retry defaults) and "server". The last three columns show the values of the lower layers. In a log queue, name a consumer group to see its library''s defaults.';
COMMENT ON FUNCTION queen.list_queues() IS
'Returns the queues of the session''s tenant with their options.';
COMMENT ON FUNCTION queen.describe_queues(text) IS
'Returns the queues that you may consume from, sorted by name, or the given one if it exists. "options" are those in force, and "declared" those from queen.declare_queue.

The counts come from pg_stat_queen_queues, and are null until the first collection after the queue was created or purged. "scheduled", "running" and "retrying" are null for a log queue. For current counts, use queen.count_jobs or queen.lag.';
COMMENT ON FUNCTION queen.status() IS
'Returns what is installed and whether it works, one row for each item. hint says what to do about a problem.';
COMMENT ON FUNCTION queen.subscribe(text, text, text, interval) IS
'Creates a consumer group, and its log queue as a first push would. "start" is "earliest", "latest", or a timestamp in the past, with a WARNING if retention has deleted messages since then. An existing group keeps its position and expiry. Waits up to queen.flush_timeout for a transaction that is creating the same group (QN002).

With "expires" (1 minute to 10 years), the group is unsubscribed after being idle for that long. A later pop recreates it at the earliest message, so let each worker subscribe when it starts.';
COMMENT ON FUNCTION queen.unsubscribe(text, text) IS
'Deletes a consumer group with its positions and leases, or returns false if there is none. A null queue means all queues of the tenant.';
COMMENT ON FUNCTION queen.seek(text, text, bigint, text) IS
'Makes msg_offset a group''s next message, and returns the number of partitions. An offset outside the retained messages means the nearer end. Without "partition", it moves the group in every partition, and warns if that skips messages. A negative offset raises 22023. Attempts are reset, and retry delays and leases end.

It warns if retention has deleted part of the replay. Waits for a transaction that retries dead letters of the queue.';
COMMENT ON FUNCTION queen.seek_to_time(text, text, timestamptz, text) IS
'Like queen.seek, but moves to the first messages pushed at or after the given time, or else to the end. Messages of one commit have the same time.';
COMMENT ON FUNCTION queen.seek_to_end(text, text, text) IS
'Like queen.seek, but moves to the end.';
COMMENT ON FUNCTION queen.deleted_until(text, text, jsonb) IS
'Returns when the newest message that retention has deleted from a log or partition was pushed, or null. A replay from any later time is complete.';
COMMENT ON FUNCTION queen.pause(text, text) IS
'Stops deliveries to a group, or from the whole queue; the two are paused independently. Pushes, acknowledgements and current leases continue. Returns false if it was already paused.';
COMMENT ON FUNCTION queen.resume(text, text) IS
'Undoes the queen.pause that had the same arguments, or returns false if there was none.';
COMMENT ON FUNCTION queen.list_groups(text) IS
'Returns the consumer groups of a queue, summarizing queen.lag over every partition. A consumer sees the groups that its grants cover.

- start_at is where the group starts in partitions that it has not used; null means the beginning.
- active_at is the time of its last pop, wait or subscription, to the minute.
- partitions, "leased" and "blocked" count the partitions where it has a position, a lease, and a pending retry.';
COMMENT ON FUNCTION queen.lag(text, text) IS
'Returns a group''s position in each partition.

- committed is the last completed offset, or -1: one less than Kafka''s committed offset.
- end_offset is the offset of the last message.
- lag counts the offsets in between, including leased messages and gaps. oldest_at is when the first was pushed.
- state is "idle" (no messages), "ready", "leased", or "blocked" (waiting for a retry). A ready partition may still be paused, delayed, or waiting for a transaction.';
COMMENT ON FUNCTION queen.push(text, jsonb, text, jsonb, text, interval, timestamptz) IS
'Appends a message to a log queue when the transaction commits, and returns its id (UUIDv7).

The queue is created if necessary. Messages of a "partition" stay in order. "message" and "headers" (a JSON object) may have 256 MB together. A dedup_key that the partition received within dedup_window drops the message. "delay" or deliver_at makes it a timer.

The commit fails with QN002 if it waits longer than queen.flush_timeout for a lock, and with 42704 if the queue does not exist and queen.auto_create is off.';
COMMENT ON FUNCTION queen.push_batch(text, jsonb, text, jsonb, jsonb) IS
'Pushes the elements of a JSON array, and returns their ids in order. headers is one object for all, or an array. That array and dedup_keys have a value or null for each message.';
COMMENT ON FUNCTION queen.push_bytes(text, bytea, text, jsonb, text, interval, timestamptz) IS
'Like queen.push, but the message can be any bytes.';
COMMENT ON FUNCTION queen.push_many(text, text[], text[], text[], text[], bytea[], text) IS
'Like queen.push for each element, and returns the ids in order. This is the fastest way into a log queue: JSON must be valid as jsonb, but is stored as text. Its spacing and key order may change.

Each message needs an element in either "messages" or "payloads". "partitions", dedup_keys and "headers" (JSON objects as text) have a value or null for each, and "partition" is the default for "partitions". If an element is invalid, nothing is pushed, and the error names it, such as messages[3].';
COMMENT ON FUNCTION queen.bucket(text, text) IS
'Returns the bucket of a partition (0 to 1023), which decides its node in a cluster. It is a hash of its name (for Default, the queue''s), the same in all versions of queen and PostgreSQL.';
COMMENT ON FUNCTION queen.declare_capture(regclass, text, jsonb) IS
'Sends each later change of a table to a log queue, in the transaction that makes it. Returns whether the capture changed; a call that changes nothing does not lock the table. You must own the table. A missing queue is created, with unlimited max_deliveries. The options replace those of an earlier call:

- "operations": some of "insert", "update", "delete" and "truncate"; by default all.
- "columns": the columns to send besides the key; by default all, including those added later.
- "old": "before" holds all these columns, and not only the key.
- truncate_event: TRUNCATE sends one event "t" to each partition instead of a "d" for each row.
- partition_by: the columns whose values choose an event''s partition; by default the primary key.
- "partitions": how many there are; by default 64, at most 10,000.

The last two keep their values if they are left out, and cannot be changed (55000).';
COMMENT ON FUNCTION queen.drop_capture(regclass, text, jsonb) IS
'Ends a capture, and returns whether there was one. The queue and its events remain. You must own the table.';
COMMENT ON PROCEDURE queen.backfill(regclass, text, jsonb) IS
'Sends each row of a captured table as an event with "op" "r", in order with its changes. It commits after each batch, so it cannot run in a transaction block (2D000). You must own the table. The options are:

- consumer_group: only this group gets the events. It must exist (42704).
- "resume": continues an interrupted backfill for the same group, or for all groups. If there is none, it starts at the first row.';
COMMENT ON FUNCTION queen.list_captures(jsonb) IS
'Returns the captures into queues that you may use. "problem" says why one does not work, and is otherwise null. Like a query, it waits for a table that is being altered.';
COMMENT ON FUNCTION queen.capture() IS
'The function of the triggers that queen.declare_capture creates. Restoring a captured table, or adding a partition to it, needs the privilege to execute it.';
COMMENT ON FUNCTION queen.schedule(text, text, jsonb, timestamptz, interval, text, text, interval, jsonb, text, text) IS
'Creates a timer, and returns the id that its message will have. The verdict is "scheduled" for a new timer_key, and "rescheduled" or "kept" for an existing one, or too_late if that one is firing.

Pass either deliver_at or "delay" (22023). As "mode", "replace" gives an existing timer a new message, time, partition and id; "keep" leaves it alone and returns its id; others raise 22023.

"partition" is for a log queue. "priority", "ttl" (counted from the firing) and "key" are for a work queue, as in queen.enqueue. Mixing the two raises 22023, and the wrong kind of queue 42809.';
COMMENT ON FUNCTION queen.schedule_bytes(text, text, bytea, timestamptz, interval, text, text, interval, jsonb, text, text) IS
'Like queen.schedule, but the message can be any bytes.';
COMMENT ON FUNCTION queen.cancel(text, text) IS
'Cancels a timer, as part of your transaction. Returns "cancelled", too_late if the timer is firing, or "absent". An absent timer may have fired already. A WARNING tells you if the key is an existing job''s id, or names a cron rule.';
COMMENT ON FUNCTION queen.cancel_prefix(text, text) IS
'Cancels the timers whose keys begin with "prefix", except those that are firing, and returns their number.';
COMMENT ON FUNCTION queen.peek_timer(text, text) IS
'Returns a pending timer with its message. "attempts", last_error and retry_at describe its failures to fire.';
COMMENT ON FUNCTION queen.list_timers(text, text, integer) IS
'Returns up to max_rows (at most 100000) timers in key order, starting after after_key.';
COMMENT ON FUNCTION queen.count_timers(text, text) IS
'Counts a queue''s pending timers, or those whose keys begin with "prefix".';
COMMENT ON FUNCTION queen.next_timer(text) IS
'Returns when the queue''s next timer or cron rule is due, or null.';
COMMENT ON FUNCTION queen.schedule_cron(text, text, text, jsonb, text, text, text, jsonb, text) IS
'Like queen.declare_cron, without options or bytes. An existing rule keeps its options. "key" requires an existing work queue.';
COMMENT ON FUNCTION queen.declare_cron(text, text, text, jsonb, text, text, text, jsonb, text, jsonb, bytea) IS
'Creates or replaces a cron rule, and returns when it is next due. The verdict is "scheduled" for a new rule and "rescheduled" for an existing one, or too_late if that one is firing, in which case try again. If "cron" and "timezone" are unchanged, the rule keeps its next time, and remembers its previous job.

A missing queue becomes a log, with a WARNING, unless you pass "key" or an option, which are for work queues (42809). "payload" sends bytes instead of "message". "misfire" says what follows an outage: "once" or "skip". An invalid value there or in "timezone", or a schedule that is invalid or never matches, raises 22023.

The options replace those of an existing rule:

- "type", "priority", "ttl" and max_attempts, as in queen.enqueue_many.
- skip_while, which skips a run while the previous job is "waiting" (ready, retrying, postponed, or waiting in a flow) or "unfinished" (also running). A dead, cancelled, expired or purged job blocks nothing. Skipped runs are not made up.
- dedup_key, which skips a run that would be a duplicate, even of a job that somebody else has enqueued.';
COMMENT ON FUNCTION queen.unschedule_cron(text, text) IS
'Deletes a cron rule. Returns "cancelled", "absent" if there is no such rule, or too_late if it is firing, in which case try again.';
COMMENT ON FUNCTION queen.list_crons(text, text, integer) IS
'Like queen.list_cron_rules, with fewer columns. For a rule with bytes, "message" is null.';
COMMENT ON FUNCTION queen.list_cron_rules(text, text, integer) IS
'Lists cron rules as queen.list_timers lists timers. last_at (when it was due) and last_message_id describe the last message sent; message_id, retry_at, "attempts" and last_error describe the next. "skipped" counts the runs that skip_while or dedup_key prevented. "options" shows "ttl" in seconds.';
COMMENT ON FUNCTION queen.fire_timers(integer) IS
'Fires up to max_rows due timers of all tenants, and returns their number. Call it regularly if queen''s background workers do not run, as without preloading. Use a transaction of its own: the timers count as firing until it ends, and an earlier push in it raises 25000.';
COMMENT ON FUNCTION queen.stat_timers() IS
'Returns the counters of pg_stat_queen_timers.';
COMMENT ON VIEW queen.pg_stat_queen_timers IS
'One row for each queue, of all tenants, that has had timers since the server started. The numbers of waiting timers are exact. The other counters need preloading, and are null except for the 2,048 queues (8,192 on a large server) whose timers fired last.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.pending IS 'Timers that wait, those that are due included.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.due IS 'Pending timers that are due.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.backing_off IS 'Pending timers that failed and will be tried again (see last_error of queen.list_timers).';
COMMENT ON COLUMN queen.pg_stat_queen_timers.next_due IS 'When the next one is due.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.oldest_due IS 'The oldest time of those that are due and have not failed; null if there is none.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.fired IS 'Timers whose messages were delivered to their queues.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.failed IS 'Failed attempts: the timer was put off or became a dead letter.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.dead IS 'Timers that became dead letters.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.dropped IS 'Timers that were overdue by more than queen.overdue_limit, and messages that a cron rule with misfire skip has missed.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.late_p50 IS 'The median delay between deliver_at and the commit, in milliseconds; up to a quarter too high.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.late_p99 IS 'The 99th percentile of the delay, in milliseconds.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.late_max IS 'The longest delay; exact.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.since IS 'When counting began for this queue.';
COMMENT ON COLUMN queen.pg_stat_queen_timers.evicted IS 'How often the counters of a queue, of any database, were given up for those of another.';
COMMENT ON FUNCTION queen.reset_timer_stats() IS 'Resets the counters of pg_stat_queen_timers of this database.';
COMMENT ON FUNCTION queen.list_cron_runs(text, text, integer, jsonb) IS
'Returns a cron rule''s last 50 runs, newest first. The outcomes are:

- waiting, running or retrying: the job has not ended. "error" is its last one.
- completed, dead, expired, discarded (by its framework, after an error), cancelled or replaced: how it has ended. started_at and "duration" are those of its last attempt, and "error" is that of its dead letter.
- sent: the message went to a log, or its job was purged.
- skipped: skip_while or dedup_key prevented so many runs in a row, from due_at to finished_at.
- missed: it was dropped because of misfire or queen.overdue_limit.
- paused: the rule was paused then.';
COMMENT ON FUNCTION queen.pause_cron(text, text, jsonb) IS
'Stops a cron rule until queen.resume_cron, even if it is declared again. Its next_at is null meanwhile. Returns "paused", "kept" if it was paused already, or "absent".';
COMMENT ON FUNCTION queen.resume_cron(text, text, jsonb) IS
'Resumes a cron rule, without making up missed runs. Returns "resumed", "kept" if it was not paused, or "absent".';
COMMENT ON FUNCTION queen.enqueue(text, jsonb, text, interval, jsonb, interval, timestamptz, text, text, text) IS
'Adds a job to a work queue, which the first call creates, and returns its id (UUIDv7). Other sessions see it after the commit.

- "message" is any JSON value, up to 256 MB with its headers. All but small ones are compressed.
- "priority" is high, medium or low.
- "ttl" (1 s to 3650 days) overrides the queue''s message_ttl.
- "headers" is a JSON object. A positive integer under queen_max_attempts overrides max_delivery_attempts.
- A positive "delay", or deliver_at, keeps the job as a timer whose key is its id.
- "key" says whose job it is, for fairness and limits. It becomes the header queen_key, which dead letters keep.
- dedup_key makes the job unique in its queue; on_duplicate is "drop", "replace" or "error".

Waits up to queen.flush_timeout for a transaction that creates, drops or purges the queue, or has used the same dedup_key (QN002). Errors: 42809 for a log queue; 42704 for a missing queue if queen.auto_create is off, unless the job is delayed and has no dedup_key.';
COMMENT ON FUNCTION queen.enqueue_batch(text, jsonb, text, interval, text, jsonb, jsonb, text) IS
'Enqueues each element of a JSON array, and returns the ids in order. "keys" and dedup_keys are JSON arrays with a string or null for each job; "key" is the default for "keys".';
COMMENT ON FUNCTION queen.enqueue_bytes(text, bytea, text, interval, jsonb, interval, timestamptz, text, text, text, integer) IS
'Like queen.enqueue, but the message can be any bytes. max_attempts is as in queen.enqueue_many.';
COMMENT ON FUNCTION queen.enqueue_many(text, jsonb) IS
'Enqueues jobs with individual options, and returns their rows in order. "duplicate" is true if the job has replaced another, or was dropped, in which case message_id is that of the earlier job. "jobs" is a JSON array of objects with these fields:

- Either "message", any JSON value, or "payload", a string in base64 or the hex format of bytea.
- "type": what the job does, such as its class. The first 200 bytes become the header queen_type.
- "priority", "headers", "key", dedup_key, on_duplicate and deliver_at: as in queen.enqueue.
- "ttl" and "delay": seconds, or an interval as a string. All delays count from the same moment.
- max_attempts: 1 to 32767, stored as the header queen_max_attempts.

A null field counts as missing, but a null "message" without a "payload" field is the JSON null. If a job is invalid or has an unknown field, nothing is added, and the error names it, counting from 0.';
COMMENT ON FUNCTION queen.enqueue_array(text, text[], text[], text[], text[], bytea[], text, text, interval, interval, timestamptz, text, integer) IS
'Enqueues a job for each element, and returns the ids in order. This is the fastest way to enqueue: JSON must be valid as jsonb, but is stored as text, without the white space between tokens.

Each job needs an element in either "messages" or "payloads". "keys", dedup_keys and "headers" (JSON objects as text) have a value or null for each job, and "key" is the default for "keys". Other arguments apply to all jobs, as in queen.enqueue_bytes. The arrays must have the same length (22023). If an element is invalid, nothing is added, and the error names it, counting from 1.';
COMMENT ON FUNCTION queen.dequeue(text, integer, interval, interval) IS
'Takes up to max_messages jobs (1 to 10000) from a work queue, highest priority first, and skips locked ones. "visibility" (1 s to 6 h) overrides the queue''s visibility_timeout. If there is no job, the call sleeps for up to "wait" (at most 1 day), and keeps its snapshot meanwhile. An unknown queue returns no rows, and a log queue raises 42809.';
COMMENT ON FUNCTION queen.acknowledge(uuid, uuid) IS
'Like queen.complete without a result.';
COMMENT ON FUNCTION queen.acknowledge_batch(uuid[], uuid[]) IS
'Like queen.complete_batch without results.';
COMMENT ON FUNCTION queen.change_visibility(uuid, uuid, interval) IS
'Moves a running job''s deadline to now plus "visibility" (0 to 6 h), and returns it. With 0, the job is given back, but the attempt counts. Returns null if the receipt is invalid or the job was cancelled, which ends it: then stop working.';
COMMENT ON FUNCTION queen.reject(uuid, uuid, text) IS
'Like queen.retry without a delay.';
COMMENT ON FUNCTION queen.requeue(uuid, uuid) IS
'Makes a running job ready again without counting the attempt, for a worker that is stopping. Returns false for an invalid receipt.';
COMMENT ON FUNCTION queen.requeue_batch(uuid[], uuid[]) IS
'Calls queen.requeue for each job, and returns the outcomes in order. The arrays must have the same length (22023).';
COMMENT ON FUNCTION queen.count_messages(text) IS
'Counts a work queue''s jobs by reading them all. oldest_at is when the oldest ready job was enqueued. in_flight includes jobs that wait for a retry, and "exhausted" counts those about to become dead letters. An unknown queue raises 42704.';
COMMENT ON FUNCTION queen.complete(uuid, uuid, jsonb) IS
'Completes a job when the transaction commits. Returns false if the receipt is no longer valid: then roll back your work.

queen.get_job returns the result for as long as keep_finished says. If that is off, the result is discarded, with one WARNING per session and queue. Jobs that need this one always get its result, which is then limited to 16 MB (54000).';
COMMENT ON FUNCTION queen.complete_batch(uuid[], uuid[], jsonb[]) IS
'Calls queen.complete for each job, and returns the outcomes in order. The arrays must have the same length (22023).';
COMMENT ON FUNCTION queen.dequeue_many(text, integer, interval, interval, uuid[], uuid[], jsonb[]) IS
'Like queen.dequeue, but faster, and returns "message" as json. To save a commit, it first completes the jobs in message_ids, of any queue, as queen.complete_batch does. If there are any, it ignores "wait".

For each invalid receipt, the result begins with a row that has only message_id; that job may run twice. Such rows do not count towards max_messages.';
COMMENT ON FUNCTION queen.retry(uuid, uuid, interval, text) IS
'Reports a failed attempt. The job runs again after "delay" (0 to 1 year; by default, the queue''s retry_delay), or becomes a dead letter if it has no attempts left. Returns false for an invalid receipt.';
COMMENT ON FUNCTION queen.postpone(uuid, uuid, interval) IS
'Schedules a running job for after "delay" (0 to 1 year), without counting the attempt. Returns false for an invalid receipt. A job can be postponed forever, unless you set a time to live.';
COMMENT ON FUNCTION queen.fail(uuid, uuid, text) IS
'Makes a running job a dead letter at once, unless it was cancelled or replaced meanwhile. Returns false for an invalid receipt.';
COMMENT ON TYPE queen.job IS
'A job, in one of the states scheduled, ready, running, retrying, waiting, dead, completed, cancelled, expired and replaced. Without keep_finished, the last four are seen only until cleanup, which makes an expired job dead unless on_expiry deletes it. A job whose last attempt timed out or rolled back is dead at once, but becomes a dead letter at the next dequeue, cleanup, queen.retry_dead or queen.delete_dead.

- attempts includes running and rolled-back deliveries.
- created_at is when the job was first sent, to the millisecond, even after a redrive. enqueued_at is when it was scheduled, entered the queue or last stopped waiting. run_at is when it becomes deliverable.
- started_at and "duration" describe the running or last attempt. visible_until ends the lease, and is null until the dequeue commits.
- last_error is the last one reported. After a timeout it begins with "timed out", until the job is delivered, run again or made a dead letter.
- "result", attempt_history and an ended attempt''s "duration" need keep_finished. The history is an array of ended attempts, with attempt, outcome (completed, failed, timed_out, rolled_back or cancelled), error, started_at, ended_at, pid, application_name and role_name.
- pid and application_name name the session that runs or holds the job. They are null on a standby, as is the name if you cannot read pg_stat_activity.
- "producer" is the header queen_producer, which only record_producer protects from forgery. timer_key names the timer or cron rule, until the job enters the queue.

wait_reason says why a job waits, wait_detail explains it, and wait_until is when that ends, if known. Later versions may add reasons and reword details.

- Scheduled: "scheduled" or "postponed"; then "due", no_timer_worker, timer_failed or open_transaction.
- Retrying: retry_delay.
- Waiting: needs_jobs, needs_dead_job, "signal" or "sleep"; then "due" or open_transaction.
- Ready, whichever applies first: open_transaction, "paused", rolled_back, the option whose limit is reached, no_consumer, handler_blocked, handlers_off, handler_waiting, "next", higher_priority or in_line.
- Running: "cancelling" or "replacing" if it will not be delivered again, session_ended if its session is gone, or else none.';
COMMENT ON FUNCTION queen.get_job(text, uuid) IS
'Returns a job in any state, found by index. There is no row if the job is uncommitted, or has finished without keep_finished. A log queue raises 42809, and an unknown queue raises 42704 unless jobs are scheduled for it.';
COMMENT ON FUNCTION queen.list_jobs(text, text, text, jsonb, jsonb, jsonpath, jsonb, text, text, uuid[], text, text, text, integer, integer) IS
'Lists the jobs that match all given filters. Ready jobs come first, roughly in delivery order: by priority, then oldest first. Running, retrying and scheduled jobs follow, earliest first, and then ended jobs, state by state. An ended job keeps its old position until cleanup.

Arguments:
  queue: as in queen.get_job
  state: one state, or several separated by commas
  key: the job''s key
  containing: a value that the JSON message contains, as with @>
  headers: an object that the headers contain
  matching: a predicate on the JSON message, as with @@
  vars: the predicate''s variables
  error: a substring of last_error
  priority: high, medium or low
  message_ids: these jobs, found by index and returned in id order
  dedup_key: the last job with this key, while the queue remembers it
  order_by: "newest" or "oldest" first, for ended jobs only
  after: the resume_after of the previous page
  max_rows: the page size
  max_examined: the most jobs to examine';
COMMENT ON FUNCTION queen.count_jobs(text, text, text, jsonb, jsonb, jsonpath, jsonb, text, text) IS
'Counts the jobs that match the filters of queen.list_jobs, by reading them all in one snapshot. pg_stat_queen_queues has recent totals at no cost. Every requested state gets a row, but "waiting" only if it has jobs or is named. Without keep_finished, the finished states show null instead of 0.';
COMMENT ON FUNCTION queen.list_job_causes(text, text, text, integer, jsonb) IS
'Groups failed jobs by type and by the cause of their last error, most frequent first. To include retries that are due, add "ready" and "running" to "state". In states other than retrying and dead, only jobs with a last_error count.

The failure times are when the jobs died, or else began their last attempt, and the example is the latest job. next_run_at is the earliest run_at. Groups beyond max_rows, or beyond the first 10000 found, share a row with a null type and cause. The options max_examined and "after" work as in queen.list_jobs.';
COMMENT ON FUNCTION queen.job_type(jsonb, jsonb, jsonb) IS
'Returns the first 200 bytes of the header queen_type, or else the class or task of an Active Job, Celery or Django message, or null. For a job stored as bytes, pass at least the first 300 as the option "payload".';
COMMENT ON FUNCTION queen.job_arguments(jsonb, jsonb) IS
'Returns the arguments of an Active Job, Celery or Django job as an array, with keyword arguments last. Records become their global ids, and pickled arguments text. Other messages, including encrypted ones, are returned unchanged. The format is for display, and may change.';
COMMENT ON FUNCTION queen.error_cause(text, jsonb) IS
'Returns the cause under which an error is grouped.';
COMMENT ON FUNCTION queen.configure_key(text, text, jsonb) IS
'Overrides max_in_flight_per_key, rate_limit_per_key or rate_interval_per_key for one key, and returns all three as they now apply to it. Its other overrides stay. A limit may be "off", but the queue''s max_in_flight and rate_limit still apply. A max_in_flight_per_key of 0 holds the key''s waiting jobs, which can still expire; its running jobs continue.

A null value restores the queue''s option, and the JSON value ''null'' restores all three. Overrides survive a purge; queen.drop_queue removes them, as does queen.erase with the key as its only criterion.

A change waits for a transaction that changes the queue or any of its keys. Errors: 42704 for an unknown queue, 42809 for a log queue, 22023 for an invalid option, 55000 if queen is not preloaded.';
COMMENT ON FUNCTION queen.list_key_limits(text, text, text, integer) IS
'Returns the overrides of queen.configure_key, in the byte order of their keys. For the next page, pass the last resume_after as "after".';
COMMENT ON FUNCTION queen.cancel_job(text, uuid, boolean) IS
'Cancels a job in any state, frees its dedup_key, and deletes its dead letter. It returns:

- "cancelled": the job is gone once you commit.
- "cancelling": a worker or another open transaction holds it. It will not be delivered again.
- "finished": it has already ended.
- "absent": queen.get_job does not find it.

"force" revokes the lease at once, unless an open transaction holds the job or its dedup_key. The call never waits for a worker, but waits up to queen.flush_timeout (QN002) for a transaction that is adding, firing, dead-lettering or cancelling the job. An unknown queue raises 42704, and a log queue 42809.';
COMMENT ON FUNCTION queen.cancel_jobs(text, text, text, jsonb, jsonb, jsonpath, jsonb, text, text, boolean) IS
'Calls queen.cancel_job for the jobs that match the filters, and returns their number. Without "state", it covers all unfinished and dead jobs, including timers and the next run of each cron rule. The number includes jobs that workers take during the call and may still complete, so pause a busy queue first. To empty a large queue, queen.purge_queue is much faster. At least one filter is required, and a null parameter counts as omitted.';
COMMENT ON FUNCTION queen.run_job(text, uuid, interval, jsonb, bytea, jsonb, text) IS
'Makes a scheduled, retrying or dead job ready, with the same id and key, and returns "ready". It can also postpone or correct such a job, or one that is ready already. Nothing changes if it returns "running" (a worker or another transaction holds the job), or "finished" or "absent" as queen.cancel_job does.

"delay" makes the job ready later, and returns "scheduled". It is at most a year, and must end within the job''s time to live (22023). "message" or "payload", "headers" and "priority" replace the job''s own. Headers that begin with queen_ stay, but you can set queen_type; a type that was the content''s class or task follows the new content. The queue must be a work queue (42809) that exists (42704).

Waits up to queen.flush_timeout (QN002) for a transaction that is changing the job''s timer, rule or dead letter, for a drop or purge, and, with a dead job, for queen.erase.';
COMMENT ON FUNCTION queen.pop(text, text, integer, text, integer, interval, boolean, interval, uuid[]) IS
'Leases up to max_messages (at most 100000) messages of a log queue, or fewer under its limits. Do not use LIMIT instead: queen.ack also completes the rows that it hides. The messages come from "partition", or from up to max_partitions (at most 1000) unlocked ones, so by default from only one. An unknown queue or partition returns no rows. A new consumer_group is created at the earliest message, even if you roll back.

- lease_time (1 s to 12 h) overrides the queue''s option.
- auto_ack completes the messages at commit, without a lease, and excludes lease_time.
- "wait" (up to 1 day) sleeps for a message. This holds back vacuum, so prefer queen.wait.
- "ack" first completes these leases, which saves a commit. If any are completed, "wait" is ignored.';
COMMENT ON TYPE queen.message_batch IS
'The messages of one lease, as arrays of the columns of queen.message. Element i has the offset first_offset + i - 1. An array that would hold only nulls is null.';
COMMENT ON FUNCTION queen.pop_many(text, text, integer, text, integer, interval, boolean, interval, uuid[]) IS
'Like queen.pop, but faster for batches: returns one row per lease, with its messages in arrays, and JSON as json rather than jsonb. A group may use both functions. A batch ends at about 32 MB and at a gap in the offsets, so a short one does not mean that the partition is empty.';
COMMENT ON FUNCTION queen.peek(text, text, bigint, integer) IS
'Returns up to max_messages (at most 100000) messages of one partition, starting at from_offset, without taking them. It stops at the first offset that a running transaction may still fill.';
COMMENT ON FUNCTION queen.list_messages(text, integer, text, timestamptz, timestamptz, uuid[], jsonb, jsonb, jsonpath, jsonb, text, text, integer) IS
'Returns a log''s retained messages that meet all given criteria, including completed and not yet deliverable ones.

"since" (inclusive) and "until" apply to the time of the push. message_ids also selects redriven copies. order_by is "newest", "oldest", or "partition" (one after another, each oldest first), which is fastest for many partitions. Content filters and paging are as in queen.list_jobs, but max_examined also counts partitions, and ordering by time may first scan them all.

Paging can miss concurrent pushes; to see every new message, use queen.follow. A damaged message is skipped with a WARNING (XX001).';
COMMENT ON FUNCTION queen.follow(text, text, jsonb, jsonb, jsonpath, jsonb, text, integer, integer) IS
'Returns the messages added since the previous call, each once and in its partition''s order. The first call returns none. It does not wait; in psql, use \watch. The criteria are those of queen.list_messages. If a call stops at max_rows or max_examined, the next one continues.

Without "after", the session remembers a position for each set of criteria, even across rollbacks. A program, or any client behind a pooler, passes "now" as "after" in its first call. Each call then ends with a row that has only "missed" and resume_after, which is the next call''s "after", on any connection. The call flushes the WAL, so positions survive a crash. A standby rejects a position that it has not reached (55000).

A WARNING and "missed" report that messages may have been missed: through retention, a purge, commits lost in a failover, a restore, damage, or rows erased or moved during a long absence.';
COMMENT ON FUNCTION queen.list_partitions(text, integer, text, text, text) IS
'Returns a page of partitions in the byte order of their names, at a cost independent of their total number. "prefix" selects names, and consumer_group fills in the columns of queen.lag.

"messages" counts the retained offsets, first_offset to end_offset, including gaps. newest_at is the time of the last push. In an empty partition it is null, and end_offset is first_offset - 1.';
COMMENT ON PROCEDURE queen.wait(text, text, interval, text, boolean) IS
'Sleeps until a pop or dequeue is likely to find a message, and returns true in "ready", or false after the timeout (at most 1 day). The queue, group and partition need not exist, and are not created. For a work queue, the group is ignored and "partition" must be null.

It sleeps without a snapshot or lock, and transaction_timeout does not apply. Call it in autocommit mode: it fails in a transaction block, a function, or a pipeline after other statements (2D000), in a read-only transaction or on a standby (25006), and outside READ COMMITTED (25000).';
COMMENT ON FUNCTION queen.notify_channel(text) IS
'Returns the channel on which a queue with the option "notify" announces possible work: queen_ and 16 hexadecimal digits, derived from the tenant, the queue and the database''s channel secret. queen must be preloaded. Notifications follow soon after the commit, and may be merged.

A work queue notifies when a job is enqueued or due, a lease expires, a limit frees a slot, the queue is resumed, or a consumer leaves jobs behind.';
COMMENT ON PROCEDURE queen.wait_any(text[], text[], interval, text[], text[]) IS
'Like queen.wait, for up to 1,000,000 queues of either kind. consumer_groups has a group for each, where null means "default"; repeat a queue for several groups. Returns all ready pairs in the given order, or empty arrays after the timeout.

If queen is preloaded and the arrays are among the session''s last few, it checks only queues that have changed.';
COMMENT ON FUNCTION queen.dequeue_any(text[], integer, interval, interval, boolean, uuid[], uuid[], jsonb[]) IS
'Like queen.dequeue, from up to 1,000,000 work queues. They share max_messages equally, and the one that any session served longest ago comes first. With in_order, a queue supplies only what those before it cannot, so later ones may starve. Priorities apply within each queue. Queues that are unknown, paused or at a limit are skipped, and a repeated one counts once. If you pass the same array each time, the session checks only queues that have changed.

message_ids, "receipts" and "results" first complete jobs, as in queen.dequeue_many. Sleeping holds back vacuum, so prefer queen.wait_any to "wait".

The call does not sleep after making dead letters or storing a rollback''s delay. If such a dead letter had a rollback, it returns no rows from any queue, nor do further calls for that queue: commit, and call it again.

Errors, raised before anything is taken: 42809 for a log queue, 22004 for a null queue, 42501 unless you may consume from all.';
COMMENT ON FUNCTION queen.worker_declare(uuid, jsonb, jsonb) IS
'Registers a worker, and sets up its queues, groups and cron rules as far as its privileges allow. Waits for no other transaction. An invalid value raises an error of class 22, and changes nothing. With a null "worker", it sets them up without registering one.';
COMMENT ON FUNCTION queen.worker_report(uuid, json, jsonb) IS
'Records outcomes and heartbeats. Never waits for a row, or fails because of a single report.';
COMMENT ON FUNCTION queen.worker_take(uuid, text[], text[], integer, json, jsonb) IS
'Applies reports, and then takes deliveries.

Arguments:
  worker: the worker''s id. Test helpers pass null: leases then last as in queen.dequeue and queen.pop, and the call waits for flows to catch up
  queues: up to 1,000,000 queues, which need not exist yet. They take turns as in queen.dequeue_any
  consumer_groups: a group for each log, and null for each work queue
  slots: the maximum number of deliveries, 0 to 10000
  reports: outcomes and heartbeats
  options: further arguments, such as batch_size';
COMMENT ON PROCEDURE queen.worker_wait(uuid, text[], text[], integer, json, interval, jsonb, json) IS
'Like queen.worker_take, but if nothing is ready, commits the reports and sleeps for up to "timeout". If the connection breaks, the worker''s leases are cut short until its next heartbeat. Has the restrictions and errors of queen.wait.';
COMMENT ON FUNCTION queen.check_lease(uuid, uuid, jsonb, jsonb) IS
'Returns "lease", or an invalid one if the server has lost a step or acknowledgement in "committed". In a log, message_id is null.';
COMMENT ON FUNCTION queen.stat_app_workers() IS
'The function behind queen.pg_stat_queen_app_workers.';
COMMENT ON VIEW queen.pg_stat_queen_app_workers IS
'One row for each worker process of the libraries and of "queen work". Empty unless queen is preloaded. An admin sees the workers of its own tenant and queues.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.tenant IS 'The tenant that it works for.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.worker IS 'The random id that it chose at startup.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.name IS 'Its own name, such as that of a Celery node.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.host IS 'The host name that it reports.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.pid IS 'Its process id on that host.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.library IS 'What kind of worker it is.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.version IS 'The version of that library.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.role_name IS 'Its role in the database.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.state IS '"idle", "working", "stopping", "silent" after a minute without a call, or "gone" if its connection broke.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.queues IS 'The queues that it has declared, as many as fit into 500 bytes.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.queue_count IS 'The total number of its queues.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.slots IS 'How many handlers it runs at once.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.held IS 'The jobs and partitions that it has leased.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.holds IS 'Those, as objects with "queue" and either message_id, or consumer_group and "partition".';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.held_since IS 'When it took the oldest of those jobs.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.pooled IS 'Whether it connects through a pooler, in which it keeps a server connection busy.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.started_at IS 'When it started.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.last_call IS 'When the server last heard from it.';
COMMENT ON COLUMN queen.pg_stat_queen_app_workers.backend_pids IS 'Its sessions, as the column pid of pg_stat_queen_consumers has them.';
COMMENT ON FUNCTION queen.declare_handler(text, regprocedure, text, jsonb) IS
'Makes the server call a function for a queue''s messages, and returns whether the handler changed. It replaces the previous handler of the queue or group, with all its options, and creates a missing queue or group. Without consumer_group, a new queue is a work queue, and an existing log uses the group "default". An unsuitable function raises 42P13. The options are:

- "defaults": "1.4" chooses the safer defaults of that version for the other options.
- "retries": "standard" stores the libraries'' retry defaults with the queue or group, which must exist or be created by this call (42704). With "unlimited", a log''s partition waits at a failing message. "queue", the default, changes nothing.
- "workers": the most concurrent calls, by default 1. Partitions stay in order, but jobs may overtake each other.
- max_messages: the largest array, by default 100 and at most 10,000.
- "timeout": the time limit of a call, at most queen.max_handler_timeout. It defaults to the queue''s time_limit, then the role''s statement_timeout or transaction_timeout, then 5 minutes.
- "role": runs as another role, to which you must be able to SET ROLE.
- "start": where a new group begins, as in queen.subscribe; by default "earliest".
- write_after_wait: what happens if a function for one job writes after its job has begun to wait: "warn" (the default), "allow", or "refuse", which rolls the call back and makes a dead letter.
- save_failures: saves a step''s caught error once the function goes on to another step or wait. Later calls of that step raise it again.
- reset_attempts, wake_on, on_child_failure, "duplicates": the defaults of its calls of queen.save_step, queen.await_step, queen.enqueue_children (on_failure) and queen.enqueue_flow.';
COMMENT ON FUNCTION queen.drop_handler(text, text, jsonb) IS
'Removes a handler, and returns whether there was one. A running call finishes, and the function, messages and consumer group remain. Only the handler''s role or an admin of the queue may call it (42501).';
COMMENT ON PROCEDURE queen.run_handlers(text, text, jsonb, bigint, bigint) IS
'Runs the login role''s handlers, or those of one queue or group, in this session, until no message is ready or the option max_time has passed. Returns the numbers of handled messages and failed attempts. It also waits for the handlers'' background processes, unless they need its locks, but does not count their messages. Outside a transaction block, it commits after each call. A queue without a runnable handler raises 42704.';
COMMENT ON FUNCTION queen.stat_handlers(jsonb) IS
'The function behind queen.pg_stat_queen_handlers. With the option skip_locked, it leaves out handlers instead of waiting for a locked table.';
COMMENT ON VIEW queen.pg_stat_queen_handlers IS
'One row for each handler. Its messages are counted with those of its queue or group. A role sees its own handlers, and those of the queues that queen.pg_stat_queen_queues shows it.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.tenant IS 'The tenant of its queue.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.queue IS 'The queue that it consumes.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.consumer_group IS 'Its group; null for a work queue.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.handler IS 'The function.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.role_name IS 'The role as which it runs.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.state IS '"idle", "running", "waiting" for a process, "paused", "blocked" by something that must be repaired, or "off" if no handlers run in this database.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.wait_reason IS 'Why it is waiting, paused, blocked or off.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.pids IS 'Its processes, as in pg_stat_activity. An idle one stays for five seconds.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.running_since IS 'When the oldest of them took its current batch.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.workers IS 'The most processes that it may have.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.max_messages IS 'The most messages of one call.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.timeout IS 'The time limit of a call, if it was declared with one.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.search_path IS 'The search_path of its calls, taken from the session that declared it.';
COMMENT ON COLUMN queen.pg_stat_queen_handlers.declared_at IS 'When it was declared, or last changed.';
COMMENT ON FUNCTION queen.enqueue_flow(jsonb, jsonb) IS
'Enqueues jobs that depend on each other, and returns a row for each, in order. "jobs" is an array of objects with the fields of queen.enqueue_many, and these:

- "queue", where you must be a producer.
- "name", by which other jobs of this call refer to it.
- "needs", the names of the jobs to wait for. Their results are in the step "needs".
- on_failure, which is "wait" (the default) or "run".

A cycle, an unknown or repeated name, or a dedup_key on a needed job raises 22023. The limits are 1,000,000 jobs and 2,000,000 needs (54000).

If a job is dropped as a duplicate, the option "duplicates" decides about the jobs connected to it: "job" (the default) enqueues them, and "flow" drops them, with a null message_id.';
COMMENT ON FUNCTION queen.enqueue_children(uuid, uuid, text, jsonb, jsonb) IS
'Like queen.enqueue_flow, but adds children to a running job, by default in its queue. "step" is written once they have all ended; wait for it with queen.await_step. The option on_failure defaults to "run". If the step exists, nothing is added, and its children are returned as duplicates. An invalid receipt raises QN001.';
COMMENT ON FUNCTION queen.save_step(uuid, uuid, text, jsonb, jsonb) IS
'Saves a step of a running job in your transaction. Returns false if the step is already saved, the receipt is invalid, or the job was cancelled: skip the step''s work then, or roll it back. The options are:

- reset_attempts: if the step is new, attempts and backoff count anew, with this attempt as the first.
- "failure": a number from 1. Saves "result" as that failure of the step, which can still be saved itself.

A job can have 10,000 steps, each with a result of up to 16 MB (54000). The name "needs", or that of another kind of step, raises 42809.';
COMMENT ON FUNCTION queen.await_step(uuid, uuid, text, interval, jsonb) IS
'Returns a step of a running job, with the outcome "saved", "signalled", "ended" (children and needs) or timed_out. Your code must return after "waiting" (the job runs again once the step is written) and "lost" (the receipt is invalid, or the job was cancelled).

"timeout" (at most ten years; null is forever) counts from the step''s first call. The options are:

- "sleep": no signal is expected.
- "wait": if false, the job keeps running. An unwritten step is then "pending", and an unknown one "absent".
- "round": 2 for the second wait for this name, and so on.
- "also": further waits that begin now, as objects with "step", "timeout", "sleep" and "round". The job runs again when any of them ends, so leave out those that have ended.
- wake_on: with "any", so does a signal of any other name. The default is "step".
- "failure": reads that saved failure of the step, with the outcome "failed".

For children and needs, the result has the counts "total", "ended" and "completed", and the array "jobs", with each job''s "name", "queue", message_id, "state" and "result", in enqueue order. The state is completed, dead, cancelled, replaced, expired, discarded, deleted, erased, purged, dropped or, after a timeout, unfinished. Beyond 10,000 jobs or 16 MB, the result has resume_after; pass that as the option "after".';
COMMENT ON FUNCTION queen.load_steps(uuid, uuid, jsonb) IS
'Returns all steps of a running job for a replay, or "lost" as queen.await_step does. The array "steps" has each one''s "step", "round", "kind", "outcome" and "result", in the order in which they ended. Read the result of one marked "large" with queen.await_step. woken_by names the wait that has ended last, unless the job has saved or begun a step since.';
COMMENT ON FUNCTION queen.step_key(uuid, text, jsonb) IS
'Returns an idempotency key for one step, from the job''s queen.idempotency_key. It is a UUID of version 8, made of the SHA-256 hash of that key''s bytes and the name in UTF-8.';
COMMENT ON FUNCTION queen.signal_job(text, uuid, text, jsonb, jsonb) IS
'Writes a job''s step in your transaction, and wakes the job if it waits for it. The signal is kept if the job is not waiting yet, or is dead. Returns "signalled", too_late (already signalled or timed out), "finished" or "absent". Waits up to queen.flush_timeout (QN002) for a transaction that is adding the job or writing the step. Limits and errors are those of queen.save_step.

If the job waits for the name again, that wait gets the signal. The option "keep" stores a late signal for such a wait, and returns "kept".';
COMMENT ON FUNCTION queen.signal_by_key(text, text, text, jsonb, jsonb) IS
'Like queen.signal_job, for the last job that was enqueued with this dedup_key.';
COMMENT ON FUNCTION queen.forget_failure(text, uuid, text, jsonb) IS
'Deletes the saved failures of a dead job''s step, so that a retry runs the step again. Returns their number, which is 0 unless the job is dead.';
COMMENT ON FUNCTION queen.list_steps(text, uuid, jsonb) IS
'Lists a job''s steps, oldest first, then its children and needs (of the kind "job"), then the jobs that need it ("dependent"). A step''s kind is "saved", "signal", "sleep", "children", "needs" or "failure", and its state is an outcome of queen.await_step. A second wait or failure has a name such as "approval#2". For children and needs, "total", "ended" and "completed" count the step''s jobs. Steps last as long as their job.

The option "step" selects one step and its jobs. "only" selects "steps", "jobs", "unfinished" jobs, "dead" jobs or "dependents". max_rows (1,000 by default) and "after" work as in queen.list_jobs.';
COMMENT ON PROCEDURE queen.wait_job(text, uuid, interval, jsonb, text, jsonb, text) IS
'Sleeps until a job has finished or died, or until the timeout (at most a day), and returns its state and result once they are on disk. It holds no snapshot, so it cannot run in a transaction block (2D000). Without keep_finished, a finished job is "absent", with a NOTICE.';
COMMENT ON FUNCTION queen.write_results(json, jsonb) IS
'Applies an array of writes, in order. It waits for a locked result for at most queen.flush_timeout (QN002). A value may have 64 MB (54000).';
COMMENT ON PROCEDURE queen.wait_results(text, text[], bigint[], interval, jsonb, json) IS
'Sleeps until one of the results exists in another version than the caller has, or until the timeout (at most a day). Returns an array of those results once they are on disk, as objects with "id", "state", "version", and either "value", which is JSON in a string, or "error". The version -1 asks only for a failure or cancellation. Only with a timeout of 0 can it run in a transaction block (2D000).';
COMMENT ON FUNCTION queen.ack(uuid, bigint) IS
'Completes the messages of a lease and returns their number, or 0 if it is already completed. With up_to, only the messages up to that offset are completed, and the rest stay leased. Waits for any transaction that is using the lease, and raises QN001 if the lease is lost, or 22023 if the value is not a lease or up_to is beyond it.';
COMMENT ON FUNCTION queen.ack_all(uuid[]) IS
'Completes several leases, all or none, and returns the number of messages.';
COMMENT ON FUNCTION queen.nack(uuid, bigint, interval, text, boolean) IS
'Reports that the message at msg_offset (by default the first) failed, completes those before it, and releases the rest of the lease. Call it in the transaction that did the earlier messages'' work. "delay" (0 to 365 days) overrides the queue''s retry_delay, and "dead" makes a dead letter at once.

Returns "retry" if the partition now waits for the redelivery, "dead" for a dead letter, or "gone" if the message was erased or deleted by retention. Errors: QN001 for a lost or completed lease, 22023 for an offset outside it.';
COMMENT ON FUNCTION queen.extend(uuid, interval) IS
'Extends a lease to at least lease_time (as in queen.pop) from now, and returns its end. Raises QN001 if it is lost or completed.';
COMMENT ON FUNCTION queen.extend_all(uuid[], interval) IS
'Extends several leases, ignoring lost and completed ones, and returns the rest in order. These stay yours until your transaction ends, so you can safely pass them to queen.ack_all.';
COMMENT ON FUNCTION queen.release(uuid) IS
'Gives a lease back at once, without using an attempt. Returns false if it is completed, and raises QN001 if it is lost.';
COMMENT ON FUNCTION queen.release_all(uuid[]) IS
'Releases several leases, ignoring lost and completed ones, and returns how many it released.';
COMMENT ON FUNCTION queen.retry_blocked(text, text, jsonb) IS
'Ends the retry delays of a group, so that its failed and postponed messages are delivered now, in their order. Returns the number of partitions. The option "partition" selects one. The counts of attempts stay, so each retry uses one. It skips a partition that another transaction is changing.';
COMMENT ON FUNCTION queen.list_dead(text, text, bigint, integer) IS
'Returns up to max_rows (1 to 100000) dead letters of a queue or group, in id order after after_id. Columns and errors are as in queen.search_dead. An unknown group causes a NOTICE, as does a result cut off by the default max_rows.';
COMMENT ON FUNCTION queen.purge_dead(text, text, bigint[], timestamptz) IS
'Deletes a queue''s dead letters in one transaction, and returns their number: all of them, unless you select a group, ids, or those that died before a time. A filter that a query left null is an error (22004).

Waits for a transaction that changes the same dead letters. An unknown queue raises 42704, unless it has dead letters of timers.';
COMMENT ON FUNCTION queen.redrive(text, text, bigint[], integer, boolean) IS
'Pushes dead letters again, deletes them in the same transaction, and returns their number. By default every group gets the messages, even groups that had completed them.

It selects the oldest max_rows (1 to 100000) of those that match consumer_group and dead_ids. With to_group_only, a message goes only to the groups in which it failed, which must still exist (42704). An unknown queue raises 42704, unless timers left dead letters for it and queen.auto_create is on.

The messages are appended in their original order, with new ids and no dedup_key; a job with steps or dependencies keeps both. As with queen.retry_dead, a job that died because one that it needs is gone stays dead, with a WARNING. The header queen_redriven has the dead letter''s message_id, msg_offset and consumer_groups, and first_message_id and new_message_id. A message that failed in several groups is pushed once. One that would exceed the size limit with that header stays a dead letter, with a WARNING. A filter that a query left null is an error (22004).

Jobs keep their priority and live for the queue''s message_ttl. Waits for a transaction that changes the same dead letters.';
COMMENT ON FUNCTION queen.list_dead_causes(text, text, text, text, text, text, jsonb, jsonb, jsonpath, jsonb, timestamptz, timestamptz, text, integer, integer) IS
'Groups the dead letters that match the filters of queen.search_dead by cause, most frequent first, with the latest as an example. Causes beyond max_rows share a row with a null "cause".';
COMMENT ON FUNCTION queen.search_dead(text, text, text, text, text, text, jsonb, jsonb, jsonpath, jsonb, timestamptz, timestamptz, text, integer, integer) IS
'Returns the dead letters that match all given filters, oldest first. A consumer sees those of the groups that its grants cover. An unknown queue raises 42704, unless timers have left dead letters for it.

"cause" is exactly as queen.list_dead_causes shows it, and "error" a substring of the last error. "since" (inclusive) and "before" apply to dead_at. consumer_group and "partition" need a log queue, and "key" a work queue (42809). Content filters and paging are as in queen.list_jobs.

enqueued_at is when the message was sent. A timer''s dead letter has a timer_key, and no group or offset. A dead_id is assigned before the commit, so a lower one can appear later.';
COMMENT ON FUNCTION queen.retry_dead(text, text, text, text, text, text, jsonb, jsonb, jsonpath, jsonb, timestamptz, timestamptz, integer, boolean, interval) IS
'Sends the dead letters that match the filters of queen.search_dead again, deletes them in the same transaction, and returns their number. Jobs keep their ids, priorities and keys, and become ready as with queen.run_job, at once or after "delay" (up to a year). Events get new ids, cannot have a "delay" (42809), and go to the end of their partitions, by default only for the groups in which they failed. If that breaks their order, a WARNING names the replay that restores it.';
COMMENT ON FUNCTION queen.delete_dead(text, text, text, text, text, text, jsonb, jsonb, jsonpath, jsonb, timestamptz, timestamptz, integer) IS
'Deletes the dead letters that match the filters of queen.search_dead, and returns their number.';
COMMENT ON FUNCTION queen.idempotency_key(uuid, jsonb) IS
'Returns the id under which a message was first sent, even after its dead letter was retried. Pass the columns of queen.pop, queen.dequeue or queen.search_dead. A new message with copied headers has its own key.';
COMMENT ON FUNCTION queen.skip(text, text, text, bigint) IS
'Makes the next message of a group in a partition a dead letter, so that the partition continues at once, and returns its offset. Returns null if there is none, or if it is not at msg_offset, which makes the call safe to repeat.

The dead letter keeps the last error. A lease on the partition is lost (QN001), and its other messages are redelivered. Waits for a transaction that is using the position, and returns null if that completes the message. A work queue raises 42809.';
COMMENT ON FUNCTION queen.find(text, uuid, text) IS
'Returns where a message is: "log" (consumed or not), "dead" (once for each group in which it failed), "work", "timer" or "finished". There is no row if it is uncommitted, rolled back, dropped as a duplicate, or deleted.

A log is searched forward from 10 minutes before the time in the id. For a deleted message, that reads everything pushed since, so name the partition if you can. An unknown queue raises 42704, an invalid id 22023, and a damaged message XX001.';
COMMENT ON FUNCTION queen.export_queue(text) IS
'Returns a queue''s content, without handlers, as JSON lines from the statement''s snapshot. It blocks nobody. Call it in the select list to stream the lines; in FROM, the server first stores them all.

An unknown queue raises 42704. If a table was rewritten after the snapshot, as by pg_repack, the call takes a new snapshot, or raises 40001 above READ COMMITTED.';
COMMENT ON FUNCTION queen.import_queue(text, text, boolean, boolean) IS
'Loads the lines of queen.export_queue into a new or existing queue. Pass whole lines in any number of calls, in one transaction with no savepoint between them. The call with the last line returns the number of lines of each type; the others return null. Without the last line, the commit fails (22023).

A queue with content requires "append" (55000). Jobs and timers get new ids with new_ids, or if they come from another queue of this database. A WARNING names each existing setting that differs from the export.

Waits for a transaction that changes the same queue. Errors name the line: class 22 if it is damaged, 23505 if the queue already has this export or message, or another queue uses the id, 42809 for the wrong kind of queue.';
COMMENT ON FUNCTION queen.stat_blocked() IS 'Rows of pg_stat_queen_blocked, of all tenants, read from the tables with the latest snapshot.';
COMMENT ON FUNCTION queen.stat_aborted() IS 'The row of pg_stat_queen_aborted; null when queen is not preloaded.';
COMMENT ON VIEW queen.pg_stat_queen_aborted IS
'The memory that tracks rolled-back deliveries, in all databases.';
COMMENT ON COLUMN queen.pg_stat_queen_aborted.places IS 'How many partitions of groups, and messages of work queues, can be counted at a time.';
COMMENT ON COLUMN queen.pg_stat_queen_aborted.used IS 'How many of these places are in use.';
COMMENT ON COLUMN queen.pg_stat_queen_aborted.evicted IS 'Counts that were given up for others: these messages are delivered more often than max_deliveries.';
COMMENT ON COLUMN queen.pg_stat_queen_aborted.lost IS 'Deliveries that were rolled back and not counted, because there was no room or one transaction had taken more than 1,000 messages of work queues.';
COMMENT ON VIEW queen.pg_stat_queen_blocked IS
'Partitions that cannot deliver to a group, for these reasons:

- "retry delay": the message at msg_offset has failed with "error".
- "open transaction": a consumer has taken or completed messages, and has not committed. A work queue has one row for each such transaction.
- "behind a push": the next message is not committed yet.
- "append lock", without a group: a commit, drop or cleanup has waited over 100 ms for a process that is writing to the partition.

The last four columns identify the blocking transaction, and when it began or was prepared.';
COMMENT ON FUNCTION queen.stat_limits() IS 'Rows of pg_stat_queen_limits, of all tenants.';
COMMENT ON FUNCTION queen.stat_dedup() IS
'Returns the usage of queen.dedup_size by all databases, and whether it overflowed in the last five minutes.';
COMMENT ON FUNCTION queen.stat_limit_overflows() IS 'The number of queues and groups whose keys or limits did not fit into queen.limits_size in the last five minutes.';
COMMENT ON VIEW queen.pg_stat_queen_limits IS
'One row for each work queue or consumer group with limits, and for each key that a per-key limit holds back. The counts are null while the queue has no consumers.';
COMMENT ON COLUMN queen.pg_stat_queen_limits.key IS 'Null in the row of the whole queue or group.';
COMMENT ON COLUMN queen.pg_stat_queen_limits.at_limit IS 'The option or setting that prevents the next delivery, or null.';
COMMENT ON COLUMN queen.pg_stat_queen_limits.in_flight IS 'Messages or partitions that consumers have, including those in open transactions. Null without a limit on them.';
COMMENT ON COLUMN queen.pg_stat_queen_limits.delivered IS 'Messages delivered within the interval of the rate limit. Null without one.';
COMMENT ON COLUMN queen.pg_stat_queen_limits.waiting_since IS 'When the oldest waiting message of the key was enqueued.';
COMMENT ON COLUMN queen.pg_stat_queen_limits.max_in_flight IS 'The limit on in_flight that applies to this key, or to the whole queue or group. Null without one; 0 if the key is held.';
COMMENT ON COLUMN queen.pg_stat_queen_limits.rate_limit IS 'The same for delivered.';
COMMENT ON COLUMN queen.pg_stat_queen_limits.rate_interval IS 'The interval of rate_limit.';
COMMENT ON COLUMN queen.pg_stat_queen_limits.overridden IS 'Whether the key has limits of its own, from queen.configure_key.';
COMMENT ON FUNCTION queen.stat_events() IS
'Returns the exact event counters behind pg_stat_queen_queues and pg_stat_queen_groups, for all tenants. There is a row for each log queue, consumer group and priority of a work queue that has had events, if queen is preloaded.';
COMMENT ON FUNCTION queen.stat_events_memory() IS 'The row of pg_stat_queen_events; null when queen is not preloaded.';
COMMENT ON VIEW queen.pg_stat_queen_events IS
'The memory for event counters, in all databases.';
COMMENT ON COLUMN queen.pg_stat_queen_events.places IS 'How many objects can be counted (queen.state_queues, queen.state_groups). A log queue, a consumer group, and a priority of a work queue are one each.';
COMMENT ON COLUMN queen.pg_stat_queen_events.used IS 'How many of these places are in use.';
COMMENT ON COLUMN queen.pg_stat_queen_events.evicted IS 'Objects whose counters were given up for others, and began again at 0; the least recently used first.';
COMMENT ON COLUMN queen.pg_stat_queen_events.last_evicted IS 'When that last happened; null: never.';
COMMENT ON COLUMN queen.pg_stat_queen_events.lost IS 'An upper bound on the changes that were not counted because a transaction changed more than about 12,000 objects.';
COMMENT ON COLUMN queen.pg_stat_queen_events.since IS 'When the server started.';
COMMENT ON FUNCTION queen.reset_state_stats(text) IS
'Resets the counters of a queue (42704 if unknown), its groups and its job types; by default, those of all tenants. A rollback does not undo this. Returns the time, or null without preloading.';
COMMENT ON FUNCTION queen.rollup_rebuild(text) IS
'Recounts the messages of a work queue, or of all, without blocking its users. Returns how many counts were wrong, and corrects them at commit. Waits up to queen.flush_timeout for a concurrent rebuild (QN002). Errors: 42704 for an unknown queue, 42809 for a log queue.';
COMMENT ON FUNCTION queen.rollup_drift() IS
'Tells queen.verify() which counts of work queues are too low (positive values) or too high (negative values). Reads all messages with a new snapshot, whatever the isolation level.';
COMMENT ON FUNCTION queen.rollup_mend(bigint) IS 'Part of queen.verify(): one repair.';
COMMENT ON FUNCTION queen.rollup_mend_row(bigint, bigint, bigint) IS 'Part of queen.verify(): one repair.';
COMMENT ON FUNCTION queen.stat_rollup() IS 'The row of pg_stat_queen_rollup; null when queen is not preloaded.';
COMMENT ON VIEW queen.pg_stat_queen_rollup IS
'How often message counts were wrong since the server started, in all databases. All zero unless somebody changes queen''s tables or disables their triggers.';
COMMENT ON COLUMN queen.pg_stat_queen_rollup.failures IS 'Transactions that failed because a count would have fallen below zero (QN003).';
COMMENT ON COLUMN queen.pg_stat_queen_rollup.rebuilds IS 'Queues whose messages were counted again because of that.';
COMMENT ON COLUMN queen.pg_stat_queen_rollup.mended IS 'Counts that were corrected, each of one queue, priority and shard.';
COMMENT ON FUNCTION queen.collect() IS
'Collects the state of this database''s queues now, and returns the time. Without preloading, only this session sees the result. Errors: 25001 if the transaction has modified data, QN004 if message counts are wrong.';
COMMENT ON FUNCTION queen.stat_queues() IS 'Like queen.stat_queue_states(), with the columns of version 1.1.';
COMMENT ON FUNCTION queen.stat_queue_states() IS 'The rows of pg_stat_queen_queues, read from shared memory. It needs the right to call queen.stat_queues().';
COMMENT ON FUNCTION queen.stat_groups() IS 'Like queen.stat_group_states(), with the columns of version 1.1.';
COMMENT ON FUNCTION queen.stat_group_states(text) IS 'Returns pg_stat_queen_groups. With a queue, "paused" is current. The caller must be allowed to call queen.stat_groups().';
COMMENT ON FUNCTION queen.stat_collector() IS 'The row of pg_stat_queen_collector.';
COMMENT ON FUNCTION queen.reset_collector_stats() IS
'Resets the counters of pg_stat_queen_collector.';
COMMENT ON VIEW queen.pg_stat_queen_queues IS
'One row for each log queue, and for each priority of a work queue, as of the last collection (queen.collect_interval). It is read from shared memory.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.paused IS 'Whether deliveries are stopped (queen.pause).';
COMMENT ON COLUMN queen.pg_stat_queen_queues.priority IS 'high, medium or low; null for a log queue.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.ready IS 'Messages that wait for a consumer, even if the queue is paused or one of its options delays them. Exact for a work queue. For a log queue an estimate for the consumer group that has most to do; without a group, all retained messages.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.in_flight IS 'Messages that consumers have taken, and rejected or postponed ones that wait for their time. Exact, except that messages whose visibility has just expired may count for some time while an old snapshot is held.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.blocked IS 'Messages of a log queue that wait for a failed one before them; an estimate, for all groups together.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.exhausted IS 'Messages of a work queue that have no delivery left; the next dequeue or cleanup that meets them makes them dead letters.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.expired IS 'Messages of a work queue whose time to live is over and that are not deleted yet.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.oldest_ready_age IS 'How many seconds the oldest ready message has been in the queue; 0 if there is none. An estimate for work queues.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.oldest_in_flight_age IS 'How many seconds the oldest message in flight has been in the queue; 0 if there is none. While an old snapshot is held, messages of long transactions may be missing.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.messages IS 'Stored messages: exact for a work queue, an estimate for a log queue, which keeps consumed messages for a time.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.dead IS 'Dead letters. Exact up to about 20,000 of all queues together; beyond that, the count is spread over several collections.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.timers IS 'Messages that wait for their time, counted as dead letters are.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.bytes IS 'What the messages of a log queue take on disk, compressed; an estimate. Null for a work queue.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.collected_at IS 'When this state was collected.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.added IS 'Messages that were pushed or enqueued since stats_reset. This counter and the following ones are up to date, not as of collected_at. Pushes of prepared transactions are not counted. Null if queen is not preloaded.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.added_bytes IS 'The size of these messages with their headers, uncompressed.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.delivered IS 'Messages that were taken, by all consumer groups.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.redelivered IS 'Those of them that had been delivered before.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.completed IS 'Messages that were acknowledged; those of a log queue count for each group.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.rejected IS 'Failures that were reported by queen.nack or queen.reject.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.dead_lettered IS 'Messages that became dead letters; those of a log queue count for each group.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.expirations IS 'Messages of a work queue whose time to live ended. They were deleted, or became dead letters.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.stats_reset IS 'When these counters began: with the first event, or queen.reset_state_stats().';
COMMENT ON COLUMN queen.pg_stat_queen_queues.lapsed IS 'Ready messages that were delivered before: a lease or visibility timeout has expired, or a retry delay is over, and no consumer has taken them since. Many of them mean that consumers die, are too slow, or too few.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.scheduled IS 'Jobs that are delayed or postponed, and the next run of each cron rule: timers, plus the postponed part of in_flight. This column and the next two are as of collected_at, and null for a log queue.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.running IS 'Jobs that consumers have taken and committed. They are part of in_flight.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.retrying IS 'Jobs that have failed and wait for their next attempt. They are part of in_flight.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.waiting IS 'Jobs that wait for other jobs, a signal or the end of a sleep. They are not part of in_flight. Null for a log queue.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.cancelled IS 'Jobs that were cancelled since stats_reset. In a work queue that was empty then, and has not been purged since, added = messages + completed + dead_lettered + discarded + replaced + cancelled - cancelled_early.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.cancelled_early IS 'Those of them that were still delayed. A delayed job counts as added only when it is due.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.replaced IS 'Jobs that were added, and then gave way to a newer one with the same dedup_key.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.discarded IS 'Those of the expirations that left no dead letter.';
COMMENT ON COLUMN queen.pg_stat_queen_queues.consumers IS 'Sessions that wait for messages, work on some, or have asked in the last five minutes: up to date, and the same in the row of each priority. The sessions of one worker that calls queen.worker_take count as one. At least 1 with a handler, even while that has no process. For a log queue, the sum of its groups. Null if that is unknown: if queen is not preloaded, on a standby, or if queen.state_consumers is too small.';
COMMENT ON VIEW queen.pg_stat_queen_groups IS
'Like pg_stat_queen_queues, for each consumer group.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.paused IS 'Whether deliveries to the group, or from its queue, are stopped (queen.pause).';
COMMENT ON COLUMN queen.pg_stat_queen_groups.ready IS 'Messages that the group has not completed and that are neither in_flight nor blocked; an estimate.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.in_flight IS 'Messages under a lease of the group.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.blocked IS 'Messages that wait for a failed one before them; an estimate.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.oldest_ready_age IS 'How many seconds the oldest ready message has been in the queue; 0 if there is none.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.oldest_in_flight_age IS 'How many seconds the oldest message in flight has been in the queue; 0 if there is none.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.collected_at IS 'When this state was collected.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.delivered IS 'Messages that the group has taken since stats_reset. This counter and the following ones are up to date, not as of collected_at.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.redelivered IS 'Those of them that had been delivered before.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.completed IS 'Messages that the group has acknowledged.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.rejected IS 'Failures that were reported by queen.nack.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.dead_lettered IS 'Messages that became dead letters.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.stats_reset IS 'When these counters began.';
COMMENT ON COLUMN queen.pg_stat_queen_groups.unused IS 'Whether the group has never completed a message of the partitions that exist. If it has ready messages for long, its name is a typing error or nobody needs it. It keeps messages from being deleted until queen.unsubscribe().';
COMMENT ON COLUMN queen.pg_stat_queen_groups.consumers IS 'Sessions that consume as this group, as in pg_stat_queen_queues.';
COMMENT ON VIEW queen.pg_stat_queen_collector IS
'The status of this database''s statistics collector.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.attempts IS 'Collections since the server started, failed ones included.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.failures IS 'Failed collections of the background worker. The views keep the last state.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.collected_at IS 'The time of the state that the views show; null if there is none.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.snapshot_age IS 'Its age in seconds. Worth an alert.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.last_time IS 'Duration of the last collection, in milliseconds.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.longest_time IS 'Duration of the longest collection, in milliseconds.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.total_time IS 'Duration of all collections, in milliseconds.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.queues IS 'Queues that the views show.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.left_out_queues IS 'Queues that are not shown because queen.state_queues leaves no room: the newest ones.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.left_out_groups IS 'Consumer groups that are not shown because queen.state_groups leaves no room, or because their queue is not.';
COMMENT ON COLUMN queen.pg_stat_queen_collector.last_error IS 'Message of the last failure, cut at 158 bytes; the server''s log has all of it.';
COMMENT ON FUNCTION queen.stat_storage(oid) IS
'Returns the sizes of a table and its average row, for pg_stat_queen_storage. Never waits: a size is null if another session holds or awaits an ACCESS EXCLUSIVE lock.';
COMMENT ON VIEW queen.pg_stat_queen_storage IS
'The size of each of queen''s tables. The horizon columns identify what keeps vacuum from removing dead rows. It reads at most 32 pages of each table, and never waits: sizes are null while a table is locked.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.live_rows IS 'Estimate of PostgreSQL''s statistics.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.dead_rows IS 'Estimate of PostgreSQL''s statistics: rows that were deleted or changed and not removed yet. 0 after a crash of the server.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.heap_bytes IS 'The rows, without what is stored out of line.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.dead_bytes IS 'Estimate of the space of dead rows within heap_bytes. Later rows reuse it after a vacuum.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.toast_bytes IS 'What is stored out of line, such as large messages.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.index_bytes IS 'All indexes of the table.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.total_bytes IS 'The total size of the table, including TOAST data and indexes.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.last_vacuum IS 'When the table was last vacuumed, automatically or manually; null if the statistics record no vacuum.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.horizon_kind IS 'What holds the oldest snapshot: backend, prepared transaction, replication slot or standby; null if nothing does.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.horizon_pid IS 'Process id of the backend, or of the process that serves a standby or slot.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.horizon_name IS 'application_name of the backend or standby, or name of the prepared transaction or slot.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.horizon_since IS 'When its transaction began or was prepared; null for a slot.';
COMMENT ON COLUMN queen.pg_stat_queen_storage.horizon_age IS 'How many transactions have begun since then. What they deleted is still there.';
COMMENT ON FUNCTION queen.stat_consumers(text) IS
'Returns pg_stat_queen_consumers. If the given queue''s partitions times groups exceed 1,000, "held" is null, and a session counts as working if its last call took messages.';
COMMENT ON VIEW queen.pg_stat_queen_consumers IS
'One row for each session and each work queue or group that it has asked for messages, even a missing one. Messages whose session is gone have a row without a pid. Reads the current leases from the tables. Only pg_read_all_stats and the queue''s admins see the state and times of other roles'' sessions.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.queue IS 'It need not exist. Of the missing queues that a session has asked for, the last one is shown.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.consumer_group IS 'Null for a work queue, and while the queue or group does not exist.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.role IS 'The role of the last call, after SET ROLE.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.application_name IS 'The setting at the last call. Behind a connection pooler, a session serves one client after another.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.state IS 'waiting (in a call that sleeps until there are messages), working (it holds messages) or idle. Without a pid: disconnected (the session that took them has ended; its client may have died, or may complete them on another connection), or unknown (the session is not remembered).';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.state_since IS 'When the wait began, or when the oldest held job was taken; in a log queue or an open transaction, the last take. Null if idle.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.held IS 'Messages that the session has taken and whose lease still runs, plus all that its open transaction has taken. It does not matter which connection completes them.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.taken IS 'Messages that it has taken since first_call, including those of transactions that rolled back.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.last_take IS 'When it last got messages; null: never.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.last_call IS 'When it last asked for messages, stopped waiting, or sent a worker''s heartbeat.';
COMMENT ON COLUMN queen.pg_stat_queen_consumers.first_call IS 'When it first asked.';
COMMENT ON FUNCTION queen.throughput(text, text, interval, interval, timestamptz, uuid) IS
'Returns the traffic of a queue or group in each step of a period, oldest first. Both intervals are whole minutes, up to a day. The period ends with the current minute or at "until", rounded up. Without a queue, it sums all that the caller may see, including dropped ones unless the caller is limited to some queues.

"failed" counts failures that consumers reported. A group''s "added" is its queue''s. "backlog" (ready and blocked messages) and oldest_age (seconds) are the peaks of samples taken each minute. "minutes" counts the minutes with data. Null means unknown: the server was down, a standby or not collecting statistics, or queen.throughput_size was too small. The history survives a restart, but not a crash or failover.

Members of pg_monitor may name any tenant; by default their sum covers all. Errors: 42704 for an unknown queue or group, 42809 for a group of a work queue.';
COMMENT ON FUNCTION queen.list_problems(text, integer, uuid) IS
'Returns what needs attention as of the last collection, worst first. "queue" (42704 if unknown) selects its problems and those of the database. "total" counts the rows regardless of max_rows, and "tenant" is as in queen.throughput.

"severity" is critical, warning or notice. "message" says what is wrong, "detail" why, and "hint" what to do. "since" is null if unknown. Programs should rely on "code": later versions may add codes, and change texts and thresholds. Problems of the database have a null queue. A role that is limited to some queues sees only those database problems that make its list incomplete.';
COMMENT ON FUNCTION queen.list_queue_stats(text, text, text, boolean, text, integer) IS
'Returns a page of the tenant''s queues, without reading messages. "search" selects names that contain it, ignoring ASCII case, and "unattended" queues with ready messages and no consumer. order_by is "name" or, descending, "backlog" (ready and blocked), "age", "rate" (added or completed) or "dead". Only "name" includes queues not yet collected. For the next page, pass the last resume_after as "after".

The counts are those of pg_stat_queen_queues, summed over priorities; "scheduled" includes a log queue''s timers. Rates are per second over about the last minute, and null on a standby or without preloading. A new or purged queue has nulls until the next collection, but "paused" and "consumers" are always current.';
COMMENT ON FUNCTION queen.sum_queue_stats() IS
'Returns the totals of queen.list_queue_stats, or nulls before the first collection. "queues", "paused" and "unattended" count queues, "consumers" counts each session or worker once, and oldest_ready_age is the maximum.';
COMMENT ON FUNCTION queen.list_blocked(text, integer) IS
'Returns the rows of pg_stat_queen_blocked for one log queue; a work queue has none. A consumer sees the groups that its grants cover. It omits a group''s uncommitted first pop from a partition. If partitions times groups exceed 1,000, it checks only the ten partitions of each group that had the most messages behind a retry at the last collection.';
COMMENT ON FUNCTION queen.list_limit_stats(text, integer) IS
'Returns the rows of pg_stat_queen_limits for one queue: first the queue or its groups, then its keys.';
COMMENT ON FUNCTION queen.demand(text, text, jsonb) IS
'Returns how many deliveries run or could run within the limits, as of the last collection: jobs, or for a log the partitions of a group, or of all groups. It is at least 1 after a delivery in the last minute, and whenever the collection may have missed work. A queue that your tenant lacks has 0. Under limits per key, it counts up to 10,000 ready jobs, and estimates if there are many keys. Error: 55000 on a standby.';
COMMENT ON FUNCTION queen.stat_demand(jsonb) IS
'Returns queen.demand for each collected queue or group. A standby has no rows.';
COMMENT ON FUNCTION queen.stat_hotlist() IS 'Rows of pg_stat_queen_hotlist without names, of all databases, read from shared memory.';
COMMENT ON FUNCTION queen.stat_hotlist_pool() IS 'The row of pg_stat_queen_hotlist_pool; null when there is no hot-list.';
COMMENT ON FUNCTION queen.reset_hotlist_stats() IS
'Resets the counters of pg_stat_queen_hotlist_pool and of this database''s pg_stat_queen_hotlist.';
COMMENT ON FUNCTION queen.hotlist_candidates(text, text, integer) IS
'Returns up to k (1 to 10000) partitions in the order in which the group''s next pop would try them, and how many seconds each has been ready. A pop may reorder those beyond the 64th. It is empty until the group pops without naming a partition. Errors: 42704 for an unknown queue or group, 55000 without a hot-list.';
COMMENT ON FUNCTION queen.hotlist_reseed(text, text) IS
'Scans the queue for partitions with work for the group, as happens every queen.hotlist_reseed_interval. Returns false if another session is doing so, or the hot-list has no room. Errors are as in queen.hotlist_candidates.';
COMMENT ON VIEW queen.pg_stat_queen_hotlist IS
'One row for each consumer group that has popped without naming a partition. Names are null for other databases.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.ready IS 'Partitions that the next pops will try.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.parked IS 'Partitions that are tried at a later time: leased, delayed, locked, or waiting for a running transaction.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.checked_out IS 'Partitions that a running transaction has taken.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.oldest_ready_age IS 'How many seconds the longest-waiting ready partition has waited; null if none is ready.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.owes IS 'Why the tables have to be read: nothing; floor (queen.hotlist_reseed_interval has passed); walk (the group is new, or something happened that only the tables show); incomplete (not all partitions fit); full (there is no room, so pops read the tables).';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.marks IS 'Partitions reported by commits with pushes.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.takes IS 'Partitions that pops have tried. The following seven columns say what they found.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.took IS 'Messages.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.empty IS 'No messages.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.leased IS 'A lease of another consumer.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.deferred IS 'A message that waits for a retry, or is delayed by an option of the queue.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.locked IS 'Another transaction that was using the partition.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.behind_push IS 'A message of a transaction that was still running.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.unreached IS 'Nothing: the pop had enough messages before, or was rolled back.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.clears IS 'Partitions that were empty and were forgotten.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.requeues IS 'Partitions that were still ready after a pop.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.epoch_conflicts IS 'Empty partitions that were kept because of a push at the same time.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.dropped IS 'Partitions for which there was no room.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.reseeds IS 'How often the tables were read.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.reseed_rows IS 'Partitions with work that were found there.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.reseed_repairs IS 'Partitions with work that had been lost. Must stay 0.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.last_reseed_time IS 'Duration of the last reading, in milliseconds.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.last_served IS 'When a pop last used it.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.waiting IS 'Consumers that are waiting for any partition.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist.wakes IS 'How often one of them was woken since the server started. May include the count of an earlier group that used the same slot in memory.';
COMMENT ON VIEW queen.pg_stat_queen_hotlist_pool IS
'The memory of the hot-list, in all databases.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist_pool.candidates IS 'How many partitions with work fit, each counted once for a group.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist_pool.candidates_used IS 'How many places are taken.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist_pool.evicted_rings IS 'Groups that were given up for others.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist_pool.refused_rings IS 'Pops that found no room for their group.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist_pool.refused_candidates IS 'Partitions with work for which there was no room.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist_pool.by_tables_off IS 'Pops that read the tables because queen.hotlist is off.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist_pool.by_tables_uncommitted IS 'Pops that read the tables because their transaction had created the group.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist_pool.by_tables_full IS 'Pops that read the tables because there was no room.';
COMMENT ON COLUMN queen.pg_stat_queen_hotlist_pool.by_tables_cold IS 'Pops that read the tables because another session was still filling the hot-list.';
COMMENT ON VIEW queen.pg_stat_queen_tenants IS
'Each tenant''s use of shared resources.';
COMMENT ON COLUMN queen.pg_stat_queen_tenants.bytes IS 'Disk space of the messages.';
COMMENT ON COLUMN queen.pg_stat_queen_tenants.hotlist_partitions IS 'Places in the hot-list: partitions with work, each counted once for a consumer group.';
COMMENT ON COLUMN queen.pg_stat_queen_tenants.waiting IS 'Consumers that wait for messages.';
COMMENT ON FUNCTION queen.stat_job_types(text, jsonb) IS
'Returns pg_stat_queen_job_types. Set the option "troubled" to true to omit types whose state is "ok".';
COMMENT ON VIEW queen.pg_stat_queen_job_types IS
'One row for each type of job that a work queue has delivered, current as of the last commit.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.type IS 'As queen.job_type returns it; null for jobs without a type. Of a job of more than about 2 kB, only the header queen_type is read. "other" is the sum of the types that queen.state_job_types has no room for.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.state IS '"failing" while most attempts fail, "postponed" while jobs are only ever postponed, and otherwise "ok".';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.state_since IS 'The first of those failures or postponements; null if the state is "ok".';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.completed IS 'Jobs that were completed.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.failed IS 'Attempts that failed, timed out or rolled back. A timeout is counted when the job is delivered again, or ends.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.dead IS 'Jobs that became dead letters.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.postponed IS 'Deliveries that a worker put off without using up an attempt.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.wait_p50 IS 'The median of the seconds from when a job was due to its delivery. Percentiles are those of about the last 2,000 deliveries, and exact to an eighth.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.wait_p95 IS 'Its 95th percentile.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.wait_p99 IS 'Its 99th percentile.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.run_p50 IS 'The median of the seconds that an attempt took, without its wait in a worker''s prefetch buffer.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.run_p95 IS 'Its 95th percentile.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.run_p99 IS 'Its 99th percentile.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.last_completed_at IS 'When a job was last completed.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.last_error_at IS 'When an attempt last failed with an error. While none fails, the reason for a postponement counts as one.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.last_error IS 'That error without its stack trace, cut at 255 bytes. queen.erase clears it.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.last_cause IS 'Its cause, as queen.list_job_causes shows it.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.completed_by_minute IS 'Completions in each of the last 60 minutes. The last element is the current minute.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.failed_by_minute IS 'The same for failed attempts.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.bucket_bounds IS 'The upper bounds of the histograms, in seconds. The last is Infinity.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.wait_buckets IS 'For each bound, the number of waits that took no longer.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.run_buckets IS 'The same for running times.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.wait_total IS 'The sum of all waits, in seconds.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.run_total IS 'The sum of all running times, in seconds.';
COMMENT ON COLUMN queen.pg_stat_queen_job_types.stats_reset IS 'When this row began. A crash, a failover and queen.reset_state_stats remove the rows.';
COMMENT ON FUNCTION queen.stat_workers() IS
'Rows of pg_stat_queen_workers without names of databases, read from shared memory; none when queen is not preloaded.';
COMMENT ON VIEW queen.pg_stat_queen_workers IS
'One row for each task of each background worker, in all databases, excluding handlers. A worker without a process has one row without a task. Counters start with the process.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.database IS 'Null for the launcher, which serves all databases.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.worker IS 'launcher (starts the others), keeper (clean-up and statistics), pulse (timers and waiting consumers), or compactor (returns disk space, and is shown only meanwhile).';
COMMENT ON COLUMN queen.pg_stat_queen_workers.pid IS 'Null while the database sleeps or waits for its turn, and for a pulse whose work the keeper does.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.state IS 'running (it has a process, or gets one when it needs it); starting, leaving or absent; resting (it has failed and is started again at next_start); no slot (max_worker_processes or queen.max_workers is too small); evicted (the database is being dropped, copied, renamed or moved).';
COMMENT ON COLUMN queen.pg_stat_queen_workers.failures IS 'Failures in a row. Reset when a worker has run for a minute.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.next_start IS 'When a worker without a process gets one, unless a commit needs it sooner.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.runs IS 'Steps of the task, failed ones included.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.errors IS 'Failed steps.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.last_time IS 'Duration of the last step, in milliseconds.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.longest_time IS 'Duration of the longest step, in milliseconds.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.total_time IS 'Duration of all steps, in milliseconds.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.next_run IS 'When the task runs next by itself; infinity: only when something happens.';
COMMENT ON COLUMN queen.pg_stat_queen_workers.last_error IS 'Message of the last error, cut at 158 bytes; the server''s log has all of it.';
COMMENT ON FUNCTION queen.stat_history(text, text, text, interval, timestamptz, uuid, jsonb) IS
'Returns the history of all queues, or of a queue, group or job type, oldest first. It is kept for queen.history_days, and survives a crash and a failover, except for the minute under way. An empty "type" means untyped jobs.

Each row covers so many "minutes": one within the last hour, 15 within a day, 60 within a week, and beyond that a day (in UTC). The other arguments and columns are those of queen.throughput; a type has no "added", "delivered" or backlog. wait_mean, run_mean and run_max are the seconds that jobs have waited, and that completed ones have run. Before the first record, all is null.';
COMMENT ON FUNCTION queen.stat_problems(text, integer, uuid, jsonb) IS
'Like queen.list_problems. "subject" is the job type or cron rule that a problem is about, and message_id a job that shows its cause. Set the option with_dismissed to true to include the problems that are "dismissed", except those of dead letters.';
COMMENT ON FUNCTION queen.dismiss_problem(text, text, text, text, jsonb) IS
'Hides the current problems of a queue that have this code, and this group and subject if they are given, and returns their number. A problem comes back when it becomes more severe or has a new cause, such as another dead letter. One without a known beginning comes back after a day.';
COMMENT ON FUNCTION queen.drop_queue(text) IS
'Deletes a queue with its messages, consumer groups, timers, cron rules, dead letters and finished jobs. Returns false if there was nothing of that name. Cleanup frees the space later.

Waits for transactions that are committing pushes to it or have prepared some, and up to queen.flush_timeout for those that have enqueued into it (QN002). Pushes that commit later create a new queue; until this transaction ends, they wait.';
COMMENT ON FUNCTION queen.purge_queue(text) IS
'Deletes all messages of a queue. Leases and receipts are lost. Options, consumer groups, timers, cron rules, dead letters and finished jobs stay, and offsets continue. Returns false if the queue does not exist. Waits as queen.drop_queue does.

A work queue also loses its dedup keys and the jobs enqueued with a delay or deliver_at, which takes time for each while enqueues wait. A log''s delayed messages stay.';
COMMENT ON PROCEDURE queen.erase(text, uuid[], text, text, jsonb, jsonb, jsonpath, jsonb, bigint) IS
'Erases the messages that meet all given criteria from a queue and from its timers, cron rules, dead letters and finished jobs, with their results and the errors of their attempts. Returns their number, counting each copy. Other messages keep their order and offsets. At least one criterion is required (22023).

message_ids also selects redriven copies. "partition" is for a log queue, "key" for a work queue, and the content filters are as in queen.list_jobs. Omit "erased", or in PL/pgSQL pass a variable. An unknown queue raises 42704, unless timers, dead letters or dropped messages have its name.

It also makes dead letters of jobs that have no attempt left. It commits in short steps while the queue stays in use, so call it again if it is interrupted. Waits for open transactions that hold a selected message, have consumed from its partition, or have created a dead letter in the queue; queen.redrive waits for it. It fails in a transaction block (2D000).';
COMMENT ON PROCEDURE queen.maintain() IS
'Deletes what has expired or was dropped, for all tenants, as the background cleanup does. It commits in short steps while the queues stay in use.';
COMMENT ON FUNCTION queen.verify_segments(boolean) IS 'Part of queen.verify(): segments that do not decode, and messages that cannot be printed.';
COMMENT ON FUNCTION queen.verify_mend(text, bigint, bigint) IS 'Part of queen.verify(): one repair.';
COMMENT ON FUNCTION queen.verify_mend_rule(uuid, text, text) IS 'Part of queen.verify(): one repair of a rule of a recurring timer.';
COMMENT ON FUNCTION queen.verify_pages(jsonb) IS
'Returns the pages of the tables and their indexes that cannot be read, up to 100 of each, and the commands that repair them. The rows of such a page are lost.';
COMMENT ON FUNCTION queen.verify(boolean) IS
'Reads all messages of all tenants, and returns a row for each inconsistency, with the object''s internal id. With "repair", it corrects what it can without losing a message. If pages cannot be read, it returns only those.';
COMMENT ON FUNCTION queen.list_rights() IS
'Returns the privilege that each routine needs, apart from access to statistics. "public" needs only USAGE on the schema. To let another role call an "owner" routine, grant it EXECUTE.';
COMMENT ON FUNCTION queen.list_reader_rights(jsonb) IS
'Returns the functions that readers may call.';
COMMENT ON FUNCTION queen.has_right(text, text, jsonb) IS
'Returns whether the current role may call a function, such as run_job, or has a whole privilege, such as "admin" (22023 for other names). The queue need not exist, and null means any. A grant for one consumer group counts for its queue.';
COMMENT ON SCHEMA queen_roles IS
'Internals of queen: one function for each role that is limited to some queues. queen.list_grants() shows what they hold.';
COMMENT ON TYPE queen.queue_grant IS
'A privilege of a role. A null means no restriction. A partial privilege has a row for each function, named in right_of. USAGE on this type marks a role as limited to some queues.';
COMMENT ON TYPE queen.own_statistics IS
'To record that a role reads the statistics of its own tenant only, queen.grant_admin and queen.grant_reader grant it USAGE on this type.';
COMMENT ON TYPE queen.reader IS
'To record that a role is a reader of all queues, queen.grant_reader grants it USAGE on this type.';
COMMENT ON FUNCTION queen.name_rights(text[]) IS
'Returns the rights that some routines amount to, and the routines of later versions that belong to these rights.';
COMMENT ON FUNCTION queen.held_grants(oid) IS
'Returns the rows of queen.list_grants() for one role, or for all if it is null.';
COMMENT ON FUNCTION queen.store_grants(oid, queen.queue_grant[]) IS
'Replaces the list of queues that a limited role may use.';
COMMENT ON FUNCTION queen.lock_grants() IS
'Waits for other transactions that change rights. Fails (40001) if the snapshot of this transaction does not show their changes.';
COMMENT ON FUNCTION queen.adopt_grants() IS
'Begins a change of rights, and ties the grants that version 1.1 has stored to their roles.';
COMMENT ON FUNCTION queen.change_statistics_right(oid, boolean) IS
'Lets an admin or reader read the statistics of its own queues, or revokes that.';
COMMENT ON FUNCTION queen.change_rights(text, text, boolean, text, text, text) IS
'Grants or revokes a right; queen.grant_producer and the others call it.';
COMMENT ON FUNCTION queen.grant_producer(text, text, text) IS
'Lets a role send messages to all queues, to one, or to those whose names begin with queue_prefix. Pass the role''s exact name, without double quotes (42704 if unknown).';
COMMENT ON FUNCTION queen.grant_consumer(text, text, text, text) IS
'Lets a role take and complete messages. The arguments are those of queen.grant_producer, and consumer_group limits the privilege to one group.';
COMMENT ON FUNCTION queen.grant_admin(text, text, text) IS
'Lets a role do everything with the queues of its tenant, except declare handlers.';
COMMENT ON FUNCTION queen.grant_reader(text, text, text) IS
'Lets a role list, search and export messages, jobs, dead letters and timers, and read the options and statistics of their queues.';
COMMENT ON FUNCTION queen.grant_handlers(text, jsonb) IS
'Lets a role declare, run, see and drop its handlers, for the queues that it may consume.';
COMMENT ON FUNCTION queen.grant_backup(text, jsonb) IS
'Lets a role run pg_dump with the queues of this database. It can then read the messages of all tenants from the tables.';
COMMENT ON FUNCTION queen.revoke_producer(text, text, text) IS
'Revokes the producer privilege, even if it came from queen.grant_admin for all queues. To revoke a limited grant, pass the same arguments. Privileges inherited from other roles stay.';
COMMENT ON FUNCTION queen.revoke_consumer(text, text, text, text) IS
'Like queen.revoke_producer, for consumers.';
COMMENT ON FUNCTION queen.revoke_admin(text, text, text) IS
'Revokes the admin, reader, producer and consumer privileges.';
COMMENT ON FUNCTION queen.revoke_reader(text, text, text) IS
'Revokes the reader privilege. The role keeps what it may read as a producer or consumer. Fails for an admin of the same queues (55000).';
COMMENT ON FUNCTION queen.revoke_handlers(text, jsonb) IS
'Revokes the handlers privilege. The role''s handlers stay declared, but are blocked.';
COMMENT ON FUNCTION queen.revoke_backup(text, jsonb) IS
'Revokes what queen.grant_backup has given.';
COMMENT ON FUNCTION queen.list_grants() IS
'Returns the privileges granted directly to each role.';
COMMENT ON FUNCTION queen.update_grants() IS
'Grants the functions that later versions have added to a privilege, to roles that have all the rest of it. ALTER EXTENSION UPDATE does this automatically.';
