/*
 * result_writes.cpp: queen.write_results, and the same writes from reports and from the ends of jobs.
 *
 * Raises. Locks: the results that it changes; a group before its members. Runs in backends and in the pulse.
 */
#include "workqueue/results/result_writes.h"

#include "message/arguments.h"
#include "message/entrance.h"
#include "message/result_fields.h"
#include "queue/priorities.h"
#include "server/calls/json.h"
#include "server/calls/json_escapes.h"
#include "server/calls/json_fields.h"
#include "server/calls/json_writer.h"
#include "server/calls/uuids.h"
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

enum WriteField : int
{
	write_queue,
	write_id,
	write_ttl, /* read as the time of the expiry */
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

constexpr uint32
field_set(std::initializer_list<WriteField> fields)
{
	uint32 set = 0;

	for (const WriteField field : fields)
		set |= 1U << field;
	return set;
}

struct FullGroup
{
	core::Uuid key;
	Name send_to;
};

/* The state of one array of writes. */
struct ResultWriter
{
	pg_uuid_t tenant;
	JobRef job;
	const char *ending_error; /* only for the end of a job */
	ResultState ending_state;
	TimestampTz purged_at; /* 0 unless its news come late: a result that was written since then is of a newer task */
	LocalArray<FullGroup> full_groups;
	Name send_to;
};

[[noreturn]] void
raise_bad_write(const char *message, const char *hint = nullptr)
{
	raise_invalid(errmsg("%s", message), hint != nullptr ? errhint("%s", hint) : 0);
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

			if (index == write_ttl && value.type != jbvNull)
				fields[index] = {TimestampTzGetDatum(result_expiry(&value, GetCurrentTimestamp())), false};
			else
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

/* Refuse a field that the write would not use. */
void
check_fields_fit(const NullableDatum *fields)
{
	const auto has = [&](WriteField field) { return !fields[field].isnull; };
	const bool is_forget = DatumGetBool(fields[write_forget].value);
	const bool is_of_group = has(write_send) || has(write_member) || has(write_size) || has(write_grow);
	uint32 used = field_set({write_queue, write_id, write_forget});

	if (!is_forget && !is_of_group && !has(write_state))
		raise_bad_write("a write must have state, forget, send, size or grow");
	if (!is_forget)
		used |= is_of_group ? field_set({write_send, write_member, write_size, write_grow, write_send_to})
							: field_set({write_state, write_value, write_ttl});
	if (!is_forget && has(write_member))
		used |= field_set({write_position, write_state, write_value});
	for (int field = 0; field < write_field_count; field++)
		if (has((WriteField) field) && (used >> field & 1) == 0 &&
			(field < write_value || varlena_bytes(fields[field].value) != "null"))
			raise_bad_write(psprintf("field \"%s\" has no effect in a write %s", write_fields[field].name,
									 is_forget	   ? "that forgets"
									 : is_of_group ? "to a group"
												   : "of a plain result"),
							"Leave it out, or make it a write of its own.");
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
	const char *sender; /* the role that has opened it; null if version 1.4 did */
};

GroupSend
group_send_read(Datum json, bool is_stored)
{
	constexpr JsonField known[] = {{"message", JSONBOID}, {"headers", JSONBOID}, {"sender", TEXTOID}};
	NullableDatum fields[lengthof(known)] = {{}, {}, {0, true}};

	json_object_read(DatumGetJsonbP(jsonb_parse(TextDatumGetCString(json))), "send", {known, is_stored ? 3U : 2U},
					 fields);

	const GroupSend send = {json_field_jsonb(fields[0]), json_field_jsonb(fields[1]),
							fields[2].isnull ? nullptr : TextDatumGetCString(fields[2].value)};

	if (send.message == nullptr || !JB_ROOT_IS_OBJECT(send.message) ||
		(send.headers != nullptr && !JB_ROOT_IS_OBJECT(send.headers)))
		raise_bad_write("the message and headers of send must be JSON objects");
	return send;
}

/* Check what can be checked before the job's queue is known, and name the sender. The text is not printed anew. */
Datum
group_send_signed(const Entrance &entrance, Datum json)
{
	const GroupSend send = group_send_read(json, false);
	const std::string_view given = varlena_bytes(json);
	Jsonb *headers = job_admit(entrance, {JsonbPGetDatum(send.message), ValueForm::jsonb, send.headers});
	/* the later member prevails, so a header that was refused stays so if the role is dropped */
	const char *admitted =
		headers == send.headers
			? ""
			: psprintf(", \"headers\": %s", headers != nullptr ? JsonbToCString(nullptr, &headers->root, 0) : "{}");

	return CStringGetTextDatum(psprintf("%.*s%s, \"sender\": %s}", (int) given.rfind('}'), given.data(), admitted,
										json_string(GetUserNameFromId(entrance.role, false))));
}

/* A member's id is part of a key, so a long one is hashed. No id contains a line break then. */
const char *
member_name(const ResultRow &group, Datum member)
{
	const std::string_view id = varlena_bytes(member);

	if (!id.empty() && id.size() <= max_name_bytes && id.find('\n') == id.npos)
		return TextDatumGetCString(member);
	return uuid_text(result_key(&group.tenant, name_from_cstring(group.queue), id));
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
		if (writer->purged_at != 0 && old.written_at >= writer->purged_at)
			return false;
		return old.state == ResultState::pending ||
			   (writer->ending_error == nullptr && old.state != ResultState::completed &&
				old.state != ResultState::gathering);
	});
}

void
open_group(ResultRow row, Datum send)
{
	row.state = ResultState::gathering;
	row.value = send;
	/* a sender that runs again must not lose the members that have ended */
	(void) put_result(row, [](const ResultRow &old) { return old.state != ResultState::gathering; });
}

/* A member of a group that has sent its job, or was never opened, changes nothing. */
void
change_group(ResultWriter *writer, ResultRow row, const NullableDatum *fields)
{
	const int32 size = number_field(fields, write_size);
	const int32 position = number_field(fields, write_position);
	const int32 added = Max(number_field(fields, write_grow), 0);
	ResultRow group;

	if (!fields[write_member].isnull && row.state == ResultState::pending)
		raise_bad_write("a member must be completed, failed or cancelled");
	if (!fields[write_send_to].isnull)
		writer->send_to = json_field_name(fields[write_send_to], "send_to");
	if ((fields[write_member].isnull && size < 0 && added == 0) || !result_lock(row.key, "", &group) ||
		group.state != ResultState::gathering)
		return;
	if (!fields[write_member].isnull)
	{
		ResultRow namesake;

		row.member = member_name(row, fields[write_member].value);
		row.number = position;
		/* a group may have one id at several positions */
		if (position >= 0 && result_lock(row.key, row.member, &namesake) && namesake.number >= 0 &&
			namesake.number != position)
			row.member = psprintf("%s\n%d", row.member, position);
		row.expires_at = group.expires_at;
		group.counted += set_result(writer, row);
	}
	if (pg_sub_s32_overflow(group.counted, added, &group.counted))
		raise_bad_write("the group has grown too large");
	/* Celery 5.2 sets it again for a nested group, to that group's own size */
	group.number = Max(group.number, size);
	result_update(group);
	if (group.number >= 0 && group.counted >= group.number)
		writer->full_groups.append({group.key, writer->send_to});
}

void
apply_write(ResultWriter *writer, std::string_view json)
{
	const bool is_ending = writer->ending_error != nullptr;
	NullableDatum fields[write_field_count];

	read_write(json, std::span(write_fields, is_ending ? write_position + 1 : write_field_count), fields);

	const Name queue = json_field_name(fields[write_queue], "queue");
	ResultRow row = {result_key(&writer->tenant, queue, varlena_bytes(fields[write_id].value)),
					 "",
					 writer->tenant,
					 name_to_cstring(queue),
					 writer->ending_state,
					 writer->job.queue_id,
					 writer->job.id,
					 0,
					 fields[write_ttl].isnull ? DT_NOEND : DatumGetTimestampTz(fields[write_ttl].value),
					 -1,
					 0,
					 fields[write_value].value,
					 writer->ending_error};

	if (!is_ending)
	{
		const Entrance entrance = entrance_of_role(GetUserId(), "write_results", queue);

		row.state = (ResultState) json_option_choice(fields[write_state], "state",
													 {"pending", "completed", "failed", "cancelled"});
		check_fields_fit(fields);
		if (!fields[write_send].isnull && !DatumGetBool(fields[write_forget].value))
			open_group(row, group_send_signed(entrance, fields[write_send].value));
	}
	if (DatumGetBool(fields[write_forget].value))
	{
		if (result_lock(row.key, "", &row))
			result_delete(row);
	}
	else if (!fields[write_member].isnull || !fields[write_size].isnull || !fields[write_grow].isnull ||
			 !fields[write_send].isnull)
		change_group(writer, row, fields);
	else
		(void) set_result(writer, row);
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
		result_write_json(&out, {member.member, strcspn(member.member, "\n")}, member);
	out.close(']');
	PopActiveSnapshot();
	index_scan_close(&scan);
	return size <= max_gathered_size && out.text.len <= (int) (max_gathered_size * 3 / 2)
			   ? TextDatumGetCString(out.finish())
			   : "null";
}

/* The member that ends last must not fail over the size of the others. */
Jsonb *
message_with_members(const GroupSend &send, const ResultRow &group)
{
	Jsonb *message = jsonb_with(send.message, "members", gather_members(group));

	return message_has_room(stored_value(message), stored_value(send.headers))
			   ? message
			   : jsonb_with(send.message, "members", "null");
}

/* The role whose privileges count for a group's job: the one that wrote it. Invalid if the server cannot tell. */
Oid
group_sender(const ResultWriter *writer, const GroupSend &send)
{
	const Oid role = send.sender != nullptr ? get_role_oid(send.sender, true) : InvalidOid;

	if (OidIsValid(role))
		return role;
	/* roles with temporary credentials are often dropped */
	if (writer->ending_error == nullptr)
		return GetUserId();
	return send.sender == nullptr ? BOOTSTRAP_SUPERUSERID : InvalidOid;
}

/* The job goes to the queue of the last member, whose workers know the framework. */
void
send_group(const ResultWriter *writer, const FullGroup &full)
{
	const bool is_ending = writer->ending_error != nullptr;
	Name queue = full.send_to.data != nullptr ? full.send_to : writer->send_to;
	ResultRow group;
	QueueRow of_job;
	PutTarget target;

	/* a later write of the same array may have added a member */
	if (!result_lock(full.key, "", &group) || group.state != ResultState::gathering || group.counted < group.number)
		return;

	const GroupSend send = group_send_read(group.value, true);
	const Oid sender = group_sender(writer, send);
	const JsonbValue *results = jsonb_member(send.headers, results_header);
	const bool is_purging = writer->job.queue_id == 0 && writer->purged_at == 0;
	const JobRef cause = is_ending && is_purging ? JobRef{0, id_of_purge(GetCurrentTimestamp())} : writer->job;

	/* a member is often cancelled because its queue has no workers */
	if (is_ending && results != nullptr && results_header_is_allowed(results, sender, group.queue))
		job_results_end(
			&writer->tenant, cause, PointerGetDatum(send.headers), JobEnd::failed,
			CStringGetTextDatum(psprintf("a member of its group has not completed: %s", writer->ending_error)));
	if (writer->job.queue_id != 0 && queue_find_by_id(writer->job.queue_id, &of_job))
		queue = name_from_cstring(of_job.name);
	else if (is_ending)
		return result_delete(group); /* the job would have been purged with the member */
	else if (queue.data == nullptr)
		raise_bad_write("a write that completes a group needs send_to", "It names the queue for the group's job.");
	else
		(void) entrance_of_role(GetUserId(), "enqueue_many", queue);
	/* nobody would see an error, and the group must end */
	if (is_ending && (!OidIsValid(sender) || !role_may_call(sender, "enqueue_many", Right::producer, queue)))
		return result_delete(group);

	Entrance entrance = entrance_of_role(sender, "enqueue_many", queue);
	const Datum message = JsonbPGetDatum(message_with_members(send, group));

	result_delete(group);
	put_open(&target, &writer->tenant, queue, setting_auto_create);
	entrance.queue = &target.queue;

	const JobOrigin origin = send.sender != nullptr ? JobOrigin::sent : JobOrigin::imported;
	const WorkMessage job = {
		.id = message_id_mint(message_id_time()),
		.priority = priority_high,
		.content = message,
		.headers = job_admit(entrance, {message, ValueForm::jsonb, send.headers, {}, origin, false, true})};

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
	for (const FullGroup &full : writer->full_groups)
		send_group(writer, full);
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
	if (news.job.queue_id == 0)
		writer.purged_at = message_id_minted_at(news.job.id);
	apply_writes(&writer, news.from_step);
}

void
results_purge(const pg_uuid_t *tenant, const core::Uuid &id, Datum headers)
{
	JsonbValue *writes = headers != 0 ? jsonb_member(DatumGetJsonbP(headers), results_header) : nullptr;
	ResultWriter writer = {*tenant, {0, id}, "the job was purged", ResultState::cancelled};

	if (writes != nullptr && try_without_waiting([&] { apply_writes(&writer, json_of(writes)); }, 1) != nullptr)
		job_results_purge(tenant, id_of_purge(GetCurrentTimestamp()), headers);
}

/* queen.write_results(writes, options) returns void */
SQL_FUNCTION(queen_write_results)
{
	ResultWriter writer = {*setting_tenant()};

	guard_write("queen.write_results()");
	require_argument(fcinfo, 0, "writes");
	check_no_options(fcinfo);
	if (!within_flush_timeout([&] { apply_writes(&writer, varlena_bytes(PG_GETARG_DATUM(0))); }))
		ereport(ERROR, (errcode(errcode_flush_timeout), errmsg("could not lock a result within queen.flush_timeout"),
						errdetail("Another open transaction has changed it."), errhint("Retry the transaction.")));
	PG_RETURN_VOID();
}

} // namespace queen
