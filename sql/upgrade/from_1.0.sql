-- From 1.0 to 1.1.

ALTER TABLE queen.queues ADD more_options jsonb;
ALTER TABLE queen.log_groups ADD expires bigint;
ALTER TABLE queen.log_dropped ADD tenant uuid, ADD queue text COLLATE "C", SET (vacuum_truncate = off);
ALTER SEQUENCE queen.group_ids CYCLE;

ALTER TABLE queen.messages ADD key_hash bigint;
DROP INDEX IF EXISTS queen.messages_in_flight_age_idx;
CREATE INDEX messages_keyed_idx ON queen.messages (log_id, priority, key_hash, enqueue_order) WHERE state = 'READY' AND key_hash IS NOT NULL;

CREATE TABLE queen.job_keys (
	log_id bigint NOT NULL,
	key_hash uuid NOT NULL,
	message_id uuid NOT NULL,
	enqueued_at timestamptz NOT NULL,
	PRIMARY KEY (log_id, key_hash)
) WITH (fillfactor = 90, vacuum_truncate = off);

CREATE TABLE queen.recent_deliveries (
	queue_id bigint NOT NULL,
	group_id bigint NOT NULL,
	expires_at timestamptz NOT NULL,
	serial bigint NOT NULL,
	delivered_at timestamptz NOT NULL,
	key_hash bigint NOT NULL,
	messages bigint NOT NULL,
	PRIMARY KEY (queue_id, group_id, expires_at, serial)
) WITH (vacuum_truncate = off);

CREATE TABLE queen.queue_grants (
	role text NOT NULL COLLATE "C",
	role_id oid NOT NULL,
	written_in oid NOT NULL,
	right_of text NOT NULL COLLATE "C",
	queue text NOT NULL COLLATE "C",
	is_prefix boolean NOT NULL,
	consumer_group text NOT NULL COLLATE "C"
);
ALTER TABLE queen.queue_grants REPLICA IDENTITY FULL;

-- 0: channels keep their names
CREATE SEQUENCE queen.channel_secret AS bigint MINVALUE 0;

SELECT pg_extension_config_dump('queen.job_keys', '');
SELECT pg_extension_config_dump('queen.recent_deliveries', '');
SELECT pg_extension_config_dump('queen.queue_grants', '');
SELECT pg_extension_config_dump('queen.channel_secret', '');
