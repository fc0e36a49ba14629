-- Each way in which a needed job can end, as a dependent with on_failure "wait" and one with "run" see it.
\getenv inputdir PG_ABS_SRCDIR
\set topic flow_ends
\set helpers :inputdir /sql/helpers.inc
\ir :helpers
\set helpers :inputdir /sql/flows.inc
\ir :helpers
SET client_min_messages = error;

CREATE TABLE ways (number serial, acts text);
INSERT INTO ways (acts) VALUES ('take complete'), ('take fail'), ('take reject'), ('take hours'), ('roll_back'), ('days'), ('vanish days'),
	('cancel'), ('delayed cancel'), ('take cancel hours'), ('delayed cancel_timer'), ('take replace'), ('purge'), ('delayed purge'), ('drop'), ('erase'),
	('take fail cancel'), ('take fail delete_dead'), ('take fail days'), ('take fail sql_delete'), ('take fail purge'), ('take fail drop'), ('take fail erase'),
	('take fail run take complete'), ('take fail retry_dead take complete');

CREATE FUNCTION statement_of(act text, q text) RETURNS text LANGUAGE sql AS $$
	SELECT format(CASE act
		WHEN 'take' THEN 'SELECT start(%L)'
		WHEN 'complete' THEN 'SELECT complete(%L)'
		WHEN 'fail' THEN 'SELECT fail(%L)'
		WHEN 'reject' THEN 'SELECT queen.retry(id(%1$L), receipt(%1$L))'
		-- without preloading, a rollback is no attempt
		WHEN 'roll_back' THEN CASE WHEN current_setting('shared_preload_libraries') ~ 'queen' THEN 'BEGIN; SELECT start(%L); ROLLBACK' ELSE 'SELECT fail(start(%L))' END
		WHEN 'hours' THEN 'SELECT grow_old(%L, ''2 h'')'
		WHEN 'days' THEN 'SELECT grow_old(%L, ''2 days'')'
		WHEN 'vanish' THEN 'SELECT queen.configure(%L, ''{"on_expiry": "delete"}'')'
		WHEN 'cancel' THEN 'SELECT queen.cancel_job(%1$L, id(%1$L))'
		WHEN 'cancel_timer' THEN 'SELECT attempt(format(''SELECT queen.cancel(%%L, %%L)'', %1$L, id(%1$L)))'
		WHEN 'replace' THEN 'SELECT queen.worker_report(NULL, json_build_array(json_build_object(''id'', id(%1$L), ''lease'', receipt(%1$L),
			''outcome'', ''replace'', ''send'', ''[{"queue": "fe.other", "message": 1}]'')))'
		WHEN 'purge' THEN 'SELECT queen.purge_queue(%L)'
		WHEN 'drop' THEN 'SELECT queen.drop_queue(%L)'
		WHEN 'erase' THEN 'CALL queen.erase(%1$L, message_ids => ARRAY[id(%1$L)])'
		WHEN 'delete_dead' THEN 'SELECT queen.delete_dead(%L, before => ''infinity'')'
		WHEN 'sql_delete' THEN 'DELETE FROM queen.dead_letters WHERE queue = %L'
		WHEN 'run' THEN 'SELECT queen.run_job(%1$L, id(%1$L))'
		WHEN 'retry_dead' THEN 'SELECT queen.retry_dead(%L, before => ''infinity'')' END, q)
$$;

SELECT count(queen.create_queue('fe.' || number, 'work',
	'{"max_delivery_attempts": 1, "message_ttl": "1 day", "on_expiry": "dead", "dead_retention": "1 day"}')) FROM ways;
SELECT count(flow('fe.after', format('{"fe.%1$s": {"queue": "fe.%1$s", "delay": %2$s}, "wait %1$s": {"needs": ["fe.%1$s"]},
	"run %1$s": {"needs": ["fe.%1$s"], "on_failure": "run"}}', number, CASE WHEN acts ~ 'delayed' THEN 3600 ELSE 0 END)::json)) FROM ways;
\set ECHO none
\o /dev/null
SELECT statement_of(act, 'fe.' || number), 'SELECT settle()'
FROM ways, string_to_table(acts, ' ') WITH ORDINALITY a (act, i) ORDER BY number, i \gexec
\o
\set ECHO all
CALL queen.maintain();
CALL queen.maintain();
SELECT start('fe.after') IS NULL;
SELECT acts, state('wait ' || number), CASE WHEN receipt('run ' || number) IS NOT NULL THEN await('run ' || number, 'needs') END FROM ways ORDER BY number;
SELECT * FROM queen.verify() WHERE item = 'flow';

-- nothing is left
SELECT bool_and(queen.drop_queue(name)) FROM queen.queues WHERE name LIKE 'fe.%';
CALL queen.maintain();
CALL queen.maintain();
CALL queen.maintain();
SELECT count(*) FROM (SELECT job_id FROM queen.job_steps UNION ALL SELECT job_id FROM queen.job_links) s JOIN jobs ON id = job_id;
