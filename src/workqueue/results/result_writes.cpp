/*
 * result_writes.cpp: queen.write_results, and the same writes from reports and from the ends of jobs.
 *
 * Raises. Locks: the results that it changes; a group before its members. Runs in backends and in the pulse.
 */
#include "workqueue/results/result_writes.h"

#include <algorithm>

#include "message/arguments.h"
#include "message/headers.h"
#include "queue/priorities.h"
#include "server/calls/json.h"
#include "server/calls/json_escapes.h"
#include "server/calls/json_fields.h"
#include "server/calls/json_writer.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/transactions/timed_wait.h"
#include "workqueue/end/ending.h"
#include "workqueue/put/put.h"

namespace queen
{

namespace
{

constexpr Size max_result_size = Size{64} << 20;
constexpr Size max_gathered_size = Size{128} << 20; /* with their escapes, the values must fit into a job */
constexpr int64 group_ttl = 366 * USECS_PER_DAY;
constexpr int64 max_result_ttl = 100 * group_ttl;

enum WriteField : int
{
	write_queue,
	write_id,
	write_ttl,
	write_member,
	write_position, /* the last that a job's header may have */
	write_state,
	write_size,
	write_grow,
	write_forget,
	write_send_to,
	write_value, /* these two stay text */
	write_send,
	write_field_count,
};

constexpr JsonField write_fields[write_field_count] = {
	{"queue", TEXTOID},	   {"id", TEXTOID},		 {"ttl", INTERVALOID}, {"member", TEXTOID},
	{"position", INT4OID}, {"state", TEXTOID},	 {"size", INT4OID},	   {"grow", INT4OID},
	{"forget", BOOLOID},   {"send_to", TEXTOID}, {"value", TEXTOID},   {"send", TEXTOID}};

/* The state of one array of writes. */
struct ResultWriter
{
	pg_uuid_t tenant;
	JobRef job;
	const char *ending_error; /* only for the end of a job */
	ResultState ending_state;
	LocalArray<core::Uuid> full_groups;
	Name send_to;
};

[[noreturn]] void
raise_bad_write(const char *message, const char *hint = nullptr)
{
	ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("%s", message),
					hint != nullptr ? errhint("%s", hint) : 0));
	pg_unreachable();
}

void
check_producer(const char *function, Name queue)
{
	if (!role_may_call(GetUserId(), function, Right::producer, queue))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied for queue \"%s\"", name_to_cstring(queue)),
						errhint("Give the role the right of queen.grant_producer() on that name.")));
}

void
read_write(std::string_view json, std::span<const JsonField> known, NullableDatum *fields)
{
	if (!json.starts_with('{'))
		raise_bad_write("a write must be a JSON object");
	std::fill_n(fields, write_field_count, NullableDatum{0, true});
	json_each_member(json, [&](std::string_view name, std::string_view given) {
		const Size index = json_field_index(name, known, "field");

		if (index < write_value)
		{
			JsonbValue value = json_value_leniently(given);

			fields[index] = json_field_value(&value, write_fields[index], "field");
		}
		else if (given.size() > max_result_size)
			ereport(ERROR,
					(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
					 errmsg("a result of %zu bytes exceeds the limit of %zu MB", given.size(), max_result_size >> 20),
					 errhint("Store it elsewhere, and return its key.")));
		else
			fields[index] = {name_datum({given.data(), (int) given.size()}), false};
	});
	if (fields[write_id].isnull)
		raise_null_argument("id");
}

int32
number_field(const NullableDatum *fields, WriteField field)
{
	if (!fields[field].isnull && DatumGetInt32(fields[field].value) < 0)
		raise_bad_write(psprintf("%s must not be negative", write_fields[field].name));
	return fields[field].isnull ? -1 : DatumGetInt32(fields[field].value);
}

/* The job that a group sends. */
struct GroupSend
{
	Jsonb *message;
	Jsonb *headers;
};

GroupSend
group_send_read(Datum json)
{
	constexpr JsonField known[] = {{"message", JSONBOID}, {"headers", JSONBOID}};
	NullableDatum fields[lengthof(known)];

	json_object_read(DatumGetJsonbP(jsonb_parse(TextDatumGetCString(json))), "send", known, fields);

	const GroupSend send = {json_field_jsonb(fields[0]), json_field_jsonb(fields[1])};

	if (send.message == nullptr || !JB_ROOT_IS_OBJECT(send.message) ||
		(send.headers != nullptr && !JB_ROOT_IS_OBJECT(send.headers)))
		raise_bad_write("the message and headers of send must be JSON objects");
	return send;
}

/* The same text, with the headers that the current role may send. */
Datum
group_send_checked(Datum json)
{
	const GroupSend send = group_send_read(json);
	Jsonb *headers = headers_with_producer(send.headers, false);

	if (headers == send.headers)
		return json;
	return CStringGetTextDatum(psprintf("{\"message\": %s, \"headers\": %s}",
										JsonbToCString(nullptr, &send.message->root, 0),
										JsonbToCString(nullptr, &headers->root, 0)));
}

/* Insert the row, or let it replace one that has expired or for which may_replace(old) is true. Returns if it is new. */
template <typename MayReplace>
bool
put_result(ResultRow row, MayReplace may_replace)
{
	ResultRow old;

	while (!result_lock(row.key, row.member, &old))
		if (result_insert(row))
			return true;
	row.tid = old.tid;
	row.written_at = old.written_at;
	if (old.expires_at <= GetCurrentTimestamp() || may_replace(old))
		result_update(row);
	return false;
}

/* A rerun may replace a failed result. When the server ends a job, it sets the result only if that is still pending. */
bool
set_result(const ResultWriter *writer, const ResultRow &row)
{
	return put_result(row, [&](const ResultRow &old) {
		return old.state == ResultState::pending ||
			   (writer->ending_error == nullptr && old.state != ResultState::completed &&
				old.state != ResultState::gathering);
	});
}

/* A member of a group that has sent its job, or was never opened, changes nothing. */
void
change_group(ResultWriter *writer, ResultRow row, const NullableDatum *fields)
{
	const int32 size = number_field(fields, write_size);
	const int32 added = Max(number_field(fields, write_grow), 0);
	ResultRow group;

	if (!fields[write_member].isnull && row.state == ResultState::pending)
		raise_bad_write("a member must be completed, failed or cancelled");
	if (!fields[write_send_to].isnull)
		writer->send_to = json_field_name(fields[write_send_to], "send_to");
	if (!result_lock(row.key, "", &group) || group.state != ResultState::gathering)
		return;
	if (!fields[write_member].isnull)
	{
		row.member = name_to_cstring(json_field_name(fields[write_member], "member"));
		row.number = number_field(fields, write_position);
		row.expires_at = group.expires_at;
		group.counted += set_result(writer, row);
	}
	if (pg_sub_s32_overflow(group.counted, added, &group.counted))
		raise_bad_write("the group has grown too large");
	/* Celery 5.2 sets it again for a nested group, to that group's own size */
	group.number = Max(group.number, size);
	result_update(group);
	if (group.number >= 0 && group.counted >= group.number)
		writer->full_groups.append(group.key);
}

void
apply_write(ResultWriter *writer, std::string_view json)
{
	const bool is_ending = writer->ending_error != nullptr;
	NullableDatum fields[write_field_count];

	read_write(json, std::span(write_fields, is_ending ? write_position + 1 : write_field_count), fields);

	const Name queue = json_field_name(fields[write_queue], "queue");
	const TimestampTz now = GetCurrentTimestamp();
	ResultRow row = {result_key(&writer->tenant, queue, varlena_bytes(fields[write_id].value)),
					 "",
					 writer->tenant,
					 name_to_cstring(queue),
					 writer->ending_state,
					 writer->job.queue_id,
					 writer->job.id,
					 now,
					 DT_NOEND,
					 -1,
					 0,
					 fields[write_value].value,
					 writer->ending_error};

	if (!is_ending)
	{
		check_producer("write_results", queue);
		row.state = (ResultState) json_option_choice(fields[write_state], "state",
													 {"pending", "completed", "failed", "cancelled"});
	}
	if (!fields[write_ttl].isnull)
		row.expires_at = now + interval_in_range(DatumGetIntervalP(fields[write_ttl].value), "ttl", 1, max_result_ttl);
	if (DatumGetBool(fields[write_forget].value))
	{
		if (result_lock(row.key, "", &row))
			result_delete(row);
	}
	else if (!fields[write_send].isnull)
	{
		row.state = ResultState::gathering;
		row.value = group_send_checked(fields[write_send].value);
		row.expires_at = now + group_ttl;
		/* a sender that runs again must not lose the members that have ended */
		(void) put_result(row, [](const ResultRow &old) { return old.state != ResultState::gathering; });
	}
	else if (!fields[write_member].isnull || !fields[write_size].isnull || !fields[write_grow].isnull)
		change_group(writer, row, fields);
	else if (is_ending || !fields[write_state].isnull)
		(void) set_result(writer, row);
	else
		raise_bad_write("a write must have state, forget, send, size or grow");
}

/* Returns a JSON array in the order of their positions, or JSON's null if they are too large. */
const char *
gather_members(const ResultRow &group)
{
	LocalArray<ResultRow> members = {};
	Size size = 0;
	JsonWriter out;
	IndexScan scan;

	results_open(&scan, RowExclusiveLock);
	PushActiveSnapshot(scan.snapshot);
	for (index_scan_start(&scan, {&group.key, {key_above, Name{"", 0}}}); index_scan_next(&scan);)
	{
		ResultRow *member = members.append(result_read(scan.slot));

		member->number = member->number < 0 ? PG_INT32_MAX : member->number;
		member->value = member->value != 0 ? datumCopy(member->value, false, -1) : 0;
		size += member->value != 0 ? toast_raw_datum_size(member->value) : 0;
	}
	if (members.count > 0)
		members.sort_by(&ResultRow::number);
	out.begin('[');
	for (const ResultRow &member : std::span(members.items, size <= max_gathered_size ? (Size) members.count : 0))
		result_write_json(&out, member.member, member);
	out.close(']');
	PopActiveSnapshot();
	index_scan_close(&scan);
	return size <= max_gathered_size && out.text.len <= (int) (max_gathered_size * 3 / 2)
			   ? TextDatumGetCString(out.finish())
			   : "null";
}

/* The job goes to the queue of the last member, whose workers know the framework. */
void
send_group(const ResultWriter *writer, const core::Uuid &key)
{
	Name queue = writer->send_to;
	ResultRow group;
	QueueRow of_job;
	PutTarget target;

	/* a later write of the same array may have added a member */
	if (!result_lock(key, "", &group) || group.state != ResultState::gathering || group.counted < group.number)
		return;

	const GroupSend send = group_send_read(group.value);

	/* a member is often cancelled because its queue has no workers */
	if (writer->ending_error != nullptr)
		job_results_end(
			&writer->tenant, writer->job, PointerGetDatum(send.headers), JobEnd::failed,
			CStringGetTextDatum(psprintf("a member of its group has not completed: %s", writer->ending_error)));
	if (writer->job.queue_id != 0 && queue_find_by_id(writer->job.queue_id, &of_job))
		queue = name_from_cstring(of_job.name);
	else if (writer->ending_error != nullptr)
		return result_delete(group); /* the job would have been purged with the member */
	else if (queue.data == nullptr)
		raise_bad_write("a write that completes a group needs send_to", "It names the queue for the group's job.");
	else
		check_producer("enqueue_many", queue);

	const Jsonb *message = jsonb_with(send.message, "members", gather_members(group));
	const WorkMessage job = {.id = message_id_mint(message_id_time()),
							 .priority = priority_high,
							 .content = PointerGetDatum(message),
							 .headers = send.headers};

	message_check_size(VARSIZE(message), job.headers);
	result_delete(group);
	put_open(&target, &writer->tenant, queue, setting_auto_create);
	put_message(&target, &job);
	put_close(&target);
}

/* The text is valid JSON. */
void
apply_writes(ResultWriter *writer, std::string_view json)
{
	if (!json_take(&json, '['))
		raise_bad_write("writes must be a JSON array");
	for (bool more = !json_take(&json, ']'); more; more = json_take(&json, ','))
		apply_write(writer, json_take_value(&json));
	for (const core::Uuid &key : writer->full_groups)
		send_group(writer, key);
}

} // namespace

void
results_write(const char *writes, const JobRef &job)
{
	ResultWriter writer = {*setting_tenant(), job};

	apply_writes(&writer, varlena_bytes(DirectFunctionCall1(json_in, CStringGetDatum(writes))));
}

void
results_end(const JobNews &news)
{
	const char *error = strchr(news.from_step, '\n');
	ResultWriter writer = {{}, news.job, error != nullptr ? error + 1 : ""};

	memcpy(writer.tenant.data, news.from_id.bytes, UUID_LEN);
	writer.ending_state = news.topic == NewsTopic::results_failed ? ResultState::failed : ResultState::cancelled;
	apply_writes(&writer, news.from_step);
}

QUEEN_FUNCTION(queen_write_results)

/* queen.write_results(writes, options) returns void */
Datum
queen_write_results(PG_FUNCTION_ARGS)
{
	ResultWriter writer = {*setting_tenant()};

	guard_write("queen.write_results()");
	if (PG_ARGISNULL(0))
		raise_null_argument("writes");
	check_no_options(fcinfo);
	if (!within_flush_timeout([&] { apply_writes(&writer, varlena_bytes(PG_GETARG_DATUM(0))); }))
		ereport(ERROR, (errcode(errcode_flush_timeout), errmsg("could not lock a result within queen.flush_timeout"),
						errdetail("Another open transaction has changed it."), errhint("Retry the transaction.")));
	PG_RETURN_VOID();
}

} // namespace queen
