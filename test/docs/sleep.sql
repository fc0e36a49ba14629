-- Runs the function end_trial of docs/guide/steps.md. It does nothing before its sleep has ended.
\set ON_ERROR_STOP on
DO $$
DECLARE
	id uuid := queen.enqueue('trials', '18');
BEGIN
	PERFORM FROM queen.dequeue('trials') job, end_trial(job);
	ASSERT NOT EXISTS (SELECT FROM order_events WHERE order_id = 18), 'it has not slept';
	PERFORM queen.run_job('trials', id);
	PERFORM queen.complete(job.message_id, job.receipt) FROM queen.dequeue('trials') job, end_trial(job);
	ASSERT EXISTS (SELECT FROM order_events WHERE order_id = 18), 'it has not gone on';
END $$;
