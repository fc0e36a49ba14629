/*
 * type_notes.cpp: see type_notes.h.
 *
 * Raises, but never at the end of a transaction. Locks: those of type_table.cpp and queue/event_counts.cpp. Runs
 * in backends and workers.
 */
#include "workqueue/stats/type_notes.h"

#include "core/error_headlines.h"
#include "message/dead_letters.h"
#include "message/job_type.h"
#include "message/storage.h"
#include "queue/event_counts.h"
#include "server/calls/clipping.h"
#include "server/memory/kept_array.h"
#include "server/memory/row_context.h"
#include "workqueue/rows/message_content.h"

namespace queen
{

namespace
{

/* A transaction with more has them counted before it ends, so that its memory and its commit are bounded. */
constexpr uint32 max_types = 1024;
constexpr uint32 max_notes = 65536;

constexpr int32 no_note = -1;

struct NotedType
{
	TypeName name;
	TypeError error; /* of the last note that has one */
	bool has_failed; /* that note is not a postponement */
	int16 priority;	 /* of one of its jobs */
	int32 first;	 /* these two are set while its notes are counted */
	bool in_trouble;
};

struct TypeNote
{
	core::JobSample sample;
	SubTransactionId sub;
	int32 next;	  /* of the same type */
	uint32 cause; /* 0: it is no failure, and has no error */
	uint16 type;
};

struct Forgetting
{
	Oid install_id;
	int64 queue_id;
	Forget what;
	SubTransactionId sub;
};

constinit KeptArray<NotedType, 16> types = {};
constinit KeptArray<TypeNote, 256> notes = {};
constinit KeptArray<Forgetting, 4> forgettings = {};

/* The index of a type, by its hash. Only a hint. */
constinit uint16 hints[256] = {};

template <Size size>
void
copy_text(char (&to)[size], std::string_view text)
{
	const auto length = (Size) clipped_length(text.data(), (int) text.size(), (int) Min(text.size(), size - 1));

	to[text.copy(to, length)] = '\0';
}

void
set_error(TypeError *to, std::string_view error)
{
	const core::ErrorCause cause = core::error_cause(error);

	copy_text(to->headline, core::error_headlines(error).main);
	copy_text(to->cause, {cause.data, cause.size});
	copy_text(to->error_class, core::error_class(error));
}

uint32
cause_in(const TypeError &error, const TypeName &name)
{
	return hash_of_cause(error.cause, strlen(error.cause), {name.type, (int) strlen(name.type)});
}

/* The hint is wrong while two types share it, so a few of the latest are searched, too. A type may be there twice. */
uint16
find_type(const QueueRow *queue, Name type)
{
	const TypeKey key = type_key(own_install_id(), queue->queue_id, type);
	uint16 &hint = hints[type_key_hash(key) % lengthof(hints)];

	if (hint < types.count && types.items[hint].name.key == key)
		return hint;
	for (hint = (uint16) (types.count - Min(types.count, 32)); hint < types.count; hint++)
		if (types.items[hint].name.key == key)
			return hint;
	kept_array_reserve(&types, 1);

	NotedType *added = &types.items[types.count++];

	added->name.key = key;
	added->name.tenant = queue->tenant;
	strlcpy(added->name.queue, queue->name, sizeof(added->name.queue));
	added->name.type[std::string_view(type.data, (Size) type.size).copy(added->name.type, max_type_size)] = '\0';
	added->first = no_note;
	added->has_failed = added->in_trouble = false;
	return hint;
}

/* Searches for the word's rarest letter, which is at this index. */
inline bool
contains(std::string_view bytes, std::string_view word, Size rare)
{
	for (Size at = bytes.find(word[rare], rare); at != std::string_view::npos; at = bytes.find(word[rare], at + 1))
		if (bytes.size() - (at - rare) >= word.size() &&
			memcmp(bytes.data() + at - rare, word.data(), word.size()) == 0)
			return true;
	return false;
}

/* Could it be a framework's job that came without the header? Large messages would cost too much to read. */
bool
may_have_type_in_message(const MessageRow *row)
{
	const MessageColumn column = row->nulls[message_col_message] ? message_col_message_text : message_col_message;
	auto *stored = (varlena *) DatumGetPointer(row->values[column]);

	if (row->nulls[column] || VARATT_IS_EXTERNAL(stored) ||
		(VARATT_IS_COMPRESSED(stored) && toast_raw_datum_size(row->values[column]) > max_medium_content))
		return false;

	varlena *message = pg_detoast_datum_packed(stored);
	const std::string_view bytes(VARDATA_ANY(message), VARSIZE_ANY_EXHDR(message));
	const bool found = contains(bytes, "job_class", 0) || (contains(bytes, "task", 3) && contains(bytes, "args", 2));

	if (message != stored)
		pfree(message);
	return found;
}

uint16
find_type_of(const QueueRow *queue, const MessageRow *row)
{
	static constinit MemoryContext per_job = nullptr;
	const Datum headers = row->nulls[message_col_headers] ? 0 : row->values[message_col_headers];
	const Name type = headers != 0 ? type_as_sole_header(headers) : Name{};
	uint16 found;

	if (type.data != nullptr || (headers == 0 && !may_have_type_in_message(row)))
		return find_type(queue, type);
	if (per_job == nullptr)
		per_job = AllocSetContextCreate(TopMemoryContext, "queen job type", ALLOCSET_SMALL_SIZES);
	with_row_context(per_job, [&] { found = find_type(queue, type_of_row(row)); });
	return found;
}

void
count_type(NotedType *type, TimestampTz now)
{
	TypeStats *stats = type_table_lock(type->name, type->in_trouble, now);
	const core::JobFigures &figures = stats->figures;
	const uint64 failed_before = figures.failed;
	const TypeNote *last = nullptr; /* whose error is in stats */

	for (; type->first != no_note; type->first = notes.items[type->first].next)
	{
		const TypeNote &note = notes.items[type->first];
		const bool is_postponed = note.sample.outcome == JobOutcome::postponed;
		const bool is_rolled_back = note.sample.outcome == JobOutcome::rolled_back;

		stats->figures.add(note.sample, now);
		/* the reason for a postponement must not hide why the type fails */
		if ((note.cause == 0 && !is_rolled_back) || (is_postponed && figures.failures.lead > 0))
			continue;
		if ((is_postponed ? figures.postponements : figures.failures).since > stats->error_at &&
			(!figures.fails_often(now) || figures.share.since > stats->error_at))
			stats->causes = {};
		/* the jobs of a batch mostly end alike, and this runs under the type's lock */
		if (last != nullptr && last->sample.outcome == note.sample.outcome && last->cause == note.cause)
			continue;
		if (is_rolled_back)
			set_error(&stats->error, rollback_error);
		else
			stats->error = type->error;
		stats->causes.add(note.cause != 0 ? note.cause : cause_in(stats->error, type->name));
		stats->error_at = now;
		last = &note;
	}

	const uint64 failures = figures.failed - failed_before;

	type_table_unlock(stats);
	/* A queue's failures come from here alone, so they are those of its types. No figure shows them by priority. */
	event_count_failures(type->name.key.install_id, type->name.key.queue_id, type->priority, failures, now);
}

/* Count and remove the notes from this one on, with one lock for each type. */
void
count_notes(uint32 from, bool committed)
{
	if (from == notes.count)
		return;

	const TimestampTz now = GetCurrentTimestamp();

	for (uint32 i = notes.count; i-- > from;)
	{
		TypeNote *note = &notes.items[i];
		NotedType *type = &types.items[note->type];

		if (!committed && note->sample.outcome != JobOutcome::started)
			continue;
		if (!committed)
			note->sample.outcome = JobOutcome::rolled_back;
		note->next = type->first;
		type->first = (int32) i;
		type->in_trouble |= note->sample.outcome >= JobOutcome::failed && note->sample.outcome <= JobOutcome::postponed;
	}
	for (NotedType &type : std::span(types.items, types.count))
		if (type.first != no_note)
			count_type(&type, now);
	notes.count = from;
}

void
ended(bool committed)
{
	count_notes(0, committed);
	for (const Forgetting &one : std::span(forgettings.items, committed ? forgettings.count : 0))
		type_table_forget(one.install_id, one.queue_id, one.what);
	kept_array_clear(&notes);
	kept_array_clear(&types);
	kept_array_clear(&forgettings);
}

void
sub_committed(SubTransactionId self, SubTransactionId parent)
{
	kept_array_reparent(&notes, self, parent);
	kept_array_reparent(&forgettings, self, parent);
}

void
sub_aborted(SubTransactionId self)
{
	uint32 from = notes.count;

	while (from > 0 && notes.items[from - 1].sub == self)
		from--;
	count_notes(from, false);
	kept_array_sub_aborted<forgettings>(self);
}

} // namespace

const TransactionParticipant type_notes_participant = {nullptr, nullptr, ended, nullptr, sub_committed, sub_aborted};

Name
type_of_row(const MessageRow *row)
{
	const Name type = type_in_headers(message_row_headers(row));

	return type.data == nullptr && may_have_type_in_message(row) ? type_in_message(message_jsonb(row)) : type;
}

void
type_note(const QueueRow *queue, const MessageRow *row, const core::JobSample &sample, Datum error)
{
	if (!type_table_exists())
		return;
	if (notes.count == max_notes || types.count == max_types)
	{
		count_notes(0, true);
		types.count = 0;
	}

	const uint16 index = find_type_of(queue, row);
	NotedType *type = &types.items[index];
	const bool is_postponed = sample.outcome == JobOutcome::postponed;
	const bool is_timeout = sample.outcome == JobOutcome::timed_out;
	const bool has_error =
		(error != 0 || is_timeout || sample.outcome == JobOutcome::failed) && !(is_postponed && type->has_failed);

	if (has_error && error != 0)
	{
		text *start = DatumGetTextPSlice(error, 0, (int32) core::error_bytes_read);

		set_error(&type->error, {VARDATA_ANY(start), VARSIZE_ANY_EXHDR(start)});
		pfree(start);
	}
	else if (has_error)
		set_error(&type->error, is_timeout ? timeout_error : "");
	if (sample.outcome != JobOutcome::withdrawn)
		type->priority = row->priority;
	type->has_failed |= has_error && !is_postponed;
	kept_array_reserve(&notes, 1);
	notes.items[notes.count++] = {sample, GetCurrentSubTransactionId(), no_note,
								  has_error ? cause_in(type->error, type->name) : 0, index};
}

void
type_note_start(const QueueRow *queue, const MessageRow *row, int32 attempt, TimestampTz now)
{
	core::JobSample sample = {JobOutcome::started, attempt};

	/* a job that has come back, and was then put in line with its key, no longer knows when it became due */
	if (row->in_flight)
		sample.duration = now - row->visible_at;
	else if (row->attempts == 0 && row->returns.uncounted == 0)
		sample.duration = now - DatumGetTimestampTz(row->values[message_col_enqueued_at]);
	type_note(queue, row, sample);
}

void
type_note_attempt(const QueueRow *queue, const MessageRow *row, JobOutcome outcome, Datum error, int64 delay)
{
	core::JobSample sample = {outcome, outcome == JobOutcome::postponed ? row->returns.uncounted : row->attempts,
							  core::unknown_duration, delay};

	if (!row->nulls[message_col_delivered_at])
		sample.duration = GetCurrentTimestamp() - DatumGetTimestampTz(row->values[message_col_delivered_at]);
	type_note(queue, row, sample, error);
}

void
type_note_discarded(const QueueRow *queue, TupleTableSlot *letter)
{
	const int64 age = GetCurrentTimestamp() - DatumGetTimestampTz(slot_datum(letter, dead_col_dead_at));
	MessageRow row = {};

	/* the clean-up of old letters must not revive their types */
	if (age > USECS_PER_HOUR)
		return;
	row.values[message_col_message] = slot_getattr(letter, dead_col_message + 1, &row.nulls[message_col_message]);
	row.values[message_col_headers] = slot_getattr(letter, dead_col_headers + 1, &row.nulls[message_col_headers]);
	row.nulls[message_col_message_text] = true;
	type_note(queue, &row, {JobOutcome::withdrawn, DatumGetInt32(slot_datum(letter, dead_col_attempts))});
}

void
type_note_forget(int64 queue_id, Forget what)
{
	kept_array_reserve(&forgettings, 1);
	forgettings.items[forgettings.count++] = {own_install_id(), queue_id, what, GetCurrentSubTransactionId()};
}

} // namespace queen
