-- Arguments that are no good: each is refused by the call that brings it, with its SQLSTATE, the value, and a hint.
\getenv inputdir PG_ABS_SRCDIR
\set topic bad_arguments
\set helpers :inputdir /sql/helpers.inc
\ir :helpers

SELECT count(queen.push('bad', to_jsonb(i))) FROM generate_series(0, 9) i;
SELECT count(*) FROM take('bad');
SELECT queen.subscribe('bad', 'g');
SELECT queen.create_queue('bad work', 'work');
SELECT count(queen.enqueue('bad work', '1'));
CREATE TABLE held AS SELECT message_id, receipt FROM queen.dequeue('bad work', 1, '1 h');
CREATE FUNCTION job() RETURNS uuid RETURN (SELECT message_id FROM held);
CREATE FUNCTION receipt() RETURNS uuid RETURN (SELECT receipt FROM held);

-- NULL for every argument of every function that has a value for each: 22004, or the argument's default.
CREATE TABLE calls (n int, function text, arguments text[], names text[]);
INSERT INTO calls VALUES
	(1, 'create_queue', ARRAY['''bad''', '''log''', '''{}'''], '{queue,kind,options}'),
	(1, 'declare_queue', ARRAY['''bad''', '''log''', '''{}'''], '{queue,kind,options}'),
	(2, 'configure', ARRAY['''bad''', '''{}'''], '{queue,options}'),
	(3, 'push', ARRAY['''bad''', '''1''', '''p''', '''{}'''], '{queue,message,partition,headers}'),
	(4, 'push_batch', ARRAY['''bad''', '''[1]''', '''p''', '''{}'''], '{queue,messages,partition,headers}'),
	(5, 'push_bytes', ARRAY['''bad''', '''x''', '''p''', '''{}'''], '{queue,payload,partition,headers}'),
	(190, 'push_many', ARRAY['''bad''', '''{1}''', '''{p}''', '''{NULL}''', '''{k}''', '''{NULL}''', '''p'''],
		'{queue,messages,partitions,headers,dedup_keys,payloads,partition}'),
	(6, 'pop', ARRAY['''bad''', '''g''', '1', '''p''', '1', '''1 s''', 'false', '''0'''], '{queue,consumer_group,max_messages,partition,max_partitions,lease_time,auto_ack,wait}'),
	(260, 'pop_many', ARRAY['''bad''', '''g''', '1', '''p''', '1', '''1 s''', 'false', '''0'''], '{queue,consumer_group,max_messages,partition,max_partitions,lease_time,auto_ack,wait}'),
	(7, 'peek', ARRAY['''bad''', '''p''', '0', '1'], '{queue,partition,from_offset,max_messages}'),
	(8, 'ack', ARRAY['lease()', '0'], '{lease,up_to}'),
	(9, 'ack_all', ARRAY['ARRAY[lease()]'], '{leases}'),
	(10, 'nack', ARRAY['lease()', '0', '''0''', '''e''', 'false'], '{lease,msg_offset,delay,error,dead}'),
	(11, 'extend', ARRAY['lease()', '''1 s'''], '{lease,lease_time}'),
	(12, 'release', ARRAY['lease()'], '{lease}'),
	(13, 'subscribe', ARRAY['''bad''', '''g''', '''latest''', '''1 h'''], '{queue,consumer_group,start,expires}'),
	(14, 'unsubscribe', ARRAY['''bad''', '''nobody'''], '{queue,consumer_group}'),
	(15, 'seek', ARRAY['''bad''', '''default''', '0', '''Default'''], '{queue,consumer_group,msg_offset,partition}'),
	(16, 'seek_to_time', ARRAY['''bad''', '''default''', 'now()', '''Default'''], '{queue,consumer_group,at,partition}'),
	(17, 'seek_to_end', ARRAY['''bad''', '''default''', '''Default'''], '{queue,consumer_group,partition}'),
	(18, 'pause', ARRAY['''bad''', '''default'''], '{queue,consumer_group}'),
	(19, 'resume', ARRAY['''bad''', '''default'''], '{queue,consumer_group}'),
	(20, 'list_groups', ARRAY['''bad'''], '{queue}'),
	(21, 'lag', ARRAY['''bad''', '''default'''], '{queue,consumer_group}'),
	(22, 'drop_queue', ARRAY['''bad'''], '{queue}'),
	(23, 'purge_queue', ARRAY['''bad'''], '{queue}'),
	(24, 'change_rights', ARRAY['''pg_monitor''', '''producer''', 'true'], '{role,right_of,give}'),
	(25, 'grant_producer', ARRAY['''pg_monitor'''], '{role}'),
	(26, 'grant_consumer', ARRAY['''pg_monitor'''], '{role}'),
	(27, 'grant_admin', ARRAY['''pg_monitor'''], '{role}'),
	(28, 'revoke_producer', ARRAY['''pg_monitor'''], '{role}'),
	(29, 'revoke_consumer', ARRAY['''pg_monitor'''], '{role}'),
	(30, 'revoke_admin', ARRAY['''pg_monitor'''], '{role}'),
	(34, 'find', ARRAY['''bad''', '''01a22a47-f93b-72a8-9510-e48d22f938ee''', '''p'''], '{queue,message_id,partition}'),
	(35, 'verify', ARRAY['false'], '{repair}'),
	(36, 'verify_segments', ARRAY['false'], '{repair}'),
	(37, 'hotlist_candidates', ARRAY['''bad''', '''default''', '1'], '{queue,consumer_group,k}'),
	(38, 'hotlist_reseed', ARRAY['''bad''', '''default'''], '{queue,consumer_group}'),
	(39, 'schedule', ARRAY['''bad''', '''k''', '''1''', '''2200-01-01''', 'NULL', '''p''', 'NULL', 'NULL', '''{}''', '''keep'''],
		'{queue,timer_key,message,deliver_at,delay,partition,priority,ttl,headers,mode}'),
	(40, 'cancel', ARRAY['''bad''', '''k'''], '{queue,timer_key}'),
	(41, 'cancel_prefix', ARRAY['''bad''', '''k'''], '{queue,prefix}'),
	(42, 'peek_timer', ARRAY['''bad''', '''k'''], '{queue,timer_key}'),
	(43, 'list_timers', ARRAY['''bad''', '''a''', '1'], '{queue,after_key,max_rows}'),
	(44, 'count_timers', ARRAY['''bad''', '''k'''], '{queue,prefix}'),
	(45, 'next_timer', ARRAY['''bad'''], '{queue}'),
	(46, 'fire_timers', ARRAY['1'], '{max_rows}'),
	(47, 'notify_channel', ARRAY['''bad'''], '{queue}'),
	(49, 'unschedule_cron', ARRAY['''bad''', '''k'''], '{queue,timer_key}'),
	(51, 'verify_mend_rule', ARRAY['''00000000-0000-0000-0000-000000000000''', '''bad''', '''k'''], '{tenant,queue,timer_key}'),
	(52, 'enqueue', ARRAY['''bad work''', '''1''', '''high''', '''1 s''', '''{}'''], '{queue,message,priority,ttl,headers}'),
	(53, 'enqueue_batch', ARRAY['''bad work''', '''[1]''', '''low''', '''1 s'''], '{queue,messages,priority,ttl}'),
	(54, 'dequeue', ARRAY['''bad work''', '1', '''1 s''', '''0'''], '{queue,max_messages,visibility,wait}'),
	(155, 'requeue', ARRAY['''01a22a47-f93b-72a8-9510-e48d22f938ee''', '''01a22a47-f93b-42a8-9510-e48d22f938ee'''], '{message_id,receipt}'),
	(156, 'requeue_batch', ARRAY['''{01a22a47-f93b-72a8-9510-e48d22f938ee}''', '''{01a22a47-f93b-42a8-9510-e48d22f938ee}'''], '{message_ids,receipts}'),
	(57, 'change_visibility', ARRAY['''01a22a47-f93b-72a8-9510-e48d22f938ee''', '''01a22a47-f93b-42a8-9510-e48d22f938ee''', '''1 s'''],
		'{message_id,receipt,visibility}'),
	(60, 'rollup_rebuild', ARRAY['''bad work'''], '{queue}'),
	(61, 'rollup_mend', ARRAY['0'], '{log_id}'),
	(62, 'rollup_mend_row', ARRAY['0', '1', '0'], '{log_id,priority,shard}'),
	(63, 'reset_state_stats', ARRAY['''bad work'''], '{queue}'),
	(64, 'stat_storage', ARRAY['''queen.messages''::regclass'], '{relation}'),
	(65, 'extend_all', ARRAY['ARRAY[lease()]', '''1 s'''], '{leases,lease_time}'),
	(66, 'release_all', ARRAY['ARRAY[lease()]'], '{leases}'),
	(67, 'bucket', ARRAY['''bad''', '''p'''], '{queue,partition}'),
	(68, 'skip', ARRAY['''bad''', '''default''', '''Default''', '99'], '{queue,consumer_group,partition,msg_offset}'),
	(69, 'idempotency_key', ARRAY['gen_random_uuid()', '''{}'''], '{message_id,headers}'),
	(200, 'enqueue_bytes', ARRAY['''bad work''', '''x''', '''high''', '''1 h''', '''{}''', '''1 h''', 'NULL', '''k''', '''d''', '''drop''', '2'],
		'{queue,payload,priority,ttl,headers,delay,deliver_at,key,dedup_key,on_duplicate,max_attempts}'),
	(201, 'enqueue_many', ARRAY['''bad work''', '''[{"message": 1}]'''], '{queue,jobs}'),
	(234, 'stat_job_types', ARRAY['''bad work''', '''{}'''], '{queue,options}'),
	(235, 'list_job_causes', ARRAY['''bad work''', '''dead''', '''T''', '1', '''{}'''], '{queue,state,type,max_rows,options}'),
	(236, 'job_type', ARRAY['''1''', '''{}''', '''{}'''], '{message,headers,options}'),
	(237, 'job_arguments', ARRAY['''1''', '''{}'''], '{message,options}'),
	(238, 'error_cause', ARRAY['''e''', '''{}'''], '{error,options}'),
	(239, 'has_right', ARRAY['''admin''', '''bad''', '''{}'''], '{right_of,queue,options}'),
	(250, 'list_reader_rights', ARRAY['''{}'''], '{options}'),
	(251, 'grant_reader', ARRAY['''pg_monitor'''], '{role}'),
	(252, 'revoke_reader', ARRAY['''pg_monitor'''], '{role}'),
	(310, 'declare_handler', ARRAY['''bad''', '''jsonb_typeof(jsonb)''', '''default''', '''{}'''], '{queue,handler,consumer_group,options}'),
	(311, 'drop_handler', ARRAY['''bad''', '''default''', '''{}'''], '{queue,consumer_group,options}'),
	(312, 'stat_handlers', ARRAY['''{}'''], '{options}'),
	(313, 'grant_handlers', ARRAY['''pg_monitor''', '''{}'''], '{role,options}'),
	(314, 'revoke_handlers', ARRAY['''pg_monitor''', '''{}'''], '{role,options}'),
	(315, 'grant_backup', ARRAY['''pg_monitor''', '''{}'''], '{role,options}'),
	(316, 'revoke_backup', ARRAY['''pg_monitor''', '''{}'''], '{role,options}'),
	(317, 'verify_pages', ARRAY['''{}'''], '{options}'),
	(240, 'enqueue_array', ARRAY['''bad work''', '''{1}''', '''{k}''', '''{"{}"}''', '''{d}''', 'NULL', '''k''', '''high''', '''1 h''', '''1 h''', 'NULL', '''drop''', '2'],
		'{queue,messages,keys,headers,dedup_keys,payloads,key,priority,ttl,delay,deliver_at,on_duplicate,max_attempts}'),
	(202, 'schedule_bytes', ARRAY['''bad work''', '''k''', '''x''', '''2200-01-01''', 'NULL', '''Default''', '''low''', '''1 h''', '''{}''', '''keep''', '''k'''],
		'{queue,timer_key,payload,deliver_at,delay,partition,priority,ttl,headers,mode,key}'),
	(203, 'declare_cron', ARRAY['''bad work''', '''k''', '''@hourly''', '''1''', '''UTC''', '''skip''', '''Default''', '''{}''', '''k''', '''{}'''],
		'{queue,timer_key,cron,message,timezone,misfire,partition,headers,key,options}'),
	(204, 'list_cron_rules', ARRAY['''bad work''', '''a''', '1'], '{queue,after_key,max_rows}'),
	(205, 'complete', ARRAY['job()', 'receipt()', '''1'''], '{message_id,receipt,result}'),
	(206, 'complete_batch', ARRAY['ARRAY[job()]', 'ARRAY[receipt()]', '''{1}'''], '{message_ids,receipts,results}'),
	(207, 'retry', ARRAY['job()', 'receipt()', '''1 s''', '''e'''], '{message_id,receipt,delay,error}'),
	(208, 'postpone', ARRAY['job()', 'receipt()', '''1 s'''], '{message_id,receipt,delay}'),
	(209, 'fail', ARRAY['job()', 'receipt()', '''e'''], '{message_id,receipt,error}'),
	(210, 'dequeue_any', ARRAY['''{bad work}''', '1', '''1 s''', '''0''', 'true', 'ARRAY[job()]', 'ARRAY[receipt()]', '''{1}'''],
		'{queues,max_messages,visibility,wait,in_order,message_ids,receipts,results}'),
	(250, 'dequeue_many', ARRAY['''bad work''', '1', '''1 s''', '''0''', 'ARRAY[job()]', 'ARRAY[receipt()]', '''{1}'''],
		'{queue,max_messages,visibility,wait,message_ids,receipts,results}'),
	(211, 'get_job', ARRAY['''bad work''', 'job()'], '{queue,message_id}'),
	(212, 'list_jobs', ARRAY['''bad work''', '''ready''', '''k''', '''{"a": 1}''', '''{"h": 1}''', '''$.a == 1''', '''{}''', '''e''', '''low''', 'NULL', 'NULL', '''oldest''', 'NULL', '1', '1'],
		'{queue,state,key,containing,headers,matching,vars,error,priority,message_ids,dedup_key,order_by,after,max_rows,max_examined}'),
	(213, 'count_jobs', ARRAY['''bad work''', '''ready''', '''k''', '''{"a": 1}''', '''{"h": 1}''', '''$.a == 1''', '''{}''', '''e''', '''low'''],
		'{queue,state,key,containing,headers,matching,vars,error,priority}'),
	(214, 'cancel_job', ARRAY['''bad work''', 'job()', 'true'], '{queue,message_id,force}'),
	(215, 'cancel_jobs', ARRAY['''bad work''', '''ready''', '''k''', '''{"a": 1}''', '''{"h": 1}''', '''$.a == 1''', '''{}''', '''e''', '''low''', 'true'],
		'{queue,state,key,containing,headers,matching,vars,error,priority,force}'),
	(216, 'run_job', ARRAY['''bad work''', 'job()', '''1 s''', '''1''', 'NULL', '''{}''', '''low'''],
		'{queue,message_id,delay,message,payload,headers,priority}'),
	(217, 'configure_key', ARRAY['''bad work''', '''k''', '''{"rate_limit_per_key": null}'''], '{queue,key,options}'),
	(218, 'list_key_limits', ARRAY['''bad work''', '''k''', 'NULL', '1'], '{queue,key,after,max_rows}'),
	(219, 'describe_queues', ARRAY['''bad work'''], '{queue}'),
	(300, 'list_options', ARRAY['''bad work''', 'NULL', '''{}'''], '{queue,consumer_group,options}'),
	(301, 'worker_declare', ARRAY['gen_random_uuid()', '''{}''', '''{}'''], '{worker,declaration,options}'),
	(302, 'worker_report', ARRAY['gen_random_uuid()', '''[]''', '''{}'''], '{worker,reports,options}'),
	(303, 'worker_take', ARRAY['gen_random_uuid()', '''{bad work}''', '''{NULL}''', '1', '''[]''', '''{}'''], '{worker,queues,consumer_groups,slots,reports,options}'),
	(320, 'enqueue_flow', ARRAY['''[]''', '''{}'''], '{jobs,options}'),
	(321, 'enqueue_children', ARRAY['job()', 'receipt()', '''s''', '''[]''', '''{}'''], '{message_id,receipt,step,jobs,options}'),
	(322, 'save_step', ARRAY['job()', 'receipt()', '''s''', '''1''', '''{}'''], '{message_id,receipt,step,result,options}'),
	(322, 'begin_step', ARRAY['job()', 'receipt()', '''s''', '''{}'''], '{message_id,receipt,step,options}'),
	(322, 'had_passed', ARRAY['job()', 'receipt()', '''s''', '''{}'''], '{message_id,receipt,name,options}'),
	(323, 'await_step', ARRAY['job()', 'receipt()', '''s''', '''1 h''', '''{}'''], '{message_id,receipt,step,timeout,options}'),
	(324, 'signal_job', ARRAY['''bad work''', 'job()', '''s''', '''1''', '''{}'''], '{queue,message_id,step,result,options}'),
	(325, 'list_steps', ARRAY['''bad work''', 'job()', '''{}'''], '{queue,message_id,options}'),
	(326, 'load_steps', ARRAY['job()', 'receipt()', '''{}'''], '{message_id,receipt,options}'),
	(327, 'step_key', ARRAY['job()', '''s''', '''{}'''], '{idempotency_key,step,options}'),
	(328, 'signal_by_key', ARRAY['''bad work''', '''k''', '''s''', '''1''', '''{}'''], '{queue,dedup_key,step,result,options}'),
	(329, 'forget_failure', ARRAY['''bad work''', 'job()', '''s''', '''{}'''], '{queue,message_id,step,options}'),
	(330, 'retry_blocked', ARRAY['''bad''', '''default''', '''{}'''], '{queue,consumer_group,options}'),
	(331, 'deleted_until', ARRAY['''bad''', '''Default''', '''{}'''], '{queue,partition,options}'),
	(332, 'drop_capture', ARRAY['''calls''', '''bad''', '''{}'''], '{source,queue,options}'),
	(333, 'list_captures', ARRAY['''{}'''], '{options}'),
	(334, 'declare_capture', ARRAY['''calls''', '''bad''', '''{}'''], '{source,queue,options}'),
	(335, 'write_results', ARRAY['''[]''', '''{}'''], '{writes,options}'),
	(336, 'list_cron_runs', ARRAY['''bad''', '''k''', '1', '''{}'''], '{queue,timer_key,max_rows,options}'),
	(337, 'pause_cron', ARRAY['''bad''', '''k''', '''{}'''], '{queue,timer_key,options}'),
	(338, 'resume_cron', ARRAY['''bad''', '''k''', '''{}'''], '{queue,timer_key,options}'),
	(339, 'dismiss_problem', ARRAY['''bad''', '''paused''', '''default''', '''s''', '''{}'''], '{queue,code,consumer_group,subject,options}'),
	(340, 'stat_problems', ARRAY['''bad''', '1', '''00000000-0000-0000-0000-000000000000''', '''{}'''], '{queue,max_rows,tenant,options}'),
	(341, 'stat_history', ARRAY['''bad work''', 'NULL', '''t''', '''1 h''', 'now()', 'NULL', '''{}'''], '{queue,consumer_group,type,period,until,tenant,options}'),
	(342, 'demand', ARRAY['''bad''', '''default''', '''{}'''], '{queue,consumer_group,options}'),
	(343, 'stat_demand', ARRAY['''{}'''], '{options}'),
	(344, 'rebuild', ARRAY['''bad''', '''default''', '''{}'''], '{queue,consumer_group,options}'),
	(350, 'check_lease', ARRAY['job()', 'receipt()', '''{"server_run": "0"}''', '''{}'''], '{message_id,lease,committed,options}'),
	(220, 'list_dead_causes', ARRAY['''bad work''', '''e''', '''e''', 'NULL', 'NULL', '''k''', '''{"a": 1}''', '''{"h": 1}''', '''$.a == 1''', '''{}''', '''2020-01-01''', 'now()', 'NULL', '1', '1'],
		'{queue,cause,error,consumer_group,partition,key,containing,headers,matching,vars,since,before,after,max_rows,max_examined}'),
	(221, 'search_dead', ARRAY['''bad work''', '''e''', '''e''', 'NULL', 'NULL', '''k''', '''{"a": 1}''', '''{"h": 1}''', '''$.a == 1''', '''{}''', '''2020-01-01''', 'now()', 'NULL', '1', '1'],
		'{queue,cause,error,consumer_group,partition,key,containing,headers,matching,vars,since,before,after,max_rows,max_examined}'),
	(222, 'retry_dead', ARRAY['''bad work''', '''e''', '''e''', 'NULL', 'NULL', '''k''', '''{"a": 1}''', '''{"h": 1}''', '''$.a == 1''', '''{}''', '''2020-01-01''', 'now()', '1', 'true', '''1 s'''],
		'{queue,cause,error,consumer_group,partition,key,containing,headers,matching,vars,since,before,max_rows,to_group_only,delay}'),
	(223, 'delete_dead', ARRAY['''bad work''', '''e''', '''e''', 'NULL', 'NULL', '''k''', '''{"a": 1}''', '''{"h": 1}''', '''$.a == 1''', '''{}''', '''2020-01-01''', 'now()', '1'],
		'{queue,cause,error,consumer_group,partition,key,containing,headers,matching,vars,since,before,max_rows}'),
	(224, 'list_messages', ARRAY['''bad''', '1', '''Default''', '''2020-01-01''', 'now()', 'ARRAY[job()]', '''{"a": 1}''', '''{"h": 1}''', '''$.a == 1''', '''{}''', '''oldest''', 'NULL', '1'],
		'{queue,max_rows,partition,since,until,message_ids,containing,headers,matching,vars,order_by,after,max_examined}'),
	(225, 'follow', ARRAY['''bad''', '''Default''', '''{"a": 1}''', '''{"h": 1}''', '''$.a == 1''', '''{}''', '''now''', '1', '1'],
		'{queue,partition,containing,headers,matching,vars,after,max_rows,max_examined}'),
	(226, 'list_partitions', ARRAY['''bad''', '1', '''D''', '''default''', 'NULL'],
		'{queue,max_rows,prefix,consumer_group,after}'),
	(227, 'throughput', ARRAY['''bad''', '''default''', '''1 h''', '''1 min''', 'now()', '''00000000-0000-0000-0000-000000000000'''],
		'{queue,consumer_group,period,step,until,tenant}'),
	(228, 'list_problems', ARRAY['''bad''', '1', '''00000000-0000-0000-0000-000000000000'''], '{queue,max_rows,tenant}'),
	(229, 'list_queue_stats', ARRAY['NULL', '''a''', '''age''', 'false', 'NULL', '1'], '{queue,search,order_by,unattended,after,max_rows}'),
	(230, 'list_blocked', ARRAY['''bad''', '1'], '{queue,max_rows}'),
	(231, 'list_limit_stats', ARRAY['''bad''', '1'], '{queue,max_rows}'),
	(232, 'stat_consumers', ARRAY['''bad'''], '{queue}'),
	(233, 'stat_group_states', ARRAY['''bad'''], '{queue}'),
	(240, 'export_queue', ARRAY['''bad'''], '{queue}'),
	(241, 'import_queue', ARRAY['''bad''', '''''', 'false', 'false'], '{queue,lines,append,new_ids}');
SET client_min_messages = error;
CREATE TABLE functions AS SELECT oid, proname, pronamespace, prokind, pronargs, proargnames, proargtypes FROM pg_proc
WHERE pronamespace IN ('queen'::regnamespace, 'queen_internal'::regnamespace);
-- No function is forgotten here.
SELECT oid::regprocedure FROM functions WHERE proargnames IS NOT NULL AND pronargs > 0 AND prokind = 'f'
	AND proname NOT IN (SELECT function FROM calls) AND proname NOT IN ('optional', 'event_row', 'name_rights', 'held_grants', 'store_grants', 'change_statistics_right');
CREATE FUNCTION qualified(function text) RETURNS text LANGUAGE sql AS $$
	SELECT DISTINCT format('%s.%s', pronamespace::regnamespace, proname) FROM functions WHERE proname = function
$$;
CREATE FUNCTION with_null(call calls, at int) RETURNS text LANGUAGE sql AS $$
	SELECT format('SELECT %s(%s)', qualified((call).function), string_agg(CASE WHEN i = at THEN 'NULL' ELSE a END, ', ' ORDER BY i))
	FROM unnest((call).arguments) WITH ORDINALITY u(a, i)
$$;
CREATE FUNCTION rolled_back(statement text) RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE
	answer text;
BEGIN
	-- an answer "ok" is taken back, so that each call meets the same state
	BEGIN
		SELECT string_agg(a, '') INTO answer FROM attempt(statement) a;
		RAISE EXCEPTION 'take back';
	EXCEPTION WHEN raise_exception THEN
		RETURN NEXT answer;
	END;
END
$$;
SELECT function, names[i] AS is_null, rolled_back(with_null(c, i)) AS answer FROM calls c, generate_subscripts(arguments, 1) i ORDER BY n, i, function;
SELECT function, rolled_back(format('SELECT %s(%s)', qualified(function), array_to_string(array_fill('NULL'::text, ARRAY[cardinality(arguments)]), ', '))) AS all_null FROM calls ORDER BY n, function;
SELECT attempts(
	'SELECT queen.ack_all(ARRAY[NULL]::uuid[])',
	'SELECT queen.ack_all(ARRAY[lease(), NULL])',
	$$SELECT queen.complete_batch(ARRAY[job(), NULL], ARRAY[receipt(), receipt()])$$,
	$$SELECT queen.complete_batch(ARRAY[job()], '{NULL}')$$,
	$$SELECT queen.complete_batch(ARRAY[job()], ARRAY[receipt()], '{1, 2}')$$,
	$$SELECT queen.dequeue_any('{bad work, NULL}')$$,
	$$SELECT queen.list_jobs('bad work', message_ids => '{NULL}')$$,
	$$SELECT queen.list_messages('bad', message_ids => '{NULL}')$$);
CALL queen.wait_any(NULL);
CALL queen.wait_any('{bad, NULL}');
CALL queen.wait_any('{bad}', '{a, b}');
CALL queen.wait_any('{bad}', timeout => '-1 s');

-- Each argument in turn gets the extreme and malformed values of its type. The call may succeed, or refuse the value; this shows all else.
CREATE TABLE extremes (type regtype, literals text[]);
INSERT INTO extremes VALUES
	('text', ARRAY['', E'\t', repeat('x', 100000), '-1', '9223372036854775807:9223372036854775807']),
	('integer', '{0, -2147483648, 2147483647}'),
	('interval', '{-178000000 years, 178000000 years, -1 us}'),
	('timestamptz', '{-infinity, infinity, 4713-01-01 BC, 294276-01-01}'),
	('jsonb', ARRAY['null', '1', '""', '[]', '[[]]', '[null]', '{"": null}']),
	('jsonpath', '{strict $.a.b, $missing, 1 / 0}'),
	('uuid', '{00000000-0000-0000-0000-000000000000, ffffffff-ffff-ffff-ffff-ffffffffffff}'),
	('bytea', '{""}'),
	('text[]', ARRAY['{}', '{""}', '{{a}, {b}}']),
	('uuid[]', ARRAY['{}', format('{{%1$s}, {%1$s}}', job())]),
	('jsonb[]', ARRAY['{}', '{{1}, {2}}', '{NULL}']);
SELECT c.function, c.names[i], left(literal, 30), answer
FROM (SELECT c.*, i, literal FROM calls c JOIN functions p ON p.proname = c.function,
		generate_subscripts(c.arguments, 1) i, extremes e, unnest(e.literals) literal WHERE c.n >= 200 AND e.type = p.proargtypes[i - 1] OFFSET 0) c,
	rolled_back(format('SELECT %s(%s)', qualified(c.function), array_to_string(c.arguments[:i - 1] || quote_literal(literal) || c.arguments[i + 1:], ', '))) answer
WHERE answer !~ '^(ok|22|42622|42704|42809|54000|QN001)' ORDER BY c.n, i, literal, function;
RESET client_min_messages;

-- Roles: the name as it is, of a role that is there.
SELECT attempts(
	$$SELECT queen.grant_producer('')$$,
	$$SELECT queen.grant_producer('public')$$,
	$$SELECT queen.grant_admin('PUBLIC')$$,
	$$SELECT queen.grant_consumer('none')$$,
	$$SELECT queen.grant_admin('current_user')$$,
	$$SELECT queen.grant_producer('"pg_monitor"')$$,
	$$SELECT queen.grant_producer('pg_monitor, PUBLIC')$$,
	$$SELECT queen.grant_producer('pg_monitor WITH GRANT OPTION')$$,
	$$SELECT queen.revoke_producer(repeat('x', 100))$$,
	$$SELECT queen_internal.change_rights('pg_monitor', 'owner', true)$$);

-- Names: empty, too long, with control characters, for each kind of name.
CREATE FUNCTION named(what text, name text) RETURNS text LANGUAGE sql AS $$
	SELECT CASE what
		WHEN 'queue' THEN format('SELECT queen.push(%L, ''1'')', name)
		WHEN 'partition' THEN format('SELECT queen.push(''bad'', ''1'', %L)', name)
		WHEN 'consumer_group' THEN format('SELECT queen.pop(''bad'', %L)', name)
		WHEN 'partition of pop' THEN format('SELECT queen.pop(''bad'', partition => %L)', name)
		WHEN 'partition of peek' THEN format('SELECT queen.peek(''bad'', %L)', name)
		WHEN 'queue of create_queue' THEN format('SELECT queen.create_queue(%L)', name)
		WHEN 'queue of configure' THEN format('SELECT queen.configure(%L, ''{}'')', name)
		WHEN 'queue of pop' THEN format('SELECT queen.pop(%L)', name)
		WHEN 'queue of peek' THEN format('SELECT queen.peek(%L)', name)
		WHEN 'queue of push_batch' THEN format('SELECT queen.push_batch(%L, ''[]'')', name)
		WHEN 'queue of push_bytes' THEN format('SELECT queen.push_bytes(%L, '''')', name)
		WHEN 'queue of subscribe' THEN format('SELECT queen.subscribe(%L, ''g'')', name)
		WHEN 'group of subscribe' THEN format('SELECT queen.subscribe(''bad'', %L)', name)
		WHEN 'queue of unsubscribe' THEN format('SELECT queen.unsubscribe(%L, ''g'')', name)
		WHEN 'group of unsubscribe' THEN format('SELECT queen.unsubscribe(''bad'', %L)', name)
		WHEN 'queue of seek' THEN format('SELECT queen.seek(%L, ''default'', 0)', name)
		WHEN 'group of seek' THEN format('SELECT queen.seek(''bad'', %L, 0)', name)
		WHEN 'partition of seek' THEN format('SELECT queen.seek(''bad'', ''default'', 0, %L)', name)
		WHEN 'partition of seek_to_time' THEN format('SELECT queen.seek_to_time(''bad'', ''default'', ''now'', %L)', name)
		WHEN 'partition of seek_to_end' THEN format('SELECT queen.seek_to_end(''bad'', ''default'', %L)', name)
		WHEN 'queue of pause' THEN format('SELECT queen.pause(%L)', name)
		WHEN 'group of pause' THEN format('SELECT queen.pause(''bad'', %L)', name)
		WHEN 'group of resume' THEN format('SELECT queen.resume(''bad'', %L)', name)
		WHEN 'queue of list_groups' THEN format('SELECT queen.list_groups(%L)', name)
		WHEN 'queue of lag' THEN format('SELECT queen.lag(%L, ''default'')', name)
		WHEN 'group of lag' THEN format('SELECT queen.lag(''bad'', %L)', name)
		WHEN 'queue of search_dead' THEN format('SELECT queen.search_dead(%L)', name)
		WHEN 'group of search_dead' THEN format('SELECT queen.search_dead(''bad'', consumer_group => %L)', name)
		WHEN 'queue of delete_dead' THEN format('SELECT queen.delete_dead(%L, before => ''infinity'')', name)
		WHEN 'group of delete_dead' THEN format('SELECT queen.delete_dead(''bad'', consumer_group => %L)', name)
		WHEN 'queue of retry_dead' THEN format('SELECT queen.retry_dead(%L, before => ''infinity'')', name)
		WHEN 'group of retry_dead' THEN format('SELECT queen.retry_dead(''bad'', consumer_group => %L)', name)
		WHEN 'queue of find' THEN format('SELECT queen.find(%L, ''01a22a47-f93b-72a8-9510-e48d22f938ee'')', name)
		WHEN 'partition of find' THEN format('SELECT queen.find(''bad'', ''01a22a47-f93b-72a8-9510-e48d22f938ee'', %L)', name)
	END
$$;
CREATE TABLE whats AS SELECT * FROM unnest(ARRAY['queue', 'partition', 'consumer_group', 'partition of pop', 'partition of peek', 'queue of create_queue', 'queue of configure',
	'queue of pop', 'queue of peek', 'queue of push_batch', 'queue of push_bytes', 'queue of subscribe', 'group of subscribe', 'queue of unsubscribe',
	'group of unsubscribe', 'queue of seek', 'group of seek', 'partition of seek', 'partition of seek_to_time', 'partition of seek_to_end', 'queue of pause',
	'group of pause', 'group of resume', 'queue of list_groups', 'queue of lag', 'group of lag', 'queue of search_dead', 'group of search_dead',
	'queue of delete_dead', 'group of delete_dead', 'queue of retry_dead', 'group of retry_dead', 'queue of find', 'partition of find']) WITH ORDINALITY u(what, n);
SELECT what, attempt(named(what, '')) AS answer FROM whats ORDER BY n;
SELECT what, attempt(named(what, repeat('x', 256))) AS answer FROM whats ORDER BY n;
SELECT what, attempt(named(what, E'tab\there')) AS answer FROM whats ORDER BY n;
-- Each control character; the limit is one of bytes; what is shown of a long name is cut at a character.
SELECT attempts(
	$$SELECT queen.push(E'\x01', '1')$$,
	$$SELECT queen.push(E'a\nb', '1')$$,
	$$SELECT queen.push(E'a\r', '1')$$,
	$$SELECT queen.push(E'\x1f', '1')$$,
	$$SELECT queen.push(E'a\x7f', '1')$$,
	$$SELECT queen.push(repeat('é', 128), '1')$$,
	$$SELECT queen.push('x' || repeat('é', 200), '1')$$,
	$$SELECT queen.push(repeat('x', 1000000), '1')$$,
	$$SELECT queen.push(repeat('x', 100) || E'\n', '1')$$);
SELECT count(*) FILTER (WHERE answer LIKE '22023: queue "%\\x__" contains a control character%') AS refused, count(*)
FROM generate_series(1, 31) i, LATERAL (SELECT string_agg(a, ' ') AS answer FROM attempt(format('SELECT queen.push(%L, ''1'')', chr(i))) a) s;

-- Counts.
SELECT attempts(
	$$SELECT queen.pop('bad', max_messages => 0)$$,
	$$SELECT queen.pop('bad', max_messages => -1)$$,
	$$SELECT queen.pop('bad', max_messages => -2147483648)$$,
	$$SELECT queen.pop('bad', max_messages => 100001)$$,
	$$SELECT queen.pop('bad', max_messages => 2147483647)$$,
	$$SELECT queen.pop('bad', max_partitions => 0)$$,
	$$SELECT queen.pop('bad', max_partitions => -1)$$,
	$$SELECT queen.pop('bad', max_partitions => 1001)$$,
	$$SELECT queen.peek('bad', max_messages => 0)$$,
	$$SELECT queen.peek('bad', max_messages => 100001)$$,
	$$SELECT queen.peek('bad', from_offset => -1)$$,
	$$SELECT queen.peek('bad', from_offset => -9223372036854775808)$$,
	$$SELECT queen.search_dead('bad', max_rows => 0)$$,
	$$SELECT queen.search_dead('bad', max_rows => 100001)$$,
	$$SELECT queen.retry_dead('bad', before => 'infinity', max_rows => 0)$$,
	$$SELECT queen.retry_dead('bad', before => 'infinity', max_rows => -1)$$,
	$$SELECT queen.seek('bad', 'default', -1)$$,
	$$SELECT queen.seek('bad', 'default', -9223372036854775808)$$);

-- Where a subscription starts.
SELECT attempts(
	$$SELECT queen.subscribe('bad', 'start', '')$$,
	$$SELECT queen.subscribe('bad', 'start', 'Latest')$$,
	$$SELECT queen.subscribe('bad', 'start', ' earliest')$$,
	$$SELECT queen.subscribe('bad', 'start', 'soon')$$,
	$$SELECT queen.subscribe('bad', 'start', '2020-01-01; SELECT 1')$$,
	$$SELECT queen.subscribe('bad', 'start', '2020-13-01 UTC')$$,
	$$SELECT queen.subscribe('bad', 'start', '294275-01-01 UTC')$$,
	$$SELECT queen.subscribe('bad', 'start', 'tomorrow')$$,
	$$SELECT queen.subscribe('bad', 'start', 'infinity')$$,
	$$SELECT queen.subscribe('bad', 'start', expires => '59 s')$$,
	$$SELECT queen.subscribe('bad', 'start', expires => '11 years')$$);
SELECT consumer_group FROM queen.list_groups('bad');

-- What is not there.
SELECT attempts(
	$$SELECT queen.unsubscribe('bad unknown', 'default')$$,
	$$SELECT queen.seek('bad unknown', 'default', 0)$$,
	$$SELECT queen.seek('bad', 'unknown', 0)$$,
	$$SELECT queen.seek('bad', 'default', 0, 'unknown')$$,
	$$SELECT queen.seek_to_time('bad', 'unknown', 'now')$$,
	$$SELECT queen.seek_to_time('bad', 'default', 'now', 'unknown')$$,
	$$SELECT queen.seek_to_end('bad unknown', 'default')$$,
	$$SELECT queen.seek_to_end('bad', 'default', 'unknown')$$,
	$$SELECT queen.pause('bad unknown')$$,
	$$SELECT queen.pause('bad unknown', 'default')$$,
	$$SELECT queen.pause('bad', 'unknown')$$,
	$$SELECT queen.resume('bad unknown')$$,
	$$SELECT queen.resume('bad', 'unknown')$$,
	$$SELECT queen.list_groups('bad unknown')$$,
	$$SELECT queen.lag('bad unknown', 'default')$$,
	$$SELECT queen.lag('bad', 'unknown')$$,
	$$SELECT queen.search_dead('bad unknown')$$,
	$$SELECT queen.delete_dead('bad unknown', before => 'infinity')$$,
	$$SELECT queen.retry_dead('bad unknown', before => 'infinity')$$,
	$$SELECT queen.find('bad unknown', '01a22a47-f93b-72a8-9510-e48d22f938ee')$$);
SELECT queen.unsubscribe('bad', 'unknown');

-- Intervals.
SELECT attempts(
	$$SELECT queen.pop('bad', lease_time => '0')$$,
	$$SELECT queen.pop('bad', lease_time => '-1 s')$$,
	$$SELECT queen.pop('bad', lease_time => '999999 microseconds')$$,
	$$SELECT queen.pop('bad', lease_time => '12 hours 1 microsecond')$$,
	$$SELECT queen.pop('bad', lease_time => '1 month -30 days')$$,
	$$SELECT queen.pop('bad', lease_time => '178000000 years')$$,
	$$SELECT queen.pop('bad', lease_time => '-178000000 years')$$,
	$$SELECT queen.pop('bad', lease_time => '2147483647 days')$$,
	$$SELECT queen.pop('bad', lease_time => '1 s', auto_ack => true)$$,
	$$SELECT queen.pop('bad', wait => '-1 s')$$,
	$$SELECT queen.pop('bad', wait => '1 day 1 us')$$,
	$$SELECT queen.pop('bad', wait => '1 month')$$,
	$$SELECT queen.extend(lease(), '0')$$,
	$$SELECT queen.extend(lease(), '-1 hour')$$,
	$$SELECT queen.extend(lease(), '13 hours')$$,
	$$SELECT queen.extend(lease(), '178000000 years')$$,
	$$SELECT queen.nack(lease(), delay => '-1 s')$$,
	$$SELECT queen.nack(lease(), delay => '366 days')$$,
	$$SELECT queen.nack(lease(), delay => '-178000000 years')$$);
-- Infinite ones are refused too, by PostgreSQL where it does not have them.
SELECT bool_and(a ~ '^(22007|22023): ') AS refused FROM unnest(ARRAY['infinity', '-infinity']) i,
	unnest(ARRAY['SELECT queen.pop(''bad'', lease_time => %L)', 'SELECT queen.pop(''bad'', wait => %L)', 'SELECT queen.extend(lease(), %L)', 'SELECT queen.nack(lease(), delay => %L)',
		'SELECT queen.configure(''bad'', jsonb_build_object(''lease_time'', %L))']) call,
	LATERAL (SELECT a FROM attempt(format(call, i)) a LIMIT 1) s;
-- An interval of months and days that add up is as good as one of hours.
SELECT queen.subscribe('bad', 'lease time');
SELECT count(*) FROM queen.pop('bad', 'lease time', lease_time => '1 month -30 days 1 hour');

-- Headers and batches of the wrong shape.
SELECT attempts(
	$$SELECT queen.push('bad', '1', headers => '"text"')$$,
	$$SELECT queen.push('bad', '1', headers => '1')$$,
	$$SELECT queen.push('bad', '1', headers => 'null')$$,
	$$SELECT queen.push('bad', '1', headers => '[]')$$,
	$$SELECT queen.push('bad', '1', headers => '[{"h": 1}]')$$,
	$$SELECT queen.push_bytes('bad', '1', headers => '[]')$$,
	$$SELECT queen.push('bad', 'no json')$$,
	$$SELECT queen.push_batch('bad', '{}')$$,
	$$SELECT queen.push_batch('bad', '{"0": 1}')$$,
	$$SELECT queen.push_batch('bad', '1')$$,
	$$SELECT queen.push_batch('bad', '"[]"')$$,
	$$SELECT queen.push_batch('bad', 'null')$$,
	$$SELECT queen.push_batch('bad', '[1]', headers => 'null')$$,
	$$SELECT queen.push_batch('bad', '[1]', headers => '"h"')$$,
	$$SELECT queen.push_batch('bad', '[1]', headers => '[]')$$,
	$$SELECT queen.push_batch('bad', '[1]', headers => '[null, null]')$$,
	$$SELECT queen.push_batch('bad', '[1, 2, 3]', headers => '[{}, [], {}]')$$,
	$$SELECT queen.push_batch('bad', '[1, 2, 3]', headers => '[{}, null, "h"]')$$,
	$$SELECT queen.push_batch('bad', '[]', headers => '[{}]')$$);

-- Times of a message that comes later; test timers has the rest.
SELECT attempts(
	$$SELECT queen.push('bad', '1', delay => '1 s', deliver_at => now())$$,
	$$SELECT queen.push('bad', '1', delay => '1 s', dedup_key => 'k')$$,
	$$SELECT queen.push('bad', '1', deliver_at => 'infinity')$$,
	$$SELECT queen.push('bad', '1', deliver_at => '-infinity')$$,
	$$SELECT queen.push_bytes('bad', '1', deliver_at => 'infinity')$$);

-- What this version does not have.
SELECT attempts(
	$$SELECT queen.create_queue('bad', 'work')$$);

-- Nothing of all that left anything, and the lease still holds.
SELECT stored('bad');
SELECT queue, partition_count(queue) AS partitions FROM queen.describe_queues() WHERE queue LIKE 'bad%';
SELECT queen.ack(lease());
SELECT queen.complete(job(), receipt());
