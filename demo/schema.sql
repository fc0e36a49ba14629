-- Tables of the demo: what must come out, and what its producers and consumers wrote beside their pushes and acks.
CREATE SCHEMA demo;

-- The input, read on its own before anything is pushed.
CREATE UNLOGGED TABLE demo.expected (
	number          bigint      NOT NULL,
	key             text        NOT NULL,
	message         jsonb,
	payload         bytea
);

-- The producers' own rows: each in the transaction that pushes the event.
CREATE TABLE demo.sent (
	number          bigint      NOT NULL,
	partition       text        NOT NULL,
	producer        integer     NOT NULL
);

-- Group "audit": written in the transaction that acknowledges. No unique key: a second effect would show.
CREATE TABLE demo.audit (
	seen            bigint      NOT NULL GENERATED ALWAYS AS IDENTITY,
	number          bigint      NOT NULL,
	partition       text        NOT NULL,
	msg_offset      bigint      NOT NULL,
	content         uuid        NOT NULL,   -- md5 of what was received
	excerpt         text        NOT NULL,
	enqueued_at     timestamptz NOT NULL,
	consumed_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
	consumer        integer     NOT NULL
);

-- Group "counter": written before, and apart from, the acknowledgement, so the key makes the work idempotent. The key
-- is where the message lies, not the event's number: a message that was pushed twice would show.
CREATE TABLE demo.counter (
	seen            bigint      NOT NULL GENERATED ALWAYS AS IDENTITY,
	number          bigint      NOT NULL,
	partition       text        NOT NULL,
	msg_offset      bigint      NOT NULL,
	content         uuid        NOT NULL,
	enqueued_at     timestamptz NOT NULL,
	consumed_at     timestamptz NOT NULL DEFAULT clock_timestamp(),
	deliveries      integer     NOT NULL DEFAULT 1,
	PRIMARY KEY (partition, msg_offset)
);

-- Group "archive" has no client: the server calls this function, and commits its rows with the acknowledgement. No unique key here either.
CREATE TABLE demo.archive (
	seen            bigint      NOT NULL GENERATED ALWAYS AS IDENTITY,
	number          bigint      NOT NULL,
	partition       text        NOT NULL,
	content         uuid        NOT NULL,
	attempt         integer     NOT NULL,
	enqueued_at     timestamptz NOT NULL,
	consumed_at     timestamptz NOT NULL DEFAULT clock_timestamp()
);

CREATE FUNCTION demo.archive_events(events queen.message[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
	INSERT INTO demo.archive (number, partition, content, attempt, enqueued_at)
	SELECT (headers ->> 'number')::bigint, partition, coalesce(md5(payload), md5(message::text))::uuid, attempt, enqueued_at
	FROM unnest(events);
	IF EXISTS (SELECT FROM unnest(events) WHERE headers ->> 'number' = '1' AND attempt = 1) THEN
		RAISE 'event 1 failed on purpose, after its row was written';
	END IF;
END $$;
