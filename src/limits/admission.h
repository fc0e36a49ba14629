/*
 * admission.h: asking the limits of a queue before each delivery, and reporting the end of leases. See README.md.
 *
 * All functions raise. For a queue without limits they allow everything, and take no lock.
 */
#ifndef QUEEN_LIMITS_ADMISSION_H
#define QUEEN_LIMITS_ADMISSION_H

#include "limits/leases.h"
#include "limits/rate_rows.h"
#include "queue/queues.h"
#include "server/transactions/xact.h"

namespace queen
{

using ledger::Refusal;

extern const TransactionParticipant admission_participant;

/* The state of one call. */
struct Admission
{
	bool limited;
	ledger::ScopeId scope;
	ledger::Limits limits;
	int64 version; /* of the queue's row */
	int64 log_id;
	ReadLeases read_leases;
	int64 opened; /* a tick of the ledger */
	ledger::Asker asker;
	Refusal why;		   /* of the last verdict */
	core::Micros due;	   /* the same */
	core::Micros retry_at; /* the least of these */
	int64 next_serial;	   /* 0: none is drawn yet */
	int64 interval;		   /* for which the deliveries count */
	Deliveries deliveries; /* admission_close stores these in queen.recent_deliveries */
	/* the last admission */
	ledger::Pin pin;
	ledger::Charge charge;
	int64 messages;
};

ledger::Limits limits_of(const QueueRow *queue);

/*
 * Load the scope from the tables if that is due; may wait for another session's load.
 * Raises 55000 for a limited queue if queen is not preloaded.
 */
void admission_open(Admission *admission, const QueueRow *queue, int64 group_id, ReadLeases read_leases);
void admission_close(Admission *admission);

/* Would a delivery with this key be refused now? */
Refusal admission_check(Admission *admission, int64 key = ledger::no_key);

/* Does the key that was last refused wait for so long that its retries should be moved out of the way of later calls? */
bool admission_waits_long(const Admission *admission);

/*
 * When a refusal of this call may end, or a parked key is due; DT_NOEND if never. A waiter is woken if a permit is
 * released before that, or gets a lease that ends before that.
 */
TimestampTz admission_retry_at(const Admission *admission);

/* The gate at which consumers of a group wait for a permit. Those of a work queue wait at its usual gate. */
uint64 admission_gate(const ledger::ScopeId &scope);

/* The lock of the session that loads the scope, or has its deliveries stored. */
LOCKTAG admission_lock_tag(const ledger::ScopeId &scope);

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

/* This transaction has ended a lease, and written its row. */
void admission_release(const ledger::ScopeId &scope, int64 id, int64 key = ledger::no_key);

/* The same for one of many, which then share a lock. admission_release_now must follow before the call returns. */
void admission_release_soon(const ledger::ScopeId &scope, int64 id, int64 key);
void admission_release_now();

/* For monitoring, which loads nothing. Returns false if no consumer has loaded the scope. */
void admission_open_to_look(Admission *admission, const QueueRow *queue, int64 group_id, ReadLeases read_leases);
bool admission_standing(Admission *admission, int64 key, const ledger::Limit &limit, ledger::Standing *standing);

/* A key's override, from the table. */
ledger::Override admission_override(const Admission *admission, int64 key);

} // namespace queen

#endif
