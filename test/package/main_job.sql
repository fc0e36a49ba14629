-- main_job.sql: what queen is for, in a database that has the extension and nothing else; main_job.out is what it prints.
-- The timer needs shared_preload_libraries = 'queen'.
CREATE TABLE payments (id bigint PRIMARY KEY, amount numeric);
BEGIN;
INSERT INTO payments VALUES (1, 9.50);
SELECT queen.push('payments', '{"id": 1}', partition => 'customer-7') IS NOT NULL AS pushed;
COMMIT;
BEGIN;
SELECT queen.push('payments', '{"id": 2}', partition => 'customer-7') IS NOT NULL AS rolled_back;
ROLLBACK;
SELECT queen.push('payments', '{"remind": 1}', partition => 'customer-8', delay => '1 s') IS NOT NULL AS comes_later;

SELECT partition, message, lease FROM queen.pop('payments', 'billing', max_messages => 10) \gset
\echo :partition :message
SELECT queen.ack(:'lease') AS acknowledged;

-- the timer's
SELECT partition, message, lease FROM queen.pop('payments', 'billing', max_messages => 10, wait => '30 s') \gset
\echo :partition :message
SELECT queen.ack(:'lease') AS acknowledged;

SELECT queen.enqueue('mails', '{"to": "a@example.org"}', 'high') IS NOT NULL AS enqueued;
SELECT message_id, receipt, message FROM queen.dequeue('mails') \gset
\echo :message
SELECT queen.complete(:'message_id', :'receipt') AS acknowledged;

SELECT queen.collect() IS NOT NULL AS collected;
SELECT queue, consumer_group, ready, delivered FROM queen.pg_stat_queen_groups ORDER BY queue;
SELECT count(*) > 0 AS workers_run FROM queen.pg_stat_queen_workers;
SELECT item, state FROM queen.status() WHERE item = 'preload';
