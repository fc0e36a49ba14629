-- The database of one subject, once it has the extension.
SELECT queen.grant_producer('producer'), queen.grant_consumer('consumer'), queen.grant_producer('worker'), queen.grant_consumer('worker');

SELECT queen.create_queue('jobs', 'work'), queen.create_queue('events', 'log');
SELECT queen.subscribe('events', 'billing');
SELECT queen.create_queue('undeclared', 'work');
SELECT queen.declare_queue('idle0', 'work', '{"max_delivery_attempts": 3}');
-- below the default's first delay
SELECT queen.declare_queue('idle1', 'work', '{"retry_delay_max": "1 second"}');
SELECT queen.create_queue('idle2', 'work', '{"retry_delay_max": "1 second"}');
SELECT queen.create_queue('idle4', 'work', '{"max_delivery_attempts": 5, "retry_delay_base": 1, "retry_delay_max": 60}');
