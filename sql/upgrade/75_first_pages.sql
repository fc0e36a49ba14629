-- A drop, a purge and the clean-up write here, and are needed most when the disk is full: each table has a page from the start, and keeps it.
-- The rows are rolled back, because a subscriber without queen could not apply them.
DO $$
BEGIN
	IF 0 IN (pg_relation_size('queen.log_dropped'), pg_relation_size('queen.log_starts'), pg_relation_size('queen.dismissals')) THEN
		INSERT INTO queen.log_dropped VALUES (0, 0, NULL, NULL, now());
		INSERT INTO queen.log_starts VALUES (0, 0, now());
		INSERT INTO queen.dismissals VALUES (0, 0, now(), 0, '', '');
		RAISE EXCEPTION 'undo';
	END IF;
EXCEPTION WHEN raise_exception OR integrity_constraint_violation THEN
	NULL;
END
$$;
