/*
 * sender.cpp: pushing the events of a table. See sender.h.
 *
 * Raises. Locks: those of a push; capture_create_queue, the new names. Runs in backends and in the keeper.
 */
#include "capture/sender.h"

#include "capture/keys.h"
#include "capture/notes.h"
#include "capture/obstacles.h"
#include "log/push/push_message.h"
#include "log/push/targets.h"
#include "message/headers.h"
#include "message/json_text.h"
#include "message/printable.h"
#include "server/calls/json.h"
#include "server/processes/loading.h"
#include "server/rights/guards.h"
#include "server/tables/disk_reserve.h"

namespace queen
{

namespace
{

BufferedPartition *
target_of(const Capture &capture, int32 partition)
{
	char name[MAXINT8LEN + 1];

	return push_target_of_capture(&capture.tenant, name_from_cstring(capture.queue), {name, pg_ltoa(partition, name)});
}

void
push_event(const Sender &sender, int32 partition, StoredValue event)
{
	const CheckedJson checked = event.form == ValueForm::text ? json_text_check(event.bytes) : CheckedJson{};
	core::Frame frame = {message_id_mint(message_id_time())};

	frame.text = checked.is_text;
	frame.payload = event.bytes;
	if (checked.replacement != nullptr)
		frame.payload = {(const uint8 *) VARDATA_ANY(checked.replacement), VARSIZE_ANY_EXHDR(checked.replacement)};
	frame.addressed = sender.is_addressed;
	frame_set_headers(&frame, sender.headers);
	message_check_printable(frame_content(&frame), frame_headers(&frame));
	push_buffer_add_frame(target_of(sender.capture, partition), &frame, nullptr);
	push_write_through();
}

void
write_event(EventWriter *out, const Sender &sender, char op, std::initializer_list<EventRow> rows)
{
	*out = {};
	out->begin();
	out->string("op", {&op, 1});
	rows_write(out, rows);
	out->raw("source", sender.source);
	out->close('}');
}

/* Its bytes are missing if it is too large. What it was made of is freed first, so that at most two copies exist. */
StoredValue
event_of(const Sender &sender, char op, std::initializer_list<EventRow> rows, Size *size)
{
	MemoryContext caller = MemoryContextSwitchTo(sender.scratch);
	StoredValue event = {};
	EventWriter out;

	write_event(&out, sender, op, rows);
	*size = out.size();
	if (*size <= core::frame_max_payload)
		event = out.deferred.count > 0 ? stored_value(out.finish_jsonb(caller))
									   : stored_value(out.finish(), ValueForm::text);
	MemoryContextSwitchTo(caller);
	if (event.form != ValueForm::text)
		MemoryContextReset(sender.scratch);
	return event;
}

const char *
actor_of(const Capture &capture)
{
	const bool is_secret = (GetConfigOptionFlags(capture.actor, true) & GUC_SUPERUSER_ONLY) != 0;
	const char *value = is_secret ? nullptr : GetConfigOption(capture.actor, true, false);

	/* after SET LOCAL, a custom setting stays behind as an empty one */
	return psprintf("\"actor\":%s,", value != nullptr && value[0] != '\0' ? json_string(value) : "null");
}

void
open_sender(Sender *sender, const Capture &capture, Relation table, const char *actor, const char *group)
{
	guard_push("queen.capture()");
	capture_check_sender(capture).raise_if_any(capture);
	disk_admit(Table::log_segments);
	*sender = {capture};
	sender->format.open(capture, table);
	sender->filter.open(capture, table);
	sender->scratch = AllocSetContextCreate(CurrentMemoryContext, "queen captured event", ALLOCSET_DEFAULT_SIZES);

	/* as the session began with it, which is mostly the database's */
	const bool has_money = (sender->format.settings & setting_of_money) != 0;

	sender->lc_monetary = has_money ? pstrdup(GetConfigOptionResetString("lc_monetary")) : "C";

	/* a 't' is about one table partition, so consumers must know which rows came from it */
	const char *leaf = capture.truncate_event && RelationGetRelid(table) != capture.source
						   ? psprintf("\"table_partition\":%s,", json_string(RelationGetRelationName(table)))
						   : "";

	sender->source = psprintf("{\"schema\":%s,\"table\":%s,%s%s%s\"txId\":%llu}",
							  json_string(get_namespace_name(get_rel_namespace(capture.source))),
							  json_string(get_rel_name(capture.source)), leaf, actor,
							  has_money ? psprintf("\"lc_monetary\":%s,", json_string(sender->lc_monetary)) : "",
							  (unsigned long long) U64FromFullTransactionId(GetTopFullTransactionId()));
	sender->headers = headers_traced(nullptr);
	if (push_check_capture(target_of(capture, 0)->queue))
		sender->headers = jsonb_with(sender->headers, producer_header,
									 json_string(GetUserNameFromId(table_owner(capture.source), false)));
	sender->is_addressed = group != nullptr;
	if (sender->is_addressed)
		sender->headers =
			jsonb_with(sender->headers, "queen_backfill", psprintf("{\"consumer_groups\": [%s]}", json_string(group)));
}

struct RowInHand
{
	const Sender *sender;
	TupleTableSlot *row;
};

/* Like the server, this shows no key to a role that may not read it. */
const char *
describe_row(const RowInHand &at)
{
	const Oid table = at.sender->capture.source;

	if (pg_class_aclcheck(table, GetUserId(), ACL_SELECT) != ACLCHECK_OK ||
		(check_enable_rls(table, InvalidOid, true) == RLS_ENABLED &&
		 !has_privs_of_role(GetUserId(), table_owner(table))))
		return "a row";
	return psprintf("row %s", row_key_shown(at.sender->format.key, at.row));
}

} // namespace

static void
queen_capture_context(void *arg)
{
	const auto *at = (const RowInHand *) arg;
	const int category = ERRCODE_TO_CATEGORY(geterrcode());
	ErrorContextCallback *stack = std::exchange(error_context_stack, nullptr);
	/* after other errors, it may not be safe to read the row */
	const bool is_about_values = category == ERRCODE_DATA_EXCEPTION || category == ERRCODE_PROGRAM_LIMIT_EXCEEDED;

	errcontext("while capturing %s into queue \"%s\"", is_about_values ? describe_row(*at) : "a row",
			   at->sender->capture.queue);
	error_context_stack = stack;
}

void
Sender::open_for_changes(const Capture &declared, Relation table)
{
	open_sender(this, declared, table, declared.actor != nullptr ? actor_of(declared) : "", nullptr);
}

void
Sender::open_for_rows(const Capture &declared, Relation table, const char *group)
{
	open_sender(this, declared, table, declared.actor != nullptr ? "\"actor\":null," : "", group);
}

void
Sender::send(char op, TupleTableSlot *before, TupleTableSlot *after)
{
	RowInHand at = {this, after != nullptr ? after : before};
	ErrorContextCallback context = {error_context_stack, queen_capture_context, &at};
	const int level = output_settings_fix(format.settings);
	StoredValue event = {};
	Size size = 0;

	error_context_stack = &context;

	const uint64 hash = row_key_hash(format.partition_by, at.row);
	const int money_level = output_settings_fix(format.settings & setting_of_money, lc_monetary);

	if (capture.old && before != nullptr)
		event = event_of(*this, op, {{"before", &format.columns, before}, {"after", &format.columns, after}}, &size);
	/* a row that is too large must still be able to shrink or go */
	if (event.bytes.empty() || (event.form == ValueForm::jsonb && !message_has_room(event, stored_value(headers))))
		event = event_of(*this, op, {{"before", &format.key, before}, {"after", &format.columns, after}}, &size);
	output_settings_restore(money_level);
	output_settings_restore(level);
	if (event.bytes.empty())
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
						errmsg("cannot capture %s of table \"%s\": its event of %zu bytes is too large",
							   describe_row(at), get_rel_name(capture.source), size),
						errdetail("Messages can have up to %zu bytes.", core::frame_max_payload),
						errhint("Shrink or delete the row, or leave its large columns out of option \"columns\".")));
	push_event(*this, (int32) (hash % (uint64) capture.partitions), event);
	MemoryContextReset(scratch);
	bytes += size;
	error_context_stack = context.previous;
}

void
Sender::announce(char op, int32 partitions) const
{
	EventWriter out;

	write_event(&out, *this, op, {{"before"}, {"after"}});
	for (int32 partition = 0; partition < partitions; partition++)
		push_event(*this, partition, stored_value(out.finish(), ValueForm::text));
}

void
capture_create_queue(const Capture &capture)
{
	BufferedQueue *queue = nullptr;

	for (int32 partition = 0; partition < capture.partitions; partition++)
		queue = target_of(capture, partition)->queue;
	(void) push_check_capture(queue);
	targets_create(queue);
}

bool
capture_applies(const Capture &capture)
{
	if (SessionReplicationRole != SESSION_REPLICATION_ROLE_REPLICA)
		return capture.firing == TRIGGER_FIRES_ALWAYS || capture.firing == TRIGGER_FIRES_ON_ORIGIN;
	/* the events come with the rows */
	if (IsLogicalWorker() ? tables_are_subscribed() : loading_here() || loading_now())
		return false;
	if (gap_note(capture,
				 psprintf("table %s was written %s", table_name(capture.source),
						  IsLogicalWorker() ? "by a subscription" : "while session_replication_role was replica")) &&
		!IsLogicalWorker())
		ereport(
			WARNING,
			(errcode(ERRCODE_WARNING),
			 errmsg("changes of table \"%s\" are not sent to queue \"%s\"", get_rel_name(capture.source),
					capture.queue),
			 errdetail("session_replication_role is \"replica\"."),
			 errhint(
				 "Call queen.rebuild() for each consumer group, to have it empty its copy and get all rows again.")));
	return false;
}

void
send_all_rows(const Capture &capture, Oid table, char op)
{
	if (!capture.has(op == 'c' ? "insert" : "truncate") || !capture_applies(capture))
		return;
	for (const Oid leaf : leaves_of(table, AccessExclusiveLock))
	{
		Relation rows = table_open(leaf, AccessExclusiveLock);
		Sender sender;

		sender.open_for_changes(capture, rows);
		if (op == 'd' && capture.truncate_event)
			sender.announce('t', capture.partitions);
		else
			each_row(rows, [&](TupleTableSlot *row) {
				if (sender.filter.passes(row))
					sender.send(op, op == 'd' ? row : nullptr, op == 'c' ? row : nullptr);
			});
		table_close(rows, NoLock);
	}
}

void
KeyScan::open(const Capture &capture, Relation leaf)
{
	Oid key_index = key_index_of(capture);
	const ListCell *cell;

	if (!OidIsValid(key_index))
		capture_lacks_key(capture).raise_if_any(capture);
	/* in a partition, the index that serves its parent's key may be that of a unique constraint */
	foreach (cell, RelationGetIndexList(leaf))
		if (list_member_oid(get_partition_ancestors(lfirst_oid(cell)), key_index))
			key_index = lfirst_oid(cell);
	*this = {leaf, index_open(key_index, AccessShareLock), nullptr, table_slot_create(leaf, nullptr)};
}

void
KeyScan::start(Snapshot snapshot, std::span<const Datum> values, StrategyNumber last)
{
	const int count = (int) values.size();
	ScanKeyData keys[INDEX_MAX_KEYS];

	for (int i = 0; i < count; i++)
	{
		const StrategyNumber strategy = i == count - 1 ? last : BTEqualStrategyNumber;
		const Oid type = index->rd_opcintype[i];

		ScanKeyEntryInitialize(&keys[i], 0, (AttrNumber) (i + 1), strategy, InvalidOid, index->rd_indcollation[i],
							   get_opcode(get_opfamily_member(index->rd_opfamily[i], type, type, (int16) strategy)),
							   values[(Size) i]);
	}
	if (scan != nullptr)
		index_endscan(scan);
	scan = index_beginscan(table, index, snapshot, nullptr, count, 0, SO_NONE);
	index_rescan(scan, keys, count, nullptr, 0);
}

bool
KeyScan::next()
{
	CHECK_FOR_INTERRUPTS();
	return index_getnext_slot(scan, ForwardScanDirection, slot);
}

void
KeyScan::close()
{
	ExecDropSingleTupleTableSlot(slot);
	if (scan != nullptr)
		index_endscan(scan);
	index_close(index, NoLock);
}

std::span<Datum>
KeyScan::key_of(TupleTableSlot *row) const
{
	const Size count = (Size) IndexRelationGetNumberOfKeyAttributes(index);
	auto *values = (Datum *) palloc(sizeof(Datum) * count);

	for (Size i = 0; i < count; i++)
	{
		/* NOT NULL may be NOT VALID */
		if (slot_attisnull(row, index->rd_index->indkey.values[i]))
			ereport(ERROR, (errcode(ERRCODE_NOT_NULL_VIOLATION),
							errmsg("a row of table \"%s\" has a null in its key", RelationGetRelationName(table))));
		values[i] = slot_datum(row, index->rd_index->indkey.values[i] - 1);
	}
	return {values, count};
}

} // namespace queen
