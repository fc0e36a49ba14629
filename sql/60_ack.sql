-- Ending a lease. All of them act in the caller's transaction and work in every isolation level: acknowledging in the
-- transaction that did the work is exactly-once in effect.

CREATE FUNCTION queen.ack(lease uuid, up_to bigint DEFAULT queen.optional(NULL::bigint))
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_ack';
COMMENT ON FUNCTION queen.ack(uuid, bigint) IS
'Completes the messages of a lease, or those up to the offset up_to, and returns their number: 0 if they are already completed. A lost lease raises QN001.';

CREATE FUNCTION queen.ack_all(leases uuid[])
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_ack_all';
COMMENT ON FUNCTION queen.ack_all(uuid[]) IS
'Completes several leases, all or none, and returns the number of messages.';

CREATE FUNCTION queen.nack(lease uuid, msg_offset bigint DEFAULT queen.optional(NULL::bigint), delay interval DEFAULT NULL, error text DEFAULT NULL,
	dead boolean DEFAULT false)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_nack';
COMMENT ON FUNCTION queen.nack(uuid, bigint, interval, text, boolean) IS
'Reports that the message at msg_offset (by default the first) failed, completes those before it, and releases the rest of the lease. "delay" (up to a year) overrides retry_delay, and "dead" makes a dead letter at once. Returns "retry", "dead", or "gone" if the message was deleted. A lost or completed lease raises QN001.';

CREATE FUNCTION queen.extend(lease uuid, lease_time interval DEFAULT NULL)
RETURNS timestamptz LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_extend';
COMMENT ON FUNCTION queen.extend(uuid, interval) IS
'Extends a lease to at least lease_time from now, and returns its end. A lost or completed lease raises QN001.';

CREATE FUNCTION queen.extend_all(leases uuid[], lease_time interval DEFAULT NULL)
RETURNS uuid[] LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_extend_all';
COMMENT ON FUNCTION queen.extend_all(uuid[], interval) IS
'Extends several leases, and returns those that are neither lost nor completed. They stay yours until your transaction ends.';

CREATE FUNCTION queen.release(lease uuid)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_release';
COMMENT ON FUNCTION queen.release(uuid) IS
'Gives a lease back without using an attempt. Returns false if it is completed, and raises QN001 if it is lost.';

CREATE FUNCTION queen.release_all(leases uuid[])
RETURNS integer LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_release_all';
COMMENT ON FUNCTION queen.release_all(uuid[]) IS
'Releases those leases that are neither lost nor completed, and returns their number.';

CREATE FUNCTION queen.retry_blocked(queue text, consumer_group text, options jsonb DEFAULT NULL)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_retry_blocked';
COMMENT ON FUNCTION queen.retry_blocked(text, text, jsonb) IS
'Ends a group''s retry delays, and returns the number of partitions. The option "partition" selects one. The counts of attempts stay.';
