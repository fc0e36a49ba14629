/*
 * delivery_tag.h: what a job's row, or a cursor, records about its last delivery for the workers' protocol.
 *
 * It is stored in 16 bytes of one column, which is null unless there is something to record. Raises for memory only.
 */
#ifndef QUEEN_MESSAGE_DELIVERY_TAG_H
#define QUEEN_MESSAGE_DELIVERY_TAG_H

#include "server/transactions/promotion.h"

namespace queen
{

/* The values are stored. */
enum class DeliveryPhase : uint8
{
	taken,	   /* it may have started */
	unstarted, /* its worker will ask before it starts it, so it can be taken back */
	running,
	once,		/* it has started, and must not start again unless its worker says so */
	given_back, /* by change_visibility, which leaves the receipt in the row */
};

struct DeliveryTag
{
	uint64 worker;	  /* its key in the roster; 0: none */
	uint32 take;	  /* the worker's number for the call that took it */
	int32 unreported; /* deliveries in a row that have had no verdict, including an open one */
	DeliveryPhase phase;
	uint8 timeline; /* the timeline_mark of its delivery; 0: the lease survives any promotion */
};

/* The lease is from before a promotion that may have lost its handler's commits, so its work cannot count. */
inline bool
delivery_is_void(const DeliveryTag &tag)
{
	return tag.timeline != 0 && promotion_may_have_lost(tag.timeline);
}

/* If its lease ends, the delivery is undone: its worker has promised not to start it, or could not have completed it. */
inline bool
delivery_is_no_attempt(const DeliveryTag &tag)
{
	return tag.phase == DeliveryPhase::unstarted || delivery_is_void(tag);
}

inline constexpr const char *void_lease_reason = "it was running during a failover that may have lost commits";

/* How a job has come back without using up attempts. It is stored with the tag, but outlasts each delivery. */
struct JobReturns
{
	int32 uncounted; /* postponements and requeues, up to 63 */
	bool requeued;	 /* the last of them was the requeue of a first attempt */
	bool regained;	 /* such a requeue has given it back its place among the new jobs */
};

/* A lease without a tag is a first unreported delivery. */
DeliveryTag delivery_tag_read(Datum value, bool is_null, bool leased);
JobReturns delivery_tag_returns(Datum value, bool is_null);
void delivery_tag_store(const DeliveryTag &tag, bool leased, Datum *value, bool *is_null, JobReturns returns = {});

/* A worker extends the lease. Phases only advance, because a report on a broken connection may arrive after a later one. */
inline void
delivery_tag_renew(DeliveryTag *tag, uint64 worker, DeliveryPhase phase)
{
	if (worker != 0)
		tag->worker = worker;
	/* the worker evidently has it, whatever it says of that call later */
	tag->take = 0;
	/* only a repeated promise holds */
	if (phase == DeliveryPhase::taken && tag->phase == DeliveryPhase::unstarted)
		phase = DeliveryPhase::running;
	tag->phase = tag->phase == DeliveryPhase::given_back ? phase : Max(tag->phase, phase);
	if (tag->phase == DeliveryPhase::once)
		tag->timeline = 0;
	/* the WAL that proves a switchover will not stay */
	else if (tag->timeline != 0 && !delivery_is_void(*tag))
		tag->timeline = timeline_mark();
}

/* Must a message have its worker to itself, after so many deliveries that ended without a verdict? */
inline bool
delivery_runs_alone(int32 crashes, bool is_last)
{
	return crashes >= (is_last ? 1 : 2);
}

} // namespace queen

#endif
