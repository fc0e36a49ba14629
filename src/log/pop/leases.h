/*
 * leases.h: finding and locking the cursor row that a lease token names.
 */
#ifndef QUEEN_LOG_POP_LEASES_H
#define QUEEN_LOG_POP_LEASES_H

#include "limits/admission.h"
#include "log/catalog/groups.h"
#include "log/segments/cursors.h"
#include "server/pg.h"

namespace queen
{

/* The ReadLeases of consumer groups. */
void read_group_leases(LeaseSearch *search);

/* admission_open for a consumer group. */
void group_admission_open(Admission *admission, const QueueRow *queue, int64 group_id);

/* Make the token of a new lease. */
core::Uuid lease_create(int64 partition_id, int64 group_id);

/* A claim has just stored a lease with this handle. If the same session ends it, it need not search for the cursor. */
void lease_note_place(uint64 number, const EraHandle *cursors);

/*
 * A lease whose cursor this transaction has locked. Before lease_close, the struct may be used for one lease after
 * another, which then share the open table and the group's row.
 */
struct HeldLease
{
	bool is_open = false;
	const GroupRow *known_group = nullptr; /* the caller has just read it */
	EraHandle cursors;
	TupleTableSlot *placed; /* for a row that is fetched by its place */
	TupleTableSlot *row;	/* the cursor as it was found */
	Cursor cursor;
	GroupRow group;
	int64 partition_id;
	uint64 number; /* the token's nonce */
	Snapshot snapshot;
	const char *lost; /* why it is lost; null if the lease is unknown */
};

enum class LeaseState
{
	held,	   /* the row is locked; write it with lease_store */
	completed, /* this very lease was completed last: nothing is locked */
	lost,	   /* this and the next one are never from lease_open */
	locked,
};

/*
 * Find the cursor by the token, check token and tenant, and lock it, waiting only while the lease lasts. Raises 22023
 * for a malformed token and QN001 for a lost lease. Call lease_close whatever it returns.
 */
LeaseState lease_open(HeldLease *held, const pg_uuid_t *lease);

/* The same, but does not raise for a lost lease. It waits until `until` at most. A null tenant is the session's. */
LeaseState lease_try(HeldLease *held, const pg_uuid_t *lease, TimestampTz until, const pg_uuid_t *tenant = nullptr);

/* Is the lease held? If so, sets held->cursor, but locks nothing. Call lease_close whatever it returns. */
bool lease_look(HeldLease *held, const pg_uuid_t *lease);

/*
 * Has another transaction locked this lease, which has not expired? If so, wait for it as lease_try does, but lock
 * nothing. If the lease is free, lower *at_risk to its end.
 */
bool lease_await(const pg_uuid_t *lease, TimestampTz until, TimestampTz *at_risk);

/* The lease has ended by a failure, a retry or a release: window_end for its cursor, before lease_store. */
void lease_end_window(HeldLease *held);

/* Write held->cursor. If the lease has ended, the commit frees its permit under max_in_flight. */
void lease_store(HeldLease *held);

/* What the hot-list is told when the transaction commits. */
enum class LeaseNews
{
	acknowledged, /* all of its messages are completed */
	pending,	  /* it is given back: the partition can be claimed, at once or later */
	changed,	  /* it continues, extended or with fewer messages */
	shortened,	  /* it continues, but ends before the time that the ring knows */
};
void lease_tell(const HeldLease *held, LeaseNews news);

/* Of a lease that has ended: is it known that no message follows the cursor? */
bool lease_has_drained(const HeldLease *held);

void lease_close(HeldLease *held);

/* QN001: its messages went to another consumer, or are gone. */
[[noreturn]] void raise_lost(const pg_uuid_t *lease, const char *detail);

/* QN001: the lease was completed, there is nothing left to do to it. */
[[noreturn]] void raise_completed(const pg_uuid_t *lease);

/* Argument argno as a lease: not null. */
const pg_uuid_t *lease_argument(FunctionCallInfo fcinfo, int argno);

/* Raises 22023 for a malformed token. */
core::LeaseToken lease_unpack(const pg_uuid_t *lease);

} // namespace queen

#endif
