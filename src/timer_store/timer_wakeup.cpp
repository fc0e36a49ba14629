/*
 * timer_wakeup.cpp: waking the process that fires timers. See timer_wakeup.h.
 *
 * Raises only for memory. No locks, only atomics. The latch is found by a process number, which may have been
 * reused; a spurious wakeup is harmless. Runs in every process that runs transactions.
 */
#include "timer_store/timer_wakeup.h"

#include "server/memory/kept_array.h"
#include "server/processes/agenda.h"

namespace queen
{

namespace
{

/* The earliest time that a running subtransaction has noted. */
struct WakeupNote
{
	SubTransactionId sub;
	TimestampTz at;
};

constinit KeptArray<WakeupNote, 64> notes = {};
constinit TimestampTz earliest = DT_NOEND; /* of the top-level transaction */

void
tell(TimestampTz at)
{
	Agenda *agenda = agenda_here();

	if (agenda == nullptr)
		return;

	/* We write timer_told and then read the others; the attendant does the reverse, so one of us sees the other. */
	const bool is_sooner = agenda_lower(&agenda->timer_told, at);
	const int32 attendant = agenda->attendant;

	if (attendant != 0 && at < agenda->timer_sleeps_to)
		SetLatch(&ProcGlobal->allProcs[attendant - 1].procLatch);
	else if (attendant == 0 && is_sooner)
		agenda_wake_launcher();
}

void
ended(bool committed)
{
	if (earliest != DT_NOEND)
		tell(earliest);
	earliest = DT_NOEND;
	kept_array_clear(&notes);
}

/* There must be room for a note. */
void
remember(SubTransactionId sub, TimestampTz at)
{
	if (sub == TopSubTransactionId)
	{
		earliest = Min(earliest, at);
		return;
	}
	if (const WakeupNote *note = kept_array_take(&notes, sub))
		at = Min(at, note->at);
	Assert(notes.count < notes.room);
	notes.items[notes.count++] = {sub, at};
}

void
sub_committed(SubTransactionId self, SubTransactionId parent)
{
	if (const WakeupNote *note = kept_array_take(&notes, self))
		remember(parent, note->at);
}

/* Its row locks are released now, however long the enclosing transaction lasts. */
void
sub_aborted(SubTransactionId self)
{
	if (const WakeupNote *note = kept_array_take(&notes, self))
		tell(note->at);
}

} // namespace

const TransactionParticipant timer_wakeup_participant = {
	.ended = ended, .sub_committed = sub_committed, .sub_aborted = sub_aborted};

void
timer_wakeup_note(TimestampTz at)
{
	const TimestampTz before = earliest;

	/* if there is no memory for a note, the transaction's end reports the time */
	earliest = Min(earliest, at);
	if (IsSubTransaction())
		kept_array_reserve(&notes, 1);
	earliest = before;
	remember(GetCurrentSubTransactionId(), at);
}

TimestampTz
timer_wakeup_heard()
{
	return agenda_attends() ? agenda_here()->timer_told.exchange(DT_NOEND) : (TimestampTz) DT_NOEND;
}

bool
timer_wakeup_exists()
{
	return agenda_here()->timer_told < agenda_here()->timer_sleeps_to;
}

bool
timer_wakeup_sleep(TimestampTz until, TimestampTz next)
{
	Agenda *agenda = agenda_here();

	agenda->timer_next = next;
	agenda->timer_sleeps_to = until;
	return agenda->timer_told >= until;
}

} // namespace queen
