-- Consuming in arrays.

CREATE TYPE queen.message_batch AS (
	queue             text,
	partition         text,
	first_offset      bigint,
	last_offset       bigint,
	message_ids       uuid[],
	messages          json[],
	payloads          bytea[],
	headers           json[],
	first_enqueued_at timestamptz,
	last_enqueued_at  timestamptz,
	attempt           integer,
	consumer_group    text,
	lease             uuid,
	lease_until       timestamptz
);

-- as installed: pop_many
