/*
 * put.h: inserting messages into a work queue, for enqueue, timers and redrive. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_PUT_PUT_H
#define QUEEN_WORKQUEUE_PUT_PUT_H

#include "queue/queues.h"
#include "server/transactions/xact.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

extern const TransactionParticipant put_participant;

inline constexpr const char *hint_for_enqueue =
	"Put messages into a log queue with queen.push() or queen.push_batch().";

/* A message that is put into a work queue. */
struct WorkMessage
{
	core::Uuid id;
	int16 priority; /* 0: medium */
	int64 ttl;		/* 0: the queue's default */
	bool raw;
	Datum content;			/* bytea if raw, checked JSON text if is_text, otherwise jsonb */
	Jsonb *headers;			/* may be null */
	int64 order;			/* from put_next_order or of a message that this one replaces; 0: the next */
	TimestampTz deliver_at; /* for deduplication; 0: at once */
	bool scheduled;			/* it has a time of its own, which may have passed */
	bool duplicate;			/* set by work_dedup_claim: it was dropped, or it replaces another */
	int64 postponed_by;		/* it enters the queue now, but is hidden for so long */
	bool is_text;
	core::Uuid dedup_hash; /* nil: none */
	int16 flow;			   /* with flow_needs_unmet, it waits */
};

/* A queue that messages are put into. */
struct PutTarget
{
	QueueRow queue;
	MessageTable messages;
	int64 next_order;
	int64 orders; /* reserved and not yet used */
	TimestampTz now;
	int napped_ms; /* for keys that others hold: key_holder.h */
	int busy_keys; /* that it has given up on */
};

/*
 * Find or create the queue, and block drop and purge until the transaction ends. Waits for a running one for at most
 * queen.flush_timeout. Raises 42704, 42809 or QN002.
 */
void put_open(PutTarget *target, const pg_uuid_t *tenant, Name queue, bool may_create);
void put_message(PutTarget *target, const WorkMessage *message);
void put_close(PutTarget *target);

/*
 * For what is put in later: find or create the work queue, without blocking drop and purge. Returns false if it is
 * missing and queen.auto_create is off. Raises 42809 with the hint, or QN002.
 */
bool work_queue_declare(Name name, const char *hint, QueueRow *queue);

/* Reserve the next position in the queue. */
int64 put_next_order(PutTarget *target);

/* A priority as text: high, medium or low (22004, 22023). */
int16 priority_argument(FunctionCallInfo fcinfo, int argno);
int16 priority_named(const char *given);

/* A time to live in microseconds; 0 when it is null. 22023. */
int64 ttl_argument(FunctionCallInfo fcinfo, int argno);

/* The delay of a job that is run again, in microseconds; 0 when it is null. 22023, and 22004 if a query left it null. */
int64 postponement_argument(FunctionCallInfo fcinfo, int argno);

/* A job's own maximum of attempts; 0 when it is null. 22023. */
int32 max_attempts_argument(FunctionCallInfo fcinfo, int argno);

} // namespace queen

#endif
