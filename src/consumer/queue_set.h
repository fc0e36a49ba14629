/*
 * queue_set.h: what a process knows about many queues, so that it has to look only at those with news.
 *
 * A set outlives calls and transactions. It is only a hint about where there is no work; a call that takes a message reads
 * the queue's row again. Without preloading there is no news, and each update forgets everything. Raises.
 */
#ifndef QUEEN_CONSUMER_QUEUE_SET_H
#define QUEEN_CONSUMER_QUEUE_SET_H

#include "queue/queues.h"
#include "server/clock.h"
#include "server/memory/containers.h"
#include "wakeup/board.h"
#include "wakeup/waiting.h"

namespace queen
{

enum class Known : uint8
{
	nothing, /* the queue must be looked up */
	place,	 /* it has not changed, and may have work */
	idle,	 /* there is no work before news arrives, or the time until */
};

/* What a worker expects a queue to be. */
enum class WantedKind : uint8
{
	no_worker, /* in other calls, a member's problem is an error or none at all */
	any,
	work,
	log,
};

/* Why a worker cannot take from a member. The others are served all the same. */
enum class MemberProblem : uint8
{
	none,
	denied, /* known without a look */
	only_group,
	wrong_kind,
	no_group,
};

/* A queue, or a consumer group of one. */
struct SetMember
{
	uint64 work; /* keys on the board; 0: none */
	uint64 event;
	uint32 work_count; /* their counters before the last look */
	uint32 event_count;
	core::hotlist::Micros until;
	Known known;
	WantedKind wanted;
	MemberProblem problem;
	bool limited;	/* its ring's candidates may be refused */
	bool logs_only; /* the role may use the queue only as this group */
	uint8 no_group; /* how often in a row it was ready although its group is missing, up to 2 */
	int64 queue_id; /* 0: it does not exist */
	int64 group_id;
	int64 work_log; /* the log_id of a work queue that is not paused, otherwise 0 */
	core::hotlist::RingRef ring;
	int64 turn; /* see queue_turn */
	const pg_uuid_t *tenant;
	Name queue;
	Name group;
};

struct QueueSet
{
	MemoryContext memory; /* holds the set itself */
	LocalArray<SetMember> members;
	LocalArray<SetMember *> pending; /* in their order; includes all that are not idle */
	core::hotlist::Micros until;	 /* no later than that of any idle member */
	uint64 also;					 /* one more key to listen for, or 0 */
	Oid install_id;

	/* private */
	uint64 version; /* of the keys; unique in this process */
	uint64 total;	/* the board's, at the last update */
	uint32 epoch;
	ClockWatch clock;
	bool has_rings;
	uint64 evicted_rings;
	core::hotlist::Micros rings_used_at;
	core::hotlist::Micros audited_at;
	int next_audit;
	core::hotlist::Micros reported_at; /* to the table of consumers */
	core::hotlist::Micros report_took;
};

/* An empty set in a new child of the current memory context. Add all members before any other call. */
QueueSet *queue_set_create();

/* The names must live as long as the set. */
void queue_set_add(QueueSet *set, const pg_uuid_t *tenant, Name queue, Name group = {},
				   WantedKind wanted = WantedKind::no_worker);

/* Read the board, and list the members that need a look. */
void queue_set_update(QueueSet *set);

/* Call in each transaction before its first look. If these are other tables, forgets everything and returns false. */
bool queue_set_check_install(QueueSet *set);

bool queue_set_has_pending(const QueueSet *set);

/* Listen for the news of all members. Update afterwards. */
void queue_set_listen(const QueueSet *set, Listening how);

/*
 * Follow a member's queue (null: its creation) and, unless it is paused, its work. A log's work is followed at the ring,
 * or else under the key work. Returns true if that is a change; what was read before may then be stale.
 */
bool member_follow(QueueSet *set, SetMember *member, const QueueRow *queue, core::hotlist::RingRef ring = {},
				   uint64 work = 0);

/* Find and follow a member's queue. Returns false if there is none. */
bool member_find(QueueSet *set, SetMember *member, QueueRow *queue);

/* A look has found no work, and none comes without news before the time until. */
void member_set_idle(QueueSet *set, SetMember *member, core::hotlist::Micros until);

/* Is the member idle, or can it be made so by what shared memory shows of a work queue? Reads no table. */
bool member_is_idle(QueueSet *set, SetMember *member);

/*
 * Update, look and sleep until a look is ready; otherwise like wait_for_work. A look that is not ready leaves the members
 * idle. The process may still hold a wake afterwards, for the caller to pass on or use up (board_pass_on).
 */
bool queue_set_wait(QueueSet *set, const WaitCalls *calls, int64 timeout);

} // namespace queen

#endif
