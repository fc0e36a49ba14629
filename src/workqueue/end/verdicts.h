/*
 * verdicts.h: the one function with which a worker ends deliveries. README.md has the table. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_END_VERDICTS_H
#define QUEEN_WORKQUEUE_END_VERDICTS_H

#include "server/pg.h"

namespace queen
{

enum class DeliveryEnd
{
	complete,
	retry,	  /* the attempt has failed */
	fail,	  /* and no other is to follow */
	requeue,  /* the delivery is undone */
	postpone, /* the same, and the job waits for the delay */
};

inline constexpr int64 delay_of_queue = -1;

/* What a worker says about a delivery. */
struct JobVerdict
{
	const pg_uuid_t *message_id;
	const pg_uuid_t *receipt;
	DeliveryEnd end;
	Datum detail = 0; /* the result (jsonb) of complete, the error (text) of retry and fail; 0: none */
	int64 delay = delay_of_queue;
	bool accepted = false; /* set by deliveries_end: the receipt was valid */
};

/*
 * Apply the verdicts whose receipts are valid. Waits for their rows, in the order of the ids. The caller has checked
 * the right to use receipts.
 */
void deliveries_end(std::span<JobVerdict> verdicts);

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
