/*
 * holds.h: which limit holds back messages at the moment, and how much room a limit has left.
 *
 * This only looks: it takes no permit, parks no key, loads no scope and waits for no transaction. It works on a standby
 * and without preloading, from the tables. All functions raise.
 */
#ifndef QUEEN_LIMITS_HOLDS_H
#define QUEEN_LIMITS_HOLDS_H

#include "limits/admission.h"

namespace queen
{

struct LimitHold
{
	const char *option; /* its name, such as "rate_limit_per_key"; null if no limit is reached */
	int64 value;		/* 0: queen.configure_key holds the key */
	int64 interval;		/* of a rate; otherwise 0 */
	TimestampTz until;	/* when a rate may allow the next delivery; DT_NOEND if a lease must end or a limit change */
	bool of_key;		/* false: it holds the whole queue */
	bool overridden;	/* the limit is the key's own, not the queue's option */
};

/* The state of one call. It needs no closing. */
struct LimitLook
{
	Admission admission;
	bool queue_known[2]; /* by ignores_rates */
	LimitHold of_queue[2];
};

/* read_leases is read_work_leases. */
void limit_look_open(LimitLook *look, const QueueRow *queue, ReadLeases read_leases);

/*
 * The limit that would refuse a message with this key_hash (0: it has no key). The key's limits are named before the
 * queue's, which are read only once. Costs nothing if the queue has no limits.
 */
LimitHold limit_holding(LimitLook *look, int64 key, bool ignores_rates);

/* How many more deliveries this limit allows a key, or with no_key the queue or group. After admission_open_to_look. */
int64 limit_room(Admission *admission, int64 key, const ledger::Limit &limit);

/* The option or setting that a refusal comes from, or null. */
const char *limit_name(Refusal why);

} // namespace queen

#endif
