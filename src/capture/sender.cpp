/*
 * sender.cpp: pushing the events of a table. See sender.h.
 *
 * Raises. Locks: those of a push; capture_create_queue, the new names. Runs in backends.
 */
#include "capture/sender.h"

#include "log/push/push_message.h"
#include "log/push/targets.h"
#include "message/headers.h"
#include "message/json_text.h"
#include "message/printable.h"
#include "server/calls/json.h"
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
push_event(BufferedPartition *target, core::ByteView json, const Jsonb *headers, bool is_addressed)
{
	const CheckedJson checked = json_text_check(json);
	core::Frame frame = {message_id_mint(message_id_time())};

	frame.text = checked.is_text;
	frame.payload = json;
	if (checked.replacement != nullptr)
		frame.payload = {(const uint8 *) VARDATA_ANY(checked.replacement), VARSIZE_ANY_EXHDR(checked.replacement)};
	frame.addressed = is_addressed;
	frame_set_headers(&frame, headers);
	message_check_printable(frame_content(&frame), frame_headers(&frame));
	push_buffer_add_frame(target, &frame, nullptr);
	push_write_through();
}

void
send_truncation(const Sender &sender)
{
	const char *json = psprintf(R"({"op":"t","before":null,"after":null,"source":%s})", sender.source);

	for (int32 partition = 0; partition < sender.capture.partitions; partition++)
		push_event(target_of(sender.capture, partition), {(const uint8 *) json, strlen(json)}, sender.headers, false);
}

} // namespace

extern "C"
{
static void
queen_capture_context(void *arg)
{
	const auto *capture = (const Capture *) arg;

	errcontext("while capturing a row into queue \"%s\"", capture->queue);
}
}

void
Sender::open(const Capture &declared, Relation table, const char *group)
{
	guard_push("queen.capture()");
	*this = {declared};
	capture_check_sender(capture).raise_if_any(capture);
	disk_admit(Table::log_segments);
	format.open(capture, table);

	/* a 't' is about one table partition, so consumers must know which rows came from it */
	const char *leaf = capture.truncate_event && RelationGetRelid(table) != capture.source
						   ? psprintf("\"table_partition\":%s,", json_string(RelationGetRelationName(table)))
						   : "";

	source = psprintf("{\"schema\":%s,\"table\":%s,%s\"txId\":%llu}",
					  json_string(get_namespace_name(get_rel_namespace(capture.source))),
					  json_string(get_rel_name(capture.source)), leaf,
					  (unsigned long long) U64FromFullTransactionId(GetTopFullTransactionId()));
	headers = headers_traced(nullptr);
	if (push_check_capture(target_of(capture, 0)->queue))
		headers =
			jsonb_with(headers, producer_header, json_string(GetUserNameFromId(table_owner(capture.source), false)));
	is_addressed = group != nullptr;
	if (is_addressed)
		headers = jsonb_with(headers, "queen_backfill", psprintf("{\"consumer_groups\": [%s]}", json_string(group)));
}

void
Sender::send(char op, TupleTableSlot *before, TupleTableSlot *after)
{
	ErrorContextCallback context = {error_context_stack, queen_capture_context, &capture};
	const int level = output_settings_fix(format.settings);
	JsonWriter out;

	error_context_stack = &context;
	out.begin();
	out.string("op", {&op, 1});
	row_write(&out, "before", capture.old ? format.columns : format.key, before);
	row_write(&out, "after", format.columns, after);
	out.raw("source", source);
	out.close('}');

	const std::string_view json = varlena_bytes(out.finish());
	const uint64 hash = row_key_hash(format.partition_by, after != nullptr ? after : before);

	output_settings_restore(level);
	push_event(target_of(capture, (int32) (hash % (uint64) capture.partitions)),
			   {(const uint8 *) json.data(), json.size()}, headers, is_addressed);
	bytes += json.size();
	error_context_stack = context.previous;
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
	static constinit TransactionId warned_in = InvalidTransactionId;

	if (SessionReplicationRole != SESSION_REPLICATION_ROLE_REPLICA)
		return capture.firing == TRIGGER_FIRES_ALWAYS || capture.firing == TRIGGER_FIRES_ON_ORIGIN;
	if (!IsLogicalWorker() && warned_in != GetTopTransactionId())
		ereport(WARNING, (errcode(ERRCODE_WARNING),
						  errmsg("changes of table \"%s\" are not sent to queue \"%s\"", get_rel_name(capture.source),
								 capture.queue),
						  errdetail("session_replication_role is \"replica\"."),
						  errhint("Rebuild the consumers' copies with queen.backfill().")));
	warned_in = GetTopTransactionId();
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

		sender.open(capture, rows);
		if (op == 'd' && capture.truncate_event)
			send_truncation(sender);
		else
			each_row(rows, [&](TupleTableSlot *row) {
				sender.send(op, op == 'd' ? row : nullptr, op == 'c' ? row : nullptr);
			});
		table_close(rows, NoLock);
	}
}

void
KeyScan::open(const Capture &capture, Relation leaf)
{
	Oid primary_key = InvalidOid;
	const ListCell *cell;

	/* in a partition, the index that serves its parent's key may be that of a unique constraint */
	(void) primary_key_of(capture.source, &primary_key);
	foreach (cell, RelationGetIndexList(leaf))
		if (list_member_oid(get_partition_ancestors(lfirst_oid(cell)), primary_key))
			primary_key = lfirst_oid(cell);
	*this = {leaf, index_open(primary_key, AccessShareLock), nullptr, table_slot_create(leaf, nullptr)};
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
		values[i] = slot_datum(row, index->rd_index->indkey.values[i] - 1);
	return {values, count};
}

} // namespace queen
