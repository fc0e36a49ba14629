/*
 * resend.cpp: see resend.h. Also queen.rebuild.
 *
 * Raises. Locks: those of a walk and of a skip, for which the keeper does not wait. Runs in backends and in the keeper.
 */
#include "capture/resend.h"

#include "capture/obstacles.h"
#include "capture/sender.h"
#include "message/dead_letters.h"
#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/clock.h"
#include "server/processes/agenda.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/tables/disk_reserve.h"
#include "server/transactions/audit.h"
#include "server/transactions/timed_wait.h"

namespace queen
{

namespace
{

/* So at most 32,000 rows or 32 MB are unread. */
constexpr int64 batches_per_wait = 8;

constexpr core::Micros error_delay = 10 * USECS_PER_SEC;

/* Neither a restore nor the commit of a prepared transaction tells the keeper. */
constexpr core::Micros look_interval = 5 * USECS_PER_SEC;

/* ---- the note ---- */

const char *
print_numbers(const LocalArray<int64> &numbers)
{
	StringInfo text = makeStringInfo();

	for (const int64 number : numbers)
		appendStringInfo(text, "%lld ", (long long) number);
	return text->data;
}

const char *
text_field(NullableDatum field)
{
	return field.isnull ? nullptr : TextDatumGetCString(field.value);
}

LocalArray<int64>
parse_numbers(NullableDatum field)
{
	LocalArray<int64> numbers = {};
	char *end;

	for (const char *rest = text_field(field); rest != nullptr; rest = end)
	{
		const int64 number = strtoll(rest, &end, 10);

		if (end == rest)
			break;
		numbers.append(number);
	}
	return numbers;
}

void
resend_store(Resend resend)
{
	JsonWriter out;
	StringInfo key = makeStringInfo();
	const auto add = [&](const char *name, const char *value) {
		if (value != nullptr)
			out.string(name, value);
	};

	out.begin();
	add("origin", resend.origin);
	add("group", resend.group);
	add("tables", print_numbers(resend.tables));
	add("gaps", print_numbers(resend.gaps));
	add("place", print_numbers(resend.place));
	add("slowest", resend.backlog.group);
	add("error", resend.error);
	out.flag("empties", resend.empties);
	out.flag("is_begun", resend.is_begun);
	out.integer("captures", resend.captures);
	out.integer("batches", resend.batches);
	out.integer("backlog", resend.backlog.events);
	out.integer("leaf", resend.walk.leaf);
	out.integer("index", resend.walk.index);
	out.integer("rows", resend.walk.rows);
	append_names(key, "key", resend.walk.last_key);
	out.append(key->data);
	out.close('}');
	resend.note.content = TextDatumGetCString(out.finish());
	note_store(resend.note);
}

Resend
resend_of(const CaptureNote &note)
{
	constexpr JsonField fields[] = {
		{"origin", TEXTOID},   {"group", TEXTOID},	 {"tables", TEXTOID},  {"gaps", TEXTOID},
		{"place", TEXTOID},	   {"slowest", TEXTOID}, {"error", TEXTOID},   {"empties", BOOLOID},
		{"is_begun", BOOLOID}, {"batches", INT8OID}, {"backlog", INT8OID}, {"leaf", INT8OID},
		{"index", INT8OID},	   {"rows", INT8OID},	 {"key", JSONBOID},	   {"captures", INT8OID}};
	NullableDatum values[lengthof(fields)];
	const auto &[origin, group, tables, gaps, place, slowest, error, empties, is_begun, batches, backlog, leaf, index,
				 rows, key, captures] = values;

	json_object_read(DatumGetJsonbP(jsonb_parse(note.content)), "resend", fields, values);
	return {
		note,
		text_field(origin),
		text_field(group),
		parse_numbers(tables),
		parse_numbers(gaps),
		DatumGetInt64(captures.value),
		json_option_flag(empties),
		json_option_flag(is_begun),
		{DatumGetInt64(leaf.value), DatumGetInt64(index.value), names_option(key, "key"), DatumGetInt64(rows.value)},
		DatumGetInt64(batches.value),
		parse_numbers(place),
		{DatumGetInt64(backlog.value), text_field(slowest)},
		text_field(error)};
}

const char *
origin_of(const QueueRow *queue)
{
	return psprintf("%llu/%u/%u/%lld", (unsigned long long) GetSystemIdentifier(), MyDatabaseId, own_install_id(),
					(long long) queue->log_id);
}

Resend
new_resend(const QueueRow *queue, const char *group)
{
	return {.note = {NoteKind::resend, queue->queue_id, 0, GetCurrentTimestamp()},
			.origin = origin_of(queue),
			.group = group,
			.captures = captures_into(queue).count,
			.empties = group != nullptr,
			.batches = group != nullptr ? batches_per_wait : 0};
}

constinit bool has_requested = false;

/* After a rollback, the keeper looks in vain. */
void
wake_keeper()
{
	if (Agenda *agenda = std::exchange(has_requested, false) ? agenda_here() : nullptr)
	{
		agenda->has_new_resend = true;
		agenda_request(agenda, WorkerKind::keeper);
	}
}

void
request(const Resend &resend)
{
	static constexpr TransactionParticipant participant = {.released = wake_keeper};

	resend_store(resend);
	transaction_join(TransactionStage::resends, &participant);
	has_requested = true;
}

/* ---- the keeper ---- */

void
add_missing(LocalArray<int64> *to, const LocalArray<int64> &numbers)
{
	for (const int64 number : numbers)
		if (std::ranges::count(*to, number) == 0)
			to->append(number);
}

/* A queue has one resend for all groups, and one for each that is being rebuilt. A new one takes over the others. */
void
take_over(Resend *resend, const LocalArray<Resend> &all)
{
	const Resend *begun = nullptr;

	for (const Resend &other : all)
	{
		if (other.note.queue_id != resend->note.queue_id || other.note.key == resend->note.key ||
			!is_same_text(other.group, resend->group))
			continue;
		if (!is_same_text(other.origin, resend->origin))
			resend->origin = nullptr;
		if (other.is_begun)
			begun = &other;
		else
			add_missing(&resend->tables, other.tables);
		add_missing(&resend->gaps, other.gaps);
		note_delete(other.note);
	}
	resend->is_begun = true;
	if (begun == nullptr || begun->tables.count == 0 || resend->group != nullptr)
		return;

	const LocalArray<int64> changed = std::exchange(resend->tables, {});

	/* a table that has not changed again goes on where it is */
	if (std::ranges::count(changed, begun->tables.items[0]) == 0)
		resend->walk = begun->walk;
	add_missing(&resend->tables, begun->tables);
	add_missing(&resend->tables, changed);
}

/* After a restore, nothing tells which tables were meant; after a purge, what was sent is gone. */
void
start_over(Resend *resend, const QueueRow *queue, const LocalArray<Capture> &captures)
{
	const Resend earlier = std::exchange(*resend, new_resend(queue, resend->group));

	resend->note.key = earlier.note.key;
	resend->gaps = earlier.gaps;
	resend->is_begun = true;
	for (const Capture &capture : captures)
		if (resend->group != nullptr || capture.has("update"))
			resend->tables.append(capture.source);
}

/* Call use(capture) if the table is still captured into the queue. Returns whether it is. */
template <typename Use>
bool
with_capture(const QueueRow *queue, Oid table, Use use)
{
	LockRelationOid(table, AccessShareLock);
	for (const Capture &capture : captures_of(table))
		if (capture.source == table && capture.is_into(&queue->tenant, queue->name))
		{
			use(capture);
			return true;
		}
	return false;
}

void
announce_emptying(const Resend &resend, const QueueRow *queue)
{
	for (const int64 table : resend.tables)
		with_capture(queue, (Oid) table, [&](const Capture &capture) {
			Relation rows = table_open(capture.source, NoLock);
			Sender sender;

			sender.open_for_rows(capture, rows, resend.group);
			sender.announce('e', 1);
			table_close(rows, NoLock);
		});
}

/* Completed events stay for a while, and the table's writers are refused once the reserve is reached. */
void
leave_room_for_writers()
{
	const DiskSpace disk = disk_space(get_rel_tablespace(table_oid(Table::log_segments)));

	if (disk.free < 2 * disk.reserve)
		ereport(ERROR, (errcode(ERRCODE_DISK_FULL), errmsg("only %s of the disk is free", size_in_words(disk.free))));
}

/* Returns false if another transaction holds the next row. */
bool
send_some(Resend *resend, const QueueRow *queue)
{
	const int64 rows = resend->walk.rows;
	bool has_more = false;

	leave_room_for_writers();
	if (!with_capture(queue, (Oid) resend->tables.items[0],
					  [&](const Capture &capture) { has_more = resend->walk.send_next(capture, resend->group); }))
		gap_note(queue, "a capture ended while its rows were being sent again", resend->group);
	if (!has_more)
	{
		resend->tables = {resend->tables.items + 1, resend->tables.count - 1};
		resend->walk = {.rows = resend->walk.rows};
	}
	if (resend->walk.rows == rows)
		return !TransactionIdIsValid(resend->walk.blocker);
	resend->batches++;
	return true;
}

void
end_rebuild(const Resend &resend, const QueueRow *queue)
{
	const DeadChoice letters = {queue->queue_id, &queue->tenant, name_from_cstring(queue->name), true,
								name_from_cstring(resend.group)};

	gaps_close(queue->queue_id, resend.group, resend.gaps);
	/* one may be the emptying, and retrying any would spoil the copy */
	if (dead_letters_any(&letters, nullptr))
		(void) gap_note(queue, "the group had dead letters after its rebuild, which must be deleted first",
						resend.group);
}

enum class Turn
{
	worked,
	waits,	 /* for a group, whose progress brings a keeper */
	is_held, /* by a lock */
	failed,
	ended,
};

/* Returns whether the groups have caught up. The events of a batch get their offsets only at its commit. */
bool
keep_pace(Resend *resend, const QueueRow *queue, std::span<const GroupRow> groups, bool *is_changed)
{
	if (resend->batches >= (resend->tables.count > 0 ? batches_per_wait : 1))
	{
		resend->place = place_at_end(queue);
		resend->batches = 0;
		*is_changed = true;
	}
	if (resend->empties)
		place_skip_to(queue, groups[0], resend->place);

	const Backlog backlog = place_backlog(queue, groups, resend->place);

	*is_changed |= backlog.events != resend->backlog.events && GetCurrentTimestamp() - resend->note.at >= USECS_PER_SEC;
	resend->backlog = backlog;
	if (backlog.events == 0)
		resend->place = {};
	return backlog.events == 0;
}

Turn
take_turn(Resend *resend, const LocalArray<Resend> &all)
{
	bool is_changed = !resend->is_begun || resend->error != nullptr;
	Turn turn = Turn::worked;
	QueueRow queue;
	int count = 0;
	const bool has_queue = queue_find_by_id(resend->note.queue_id, &queue) && queue.kind == QueueKind::log;
	GroupRow *groups = has_queue ? group_list(queue.queue_id, nullptr, &count) : nullptr;

	if (resend->group != nullptr)
		count = (int) (std::remove_if(groups, groups + count,
									  [&](const GroupRow &row) { return strcmp(row.name, resend->group) != 0; }) -
					   groups);
	if (!has_queue || (resend->group != nullptr && count == 0))
		return Turn::ended;
	if (!resend->is_begun)
		take_over(resend, all);

	const LocalArray<Capture> captures = captures_into(&queue);

	if (!is_same_text(resend->origin, origin_of(&queue)))
	{
		/* a restore creates the triggers last, and perhaps in another session */
		if (captures.count < resend->captures)
			raise_wrong_state(errmsg("a capture into queue \"%s\" has not been restored", queue.name));
		start_over(resend, &queue, captures);
		is_changed = true;
	}
	resend->captures = captures.count;
	/* the first group will read the log from its beginning */
	if (count == 0 || !keep_pace(resend, &queue, {groups, (Size) count}, &is_changed))
		turn = Turn::waits;
	else if (std::exchange(resend->empties, false))
	{
		announce_emptying(*resend, &queue);
		resend->batches = batches_per_wait;
	}
	else if (resend->tables.count == 0)
	{
		if (resend->group != nullptr)
			end_rebuild(*resend, &queue);
		return Turn::ended;
	}
	else if (!send_some(resend, &queue))
		turn = Turn::is_held;
	if (is_changed || turn == Turn::worked)
	{
		resend->note.at = GetCurrentTimestamp();
		resend->error = nullptr;
		resend_store(*resend);
	}
	return turn;
}

/* One resend's trouble stays its own. */
Turn
try_turn(const Resend &stored, const LocalArray<Resend> &all)
{
	Turn turn = Turn::failed;
	Resend resend = resend_of(stored.note);
	const ErrorData *error = try_without_waiting([&] { turn = take_turn(&resend, all); });

	if (error == nullptr)
		return turn;
	if (error->sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE)
		return Turn::is_held;

	const char *row = error->context != nullptr ? strstr(error->context, "while capturing row") : nullptr;

	resend = stored;
	resend.error =
		row != nullptr ? psprintf("%s, %.*s", error->message, (int) strcspn(row, "\n"), row) : error->message;
	if (!is_same_text(resend.error, stored.error))
	{
		ereport(WARNING, (errcode(error->sqlerrcode), errmsg("could not send captured rows again: %s", resend.error)));
		resend_store(resend);
	}
	return Turn::failed;
}

struct NextTurn
{
	int64 key;
	core::Micros at;
};

} // namespace

LocalArray<Resend>
resends_read(int64 queue_id)
{
	LocalArray<Resend> resends = {};

	for (const CaptureNote &note : notes_read(NoteKind::resend, queue_id))
		resends.append(resend_of(note));
	return resends;
}

void
resend_request(const Capture &capture)
{
	QueueRow queue;

	if (!capture.has("update") || !queue_find(&capture.tenant, name_from_cstring(capture.queue), &queue))
		return;

	Resend resend = new_resend(&queue, nullptr);

	resend.tables.append(capture.source);
	request(resend);
}

bool
resend_has_news()
{
	return agenda_here()->has_new_resend;
}

core::Micros
resend_step(core::Micros now)
{
	static constinit LocalHash<NextTurn> turns = {};

	agenda_here()->has_new_resend = false;

	const LocalArray<Resend> all = resends_read(0);

	if (all.count == 0)
	{
		turns.destroy();
		return now + look_interval;
	}
	if (turns.table == nullptr)
		turns.create("queen resends", TopMemoryContext);

	const Resend *resend =
		std::ranges::min_element(all, {}, [](const Resend &one) { return turns.enter(one.note.key)->at; });
	NextTurn *next = turns.enter(resend->note.key);

	if (next->at > now)
		return next->at;
	/* also if the commit fails */
	next->at = now + error_delay;
	PushActiveSnapshot(GetLatestSnapshot());

	const Turn turn = try_turn(*resend, all);

	if (turn == Turn::ended)
		note_delete(resend->note);
	PopActiveSnapshot();

	const core::Micros idle = GetCurrentTimestamp() - resend->note.at;
	const core::Micros took = monotonic_now() - now;

	if (turn == Turn::worked)
		next->at = now;
	else if (turn != Turn::failed)
		next->at = now + Max(Min(idle / 8, 5 * USECS_PER_SEC), Max(4 * took, USECS_PER_SEC / 50));
	/* a keeper that waits makes way for the very handlers that it waits for */
	if (turn == Turn::worked || (turn != Turn::ended && idle < USECS_PER_MINUTE))
		agenda_foresee(Chore::punctual);
	else if (turn == Turn::is_held || turn == Turn::failed)
		agenda_foresee(Chore::statistics);
	return 0;
}

/* queen.rebuild(queue, consumer_group, options) returns void */
SQL_FUNCTION(queen_rebuild)
{
	guard_write("queen.rebuild()");
	check_no_options(fcinfo);

	const Name name = queue_argument(fcinfo, Right::producer);
	const Name group_name = name_argument(fcinfo, 1, "consumer_group");
	QueueRow queue;
	GroupRow group;

	/* it skips the group's events, as only their consumer could otherwise */
	if (!role_may_call(GetUserId(), "pop", Right::consumer, name, &group_name))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied for consumer group \"%s\" of queue \"%s\"",
							   name_to_cstring(group_name), name_to_cstring(name)),
						errhint("A rebuild also needs the privilege that queen.grant_consumer() gives.")));
	queue_get_log(setting_tenant(), name, hint_for_groups, &queue);
	if (!group_find(queue.queue_id, group_name, &group))
		raise_unknown_group(queue.name, group_name);

	Resend resend = new_resend(&queue, group.name);

	for (const Gap &gap : gaps_read(queue.queue_id))
		resend.gaps.append(gap.note.key);
	for (const Capture &found : captures_into(&queue))
	{
		check_table_owner(found.source);
		with_capture(&queue, found.source, [&](const Capture &capture) {
			capture_check(capture).raise_if_any(capture);
			resend.tables.append(capture.source);
		});
	}
	if (resend.tables.count == 0)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("no table is captured into queue \"%s\"", queue.name),
						errhint("Call queen.declare_capture() first.")));
	request(resend);
	audit_queue(psprintf("rebuilt consumer group %s of", json_string(group.name)), name);
	PG_RETURN_VOID();
}

} // namespace queen
