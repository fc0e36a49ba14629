-- What signatures are made of: the default of filters, and the composite types that functions return, whose column order is part of the interface.

-- The planner does not fold a stable function, so the callee can tell this from a null that was passed: see src/server/calls/call_site.h.
CREATE FUNCTION queen.optional(value anycompatible)
RETURNS anycompatible LANGUAGE C STABLE PARALLEL SAFE AS 'MODULE_PATHNAME', 'queen_optional';
COMMENT ON FUNCTION queen.optional(anycompatible) IS
'Returns its argument. Calls that change or grant something refuse a null filter (22004). A null that is wrapped in this function counts as omitted instead.';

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
'A message of a log queue. "lease" is null with auto_ack and in queen.peek.';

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
'A delivered job. After visible_until, another worker may take it.';
