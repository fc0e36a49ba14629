/*
 * counts.h: the outcomes of each queue's timers, in shared memory (core/timer_counts), so it needs preload. The
 * transaction that fires timers notes them, and they are counted when it commits.
 */
#ifndef QUEEN_TIMERS_COUNTS_H
#define QUEEN_TIMERS_COUNTS_H

#include "server/memory/shared_memory.h"
#include "server/pg.h"
#include "server/transactions/xact.h"
#include "timers/due.h"

namespace queen
{

extern const TransactionParticipant timer_counts_participant;

extern const SharedPart timer_counts_shared_part;

enum class TimerEnd
{
	fired,
	failed,
	dead,
	dropped,
};

/* Note the outcome of adjacent timers of a batch. Raises for memory only. */
void timer_counts_note(const DueTimer *timers, int count, TimerEnd end);

} // namespace queen

#endif
