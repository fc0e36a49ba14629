/*
 * work_notify.h: the option notify of work queues. The pulse follows those queues as a waiting consumer would.
 */
#ifndef QUEEN_CONSUMER_WORK_NOTIFY_H
#define QUEEN_CONSUMER_WORK_NOTIFY_H

#include "consumer/queue_set.h"
#include "hotlist/pool.h"

namespace queen
{

/* A process can listen for only one set, so the pulse's other task of this kind shares it. Its members come first. */
struct SetGuest
{
	void (*add_members)(QueueSet *set);
	void (*before_looks)(QueueSet *set);
	void (*look)(QueueSet *set, SetMember *member); /* must leave the member idle */
	void (*after_looks)();
};

/* Is there news for work_notify_step? Never raises. */
bool work_notify_has_news();

/* The same, but reports it only once, because the step may have to wait for a long time. */
bool work_notify_take_news();

/*
 * Look at some of the queues that have news, and have the channels of those with work notified. Needs a transaction
 * with the extension locked. Returns when to call it again, if no news comes first. Raises.
 */
core::hotlist::Micros work_notify_step(core::hotlist::Micros now, const SetGuest *guest);

/* Has it anything to do at once? Never raises. */
bool work_notify_is_busy();

/* When a successor of this process would have something to notify, if no further news came. Never raises. */
core::hotlist::Micros work_notify_due();

} // namespace queen

#endif
