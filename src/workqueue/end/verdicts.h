/*
 * verdicts.h: the one function with which a worker ends deliveries. README.md has the table. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_END_VERDICTS_H
#define QUEEN_WORKQUEUE_END_VERDICTS_H

#include "message/worker_deliveries.h"
#include "workqueue/rows/receipts.h"

namespace queen
{

/* How a framework changes a job that it gives back. Members that are 0 stay as they are. */
struct JobRevision
{
	Datum message; /* jsonb */
	Datum payload;
	Jsonb *headers;
	int16 priority;
	int64 ttl;
	Name dedup_key;		/* a retry gives way to another job that waits with it */
	bool extra_attempt; /* the framework counts this retry itself */
};

/* work_dedup_has_passed of put/dedup, which depends on this folder. Set by _PG_init. */
using DedupHasPassedHook = bool (*)(const QueueRow *queue, Name dedup_key, const core::Uuid &from);
extern DedupHasPassedHook dedup_has_passed_hook;

/* What a worker says about a delivery. */
struct JobVerdict
{
	const pg_uuid_t *message_id;
	const pg_uuid_t *receipt;
	DeliveryEnd end;
	Datum detail = 0; /* the result (jsonb) of complete, the error or reason (text) of the others; 0: none */
	int64 delay = delay_of_queue;
	const JobRevision *revision = nullptr;
	DeliveryPhase phase = DeliveryPhase::running; /* as the worker says */
	bool is_refused = false;					  /* the retry stands for another outcome, which could not be applied */
	Datum handled_error = 0;					  /* of a job that has failed, but that its framework completes */
	const char *lost_result = nullptr;			  /* why the result of a completion was left out */
	const char *awaited_step = nullptr;			  /* of a postponement, whose delay is the timeout */
	bool wakes_on_any = false;					  /* step that is written, not only that one */
	bool keeps_place = false;					  /* the requeue is the server's, so the job cannot abuse it */
	int64 ran = -1;								  /* for how long its handler has run; -1: since the take */
	const char *progress = nullptr;				  /* of an extension: see progress.h */
	ReportAnswer answer = {};					  /* set by deliveries_end */
	int64 job_queue_id = 0;						  /* the same, if it was accepted */

	/* Was the receipt valid? */
	bool
	accepted() const
	{
		return answer.status >= ReportStatus::cancelled;
	}
};

/*
 * Apply the verdicts whose receipts are valid. Waits for their rows, in the order of the ids, unless they come from a
 * worker. The caller has checked the right to use receipts.
 */
void deliveries_end(std::span<JobVerdict> verdicts, const Lessee *worker = nullptr);

/* These three act on the row that receipt_lock has locked. */

/* Apply any verdict but complete and extend. */
ReportAnswer delivery_give_back(ReceiptReader *reader, const JobVerdict *verdict);

/* A heartbeat is how a worker learns that its job was cancelled. */
bool delivery_end_if_cancelled(ReceiptReader *reader);

/* Returns false if the receipt had expired, or was revived by a clock set back, and has lost its permit. */
bool delivery_move_end(ReceiptReader *reader, TimestampTz until, DeliveryTag tag);

/* One verdict for each pair from the uuid[] arguments argno and argno + 1. Raises 22004 or 22023. */
std::span<JobVerdict> verdicts_argument(FunctionCallInfo fcinfo, int argno, DeliveryEnd end);

/* Add the results from a jsonb[] argument, unless it is null. Raises 22023. */
void verdicts_add_results(std::span<JobVerdict> verdicts, FunctionCallInfo fcinfo, int argno);

/*
 * Complete the jobs in the three arguments from argno on, and add a delivery that has only its id to the result for each
 * receipt that is not valid. Returns false if there was nothing to complete.
 */
bool complete_before_take(FunctionCallInfo fcinfo, int argno);

} // namespace queen

#endif
