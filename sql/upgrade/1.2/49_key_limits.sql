-- Limits for single keys.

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
ALTER TABLE queen.key_limits ALTER key SET STATISTICS 0;
SELECT pg_catalog.pg_extension_config_dump('queen.key_limits', '');
CREATE TRIGGER loaded BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON queen.key_limits FOR EACH STATEMENT EXECUTE FUNCTION queen.loaded();
ALTER TABLE queen.key_limits ENABLE ALWAYS TRIGGER loaded;

-- as installed: configure_key

-- as installed: list_key_limits

CREATE OR REPLACE VIEW queen.pg_stat_queen_limits AS
SELECT s.*, nullif(l.max_in_flight, -1) AS max_in_flight, nullif(l.rate_limit, -1) AS rate_limit,
	CASE WHEN l.rate_limit > 0 THEN coalesce(l.rate_interval, 1000000) * interval '1 microsecond' END AS rate_interval, k.key IS NOT NULL AS overridden
FROM queen.stat_limits() s
	LEFT JOIN queen.queues q ON q.tenant = s.tenant AND q.name = s.queue
	LEFT JOIN queen.key_limits k ON k.queue_id = q.queue_id AND k.key = s.key,
	LATERAL (SELECT CASE WHEN s.key IS NULL THEN '' ELSE '_per_key' END) o (suffix),
	LATERAL (SELECT coalesce(k.max_in_flight, (q.more_options ->> ('max_in_flight' || o.suffix))::integer) AS max_in_flight,
		coalesce(k.rate_limit, (q.more_options ->> ('rate_limit' || o.suffix))::integer) AS rate_limit,
		coalesce(k.rate_interval, (q.more_options ->> ('rate_interval' || o.suffix))::bigint) AS rate_interval) l;

-- as installed: describe_queues
