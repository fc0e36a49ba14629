-- What the soak's transactions say of themselves, in the same transaction: there or not there together with what they did.
CREATE EXTENSION IF NOT EXISTS queen_test;
CREATE EXTENSION IF NOT EXISTS amcheck;
CREATE SCHEMA soak;

-- One row for every transaction that says something, written last. at: no later than its flush began.
CREATE TABLE soak.transactions (
	tx       bigint      NOT NULL PRIMARY KEY,    -- session number << 32 | counter
	actor    text        NOT NULL,
	at       timestamptz NOT NULL DEFAULT clock_timestamp(),
	xid      xid8        NOT NULL DEFAULT pg_current_xact_id()
);

-- A row for every message pushed, in the savepoint of its push.
CREATE TABLE soak.sent (
	tx         bigint  NOT NULL,
	seq        integer NOT NULL,                  -- order of the calls
	queue      text    NOT NULL,
	part       text    NOT NULL,
	message_id uuid    NOT NULL,                  -- what the push answered
	key        text,                              -- its dedup_key
	at         timestamptz NOT NULL DEFAULT clock_timestamp(),   -- when it was pushed, or a moment later
	PRIMARY KEY (tx, seq)
);

-- What happened to a cursor. id is drawn after the call, under the lock of the cursor's row, which is kept to the end: so
-- ids order the events of one cursor as they happened, and any snapshot sees a beginning of them.
CREATE SEQUENCE soak.event_ids;
CREATE TABLE soak.events (
	id         bigint NOT NULL PRIMARY KEY DEFAULT nextval('soak.event_ids'),
	tx         bigint NOT NULL,
	kind       text   NOT NULL,                   -- take, auto: a message each; ack, nack, release, extend: a lease
	queue      text   NOT NULL,
	grp        text   NOT NULL,
	part       text   NOT NULL,
	lease      uuid,
	off        bigint,                            -- of the message; ack: up_to; nack: the message that failed
	sent_tx    bigint,                            -- what the message says it is
	sent_seq   integer,
	message_id uuid,
	pushed_at  timestamptz,
	attempt    integer,
	until      timestamptz,                       -- the lease's end
	answer     text,
	began      timestamptz NOT NULL DEFAULT statement_timestamp(),  -- before the call …
	at         timestamptz NOT NULL DEFAULT clock_timestamp()       -- … and behind it
);
CREATE INDEX ON soak.events (sent_tx, sent_seq, queue);
CREATE INDEX ON soak.events (part, off) WHERE queue = 'brief' AND kind = 'auto';

-- A queue (grp is null) or a group was paused from a moment after the pause's commit (a transaction of its own) to one before
-- the resume, which is committed together with its row.
CREATE TABLE soak.pauses (
	queue      text        NOT NULL,
	grp        text,
	paused     boolean     NOT NULL,
	at         timestamptz NOT NULL DEFAULT clock_timestamp()
);

-- Drops and purges: a row before the call.
CREATE TABLE soak.drops (
	tx         bigint      NOT NULL PRIMARY KEY,
	queue      text        NOT NULL,
	kind       text        NOT NULL,
	existed    boolean     NOT NULL,                                -- the queue was visible
	began      timestamptz NOT NULL DEFAULT clock_timestamp(),
	known      timestamptz                                          -- when the client had learned of the commit, if it existed
);

-- What happened to a timer's key. id is drawn behind the call, under the lock of its row, which is kept to the end.
CREATE TABLE soak.timers (
	id         bigint NOT NULL PRIMARY KEY DEFAULT nextval('soak.event_ids'),
	tx         bigint NOT NULL,
	key        text   NOT NULL,
	verdict    text   NOT NULL,                   -- what schedule or cancel answered
	message_id uuid
);

-- Every call that concerns a job, written by the statement that makes it; jobs.Call has the same fields. id is drawn behind
-- the call, under the lock of the job's row or of its dedup_key, which is kept to the end. The kinds look, wait and
-- cancelling hold no lock.
CREATE TABLE soak.jobs (
	id         bigint  NOT NULL PRIMARY KEY DEFAULT nextval('soak.event_ids'),
	tx         bigint  NOT NULL,
	kind       text    NOT NULL,
	queue      text    NOT NULL,
	message_id uuid    NOT NULL,
	snapshot   pg_snapshot NOT NULL DEFAULT pg_current_snapshot(),  -- from before the call
	began      timestamptz NOT NULL DEFAULT statement_timestamp(),
	at         timestamptz NOT NULL DEFAULT clock_timestamp(),
	done       boolean NOT NULL DEFAULT true,     -- false: it answered that it did nothing
	content    text,                              -- the message, which is different in each put
	priority   text,
	key        text,
	dedup_key  text,
	on_duplicate text,
	delay      float8,                            -- seconds
	ttl        float8,
	receipt    uuid,
	attempt    integer,
	until      timestamptz,                       -- the end of its visibility
	expires_at timestamptz,
	via        text,                              -- the function, if its name is not the kind
	most       integer,                           -- put: its own maximum of attempts; configure_key: the key's limit
	result     text,
	force      boolean,
	state      text                               -- look: those of the job's rows, or absent
);
CREATE INDEX ON soak.jobs (message_id);

-- The server crashed between these times. The second is written when it is up again.
CREATE TABLE soak.crashes (
	before     timestamptz NOT NULL DEFAULT clock_timestamp(),
	after      timestamptz NOT NULL DEFAULT 'infinity'
);

-- Copies of dead letters, made by each transaction that is about to delete some of them …
CREATE TABLE soak.letters (
	tx         bigint  NOT NULL,
	dead_id    bigint  NOT NULL,
	queue      text    NOT NULL COLLATE "C",
	part       text    NOT NULL COLLATE "C",
	grp        text    NOT NULL COLLATE "C",
	off        bigint  NOT NULL,
	attempts   integer NOT NULL
);
-- … and how many it says it has.
CREATE TABLE soak.redrives (
	tx         bigint  NOT NULL PRIMARY KEY,
	answer     bigint  NOT NULL
);

-- Each time that a keyed pusher has looked for runs of dedup keys.
CREATE TABLE soak.key_runs (
	found      boolean NOT NULL
);

-- Each look at a view of the state.
CREATE TABLE soak.looks (
	view       text    NOT NULL,
	rows       bigint  NOT NULL
);

-- A delayed job that has just entered its queue is no timer any more.
CREATE FUNCTION soak.cancel_timer(queue text, key text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
	RETURN queen.cancel(queue, key) = 'cancelled';
EXCEPTION WHEN wrong_object_type THEN
	RETURN false;
END $$;
