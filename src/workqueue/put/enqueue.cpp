/*
 * enqueue.cpp: queen.enqueue, enqueue_bytes, enqueue_batch, enqueue_many and enqueue_array.
 *
 * Raises. Locks: see put.cpp. Runs in backends, at any isolation level.
 */

#include "message/arguments.h"
#include "message/arrays.h"
#include "message/job_type.h"
#include "message/json_text.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/calls/uuids.h"
#include "server/memory/row_context.h"
#include "server/rights/guards.h"
#include "server/settings.h"
#include "server/tables/disk_reserve.h"
#include "server/tables/index_writer.h"
#include "workqueue/put/new_job.h"
#include "workqueue/rows/keys.h"

namespace queen
{

namespace
{

/* The arguments of enqueue. Those of enqueue_bytes, and the fields of enqueue_many, are read into the same places. */
enum JobArgument : int
{
	arg_message = 1,
	arg_priority,
	arg_ttl,
	arg_headers,
	arg_delay,
	arg_deliver_at,
	arg_key,
	arg_dedup_key,
	arg_on_duplicate,
	arg_type,
	arg_max_attempts,
	arg_dedup_window,
	arg_payload,
	job_args,
	flow_job_args = job_args + 4,
};

constexpr JsonField job_fields[flow_job_args - arg_message] = {
	{"message", JSONBOID}, {"priority", TEXTOID},	  {"ttl", INTERVALOID},
	{"headers", JSONBOID}, {"delay", INTERVALOID},	  {"deliver_at", TIMESTAMPTZOID},
	{"key", TEXTOID},	   {"dedup_key", TEXTOID},	  {"on_duplicate", TEXTOID},
	{"type", TEXTOID},	   {"max_attempts", INT4OID}, {"dedup_window", INTERVALOID},
	{"payload", BYTEAOID}, {"queue", JSONBOID},		  {"name", JSONBOID},
	{"needs", JSONBOID},   {"on_failure", JSONBOID}};

/* An element of a batch. Its value and names point into the arguments, or to copies that last as long. */
struct Element
{
	uint32 at;
	bool duplicate;
	int64 order;
	JsonbValue value;
	Name key;
	Name dedup_key;
	core::Uuid id;
};

bool
is_zero(const Interval *interval)
{
	return interval->time == 0 && interval->day == 0 && interval->month == 0;
}

void
admit(const Entrance &entrance, NewJob *job)
{
	WorkMessage *message = &job->message;

	message->headers =
		job_admit(entrance, {message->content, value_form(message->raw, message->is_text), message->headers, job->own,
							 JobOrigin::sent, job->unique.key.data != nullptr});
}

/* The three arguments, of which older catalogs lack some. */
OwnHeaders
own_headers_arguments(FunctionCallInfo fcinfo, int key_argno, int type_argno, int max_attempts_argno)
{
	return {key_argument(fcinfo, key_argno),
			has_argument(fcinfo, type_argno) ? type_argument(fcinfo->args[type_argno]) : Name{},
			max_attempts_argument(fcinfo, max_attempts_argno), true};
}

int64
dedup_window_argument(FunctionCallInfo fcinfo, int argno)
{
	if (!has_argument(fcinfo, argno))
		return 0;
	return interval_argument(fcinfo, argno, "dedup_window", 0, max_dedup_window);
}

/* A delay counts from now, or from the clock if that is 0. */
void
set_start(WorkMessage *message, FunctionCallInfo fcinfo, int deliver_at_argno, int delay_argno, TimestampTz now)
{
	if (PG_ARGISNULL(delay_argno) && PG_ARGISNULL(deliver_at_argno))
		return;
	now = now != 0 ? now : GetCurrentTimestamp();

	const TimestampTz at = deliver_at_argument(fcinfo, deliver_at_argno, delay_argno, now);

	message->deliver_at = at > now ? at : 0;
	message->scheduled = !PG_ARGISNULL(deliver_at_argno) || !is_zero(PG_GETARG_INTERVAL_P(delay_argno));
}

/* A job without its id, and not yet admitted. */
NewJob
job_arguments(FunctionCallInfo fcinfo, bool raw, TimestampTz now)
{
	NewJob job = {};
	WorkMessage *message = &job.message;

	if (PG_ARGISNULL(arg_message))
		raise_null_argument(raw ? "payload" : "message");
	message->priority = priority_argument(fcinfo, arg_priority);
	message->ttl = ttl_argument(fcinfo, arg_ttl);
	message->headers = headers_argument(fcinfo, arg_headers);
	message->content = PointerGetDatum(PG_GETARG_VARLENA_P(arg_message));
	message->raw = raw;
	job.own = own_headers_arguments(fcinfo, arg_key, arg_type, arg_max_attempts);
	set_start(message, fcinfo, arg_deliver_at, arg_delay, now);
	job.unique.action = duplicate_job_argument(fcinfo, arg_on_duplicate);
	if (has_argument(fcinfo, arg_dedup_key))
		job.unique.key = name_argument(fcinfo, arg_dedup_key, "dedup_key");
	job.unique.window = dedup_window_argument(fcinfo, arg_dedup_window);
	return job;
}

bool
is_object(const JsonbValue *value)
{
	return value->type == jbvBinary && JsonContainerIsObject(value->val.binary.data);
}

/* A field of an element of enqueue_many that has this type. */
bool
has_field(const JsonbValue *job, std::string_view name, jbvType type, JsonbValue *field)
{
	return is_object(job) &&
		   getKeyJsonValueFromContainer(job->val.binary.data, name.data(), (int) name.size(), field) != nullptr &&
		   field->type == type;
}

void
add_timer(DelayedWriter *delayed, Name queue, const WorkMessage *message)
{
	const TimerMessage later = {message->id,		 default_partition, message->deliver_at, message->raw,
								message->content,	 message->headers,	message->priority,	 message->ttl,
								message->dedup_hash, message->is_text};

	delayed_add(delayed, queue, &later);
}

/* enqueue and enqueue_bytes (raw). */
Datum
enqueue_one(FunctionCallInfo fcinfo, const char *function, bool raw)
{
	DelayedWriter delayed = {CurrentMemoryContext};
	PutTarget target;

	guard_write(function);
	disk_admit(Table::messages);

	Entrance entrance = entrance_of_call(fcinfo);
	NewJob job = job_arguments(fcinfo, raw, 0);

	job.message.id = message_id_mint(message_id_time());
	entrance.queue = &target.queue;
	if (job.message.deliver_at != 0 && job.unique.key.data == nullptr)
	{
		/* without queen.auto_create, a timer's queue need not exist until it is due */
		if (!work_queue_declare(entrance.name, hint_for_enqueue, &target.queue))
			entrance.queue = nullptr;
		admit(entrance, &job);
		add_timer(&delayed, entrance.name, &job.message);
	}
	else
	{
		put_open(&target, setting_tenant(), entrance.name, setting_auto_create);
		admit(entrance, &job);
		(void) new_job_add(&target, entrance, &delayed, &job);
		put_close(&target);
	}
	delayed_close(&delayed);
	return uuid_to_datum(job.message.id);
}

/*
 * A large call has many keys, and each has its own page of the index. Its orders are neighbors, but a concurrent call that
 * gets ahead of it leaves it to split pages in the middle, which logs half of each. So these go in at once, too.
 */
void
sort_index_entries(TableWriter *writer)
{
	index_writer_sort(writer, message_col_order + 1);
	index_writer_sort(writer, message_col_key_hash + 1);
}

/*
 * Enqueue the elements of an array. read(element) and report(element) are called in their order, and in between
 * job_of(entrance, element, now) in that of their dedup keys: these are locked in byte order, which single calls can follow too.
 */
template <typename Read, typename JobOf, typename Report>
void
enqueue_all(Entrance entrance, uint32 count, bool has_dedup_keys, Read read, JobOf job_of, Report report)
{
	const uint64 ms = message_id_time(); /* read the clock once for the batch */
	const uint32 piece = has_dedup_keys ? Max(count, 1U) : 1;
	const std::span<Element> elements = {(Element *) palloc_extended(sizeof(Element) * piece, MCXT_ALLOC_HUGE), piece};
	MemoryContext per_job = AllocSetContextCreate(CurrentMemoryContext, "queen enqueue", ALLOCSET_DEFAULT_SIZES);
	DelayedWriter delayed = {CurrentMemoryContext};
	PutTarget target;

	put_open(&target, setting_tenant(), entrance.name, setting_auto_create);
	entrance.queue = &target.queue;
	for (uint32 at = 0; at < count;)
	{
		for (Element &element : elements)
		{
			element = {at++, false, put_next_order(&target)};
			element.id = message_id_mint(ms);
			read(&element);
			CHECK_FOR_INTERRUPTS();
		}
		std::sort(elements.begin(), elements.end(), [](const Element &a, const Element &b) {
			const int order = std::string_view(a.dedup_key.data, (Size) a.dedup_key.size)
								  .compare({b.dedup_key.data, (Size) b.dedup_key.size});

			return order != 0 ? order < 0 : a.at < b.at;
		});
		for (Element &element : elements)
		{
			with_row_context(per_job, [&] {
				NewJob job = job_of(entrance, &element, target.now);

				job.message.id = element.id;
				job.message.order = element.order;
				(void) new_job_add(&target, entrance, &delayed, &job);
				if (target.messages.batch.count == RowBatch::size)
					sort_index_entries(&target.messages.writer);
				element.id = job.message.id;
				element.duplicate = job.message.duplicate;
			});
			CHECK_FOR_INTERRUPTS();
		}
		std::sort(elements.begin(), elements.end(), [](const Element &a, const Element &b) { return a.at < b.at; });
		for (const Element &element : elements)
			report(element);
	}
	delayed_close(&delayed);
	put_close(&target);
	MemoryContextDelete(per_job);
}

/* The same for a JSON array, and return a row for each element. */
template <typename FindKeys, typename JobOf>
void
enqueue_json_array(FunctionCallInfo fcinfo, const Entrance &entrance, Jsonb *array, bool has_dedup_keys,
				   FindKeys find_keys, JobOf job_of)
{
	JsonbIterator *values = elements_open(array);
	const auto read = [&](Element *element) {
		element->value = elements_next(&values);
		find_keys(element);
	};

	enqueue_all(entrance, JB_ROOT_COUNT(array), has_dedup_keys, read, job_of, [&](const Element &element) {
		put_row(fcinfo, {(const pg_uuid_t *) element.id.bytes, element.duplicate});
	});
}

/* The arguments of enqueue_array. */
enum ArraysArgument : int
{
	arrays_messages = 1,
	arrays_keys,
	arrays_headers,
	arrays_dedup_keys,
	arrays_payloads,
	arrays_key,
	arrays_priority,
	arrays_ttl,
	arrays_delay,
	arrays_deliver_at,
	arrays_on_duplicate,
	arrays_max_attempts,
	arrays_type,
	arrays_dedup_window,
};

/* Builds the headers of its jobs. Neighbors often have the same. */
struct ArrayHeaders
{
	ArrayArgument keys;
	ArrayArgument headers;
	MemoryContext context;
	int last = -1; /* the element that built belongs to */
	Jsonb *built;
};

void
admit_element(const Entrance &entrance, ArrayHeaders *from, const Contents *contents, int i, NewJob *job)
{
	const bool repeats =
		from->last >= 0 && from->last == i - 1 && element_repeats(&from->keys, i) && element_repeats(&from->headers, i);
	const auto check = [&] {
		check_element(job->message.raw ? &contents->payloads : &contents->messages, i, [&] { admit(entrance, job); });
	};

	from->last = i;
	if (repeats)
	{
		job->message.headers = from->built;
		job->own = {};
		return check();
	}
	MemoryContextReset(from->context);

	MemoryContext caller = MemoryContextSwitchTo(from->context);

	if (from->keys.has(i))
		job->own.key = name_element(&from->keys, i, "key");
	job->message.headers = headers_element(&from->headers, i);
	check();
	from->built = job->message.headers;
	MemoryContextSwitchTo(caller);
}

JsonbIterator *
keys_argument(FunctionCallInfo fcinfo, int argno, Jsonb *messages, const char *what)
{
	Jsonb *keys = batch_keys_argument(fcinfo, argno, JB_ROOT_COUNT(messages), what);

	return keys != nullptr ? elements_open(keys) : nullptr;
}

} // namespace

NewJob
job_of_object(const Entrance &entrance, const JsonbValue *object, TimestampTz now, bool in_flow)
{
	constexpr const char *hint = "For example: {\"message\": {\"order\": 17}, \"priority\": \"high\"}.";
	LOCAL_FCINFO(fcinfo, flow_job_args);
	JsonbValue null;

	if (!is_object(object))
		raise_invalid(errmsg("a job must be a JSON object"), errhint("%s", hint));
	InitFunctionCallInfoData(*fcinfo, nullptr, job_args, InvalidOid, nullptr, nullptr);
	json_fields_read(object->val.binary.data, {job_fields, (Size) (in_flow ? flow_job_args : job_args) - arg_message},
					 &fcinfo->args[arg_message], "field");
	if (PG_ARGISNULL(arg_priority))
		fcinfo->args[arg_priority] = {CStringGetTextDatum("medium"), false};
	if (PG_ARGISNULL(arg_on_duplicate))
		fcinfo->args[arg_on_duplicate] = {CStringGetTextDatum("drop"), false};

	const bool raw = !PG_ARGISNULL(arg_payload);

	/* without a field for the payload, null is a message like any other JSON value */
	if (!raw && PG_ARGISNULL(arg_message) && !has_field(object, "payload", jbvNull, &null) &&
		has_field(object, "message", jbvNull, &null))
		fcinfo->args[arg_message] = {JsonbPGetDatum(JsonbValueToJsonb(&null)), false};
	if (raw != PG_ARGISNULL(arg_message))
		raise_invalid(errmsg(raw ? "both message and payload are given" : "neither message nor payload is given"),
					  errhint("%s", hint));
	if (raw)
		fcinfo->args[arg_message] = fcinfo->args[arg_payload];

	NewJob job = job_arguments(fcinfo, raw, now);

	admit(entrance, &job);
	return job;
}

bool
new_job_add(PutTarget *target, const Entrance &entrance, DelayedWriter *delayed, NewJob *job)
{
	if (job->unique.key.data != nullptr)
	{
		/* the earlier job may be one of this call */
		delayed_flush(delayed);
		if (!work_dedup_claim(target, entrance, job->unique, &job->message))
			return false;
	}
	if (job->message.deliver_at != 0 && job->message.flow == 0)
		add_timer(delayed, name_from_cstring(target->queue.name), &job->message);
	else
		put_message(target, &job->message);
	return true;
}

/*
 * queen.enqueue(queue, message jsonb, priority, ttl, headers, delay, deliver_at, key, dedup_key, on_duplicate, type,
 * max_attempts, dedup_window) returns uuid
 */
SQL_FUNCTION(queen_enqueue)
{
	return enqueue_one(fcinfo, "queen.enqueue()", false);
}

/* queen.enqueue_bytes: the same with payload bytea, and max_attempts before type */
SQL_FUNCTION(queen_enqueue_bytes)
{
	LOCAL_FCINFO(ordered, job_args);

	InitFunctionCallInfoData(*ordered, fcinfo->flinfo, job_args, InvalidOid, nullptr, nullptr);
	for (int i = 0; i < job_args; i++)
		ordered->args[i] = i < PG_NARGS() ? fcinfo->args[i] : NullableDatum{0, true};
	std::swap(ordered->args[arg_type], ordered->args[arg_max_attempts]);
	return enqueue_one(ordered, "queen.enqueue_bytes()", true);
}

/* queen.enqueue_batch(queue, messages jsonb, priority, ttl, key, keys, dedup_keys, on_duplicate) returns setof uuid */
SQL_FUNCTION(queen_enqueue_batch)
{
	NewJob common = {};

	guard_write("queen.enqueue_batch()");
	disk_admit(Table::messages);

	const Entrance entrance = entrance_of_call(fcinfo);
	Jsonb *messages = messages_argument(fcinfo, 1, "queen.enqueue()");

	common.message.priority = priority_argument(fcinfo, 2);
	common.message.ttl = ttl_argument(fcinfo, 3);
	common.own = {.key = key_argument(fcinfo, 4), .is_traced = true};

	JsonbIterator *keys = keys_argument(fcinfo, 5, messages, "key");
	JsonbIterator *dedup_keys = keys_argument(fcinfo, 6, messages, "dedup_key");
	const auto find_keys = [&](Element *element) {
		if (keys != nullptr)
			(void) batch_key_next(&keys, element->at, &element->key, "key");
		if (dedup_keys != nullptr)
			(void) batch_key_next(&dedup_keys, element->at, &element->dedup_key);
	};
	const auto job_of = [&](const Entrance &into, Element *element, TimestampTz) {
		NewJob job = common;

		job.unique.key = element->dedup_key;
		if (element->key.data != nullptr)
			job.own.key = element->key;
		job.message.content = JsonbPGetDatum(JsonbValueToJsonb(&element->value));
		admit(into, &job);
		return job;
	};

	common.unique.action = duplicate_job_argument(fcinfo, 7);
	InitMaterializedSRF(fcinfo, MAT_SRF_USE_EXPECTED_DESC);
	enqueue_json_array(fcinfo, entrance, messages, dedup_keys != nullptr, find_keys, job_of);
	return (Datum) 0;
}

/* queen.enqueue_many(queue, jobs jsonb) returns setof (message_id, duplicate) */
SQL_FUNCTION(queen_enqueue_many)
{
	guard_write("queen.enqueue_many()");
	disk_admit(Table::messages);

	const Entrance entrance = entrance_of_call(fcinfo);

	require_argument(fcinfo, 1, "jobs");

	Jsonb *jobs = PG_GETARG_JSONB_P(1);
	const auto find_keys = [](Element *element) {
		JsonbValue key;

		if (has_field(&element->value, "dedup_key", jbvString, &key))
			element->dedup_key = {key.val.string.val, key.val.string.len};
	};
	const auto job_of = [](const Entrance &into, const Element *element, TimestampTz now) {
		NewJob job;

		amend_errors([&] { job = job_of_object(into, &element->value, now); },
					 [&](ErrorData *error) { error->message = psprintf("jobs[%u]: %s", element->at, error->message); });
		return job;
	};

	if (!JB_ROOT_IS_ARRAY(jobs) || JB_ROOT_IS_SCALAR(jobs))
		raise_invalid(errmsg("jobs must be a JSON array"),
					  errhint("For example: [{\"message\": 1}, {\"message\": 2, \"delay\": \"1 hour\"}]."));
	InitMaterializedSRF(fcinfo, 0);
	enqueue_json_array(fcinfo, entrance, jobs, true, find_keys, job_of);
	return (Datum) 0;
}

/*
 * queen.enqueue_array(queue, messages text[], keys, headers, dedup_keys, payloads bytea[], key, priority, ttl, delay,
 * deliver_at, on_duplicate, max_attempts, type, dedup_window) returns uuid[]
 */
SQL_FUNCTION(queen_enqueue_array)
{
	guard_write("queen.enqueue_array()");
	disk_admit(Table::messages);

	const Entrance entrance = entrance_of_call(fcinfo);
	const Contents contents = contents_arguments(fcinfo, arrays_messages, arrays_payloads);
	const ArrayArgument dedup_keys = array_argument(fcinfo, arrays_dedup_keys, "dedup_keys", &contents);
	ArrayHeaders headers = {array_argument(fcinfo, arrays_keys, "keys", &contents),
							array_argument(fcinfo, arrays_headers, "headers", &contents)};
	NewJob common = {};
	int current = -1; /* the element that is being added */
	core::Uuid *ids;
	const Datum result = id_array(contents.count, &ids);

	common.own = own_headers_arguments(fcinfo, arrays_key, arrays_type, arrays_max_attempts);
	common.unique.window = dedup_window_argument(fcinfo, arrays_dedup_window);
	headers.context = AllocSetContextCreate(CurrentMemoryContext, "queen headers", ALLOCSET_DEFAULT_SIZES);
	common.message.priority = priority_argument(fcinfo, arrays_priority);
	common.message.ttl = ttl_argument(fcinfo, arrays_ttl);
	common.unique.action = duplicate_job_argument(fcinfo, arrays_on_duplicate);
	set_start(&common.message, fcinfo, arrays_deliver_at, arrays_delay, 0);

	const auto read = [&](Element *element) {
		if (dedup_keys.has((int) element->at))
			element->dedup_key = name_element(&dedup_keys, (int) element->at, "dedup_key");
	};
	const auto job_of = [&](const Entrance &into, const Element *element, TimestampTz) {
		NewJob job = common;

		current = (int) element->at;
		job.unique.key = element->dedup_key;

		const Content content = content_element(&contents, current, StoredValue{});

		/* each version of its row would carry the white space */
		job.message.content = content.has_white_space ? json_text_compact(content.bytes) : content.value;
		job.message.raw = content.raw;
		job.message.is_text = content.text;
		admit_element(into, &headers, &contents, current, &job);
		return job;
	};
	const auto report = [&](const Element &element) { ids[element.at] = element.id; };
	const auto amend = [&](ErrorData *error) {
		if (current < 0 && error->sqlerrcode == ERRCODE_WRONG_OBJECT_TYPE)
			error->hint = pstrdup("Put messages into a log queue with queen.push_many().");
		/* a user's unique index may refuse any job of a batch of rows */
		if (current >= 0 && dedup_keys.has(current) && error->sqlerrcode == ERRCODE_UNIQUE_VIOLATION &&
			error->constraint_name == nullptr)
			error->message = psprintf("%s: %s", element_name(&dedup_keys, current), error->message);
	};

	amend_errors([&] { enqueue_all(entrance, (uint32) contents.count, dedup_keys.is_given, read, job_of, report); },
				 amend);
	MemoryContextDelete(headers.context);
	return result;
}

/* queen_proxy.check_job(the arguments of queen.enqueue) returns void: what a proxy can refuse without a node. */
SQL_FUNCTION(queen_check_job)
{
	/* the node checks the privilege */
	const Entrance entrance = {GetUserId(), name_argument(fcinfo, 0, "queue")};
	NewJob job = job_arguments(fcinfo, false, 0);

	admit(entrance, &job);
	PG_RETURN_VOID();
}

} // namespace queen
