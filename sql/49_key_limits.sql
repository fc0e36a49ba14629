-- Limits for single keys: src/limits/README.md.

-- A null has the queue's value, -1 is off; the interval is in microseconds. queues.more_options says whether a queue has rows here.
CREATE TABLE queen.key_limits (
	queue_id        bigint      NOT NULL,
	key_hash        bigint      NOT NULL,
	changed_at      timestamptz NOT NULL,
	rate_interval   bigint,
	max_in_flight   integer,                -- 0 holds the key
	rate_limit      integer,
	key             text        NOT NULL COLLATE "C",
	PRIMARY KEY (queue_id, key_hash)
);
CREATE UNIQUE INDEX key_limits_queue_id_key_idx ON queen.key_limits (queue_id, key);
-- keys can be personal data, and queen.erase does not reach pg_statistic
ALTER TABLE queen.key_limits ALTER key SET STATISTICS 0;
SELECT pg_catalog.pg_extension_config_dump('queen.key_limits', '');
CREATE TRIGGER loaded BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON queen.key_limits FOR EACH STATEMENT EXECUTE FUNCTION queen_internal.loaded();
ALTER TABLE queen.key_limits ENABLE ALWAYS TRIGGER loaded;

CREATE FUNCTION queen.configure_key(queue text, key text, options jsonb)
RETURNS jsonb LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_configure_key';
COMMENT ON FUNCTION queen.configure_key(text, text, jsonb) IS
'Overrides max_in_flight_per_key, rate_limit_per_key or rate_interval_per_key for one key, and returns all three. A limit may be "off". A max_in_flight_per_key of 0 holds the key''s waiting jobs, which can still expire.

A null value restores the queue''s option, and the JSON value ''null'' restores all three. Overrides survive a purge, but not queen.erase with the key as its only criterion.';

CREATE FUNCTION queen.list_key_limits(queue text, key text DEFAULT NULL, after text DEFAULT NULL, max_rows integer DEFAULT NULL,
	OUT key text, OUT options jsonb, OUT changed_at timestamptz, OUT resume_after text)
RETURNS SETOF record LANGUAGE C VOLATILE PARALLEL UNSAFE ROWS 100 AS 'MODULE_PATHNAME', 'queen_list_key_limits';
COMMENT ON FUNCTION queen.list_key_limits(text, text, text, integer) IS
'Returns the overrides of queen.configure_key, in the byte order of their keys.';
