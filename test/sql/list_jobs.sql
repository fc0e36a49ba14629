-- get_job, list_jobs and count_jobs: every state, the reasons to wait, criteria and pages.
\getenv inputdir PG_ABS_SRCDIR
\set topic list_jobs
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\pset format unaligned
\pset tuples_only on
\pset null ''

CREATE FUNCTION job(of_queue text, content text) RETURNS SETOF queen.job LANGUAGE sql AS $$
	SELECT * FROM queen.list_jobs(of_queue, containing => to_jsonb(content))
$$;
-- Run a function of (message_id, receipt) on a new job.
CREATE FUNCTION handle(queue text, content text, verdict text, ttl interval DEFAULT NULL) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	PERFORM queen.enqueue(queue, to_jsonb(content), 'high', ttl, dedup_key => content);
	EXECUTE format('SELECT %s FROM queen.dequeue($1, 1, ''1 h'')', verdict) USING queue;
END
$$;
-- Move the times of a job back.
CREATE FUNCTION grow_old(content text) RETURNS void LANGUAGE sql AS $$
	UPDATE queen.messages SET enqueued_at = enqueued_at - interval '2 h', expires_at = expires_at - interval '2 h',
		visible_at = visible_at - interval '2 h', delivered_at = delivered_at - interval '2 h'
	WHERE message = to_jsonb(content)
$$;
-- The ids of a list, read page by page.
CREATE FUNCTION paged(call text) RETURNS uuid[] LANGUAGE plpgsql SET client_min_messages = warning AS $$
DECLARE
	ids uuid[] = '{}';
	after text;
	j queen.job;
BEGIN
	LOOP
		FOR j IN EXECUTE format('SELECT * FROM queen.list_jobs(%s, after => $1)', call) USING after LOOP
			ids := array_remove(ids || j.message_id, NULL);
			after := j.resume_after;
		END LOOP;
		EXIT WHEN NOT FOUND;
	END LOOP;
	RETURN ids;
END
$$;

-- ---- a job in each state ----
SELECT queen.create_queue('seen', 'work', '{"keep_finished": "1 day", "max_delivery_attempts": 2, "on_expiry": "delete", "message_ttl": "7 days"}');
SELECT handle('seen', 'completed', $$queen.complete(message_id, receipt, '{"sent": true}')$$);
SELECT handle('seen', 'failed', $$queen.fail(message_id, receipt, 'no such customer')$$);
SELECT handle('seen', 'retried', $$queen.retry(message_id, receipt, '3 h', 'timeout')$$, '1 h');
SELECT handle('seen', 'postponed', $$queen.postpone(message_id, receipt, '4 h')$$);
SELECT handle('seen', 'running', 'true');
SELECT handle('seen', 'timed out', 'true');
SELECT handle('seen', 'exhausted', 'true');
SELECT handle('seen', 'being cancelled', 'true');
SELECT handle('seen', 'abandoned', 'true');
SELECT handle('seen', 'overtaken', 'true');
SELECT handle('seen', 'being replaced', 'true');
UPDATE queen.messages SET delivery_attempts = 2 WHERE message = '"exhausted"';
SELECT count(queen.enqueue('seen', '"successor"', 'low', dedup_key => k, on_duplicate => 'replace')) FROM unnest('{overtaken, being replaced}'::text[]) k;
SELECT count(*) FROM (VALUES
	(queen.enqueue('seen', '"first"')), (queen.enqueue('seen', '"keyed"', key => 'acme', headers => '{"queen_max_attempts": 7}')),
	(queen.enqueue('seen', '"too old"', ttl => '1 h')), (queen.enqueue('seen', '"delayed"', 'low', delay => '5 h', key => 'acme')),
	((queen.schedule('seen', 'reminder', '"timer"', delay => '6 h')).message_id)) v;
SELECT verdict FROM queen.declare_cron('seen', 'nightly', '@every 7h', '"cron"');
SELECT queen.cancel('seen', queen.enqueue('seen', '"cancelled"', delay => '1 h')::text);
SELECT queen.cancel_job('seen', message_id) FROM job('seen', 'being cancelled') UNION ALL SELECT queen.cancel_job('seen', message_id) FROM job('seen', 'abandoned');
SELECT count(grow_old(c)) FROM unnest('{timed out, abandoned, exhausted, overtaken, too old}'::text[]) c;

SELECT message, state, priority, key, attempts, max_attempts, wait_reason, last_error, result, timer_key, pid = pg_backend_pid()
FROM queen.list_jobs('seen');
-- Which times each has.
SELECT message, concat_ws(' ', 'wait_until' || left(wait_until::text, 0), 'run_at' || left(run_at::text, 0),
	'started_at' || left(started_at::text, 0), 'visible_until' || left(visible_until::text, 0), 'finished_at' || left(finished_at::text, 0),
	'expires_at' || left(expires_at::text, 0), 'duration' || left(duration::text, 0))
FROM queen.list_jobs('seen');
SELECT duration = finished_at - started_at, jsonb_path_query_array(attempt_history, '$[*].outcome') FROM job('seen', 'completed');
SELECT wait_until = run_at, wait_detail, jsonb_path_query_array(attempt_history, '$[*].error') FROM job('seen', 'retried');
SELECT application_name = current_setting('application_name') FROM job('seen', 'running');
-- get_job returns the same rows, and no row has a receipt.
SELECT count(*), count(*) FILTER (WHERE to_jsonb(l) - '{resume_after, duration}'::text[] = to_jsonb(g) - '{resume_after, duration}'::text[])
FROM queen.list_jobs('seen') l LEFT JOIN queen.get_job('seen', l.message_id) g ON true;
SELECT count(*) FROM queen.list_jobs('seen') l JOIN queen.messages m ON strpos(l::text, m.receipt::text) > 0;
-- The counts and the list of each state agree.
SELECT c.*, (SELECT count(*) FROM queen.list_jobs('seen', c.state)), (SELECT count FROM queen.count_jobs('seen', c.state))
FROM queen.count_jobs('seen') c;
SELECT priority, state, count FROM unnest('{high, medium, low}'::text[]) priority, queen.count_jobs('seen', priority => priority) WHERE count > 0;
SELECT l.message, f.place FROM queen.list_jobs('seen') l, queen.find('seen', l.message_id) f WHERE l.message <@ '["first", "delayed", "cron", "failed", "completed"]';

-- ---- criteria ----
SELECT message FROM queen.list_jobs('seen', 'dead, Completed');
SELECT message FROM queen.list_jobs('seen', key => 'acme');
SELECT message FROM queen.list_jobs('seen', priority => 'low');
SELECT message FROM queen.list_jobs('seen', error => 'customer');
SELECT message FROM queen.list_jobs('seen', headers => '{"queen_cron": {"timer_key": "nightly"}}');
SELECT message FROM queen.list_jobs('seen', matching => '$ starts with $p', vars => '{"p": "c"}');
SELECT message, state FROM queen.list_jobs('seen', dedup_key => 'completed');
SELECT count(*) FROM queen.list_jobs('seen', 'ready', dedup_key => 'completed');
SELECT message FROM queen.list_jobs('seen', 'ready, dead',
	message_ids => ARRAY(SELECT j.message_id FROM unnest('{first, cron, first, failed}'::text[]) c, job('seen', c) j) || gen_random_uuid());
SELECT cardinality(paged($$'seen', dedup_key => 'retried'$$));
SELECT * FROM queen.count_jobs('seen', 'ready,scheduled,dead', key => 'acme');

-- ---- pages: rows with equal times, in every table ----
SELECT queen.create_queue('pages', 'work', '{"keep_finished": "1 day"}');
SELECT count(queen.enqueue('pages', to_jsonb(n), (ARRAY['high', 'low'])[n % 2 + 1], key => CASE WHEN n % 3 = 0 THEN 'k' END)) FROM generate_series(1, 40) n;
SELECT count(queen.complete(message_id, receipt)) FROM queen.dequeue('pages', 6);
SELECT count(queen.fail(message_id, receipt)) FROM queen.dequeue('pages', 6);
SELECT count(*) FROM queen.dequeue('pages', 14, '1 h');
SELECT count(queen.enqueue('pages', to_jsonb(n), deliver_at => now() + interval '1 h' * (n / 45 + 1))) FROM generate_series(41, 48) n;
UPDATE queen.finished_jobs SET finished_at = now() - interval '1 s' * (message::int % 4) WHERE queue_id = (SELECT queue_id FROM queen.queues WHERE name = 'pages');
SELECT criteria, cardinality(whole), paged(criteria || ', max_rows => 1') = whole, paged(criteria || ', max_rows => 3') = whole,
	paged(criteria || ', max_examined => 2') = whole
FROM unnest(ARRAY[$$'pages'$$, $$'pages', order_by => 'oldest'$$, $$'pages', key => 'k'$$, $$'pages', 'running'$$, $$'pages', matching => '$ > 30'$$,
	$$'seen'$$, $$'pages', 'dead', message_ids => paged('''pages''')$$]) criteria, paged(criteria) whole;
SELECT state, array_agg(finished_at ORDER BY ordinality) = array_agg(finished_at ORDER BY finished_at DESC)
FROM queen.list_jobs('pages', 'dead, completed') WITH ORDINALITY GROUP BY 1 ORDER BY 1;
SELECT state, array_agg(finished_at ORDER BY ordinality) = array_agg(finished_at ORDER BY finished_at)
FROM queen.list_jobs('pages', 'dead, completed', order_by => 'oldest') WITH ORDINALITY GROUP BY 1 ORDER BY 1;
SELECT message_id IS NULL, num_nonnulls(queue, state, resume_after) FROM queen.list_jobs('pages', containing => '48', max_examined => 5);

-- An expired job is found however far back it is.
SELECT count(*) FROM queen.enqueue_batch('far back', (SELECT jsonb_agg(n) FROM generate_series(1, 300) n));
SELECT queen.enqueue('far back', '"last"', ttl => '1 h') IS NOT NULL;
SELECT grow_old('last');
SELECT message FROM queen.list_jobs('far back', 'expired');

-- ---- reasons end with their causes ----
SELECT count(queen.enqueue('held jobs', to_jsonb(c), p, key => k))
FROM (VALUES ('taken', 'high', NULL), ('a', 'medium', NULL), ('b', 'medium', NULL), ('c', 'medium', 'k'), ('d', 'low', NULL)) v (c, p, k);
SELECT message FROM queen.dequeue('held jobs', 1, '1 h');
SELECT queen.pause('held jobs');
SELECT DISTINCT wait_reason, wait_detail FROM queen.list_jobs('held jobs', 'ready');
SELECT queen.resume('held jobs');
SELECT message, wait_reason, wait_detail FROM queen.list_jobs('held jobs', 'ready');

-- ---- a queue that exists only as delayed jobs ----
SELECT queen.enqueue('not yet', '1', delay => '1 h') AS later \gset
SELECT state, max_attempts, wait_reason FROM queen.get_job('not yet', :'later');
SELECT count(*) FROM queen.list_jobs('not yet');
SELECT * FROM queen.count_jobs('not yet') WHERE count > 0;

-- ---- nothing of other queues and tenants ----
SELECT count(*) FROM queen.list_jobs('seen') l, queen.get_job('pages', l.message_id);
CREATE TABLE ids AS SELECT message_id FROM queen.list_jobs('seen');
SET queen.tenant = 'ffffffff-ffff-ffff-ffff-ffffffffffff';
SELECT attempt($$SELECT queen.list_jobs('seen')$$);
SELECT queen.create_queue('seen', 'work');
SELECT (SELECT count(*) FROM ids, queen.get_job('seen', ids.message_id)), (SELECT count(*) FROM queen.list_jobs('seen'));
SELECT queen.drop_queue('seen');
RESET queen.tenant;

-- ---- mistakes ----
SELECT queen.create_queue('no jobs');
SELECT attempts(
	$$SELECT queen.get_job('seen', NULL)$$,
	$$SELECT queen.get_job('seen', '00000000-0000-4000-8000-000000000000')$$,
	$$SELECT queen.get_job('unknown', '00000000-0000-7000-8000-000000000000')$$,
	$$SELECT queen.list_jobs('no jobs')$$,
	$$SELECT queen.list_jobs('seen', 'ready, asleep')$$,
	$$SELECT queen.count_jobs('seen', '')$$,
	$$SELECT queen.list_jobs('seen', priority => 'urgent')$$,
	$$SELECT queen.list_jobs('seen', order_by => 'priority')$$,
	$$SELECT queen.list_jobs('seen', message_ids => '{}', dedup_key => 'k')$$,
	$$SELECT queen.list_jobs('seen', max_rows => 0)$$,
	$$SELECT queen.list_jobs('seen', after => 'j:0:0:0:0:0:0:0')$$,
	$$SELECT queen.list_jobs('seen', after => 'j:0:0:0:0:0:0', order_by => 'oldest')$$);
-- Any position is safe to go on from.
SELECT bool_and((SELECT count(*) FROM queen.list_jobs('pages', after => format('j:%s:%s:0:1:%s:%s:%4$s', selection, stretch, a, b))) <= 48)
FROM (SELECT split_part(resume_after, ':', 2) FROM queen.list_jobs('pages', max_rows => 1)) s (selection),
	generate_series(0, 22) stretch, unnest('{-9223372036854775808, 0, 9223372036854775807}'::bigint[]) a, unnest('{-1, 9223372036854775807}'::bigint[]) b;

-- A job at the end of time never expires, and does not keep the others from being listed.
SELECT queen.enqueue('seen', '1', deliver_at => '294276-12-31', ttl => '3650 days') AS last \gset
SELECT state, expires_at, queen.cancel_job(queue, message_id) FROM queen.list_jobs('seen', message_ids => ARRAY[:'last']::uuid[]);

SELECT queen.cancel('not yet', :'later');
SELECT count(queen.drop_queue(q)) FROM unnest('{seen, pages, far back, held, no jobs}'::text[]) q;
