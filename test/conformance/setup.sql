-- The database of one subject.
CREATE EXTENSION queen;
SELECT queen.grant_producer('producer'), queen.grant_consumer('consumer'), queen.grant_producer('worker'), queen.grant_consumer('worker');

SELECT queen.create_queue('jobs', 'work'), queen.create_queue('events', 'log');
SELECT queen.subscribe('events', 'billing');
SELECT queen.create_queue('undeclared', 'work');

-- No wait ends by its default timeout, which would make up for a worker that is deaf to SIGTERM while it waits.
DO $$
BEGIN
	EXECUTE replace(pg_get_functiondef('queen.wait_any'::regproc), '00:00:30', '01:00:00');
	ASSERT pg_get_function_arguments('queen.wait_any'::regproc) LIKE '%01:00:00%';
END $$;
