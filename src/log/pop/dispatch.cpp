/*
 * dispatch.cpp: choosing a pop's candidates, and reporting their verdicts to the hot-list. See dispatch.h.
 *
 * Raises; candidates taken from a ring are then returned to it. Locks: cursor rows, without waiting.
 */
#include "log/pop/dispatch.h"

#include "hotlist/sweep.h"
#include "log/pop/candidates.h"
#include "log/pop/ring_walk.h"
#include "queue/notify.h"
#include "server/clock.h"
#include "server/memory/local_cache.h"
#include "server/processes/agenda.h"
#include "server/settings.h"
#include "server/transactions/test_mode.h"
#include "wakeup/notify_queue.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

/* A pop under way. */
struct Serving
{
	const ClaimRequest *request;
	const ServeLimits *limits;
	const PopSink *sink;
	ClaimTables tables;
	Oid own_install_id;
	int64 budget;		/* messages left */
	int64 partitions;	/* number of partitions taken so far */
	int64 retries_left; /* how many it may take at this stage */
	bool has_passed;	/* it has met a retry that it could not take */
	bool done;
	bool moved;	   /* a cursor was moved, and nothing delivered */
	int looked_at; /* number of candidates tried */
	hot::Micros until;
};

/* What a backend remembers of its walks for a group. Only fairness depends on it. */
struct WalkPlaces
{
	/*
	 * After the partition that it served last, so that partitions take turns. A random start would favour those that
	 * follow a gap in the ids, or many idle partitions.
	 */
	int64 next;
	int64 next_retry;  /* the same for retries; 0: it has met none lately */
	bool retries_wait; /* they went first in the last call */
};

constinit LocalCache<WalkPlaces, 64> walk_places = {};

constexpr const char *verdict_names[] = {"none", "took", "empty", "leased", "deferred", "locked", "behind a push"};
static_assert(lengthof(verdict_names) == core::verdict_count);

void
report(const Candidate *candidate)
{
	const char *name = candidate->name != nullptr ? candidate->name : "";

	if (candidate->verdict == Verdict::leased || candidate->verdict == Verdict::deferred)
		ereport(DEBUG2,
				(errmsg_internal("queen: partition %lld \"%s\": %s until %s", (long long) candidate->partition_id, name,
								 verdict_names[(int) candidate->verdict], timestamptz_to_str(candidate->until))));
	else
		ereport(DEBUG2,
				(errmsg_internal("queen: partition %lld \"%s\": %s%s, %lld messages",
								 (long long) candidate->partition_id, name, verdict_names[(int) candidate->verdict],
								 candidate->verdict == Verdict::took && candidate->drained ? " and drained" : "",
								 (long long) candidate->messages)));
}

/* What retries get of a call in which they go first. Afterwards, they get what new messages leave. */
int64
retries_share(const Serving *serving)
{
	return Max(Min(serving->limits->partitions, serving->limits->messages) / 2, 1);
}

/* In queen.pop, every retry comes alone. */
bool
may_take_retries(const Serving *serving)
{
	return !serving->done && serving->retries_left > 0 &&
		   (serving->partitions == 0 || serving->sink->arrays != nullptr || serving->sink->handler != nullptr);
}

void
try_candidate(Serving *serving, Candidate *candidate)
{
	const LeaseArrays *arrays = serving->sink->arrays;
	const Retries retries = serving->retries_left == 0 ? Retries::none
							: serving->partitions == 0 ? Retries::any
													   : Retries::shared;

	Assert(!serving->done);
	claim_partition(&serving->tables, serving->request,
					arrays != nullptr ? Min(serving->budget, arrays->max_messages) : serving->budget, retries,
					candidate, serving->sink);
	serving->looked_at++;
	serving->has_passed |= candidate->passed;
	serving->until = Min(serving->until, candidate_until(candidate));
	if (candidate->verdict == Verdict::took && (candidate->messages > 0 || candidate->alone))
	{
		serving->budget -= candidate->messages;
		serving->partitions++;
		serving->retries_left -= candidate->retry;
		serving->done = candidate->alone || serving->budget == 0 || serving->partitions == serving->limits->partitions;
	}
	Assert(serving->budget >= 0 && serving->partitions <= serving->limits->partitions);
	serving->done |=
		candidate->refused || worker_deliveries_are_full(arrays != nullptr ? arrays->worker : serving->sink->handler);
	serving->moved |= candidate->verdict == Verdict::took && candidate->messages == 0;
	report(candidate);
	CHECK_FOR_INTERRUPTS();
}

/* ---- by the tables ---- */

/* Walk from a partition id, until it has passed so many retries. Returns the last of those, or 0 if it ends otherwise. */
int64
walk_from(Serving *serving, WalkPlaces *places, int64 first, int may_pass)
{
	const QueueRow *queue = serving->request->queue;
	const bool is_in_turn = first == places->next;
	int64 stopped_at = 0;

	each_candidate(queue->log_id, serving->limits->partition, first, [&](Candidate *candidate) {
		try_candidate(serving, candidate);
		if (candidate->verdict == Verdict::took)
		{
			if (candidate->retry)
				places->next_retry = candidate->partition_id + 1;
			if (is_in_turn)
				places->next = candidate->partition_id + 1;
			xact_notes_touched(serving->own_install_id, queue->queue_id, serving->request->group->group_id,
							   candidate->partition_id);
		}
		if (candidate->passed && --may_pass == 0)
			stopped_at = candidate->partition_id;
		return !serving->done && stopped_at == 0;
	});
	return stopped_at;
}

/* The same order as by a ring. A queue without retries is walked once. */
void
serve_by_walk(Serving *serving)
{
	/* some tens of milliseconds; the next call goes on from there */
	constexpr int max_passed = 10000;
	WalkPlaces unused = {};
	WalkPlaces *places = serving->limits->partition == nullptr && !test_mode.is_on
							 ? &walk_places.enter(serving->request->group->group_id)
							 : &unused;

	serving->has_passed = false;
	if (!std::exchange(places->retries_wait, false))
	{
		const int64 first = places->next_retry != 0 ? std::exchange(places->next_retry, 0) : places->next;

		serving->retries_left = retries_share(serving);
		if (const int64 passed = walk_from(serving, places, first, 1))
			places->next_retry = passed;
		places->retries_wait = serving->retries_left < retries_share(serving);
		if (!serving->has_passed)
			return;
	}
	serving->retries_left = 0;
	if (const int64 passed = walk_from(serving, places, places->next, max_passed))
		places->next = passed;
	serving->retries_left = max_pop_partitions;
	if (serving->has_passed && may_take_retries(serving))
		(void) walk_from(serving, places, places->next_retry, max_passed);
}

/* ---- by a ring ---- */

/* What the claim of a candidate means to the ring. */
hot::Outcome
outcome_of(const Serving *serving, const Candidate *candidate)
{
	hot::Outcome outcome;

	outcome.verdict = candidate->verdict;
	/* pops run in READ COMMITTED, and the claim took its snapshot after the candidate left the ring */
	outcome.may_clear = !xact_notes_has_changed();
	switch (candidate->verdict)
	{
		case Verdict::took:
			outcome.lease = !serving->request->auto_ack && candidate->messages > 0;
			outcome.drained = candidate->drained;
			if (outcome.lease)
			{
				outcome.until = monotonic_time(candidate->until);
				outcome.lease_number = candidate->lease_number;
			}
			break;
		case Verdict::leased:
		case Verdict::deferred:
			outcome.until = monotonic_time(candidate->until);
			outcome.waiting = candidate->waiting;
			outcome.retry = candidate->retry;
			break;
		default:
			break;
	}
	return outcome;
}

void
settle(const Serving *serving, NoteNumber note, const Candidate *candidate)
{
	hot::Outcome outcome = outcome_of(serving, candidate);

	if (candidate->verdict == Verdict::took)
		xact_notes_settle_at_end(note, outcome);
	else if (candidate->own || xact_notes_has_changed())
	{
		/* the verdict rests on our own changes; if they roll back, there may be work, or a shorter wait */
		outcome = {};
		outcome.reached = true;
		xact_notes_settle_at_end(note, outcome);
	}
	else
		xact_notes_settle(note, outcome);
}

/*
 * Retry the candidates that this transaction took earlier and holds until it ends: more messages may follow those that
 * it has completed. Its open leases give the verdict leased.
 */
void
serve_own(Serving *serving, const ServedRing *served, NoteNumber end)
{
	for (NoteNumber note = 0; !serving->done && xact_notes_next_own(served, &note) && note < end; note++)
	{
		Candidate candidate = {xact_notes_partition(note)};

		try_candidate(serving, &candidate);
		if (candidate.verdict == Verdict::empty)
		{
			candidate.verdict = Verdict::took;
			candidate.drained = true;
		}
		if (candidate.verdict == Verdict::took)
			xact_notes_settle_at_end(note, outcome_of(serving, &candidate));
	}
}

/* The ring learns of this call's acknowledgements only at the commit, but more messages may follow them. */
void
serve_acked(Serving *serving)
{
	const GroupRow *group = serving->request->group;

	for (const core::LeaseToken &token : serving->limits->acked)
	{
		Candidate candidate = {(int64) token.partition_id};

		if (serving->done || (int64) token.group_id != group->group_id)
			continue;
		try_candidate(serving, &candidate);
		if (candidate.verdict == Verdict::took)
			xact_notes_touched(serving->own_install_id, group->queue_id, group->group_id, candidate.partition_id);
	}
}

/* Try a candidate of the ring. A retry joins the ring's retries; any other that gets no verdict is added to left. */
void
serve_note(Serving *serving, NoteNumber note, NoteNumber *left, uint32 *left_count)
{
	Candidate candidate = {};

	candidate.partition_id = xact_notes_partition(note);
	candidate.likely = true;
	if (!serving->done)
		try_candidate(serving, &candidate);
	if (candidate.verdict != Verdict::none)
		settle(serving, note, &candidate);
	else if (candidate.passed)
		xact_notes_settle(note, {.reached = true, .retry = true});
	else if (*left_count < hotlist_max_taken)
		/* keep it until the call ends, or we would take it again at once */
		left[(*left_count)++] = note;
	else
	{
		/* too many heads are corrupt; the next pop starts with the ones we kept */
		xact_notes_settle(note, {.reached = true});
		serving->done = true;
	}
}

/*
 * Check out as many candidates as the call is likely to need, judging by the leases so far, and try them in the order of
 * their ids. Successive claims then use neighbouring pages, which saves many cache misses.
 */
void
serve_sorted(Serving *serving, const ServedRing *served, NoteNumber *left, uint32 *left_count)
{
	const int64 delivered = serving->limits->messages - serving->budget;
	const auto wanted = (uint32) Min(serving->limits->partitions - serving->partitions,
									 serving->budget * serving->partitions / delivered);
	NoteNumber notes[max_pop_partitions];
	uint32 count = 0;
	uint32 tried = 0;

	Assert(wanted <= lengthof(notes));
	for (uint32 got = 1; got > 0 && count < wanted; count += got)
		got = xact_notes_take(served, Min(wanted - count, hotlist_max_taken), (uint64) serving->budget, notes + count);
	std::ranges::sort(notes, notes + count, {}, xact_notes_partition);
	while (tried < count && !serving->done)
		serve_note(serving, notes[tried++], left, left_count);
	/* the rest keep their turns, at the front of the ring */
	std::sort(notes + tried, notes + count);
	while (count > tried)
		xact_notes_settle(notes[--count], {});
}

/* Try the ring's ready candidates. The first ones go by their turns, so that no partition starves for its id. */
void
serve_ready(Serving *serving, const ServedRing *served, NoteNumber *left, uint32 *left_count)
{
	const uint32 most = (uint32) Min(Max(2 * serving->limits->partitions, 2), (int64) hotlist_max_taken);
	/* if a pass takes longer than candidates are parked, they come round again */
	const int64 enough = serving->looked_at + (int64) hot::slot_places(hotlist());
	NoteNumber notes[hotlist_max_taken];
	uint32 count;

	while (!serving->done && serving->looked_at < enough &&
		   (count = xact_notes_take(served, most, (uint64) serving->budget, notes)) > 0)
	{
		Assert(count <= most);
		for (uint32 i = 0; i < count; i++)
			serve_note(serving, notes[i], left, left_count);
		if (!serving->done && serving->partitions >= hotlist_max_taken)
			serve_sorted(serving, served, left, left_count);
	}
}

/* Take up to so many of the ring's retries. Those that it cannot take keep their turns. */
void
serve_retries(Serving *serving, const ServedRing *served, int64 quota)
{
	NoteNumber notes[hotlist_max_taken];
	uint32 kept = 0;

	serving->retries_left = quota;
	while (may_take_retries(serving) && kept < lengthof(notes))
	{
		const int64 wanted = Min(serving->retries_left, serving->limits->partitions - serving->partitions);
		const uint32 first = kept;
		const uint32 end = first + xact_notes_take(served, (uint32) Min(wanted, (int64) lengthof(notes) - first),
												   (uint64) serving->budget, notes + first, true);

		if (end == first)
			break;
		for (uint32 i = first; i < end; i++)
		{
			Candidate candidate = {xact_notes_partition(notes[i]), nullptr, true};

			if (may_take_retries(serving))
				try_candidate(serving, &candidate);
			if (candidate.verdict != Verdict::none)
				settle(serving, notes[i], &candidate);
			else
				notes[kept++] = notes[i];
		}
	}
	while (kept > 0)
		xact_notes_settle(notes[--kept], {});
	serving->retries_left = 0;
}

/* Nothing is ready: walk if the ring owes a walk, and serve what it finds. Returns false to fall back on the tables. */
bool
serve_what_is_owed(Serving *serving, const ServedRing *served, NoteNumber *left, uint32 *left_count)
{
	const hot::Micros interval = hotlist_serving_floor();

	while (!serving->done)
	{
		const int64 taken = serving->partitions;
		const hot::Owes owes = hot::owes(hotlist(), served->ring, monotonic_now(), interval);

		if (owes == hot::Owes::nothing)
			return true;
		if (owes == hot::Owes::full)
		{
			count_fallback(Fallback::full);
			return false;
		}
		if (!ring_walk(serving->request->queue, serving->request->group, served))
		{
			count_fallback(Fallback::cold);
			return false;
		}
		serve_ready(serving, served, left, left_count);
		if (serving->partitions == taken &&
			hot::owes(hotlist(), served->ring, monotonic_now(), 0) != hot::Owes::nothing)
		{
			/* what fitted into the ring has nothing for us, and another walk would name it again */
			count_fallback(Fallback::full);
			return false;
		}
	}
	return true;
}

/* Returns false if the rest must be sought in the tables. */
bool
serve_by_ring(Serving *serving, const ServedRing *served)
{
	const hot::Micros interval = hotlist_serving_floor();
	const NoteNumber own_end = xact_notes_begin_call();
	const bool was_complete = hot::owes(hotlist(), served->ring, 0, 0) == hot::Owes::nothing;
	NoteNumber left[hotlist_max_taken];
	uint32 left_count = 0;
	bool served_all = true;

	if (hot::overdue(hotlist(), served->ring, monotonic_now(), interval))
		(void) ring_walk(serving->request->queue, serving->request->group, served);

	const bool retries_go_first = hot::retries_go_first(hotlist(), served->ring);

	if (retries_go_first)
		serve_retries(serving, served, retries_share(serving));
	serve_ready(serving, served, left, &left_count);
	/* only with a floor, which walks in the end even if pops never run out of work */
	if (serving->partitions == 0 && left_count == 0 && hotlist_floor() > 0 &&
		mark_recent_pushes(serving->request->queue, served))
	{
		serve_ready(serving, served, left, &left_count);
		serving->done |= serving->partitions > 0;
	}
	if (left_count == 0)
		served_all = serve_what_is_owed(serving, served, left, &left_count);
	/* another session's walk may have ended since the ring was found empty */
	if (served_all && !was_complete)
		serve_ready(serving, served, left, &left_count);
	serving->has_passed = false;
	serve_own(serving, served, own_end);
	serve_acked(serving);

	const bool has_own_retries = serving->has_passed;

	/* if the ring lacks partitions, retries that keep failing must leave every second call to the tables */
	if (served_all || retries_go_first)
		serve_retries(serving, served, max_pop_partitions);
	serving->retries_left = max_pop_partitions;
	if (has_own_retries && may_take_retries(serving))
	{
		serve_own(serving, served, own_end);
		serve_acked(serving);
	}
	/* put them back at the front of the ring, in order */
	while (left_count > 0)
		xact_notes_settle(left[--left_count], {});
	return served_all;
}

} // namespace

hot::Micros
candidate_until(const Candidate *candidate)
{
	/* check again at once: that check finds the group at its limit, and waits for a permit */
	if (candidate->refused)
		return monotonic_now();
	switch (candidate->verdict)
	{
		case Verdict::leased:
		case Verdict::deferred:
			return monotonic_time(candidate->until);
		case Verdict::locked:
			return monotonic_now() + hot::locked_park;
		case Verdict::behind_push:
			return monotonic_now() + hot::behind_push_park;
		case Verdict::none:
		case Verdict::took:
		case Verdict::empty:
			break;
	}
	return hot::never;
}

bool
group_ring(const QueueRow *queue, const GroupRow *group, ServedRing *served, Fallback *why)
{
	hot::Deferral deferral;

	*why = Fallback::count;
	/* a ring learns of a test's pushes only at the commit */
	if (!hotlist_exists() || test_mode.is_on)
		return false;
	if (!setting_hotlist)
	{
		*why = Fallback::off;
		return false;
	}
	served->key = hotlist_ring_key(own_install_id(), queue->queue_id, group->group_id);
	if (!hot::ring_find(hotlist(), served->key, &served->ring))
	{
		if (group->own || queue->own)
		{
			*why = Fallback::uncommitted;
			return false;
		}
		if (hot::ring_register(hotlist(), served->key, monotonic_now(), &served->ring) == hot::Registered::full)
		{
			*why = Fallback::full;
			return false;
		}
	}
	deferral.delay = queue->options.delayed_processing;
	deferral.window = queue->options.window_buffer;
	deferral.batch = (uint32) queue->options.window_batch;
	if (!queue->own)
		hot::ring_defer(hotlist(), served->ring, deferral);
	notify_ring(served->ring.index,
				queue->options.notify ? queue_channel(&queue->tenant, queue->name, (int) strlen(queue->name)) : 0);
	return true;
}

bool
serve(const ClaimRequest *request, const ServeLimits *limits, const PopSink *sink, hot::Micros *until)
{
	Serving serving = {request, limits, sink};
	ServedRing served = {};
	Fallback why = Fallback::count;
	bool by_ring;

	Assert(!IsolationUsesXactSnapshot());
	Assert(request->queue->kind == QueueKind::log);
	Assert(!request->queue->paused && !request->group->paused);
	serving.until = hot::never;
	serving.budget = limits->messages;
	serving.own_install_id = own_install_id();
	claim_tables_open(&serving.tables);
	by_ring = limits->partition == nullptr && group_ring(request->queue, request->group, &served, &why);
	if (why != Fallback::count)
		count_fallback(why);
	by_ring = by_ring && serve_by_ring(&serving, &served);
	if (!by_ring && !serving.done)
		serve_by_walk(&serving);
	/* report corruption only when there is nothing else to deliver */
	if (serving.partitions == 0)
		segment_frames_check(&serving.tables.damage);
	claim_tables_close(&serving.tables);
	if (!agenda_is_served())
		(void) hotlist_upkeep();
	if (setting_hotlist_traces(request->queue->name, (int) strlen(request->queue->name)))
		ereport(
			LOG,
			(errmsg("queen: hot-list trace: queue \"%s\", group \"%s\": served %lld messages of %lld partitions %s, "
					"%d candidates looked at",
					request->queue->name, request->group->name, (long long) (limits->messages - serving.budget),
					(long long) serving.partitions,
					limits->partition != nullptr ? "by name" : (by_ring ? "by the ring" : "by the tables"),
					serving.looked_at)));
	*until = serving.until;
	/* after skipping other groups' messages we hold the cursor's lock, and must not sleep with it */
	return serving.partitions > 0 || serving.moved;
}

} // namespace queen
