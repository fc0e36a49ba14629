-- Ending a lease. All of them act in the caller's transaction and work in every isolation level: acknowledging in the
-- transaction that did the work is exactly-once in effect.

CREATE FUNCTION queen.ack(lease uuid, up_to bigint DEFAULT queen.optional(NULL::bigint))
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_ack';
COMMENT ON FUNCTION queen.ack(uuid, bigint) IS
'Completes the messages of a lease and returns their number, or 0 if it is already completed. With up_to, only the messages up to that offset are completed, and the rest stay leased. Waits for any transaction that is using the lease, and raises QN001 if the lease is lost, or 22023 if the value is not a lease or up_to is beyond it.';

CREATE FUNCTION queen.ack_all(leases uuid[])
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_ack_all';
COMMENT ON FUNCTION queen.ack_all(uuid[]) IS
'Completes several leases, all or none, and returns the number of messages.';

CREATE FUNCTION queen.nack(lease uuid, msg_offset bigint DEFAULT queen.optional(NULL::bigint), delay interval DEFAULT NULL, error text DEFAULT NULL,
	dead boolean DEFAULT false)
RETURNS text LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_nack';
COMMENT ON FUNCTION queen.nack(uuid, bigint, interval, text, boolean) IS
'Reports that the message at msg_offset (by default the first) failed, completes those before it, and releases the rest of the lease. Call it in the transaction that did the earlier messages'' work. "delay" (0 to 365 days) overrides the queue''s retry_delay, and "dead" makes a dead letter at once.

Returns "retry" if the partition now waits for the redelivery, "dead" for a dead letter, or "gone" if the message was erased or deleted by retention. Errors: QN001 for a lost or completed lease, 22023 for an offset outside it.';

CREATE FUNCTION queen.extend(lease uuid, lease_time interval DEFAULT NULL)
RETURNS timestamptz LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_extend';
COMMENT ON FUNCTION queen.extend(uuid, interval) IS
'Extends a lease to at least lease_time (as in queen.pop) from now, and returns its end. Raises QN001 if it is lost or completed.';

CREATE FUNCTION queen.extend_all(leases uuid[], lease_time interval DEFAULT NULL)
RETURNS uuid[] LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_extend_all';
COMMENT ON FUNCTION queen.extend_all(uuid[], interval) IS
'Extends several leases, ignoring lost and completed ones, and returns the rest in order. These stay yours until your transaction ends, so you can safely pass them to queen.ack_all.';

CREATE FUNCTION queen.release(lease uuid)
RETURNS boolean LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_release';
COMMENT ON FUNCTION queen.release(uuid) IS
'Gives a lease back at once, without using an attempt. Returns false if it is completed, and raises QN001 if it is lost.';

CREATE FUNCTION queen.release_all(leases uuid[])
RETURNS integer LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_release_all';
COMMENT ON FUNCTION queen.release_all(uuid[]) IS
'Releases several leases, ignoring lost and completed ones, and returns how many it released.';

CREATE FUNCTION queen.retry_blocked(queue text, consumer_group text, options jsonb DEFAULT NULL)
RETURNS bigint LANGUAGE C VOLATILE PARALLEL UNSAFE AS 'MODULE_PATHNAME', 'queen_retry_blocked';
COMMENT ON FUNCTION queen.retry_blocked(text, text, jsonb) IS
'Ends the retry delays of a group, so that its failed and postponed messages are delivered now, in their order. Returns the number of partitions. The option "partition" selects one. The counts of attempts stay, so each retry uses one. It skips a partition that another transaction is changing.';
