/*
 * claim.h: claiming one partition. Every pop uses this, wherever its candidates come from.
 *
 * A claim never waits for a lock. It gives the candidate a verdict; README.md explains them.
 */
#ifndef QUEEN_LOG_POP_CLAIM_H
#define QUEEN_LOG_POP_CLAIM_H

#include "core/hotlist/verdict.h"
#include "limits/admission.h"
#include "log/catalog/groups.h"
#include "log/catalog/partitions.h"
#include "log/pop/lease_arrays.h"
#include "log/segments/log_reader.h"
#include "log/segments/messages.h"
#include "log/segments/positions.h"
#include "queue/queues.h"
#include "server/pg.h"

namespace queen
{

using core::Verdict;

/* What one pop asks for. */
struct ClaimRequest
{
	const QueueRow *queue;
	const GroupRow *group;
	int64 lease_time; /* microseconds */
	bool auto_ack;
	Admission *admission; /* not needed by claim_look */
};

/* Where its messages go. One of the first two is set. */
struct PopSink
{
	MessageSink *rows;		   /* queen.pop */
	LeaseArrays *arrays;	   /* queen.pop_many, which may end a lease early */
	WorkerDeliveries *handler; /* with rows: if they are for a handler */
};

/* Which heads that were delivered before a claim may take. */
enum class Retries
{
	none,
	shared, /* those that can share a call */
	any,	/* the call has delivered nothing yet */
};

/* A partition that may have work, and the result of its claim. */
struct Candidate
{
	int64 partition_id;
	const char *name; /* null: not looked up yet */
	bool likely;	  /* it probably has messages, so skip the quick test for none */
	Verdict verdict;
	TimestampTz until;	 /* of leased and deferred, and of took with a lease */
	uint64 lease_number; /* of took with a lease: its token's nonce */
	bool drained;		 /* of took: no segment follows the batch */
	bool own;			 /* this transaction wrote the cursor, which may still be rolled back */
	int64 messages;		 /* of took: rows returned; 0 if the head was buried, or was for other groups */
	uint32 waiting;		 /* of deferred by a window: messages that it holds */
	bool retry;			 /* its head was delivered before */
	bool alone;			 /* of took: this must be the only delivery of its call */
	bool passed;		 /* of none: it is a retry that this claim may not take */
	bool refused;		 /* of none: the group has reached a limit */
};

/* Tables that a pop keeps open over its candidates. */
struct ClaimTables
{
	EraHandle cursors;
	SegmentTable segments;
	LogReader reader; /* opened for the first partition that may have messages */
	bool reader_open;
	LogPositions positions; /* opened for the first partition without a cursor */
	bool positions_open;
	PartitionTable partitions; /* opened for the first name that is looked up */
	bool partitions_open;
	MemoryContext context;
	SegmentFrames damage; /* the first corrupt segment, for segment_frames_check */
};

void claim_tables_open(ClaimTables *tables);
void claim_tables_close(ClaimTables *tables);

/* Remember the first corrupt segment for the end of the call. */
void claim_tables_note_damage(ClaimTables *tables, const SegmentFrames *frames);

/*
 * Try to claim a candidate: put up to budget messages into sink, and set its verdict. A corrupt head is noted in tables->damage, with the verdict none.
 */
void claim_partition(ClaimTables *tables, const ClaimRequest *request, int64 budget, Retries retries,
					 Candidate *candidate, const PopSink *sink);

/* Set the verdict that a claim would give now, without taking messages or a lock. */
void claim_look(ClaimTables *tables, const ClaimRequest *request, Candidate *candidate);

} // namespace queen

#endif
