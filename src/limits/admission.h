/*
 * admission.h: asking the limits of a queue before each delivery, and reporting the end of leases. See README.md.
 *
 * All functions raise. For a queue without limits they allow everything, and take no lock.
 */
#ifndef QUEEN_LIMITS_ADMISSION_H
#define QUEEN_LIMITS_ADMISSION_H

#include "limits/rate_rows.h"
#include "queue/queues.h"
#include "server/xact.h"

namespace queen
{

using ledger::Refusal;
using Leases = LocalArray<ledger::StoredLease>;

/* Append the leases of a scope that the snapshot sees and that have not expired. */
using ReadLeases = void (*)(const ledger::ScopeId &scope, Snapshot snapshot, Leases *leases);

extern const TransactionParticipant admission_participant;

/* The state of one call. */
struct Admission
{
	bool limited;
	ledger::ScopeId scope;
	ledger::Limits limits;
	int64 queue_id;
	Deliveries deliveries; /* admission_close stores these in queen.recent_deliveries */
	/* the last admission */
	ledger::Pin pin;
	int64 messages;
	core::Micros at;
};

ledger::Limits limits_of(const QueueOptions *options);

/*
 * Load the scope from the tables if that is due; may wait for another session's load.
 * Raises 55000 for a limited queue if queen is not preloaded.
 */
void admission_open(Admission *admission, const QueueRow *queue, int64 group_id, ReadLeases read_leases);
void admission_close(Admission *admission);

/* Would a delivery with this key be refused now? */
Refusal admission_check(const Admission *admission, int64 key = ledger::no_key);

/*
 * When a lease or a delivery stops counting next, or DT_NOEND. A waiter is woken if a permit is released before that, or
 * gets a lease that ends before that.
 */
TimestampTz admission_retry_at(const Admission *admission);

/* The gate at which consumers of a group wait for a permit. Those of a work queue wait at its usual gate. */
uint64 admission_gate(const ledger::ScopeId &scope);

/*
 * Ask before writing the row of a message or partition, which id identifies. Lowers *messages to what the rates allow.
 * Unless it is refused, admission_end must follow with what was delivered, and the end of the lease (0: the commit).
 */
Refusal admission_begin(Admission *admission, int64 id, int64 key, int64 *messages);
void admission_end(Admission *admission, int64 delivered, TimestampTz until);

/*
 * Ask before changing the end of a lease whose row is locked; own means that this transaction wrote the row. Returns
 * false if the lease has expired and its permit is taken.
 */
bool admission_extend(Admission *admission, int64 id, int64 key, bool own, TimestampTz was, TimestampTz until);

/* This transaction has ended a lease. */
void admission_release(const ledger::ScopeId &scope, int64 queue_id, int64 id);

/* Free the memory of a dropped or purged queue's scope, without waiting for its leases and rates to end. */
void admission_retire(const ledger::ScopeId &scope);

} // namespace queen

#endif
