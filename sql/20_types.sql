-- Composite types that functions return. Their column order is part of the interface.

CREATE TYPE queen.message AS (
	queue           text,
	partition       text,
	msg_offset      bigint,
	message_id      uuid,
	message         jsonb,
	payload         bytea,
	headers         jsonb,
	enqueued_at     timestamptz,
	attempt         integer,
	consumer_group  text,
	lease           uuid,
	lease_until     timestamptz
);
COMMENT ON TYPE queen.message IS
'A message of a log queue. JSON is returned in "message" and bytes in "payload"; the other column is null. msg_offset orders the messages of a partition. attempt counts the deliveries to the group, this one included. lease is for queen.ack, queen.nack, queen.extend and queen.release; it is null with auto_ack and in queen.peek.';

CREATE TYPE queen.delivery AS (
	queue           text,
	message_id      uuid,
	receipt         uuid,
	message         jsonb,
	payload         bytea,
	headers         jsonb,
	priority        text,
	attempt         integer,
	enqueued_at     timestamptz,
	expires_at      timestamptz,
	visible_until   timestamptz
);
COMMENT ON TYPE queen.delivery IS
'A message of a work queue. Pass message_id and receipt to queen.complete, queen.retry or queen.change_visibility before visible_until. JSON is returned in "message" and bytes in "payload"; the other column is null. attempt counts the deliveries, this one included.';
