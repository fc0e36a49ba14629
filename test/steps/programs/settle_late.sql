-- A worker in plain SQL, for psql. A SQL handler cannot be overtaken, because its call locks the job.
SELECT message_id, receipt, message ->> 0 AS order FROM queen.dequeue('settle_late') \gset
BEGIN;
SELECT book(:'order', 'settle'), call(:'order', 'work');
SELECT queen.complete(:'message_id', :'receipt', '"settled"');
\set answer :SQLSTATE
COMMIT;
SELECT call(:'order', 'outcome', CASE :'answer' WHEN '00000' THEN 'completed' WHEN 'QN001' THEN 'lost' END);
