
CREATE PROCEDURE queen.wait_any(queues text[], consumer_groups text[] DEFAULT NULL, timeout interval DEFAULT '30s',
	INOUT ready_queues text[] DEFAULT NULL, INOUT ready_groups text[] DEFAULT NULL)
LANGUAGE C AS 'MODULE_PATHNAME', 'queen_wait_any';

-- as installed: dequeue_any
