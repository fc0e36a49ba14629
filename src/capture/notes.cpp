/*
 * notes.cpp: see notes.h.
 *
 * Raises. Locks: the rows that it changes. Runs in backends and workers.
 */
#include "capture/notes.h"

#include "log/catalog/groups.h"
#include "queue/dismissal_rows.h"
#include "server/calls/json.h"
#include "server/calls/json_fields.h"

namespace queen
{

namespace
{

constexpr const char *note_codes[] = {"gap of a capture", "resend of a capture", "end of a capture"};

void
gap_store(Gap gap)
{
	StringInfo json = makeStringInfo();

	appendStringInfo(json, "{\"cause\": %s", json_string(gap.cause));
	append_names(json, "rebuilt", gap.rebuilt);
	appendStringInfoChar(json, '}');
	gap.note.content = json->data;
	note_store(gap.note);
}

} // namespace

LocalArray<CaptureNote>
notes_read(NoteKind kind, int64 queue_id)
{
	LocalArray<CaptureNote> notes = {};

	for (const DismissalRow &row : queue_id != 0 ? dismissal_rows_read({queue_id}) : dismissal_rows_read({}))
		if (strcmp(row.code, note_codes[(int) kind]) == 0)
			notes.append({kind, row.queue_id, row.key, row.at, row.text, row.is_own});
	return notes;
}

void
note_store(const CaptureNote &note)
{
	const int64 key = note.key != 0 ? note.key : pg_prng_int64(&pg_global_prng_state) | 1;
	const DismissalRow old = note.key != 0 ? dismissal_row_lock(note.queue_id, key) : DismissalRow{};

	if (note.key == 0 || old.code != nullptr)
		(void) dismissal_row_store(
			{note.queue_id, key, note.at, 0, note_codes[(int) note.kind], note.content, old.tid});
}

void
note_delete(const CaptureNote &note)
{
	dismissal_row_delete(note.queue_id, note.key);
}

LocalArray<Gap>
gaps_read(int64 queue_id)
{
	constexpr JsonField fields[] = {{"cause", TEXTOID}, {"rebuilt", JSONBOID}};
	LocalArray<Gap> gaps = {};

	for (const CaptureNote &note : notes_read(NoteKind::gap, queue_id))
	{
		NullableDatum values[lengthof(fields)];

		json_object_read(DatumGetJsonbP(jsonb_parse(note.content)), "gap", fields, values);
		gaps.append(
			{note, values[0].isnull ? "" : TextDatumGetCString(values[0].value), names_option(values[1], "rebuilt")});
	}
	return gaps;
}

/* Each transaction adds its own, since a rebuild that begins before its commit must not close it. */
bool
gap_note(const QueueRow *queue, const char *cause, const char *group)
{
	Gap own = {{NoteKind::gap, queue->queue_id, 0, GetCurrentTimestamp()}, cause};
	int count = 0;
	const GroupRow *groups = group != nullptr ? group_list(queue->queue_id, nullptr, &count) : nullptr;

	for (const GroupRow &other : std::span(groups, (Size) count))
		if (!is_same_text(other.name, group))
			own.rebuilt.append(other.name);
	for (const Gap &gap : gaps_read(queue->queue_id))
	{
		if (group != nullptr || strcmp(gap.cause, cause) != 0)
			continue;
		if (gap.note.is_own)
			return false;
		note_delete(gap.note);
	}
	gap_store(own);
	return true;
}

bool
gap_note(const Capture &capture, const char *cause)
{
	QueueRow queue;

	return !queue_find(&capture.tenant, name_from_cstring(capture.queue), &queue) || gap_note(&queue, cause);
}

void
gap_note_end(const Capture &capture)
{
	QueueRow queue;

	if (queue_find(&capture.tenant, name_from_cstring(capture.queue), &queue))
		note_store({NoteKind::end, queue.queue_id, 0, GetCurrentTimestamp(), table_name(capture.source)});
}

void
gap_note_succession(const Capture &capture, bool is_new)
{
	QueueRow queue;

	if (!queue_find(&capture.tenant, name_from_cstring(capture.queue), &queue))
		return;
	for (const CaptureNote &end : notes_read(NoteKind::end, queue.queue_id))
		if (strcmp(end.content, table_name(capture.source)) == 0 ||
			(is_new && (end.is_own || captures_into(&queue).count == 1)))
		{
			(void) gap_note(&queue, psprintf("the capture of table %s was dropped and replaced", end.content));
			note_delete(end);
		}
}

void
gaps_close(int64 queue_id, const char *group, const LocalArray<int64> &keys)
{
	int count;
	const GroupRow *groups = group_list(queue_id, nullptr, &count);

	for (Gap &gap : gaps_read(queue_id))
	{
		if (std::ranges::count(keys, gap.note.key) == 0 || names_have(gap.rebuilt, group))
			continue;
		gap.rebuilt.append(group);
		gap_store(gap);
		if (std::all_of(groups, groups + count, [&](const GroupRow &row) { return names_have(gap.rebuilt, row.name); }))
			note_delete(gap.note);
	}
}

} // namespace queen
