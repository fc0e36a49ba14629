-- Tables. They are written and read by the C++ code alone, by direct index access; nobody is granted anything on them.
-- The tenant is part of every name's key; what is keyed by the id of a queue, partition or group belongs to its tenant.
--
-- Column numbers and types are mirrored in src/ (enums beside each reader): change both.
-- Figures beside storage settings were measured on 2 cores; a vacuum is of 20,000 dead rows.

-- Ids fit the bits that a lease token gives them (src/core/lease_token.h): exhaustion is an error, not a wrong token. Group ids are reused, because
-- a subscription that is rolled back uses one up.
CREATE SEQUENCE queen.queue_ids AS bigint;
CREATE SEQUENCE queen.partition_ids AS bigint MAXVALUE 68719476735;
CREATE SEQUENCE queen.group_ids AS bigint MAXVALUE 67108863 CYCLE;
CREATE SEQUENCE queen.dead_ids AS bigint;
CREATE SEQUENCE queen.dropped_ids AS bigint;
-- each value reserves 65536 order numbers, which one call assigns to its messages
CREATE SEQUENCE queen.message_orders AS bigint INCREMENT BY 65536;

-- Hashed into the channel names of the option notify, so that other tenants cannot guess them.
CREATE SEQUENCE queen.channel_secret AS bigint MINVALUE 0;
SELECT pg_catalog.setval('queen.channel_secret', ('x' || pg_catalog.md5(pg_catalog.gen_random_uuid()::text))::bit(63)::bigint);

-- One row a queue. Its partitions, or messages, belong to log_id, which a purge replaces. Options that are null have their default
-- (src/queue/queue_options.inc), -1 is off; durations are microseconds.
CREATE TABLE queen.queues (
	queue_id        bigint      NOT NULL PRIMARY KEY,
	log_id          bigint      NOT NULL,
	tenant          uuid        NOT NULL,
	name            text        NOT NULL COLLATE "C",
	kind            text        NOT NULL COLLATE "C",
	created_at      timestamptz NOT NULL,
	lease_time      bigint,
	max_deliveries  integer,
	retry_delay     bigint,
	compression     integer,
	delayed_processing bigint,
	window_buffer   bigint,
	dedup_window    bigint,
	dedup           text        COLLATE "C",
	retention       bigint,
	completed_retention bigint,
	group_expiry    bigint,
	dead_retention  bigint,
	notify          boolean,
	visibility_timeout bigint,
	max_delivery_attempts integer,
	message_ttl     bigint,
	paused          boolean     NOT NULL,
	more_options    jsonb,
	CONSTRAINT queues_tenant_name_key UNIQUE (tenant, name),
	CONSTRAINT queues_log_id_key UNIQUE (log_id)
);

-- A partition's static part: never updated after it is created.
CREATE TABLE queen.log_partitions (
	partition_id    bigint      NOT NULL PRIMARY KEY,
	log_id          bigint      NOT NULL,
	name            text        NOT NULL COLLATE "C",
	created_at      timestamptz NOT NULL,
	CONSTRAINT log_partitions_log_id_name_key UNIQUE (log_id, name)
);
-- a queue's partitions in keyset order, for walks that start anywhere
CREATE INDEX log_partitions_log_id_partition_id_idx ON queen.log_partitions (log_id, partition_id);

-- The first offset that is retained and the newest created_at that was deleted: there is no row until something has been deleted.
-- Written under the partition's lock only; the allocator's floor. The greatest bigint means that the partition was deleted, and
-- sessions that still know its id must not push to it. A row under a log's negated id holds the first offset of its future partitions.
CREATE TABLE queen.log_starts (
	partition_id    bigint      NOT NULL PRIMARY KEY,
	log_start       bigint      NOT NULL,
	last_created_at timestamptz NOT NULL
);
-- Retention updates neighbouring rows in one transaction. All those updates are HOT, 29 % at fillfactor 100.
ALTER TABLE queen.log_starts SET (fillfactor = 50);
-- Even a backward scan reads merged entries oldest first, and so would visit the versions that an old snapshot keeps.
ALTER INDEX queen.log_starts_pkey SET (deduplicate_items = off);

-- Deleted objects whose rows await the clean-up: logs of dropped and purged queues, deleted partitions.
CREATE TABLE queen.log_dropped (
	dropped_id      bigint      NOT NULL PRIMARY KEY,
	log_id          bigint,                 -- all partitions of this log ...
	partition_id    bigint,                 -- ... or this one
	queue_id        bigint,                 -- of a dropped queue: its dead letters and groups too
	dropped_at      timestamptz NOT NULL,
	tenant          uuid,                   -- whose log it was, for queen.erase
	queue           text        COLLATE "C"
);

-- The log itself: only queen.erase and a step of the clock update rows; no index but the key. The blob is compressed and checksummed by the writer.
CREATE TABLE queen.log_segments (
	partition_id    bigint      NOT NULL,
	base_offset     bigint      NOT NULL,
	end_offset      bigint      NOT NULL,
	created_at      timestamptz NOT NULL,
	blob            bytea       NOT NULL,
	pushed_at       timestamptz,            -- the clock's time, if that was well before created_at, which never decreases
	PRIMARY KEY (partition_id, base_offset)
);
ALTER TABLE queen.log_segments ALTER COLUMN blob SET STORAGE EXTERNAL;
-- Truncating the heap takes ACCESS EXCLUSIVE and stalls every push; a log fills the space again anyway. After a backlog, the
-- compactor truncates it: src/upkeep/space.README.md.
-- A vacuum takes 31 ms, with a cost delay 298.
ALTER TABLE queen.log_segments SET (
	vacuum_truncate = off, toast.vacuum_truncate = off,
	autovacuum_vacuum_scale_factor = 0.1, autovacuum_vacuum_insert_scale_factor = 0.3, autovacuum_vacuum_cost_delay = 0,
	toast.autovacuum_vacuum_scale_factor = 0.1, toast.autovacuum_vacuum_insert_scale_factor = 0.3, toast.autovacuum_vacuum_cost_delay = 0
);

-- The last push with each dedup_key, one row per key. Concurrent pushes conflict on the unique index. Rows older than the queue's
-- dedup_window are ignored and reused. For a key with a window of its own, pushed_at is that window's end plus 5,000 years.
-- A row with a blob is a run: it has up to a hundred keys of one push, and its key_hash numbers it. See src/log/push/README.md.
CREATE TABLE queen.log_txns (
	partition_id    bigint      NOT NULL,
	key_hash        uuid        NOT NULL,   -- XXH3, 128 bits, of the key
	message_id      uuid        NOT NULL,
	pushed_at       timestamptz NOT NULL,
	blob            bytea,
	PRIMARY KEY (partition_id, key_hash)
);
-- 91 % of takeovers are HOT, 89 % at fillfactor 100. A vacuum takes 47 ms, with a cost delay 148.
ALTER TABLE queen.log_txns SET (
	fillfactor = 90, vacuum_truncate = off,
	autovacuum_vacuum_scale_factor = 0.1, autovacuum_vacuum_insert_scale_factor = 0.3, autovacuum_vacuum_cost_delay = 0
);

-- Consumer groups of a queue.
CREATE TABLE queen.log_groups (
	group_id        bigint      NOT NULL PRIMARY KEY,
	tenant          uuid        NOT NULL,
	queue_id        bigint      NOT NULL,
	name            text        NOT NULL COLLATE "C",
	created_at      timestamptz NOT NULL,
	start_at        timestamptz,            -- where it starts in a partition without a cursor; null: at the beginning
	paused          boolean     NOT NULL,
	active_at       timestamptz NOT NULL,   -- its last pop, to the minute
	expires         bigint,                 -- the group is deleted after this many microseconds without a pop; null: never
	library_defaults jsonb,                 -- how its workers' library retries, where the queue's options do not say
	CONSTRAINT log_groups_queue_id_name_key UNIQUE (queue_id, name)
);
-- All updates are HOT, 99 % at fillfactor 100.
ALTER TABLE queen.log_groups SET (fillfactor = 50);

-- Groups that were unsubscribed: their cursors are deleted in bounded pieces, partition by partition, then this row.
CREATE TABLE queen.log_retired_groups (
	group_id        bigint      NOT NULL PRIMARY KEY,
	log_id          bigint      NOT NULL,
	retired_at      timestamptz NOT NULL,
	next_partition  bigint                  -- null: not begun
);

-- A group's cursor in a partition is an era table (src/server/tables/era_table.README.md): this insert-only row says that the
-- cursor exists ...
CREATE TABLE queen.log_consumers (
	partition_id    bigint      NOT NULL,
	group_id        bigint      NOT NULL,
	created_at      timestamptz NOT NULL,
	PRIMARY KEY (partition_id, group_id)
);

-- ... and this one holds its state. era moves at every 16th change, so that no version chain grows under a held snapshot.
CREATE TABLE queen.log_cursors (
	partition_id    bigint      NOT NULL,
	group_id        bigint      NOT NULL,
	era             bigint      NOT NULL,
	changes         bigint      NOT NULL,
	committed       bigint      NOT NULL,   -- last offset that is completed, -1 before the first
	batch_end       bigint,                 -- last offset under lease, null without one
	batch_count     integer,                -- messages under lease that are not completed yet
	lease           uuid,
	lease_until     timestamptz,
	last_lease      uuid,                   -- the lease that was completed last, zeros when only auto_ack completed anything
	attempt_offset  bigint      NOT NULL,   -- the message whose deliveries are counted in attempts
	attempts        integer     NOT NULL,   -- its deliveries
	delivered_to    bigint      NOT NULL,   -- offsets up to here were delivered once in a batch that was not completed
	blocked_until   timestamptz,            -- a nacked head waits until then
	last_error      text        COLLATE "C",
	delivery_tag    uuid,                   -- src/message/delivery_tag.h
	completions     bytea,                  -- when offsets were completed: src/core/completions.h
	replay_from     bigint,                 -- the offsets of a replay that is under way: src/log/segments/replay_range.h
	replay_to       bigint,
	replay_letter   bigint,
	PRIMARY KEY (partition_id, group_id, era)
);
-- 97 % of updates are HOT, 94 % at fillfactor 100. A vacuum takes 52 ms, with a cost delay 194; the threshold is 0.5 MB.
ALTER TABLE queen.log_cursors SET (
	fillfactor = 50, vacuum_truncate = off,
	autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 2000, autovacuum_vacuum_cost_delay = 0
);

-- Messages that were given up, with all that is needed to look at one or to push it again: they outlive their segment.
CREATE TABLE queen.dead_letters (
	dead_id         bigint      NOT NULL PRIMARY KEY,
	tenant          uuid        NOT NULL,
	queue_id        bigint      NOT NULL,
	queue           text        NOT NULL COLLATE "C",
	kind            text        NOT NULL COLLATE "C",
	partition_id    bigint,
	partition       text        COLLATE "C",
	consumer_group  text        COLLATE "C",
	msg_offset      bigint,
	message_id      uuid        NOT NULL,
	message         jsonb,
	payload         bytea,
	headers         jsonb,
	attempts        integer     NOT NULL,
	error           text        COLLATE "C",
	enqueued_at     timestamptz NOT NULL,
	dead_at         timestamptz NOT NULL,
	timer_key       text        COLLATE "C", -- of a timer that could not be pushed: queue_id is 0 where there was no queue
	priority        smallint,               -- of a work queue, or of a timer that goes to one; see messages
	dedup_hash      uuid,
	flow            smallint
);
COMMENT ON TABLE queen.dead_letters IS
'The dead letters of all tenants. Rows may be deleted. "priority" is 3 (high), 2 (medium) or 1 (low).';
CREATE INDEX dead_letters_queue_id_dead_id_idx ON queen.dead_letters (queue_id, dead_id);
CREATE INDEX dead_letters_message_id_idx ON queen.dead_letters (message_id);
CREATE INDEX dead_letters_partition_id_msg_offset_idx ON queen.dead_letters (partition_id, msg_offset) WHERE partition_id IS NOT NULL;

-- Messages that are not in the log yet. Keyed by names: the queue need not exist before the fire, and no row names a partition's id, so
-- that no work on partitions grows with timers. The row goes with the commit that pushes its message: no state, no tombstone.
CREATE TABLE queen.log_timers (
	tenant          uuid        NOT NULL,
	queue           text        NOT NULL COLLATE "C",
	timer_key       text        NOT NULL COLLATE "C",   -- one that begins with \x01 is a rule's next occurrence
	partition       text        NOT NULL COLLATE "C",
	deliver_at      timestamptz NOT NULL,
	retry_at        timestamptz,            -- after a failed push, the time of the next attempt
	visible_at      timestamptz NOT NULL GENERATED ALWAYS AS (GREATEST(deliver_at, retry_at)) STORED,
	message_id      uuid        NOT NULL,   -- promised when it was scheduled
	message         jsonb,
	payload         bytea,
	headers         jsonb,
	attempts        integer     NOT NULL,   -- failures that count towards the limit
	last_error      text        COLLATE "C",
	created_at      timestamptz NOT NULL,
	updated_at      timestamptz NOT NULL,
	priority        smallint,               -- it goes to a work queue ...
	ttl             bigint,                 -- ... and lives that long there, microseconds; null: as the queue says
	dedup_hash      uuid,
	message_text    text        COLLATE "C", -- in place of message, as in queen.messages
	PRIMARY KEY (tenant, queue, timer_key)
);
-- Due timers, oldest first: overall, and by queue, so that a queue with many does not delay the others. The id makes each entry unique, so a scan
-- can resume even among a million timers with the same time.
CREATE INDEX log_timers_visible_at_idx ON queen.log_timers (visible_at, message_id);
CREATE INDEX log_timers_queue_visible_at_idx ON queen.log_timers (tenant, queue, visible_at, message_id);
-- Each setting with its figure (200,000 timers, 2 cores):
--   fillfactor stays 100: a timer that is moved or put off changes an indexed column, so none of it is ever HOT, and room on the page buys
--     nothing; at 70 timers were scheduled at 0.87, moved at 0.84, fired at 0.68 of the rate, in 1.08 of the space;
--   no cost delay: at 5,000 timers/s autovacuum was at the table 0.4 % of the time, with the server's 2 ms 2.5 %, for the same 0.3 % of the
--     processor: what it does is the same, and of three workers this table never holds one for long;
--   scale and threshold: dead rows far outnumber live ones; at 1,000/s, every autovacuum check finds the threshold exceeded;
--   no truncation: it takes ACCESS EXCLUSIVE, and the table's end is where the next timers go.
ALTER TABLE queen.log_timers SET (
	vacuum_truncate = off, toast.vacuum_truncate = off,
	autovacuum_vacuum_scale_factor = 0.1, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0,
	toast.autovacuum_vacuum_cost_delay = 0
);

-- Rules of recurring timers. A rule's next occurrence waits in log_timers, under the rule's key behind \x01 and without a message; what changes
-- one of the two rows changes the other in the same transaction, and locks the rule's first.
CREATE TABLE queen.log_timer_rules (
	tenant          uuid        NOT NULL,
	queue           text        NOT NULL COLLATE "C",
	timer_key       text        NOT NULL COLLATE "C",
	cron            text        NOT NULL COLLATE "C",
	timezone        text        NOT NULL COLLATE "C",
	misfire         text        NOT NULL COLLATE "C",
	partition       text        NOT NULL COLLATE "C",
	message         jsonb,
	headers         jsonb,
	anchor_at       timestamptz NOT NULL,   -- @every counts from there
	next_at         timestamptz,            -- the occurrence that waits; null while the rule is paused
	last_at         timestamptz,            -- the one that was pushed last
	created_at      timestamptz NOT NULL,
	updated_at      timestamptz NOT NULL,   -- by a user
	payload         bytea,
	options         jsonb,                  -- src/timers/rule_options.h
	last_message_id uuid,                   -- of the one that was pushed last
	ahead           integer,                -- occurrences that were run or cancelled early, since one last fell due; null: none
	skipped         bigint,                 -- occurrences, because of skip_while; null: none
	last_skipped_at timestamptz,
	PRIMARY KEY (tenant, queue, timer_key)
);
-- half of each page is for the versions that each occurrence makes: no index but the key's, so all of them are HOT
-- (at fillfactor 100, 78 % are, in 1.8 times the space)
ALTER TABLE queen.log_timer_rules SET (
	fillfactor = 50, vacuum_truncate = off,
	autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 2000, autovacuum_vacuum_cost_delay = 0
);

-- Messages of work queues. Written by src/workqueue/rows/message_rows.cpp alone; what a row's state means is in src/workqueue/README.md. The checks
-- are for what SQL writes: direct table access is not checked by the server, queen.verify() looks.
CREATE TABLE queen.messages (
	message_id      uuid        NOT NULL PRIMARY KEY,
	log_id          bigint      NOT NULL,   -- the queue's
	enqueue_order   bigint      NOT NULL,   -- first in, first out
	enqueued_at     timestamptz NOT NULL,
	expires_at      timestamptz NOT NULL,
	visible_at      timestamptz,            -- an in-flight one can be taken again from then on
	delivered_at    timestamptz,            -- last; null if that delivery was postponed
	receipt         uuid,                   -- of the last delivery, null when that was rejected
	priority        smallint    NOT NULL,
	shard           smallint    NOT NULL,   -- where changes by SQL are counted
	delivery_attempts smallint  NOT NULL,
	state           text        NOT NULL COLLATE "C",
	message         jsonb,
	payload         bytea,
	headers         jsonb,
	last_error      text        COLLATE "C",
	key_hash        bigint,                 -- of the header queen_key
	message_text    text        COLLATE "C", -- in place of message, from queen.enqueue_array; json would have no equality
	ttl_chosen      boolean,                -- false: ignore expires_at, a default of version 1.2 to 1.4; null before 1.2
	expires_by_id   boolean,                -- false: it never expires; true, from version 1.2 to 1.4, is like null
	delivery_tag    uuid,                   -- src/message/delivery_tag.h
	dedup_hash      uuid,                   -- of its dedup_key, as in job_keys; it follows the job to log_timers and dead_letters
	flow            smallint,               -- src/workqueue/rows/message_rows.h; it follows the job to dead_letters
	awaited_step    text        COLLATE "C", -- of a postponed one; visible_at is the timeout
	CONSTRAINT messages_priority_check CHECK (priority BETWEEN 1 AND 3),
	CONSTRAINT messages_shard_check CHECK (shard BETWEEN 0 AND 31),
	CONSTRAINT messages_content_check CHECK (num_nonnulls(message, payload, message_text) = 1 AND jsonb_typeof(headers) = 'object'),
	CONSTRAINT messages_expires_at_check CHECK (expires_at > enqueued_at AND isfinite(expires_at)),
	CONSTRAINT messages_state_check CHECK (
		CASE state
			WHEN 'READY' THEN num_nonnulls(visible_at, delivered_at, receipt) = 0 AND (key_hash IS NOT NULL OR delivery_attempts = 0 AND last_error IS NULL)
			WHEN 'IN_FLIGHT' THEN visible_at IS NOT NULL AND isfinite(visible_at)
				AND CASE WHEN delivered_at IS NULL THEN receipt IS NULL AND delivery_attempts >= 0 ELSE delivery_attempts > 0 AND visible_at >= delivered_at END
			ELSE false
		END)
);
-- what can be taken, each state in its own order: a lease touches no entry of what was never delivered, and the reverse.
-- No two jobs have the same order, so a search for duplicates before each page split would be wasted. Orders only rise,
-- so a page needs no spare room, and a split that leaves it full logs less.
CREATE INDEX messages_ready_idx ON queen.messages (log_id, priority, enqueue_order) WITH (deduplicate_items = off, fillfactor = 100) WHERE state = 'READY';
-- each IN_FLIGHT row is in one of these three, so that a list of running jobs passes no retries, and the reverse
CREATE INDEX messages_leased_idx ON queen.messages (log_id, priority, visible_at) WHERE receipt IS NOT NULL;
CREATE INDEX messages_retrying_idx ON queen.messages (log_id, priority, visible_at) WHERE receipt IS NULL AND delivered_at IS NOT NULL;
CREATE INDEX messages_postponed_idx ON queen.messages (log_id, priority, visible_at) WHERE delivered_at IS NULL AND visible_at IS NOT NULL;
-- new messages by key. The enqueue_order of these messages has 2^62 added, which sets them apart in messages_ready_idx
CREATE INDEX messages_keyed_idx ON queen.messages (log_id, priority, key_hash, enqueue_order) WITH (deduplicate_items = off)
	WHERE state = 'READY' AND key_hash IS NOT NULL;
-- the leases of a key, for limits that shared memory has no room to count
CREATE INDEX messages_key_in_flight_idx ON queen.messages (log_id, key_hash, visible_at) WHERE state = 'IN_FLIGHT' AND key_hash IS NOT NULL;
-- only jobs with a time to live pay for an entry
CREATE INDEX messages_expires_at_idx ON queen.messages (expires_at) WHERE expires_by_id IS NOT FALSE;
-- No change of state is HOT, at fillfactor 70 either. A vacuum takes 34 ms, with a cost delay 348; the threshold is 0.4 MB.
ALTER TABLE queen.messages SET (
	vacuum_truncate = off, toast.vacuum_truncate = off,
	autovacuum_vacuum_scale_factor = 0.1, autovacuum_vacuum_threshold = 1000, autovacuum_vacuum_cost_delay = 0,
	toast.autovacuum_vacuum_cost_delay = 0
);

-- The last message that was enqueued with each dedup_key, and notes about such messages (src/workqueue/rows/job_notes.h).
CREATE TABLE queen.job_keys (
	log_id          bigint      NOT NULL,
	key_hash        uuid        NOT NULL,   -- XXH3, 128 bits, of the dedup_key
	message_id      uuid        NOT NULL,
	enqueued_at     timestamptz NOT NULL,
	PRIMARY KEY (log_id, key_hash)
) WITH (fillfactor = 90, vacuum_truncate = off);
SELECT pg_catalog.pg_extension_config_dump('queen.job_keys', '');

-- Deliveries that count towards a rate limit. Shared memory caches their sums: src/limits/README.md.
CREATE TABLE queen.recent_deliveries (
	queue_id        bigint      NOT NULL,
	group_id        bigint      NOT NULL,   -- 0 in a work queue
	expires_at      timestamptz NOT NULL,
	serial          bigint      NOT NULL,
	delivered_at    timestamptz NOT NULL,
	key_hash        bigint      NOT NULL,   -- 0: none
	messages        bigint      NOT NULL,
	PRIMARY KEY (queue_id, group_id, expires_at, serial)
) WITH (vacuum_truncate = off);
CREATE INDEX recent_deliveries_key_idx ON queen.recent_deliveries (queue_id, key_hash, delivered_at);
SELECT pg_catalog.pg_extension_config_dump('queen.recent_deliveries', '');

-- How many messages of a work queue are ready and in flight, by priority and shard: src/workqueue/counts/README.md. An era table (src/server/tables/era_table.README.md):
-- this row says that the counts of a shard exist ...
CREATE TABLE queen.queue_priority_shards (
	log_id          bigint      NOT NULL,
	priority        bigint      NOT NULL,
	shard           bigint      NOT NULL,
	created_at      timestamptz NOT NULL,
	PRIMARY KEY (log_id, priority, shard)
);

-- ... and this one holds them. Columns that are updated are in no index but era.
CREATE TABLE queen.queue_priority_state_shard (
	log_id          bigint      NOT NULL,   -- the queue's
	priority        bigint      NOT NULL,
	shard           bigint      NOT NULL,   -- that of the transaction that changes them
	era             bigint      NOT NULL,
	changes         bigint      NOT NULL,
	ready_count     bigint      NOT NULL,   -- a message may be added in one shard and removed in another, so only sums are never negative
	in_flight_count bigint      NOT NULL,
	PRIMARY KEY (log_id, priority, shard, era)
);
-- Within an era 99.9 % of updates are HOT; at fillfactor 100, 85 % are, in 1.4 times the space.
ALTER TABLE queen.queue_priority_state_shard SET (
	fillfactor = 50, vacuum_truncate = off,
	autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 2000, autovacuum_vacuum_cost_delay = 0
);

-- A drop, a purge and the clean-up write here, and are needed most when the disk is full: each table has a page from the start, and keeps it.
ALTER TABLE queen.log_dropped SET (vacuum_truncate = off);
ALTER TABLE queen.log_starts SET (vacuum_truncate = off);
-- The rows are rolled back, because a subscriber without queen could not apply them.
DO $$
BEGIN
	INSERT INTO queen.log_dropped VALUES (0, 0, NULL, NULL, now());
	INSERT INTO queen.log_starts VALUES (0, 0, now());
	RAISE EXCEPTION 'undo';
EXCEPTION WHEN raise_exception THEN
	NULL;
END
$$;

-- A dump includes everything but the counts, which are rebuilt as the messages are restored. A restored queue continues where it left off.
SELECT pg_catalog.pg_extension_config_dump('queen.queues', '');
SELECT pg_catalog.pg_extension_config_dump('queen.log_partitions', '');
SELECT pg_catalog.pg_extension_config_dump('queen.log_starts', '');
SELECT pg_catalog.pg_extension_config_dump('queen.log_dropped', '');
SELECT pg_catalog.pg_extension_config_dump('queen.log_segments', '');
SELECT pg_catalog.pg_extension_config_dump('queen.log_txns', '');
SELECT pg_catalog.pg_extension_config_dump('queen.log_groups', '');
SELECT pg_catalog.pg_extension_config_dump('queen.log_retired_groups', '');
SELECT pg_catalog.pg_extension_config_dump('queen.log_consumers', '');
SELECT pg_catalog.pg_extension_config_dump('queen.log_cursors', '');
SELECT pg_catalog.pg_extension_config_dump('queen.dead_letters', '');
SELECT pg_catalog.pg_extension_config_dump('queen.log_timers', '');
SELECT pg_catalog.pg_extension_config_dump('queen.log_timer_rules', '');
SELECT pg_catalog.pg_extension_config_dump('queen.messages', '');
SELECT pg_catalog.pg_extension_config_dump('queen.queue_ids', '');
SELECT pg_catalog.pg_extension_config_dump('queen.partition_ids', '');
SELECT pg_catalog.pg_extension_config_dump('queen.group_ids', '');
SELECT pg_catalog.pg_extension_config_dump('queen.dead_ids', '');
SELECT pg_catalog.pg_extension_config_dump('queen.dropped_ids', '');
SELECT pg_catalog.pg_extension_config_dump('queen.message_orders', '');
SELECT pg_catalog.pg_extension_config_dump('queen.channel_secret', '');
