/*
 * enqueue.cpp: queen.enqueue, enqueue_bytes, enqueue_batch, enqueue_many and enqueue_array.
 *
 * Raises. Locks: see put.cpp. Runs in backends, at any isolation level.
 */
#include <algorithm>
#include <string_view>

#include "message/arguments.h"
#include "message/arrays.h"
#include "message/headers.h"
#include "message/job_type.h"
#include "message/json_text.h"
#include "message/printable.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/calls/uuids.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/tables/disk_reserve.h"
#include "server/tables/index_writer.h"
#include "workqueue/put/new_job.h"
#include "workqueue/rows/keys.h"

namespace queen
{

namespace
{

/* The arguments of enqueue and enqueue_bytes. The fields of a job of enqueue_many are read into the same places. */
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
	arg_max_attempts,
	arg_payload,
	arg_type,
	job_args,
	flow_job_args = job_args + 4,
};

constexpr JsonField job_fields[flow_job_args - arg_message] = {
	{"message", JSONBOID},	   {"priority", TEXTOID},  {"ttl", INTERVALOID},
	{"headers", JSONBOID},	   {"delay", INTERVALOID}, {"deliver_at", TIMESTAMPTZOID},
	{"key", TEXTOID},		   {"dedup_key", TEXTOID}, {"on_duplicate", TEXTOID},
	{"max_attempts", INT4OID}, {"payload", BYTEAOID},  {"type", TEXTOID},
	{"queue", JSONBOID},	   {"name", JSONBOID},	   {"needs", JSONBOID},
	{"on_failure", JSONBOID}};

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
set_content(WorkMessage *message, Datum content, bool raw)
{
	const varlena *plain = PG_DETOAST_DATUM(content);

	message_check_printable(stored_value(PointerGetDatum(plain), value_form(raw, message->is_text)),
							stored_value(message->headers));
	message->raw = raw;
	message->content = PointerGetDatum(plain);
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

/* A job without its id. */
NewJob
job_arguments(FunctionCallInfo fcinfo, bool raw, TimestampTz now)
{
	NewJob job = {};
	WorkMessage *message = &job.message;

	if (PG_ARGISNULL(arg_message))
		raise_null_argument(raw ? "payload" : "message");
	message->priority = priority_argument(fcinfo, arg_priority);
	message->ttl = ttl_argument(fcinfo, arg_ttl);
	message->headers =
		headers_with_key_argument(headers_traced(headers_argument(fcinfo, arg_headers)), fcinfo, arg_key);
	message->headers = headers_with_max_attempts(message->headers, max_attempts_argument(fcinfo, arg_max_attempts));
	if (has_argument(fcinfo, arg_type))
		message->headers = headers_with_type(message->headers, type_argument(fcinfo->args[arg_type]));
	set_content(message, PG_GETARG_DATUM(arg_message), raw);
	set_start(message, fcinfo, arg_deliver_at, arg_delay, now);
	job.action = duplicate_job_argument(fcinfo, arg_on_duplicate);
	if (has_argument(fcinfo, arg_dedup_key))
		job.dedup_key = name_argument(fcinfo, arg_dedup_key, "dedup_key");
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

/* The last change of the headers, once the queue is known. */
void
record_producer(WorkMessage *message, bool wanted)
{
	const Jsonb *before = message->headers;

	message->headers = headers_with_producer(message->headers, wanted);
	if (message->headers != before)
		set_content(message, message->content, message->raw);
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

	const Name queue = queue_argument(fcinfo, Right::producer);
	NewJob job = job_arguments(fcinfo, raw, 0);

	job.message.id = message_id_mint(message_id_time());
	if (job.message.deliver_at != 0 && job.dedup_key.data == nullptr)
	{
		/* without queen.auto_create, a timer's queue need not exist until it is due */
		const bool exists = work_queue_declare(queue, hint_for_enqueue, &target.queue);

		record_producer(&job.message, exists && target.queue.options.record_producer);
		add_timer(&delayed, queue, &job.message);
	}
	else
	{
		put_open(&target, setting_tenant(), queue, setting_auto_create);
		new_job_add(&target, &delayed, &job);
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
 * job_of(element, now) in that of their dedup keys: these are locked in byte order, which single calls can follow too.
 */
template <typename Read, typename JobOf, typename Report>
void
enqueue_all(Name queue, uint32 count, bool has_dedup_keys, Read read, JobOf job_of, Report report)
{
	const uint64 ms = message_id_time(); /* read the clock once for the batch */
	const uint32 piece = has_dedup_keys ? Max(count, 1U) : 1;
	const std::span<Element> elements = {(Element *) palloc_extended(sizeof(Element) * piece, MCXT_ALLOC_HUGE), piece};
	MemoryContext per_job = AllocSetContextCreate(CurrentMemoryContext, "queen enqueue", ALLOCSET_DEFAULT_SIZES);
	DelayedWriter delayed = {CurrentMemoryContext};
	PutTarget target;

	put_open(&target, setting_tenant(), queue, setting_auto_create);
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
			MemoryContext caller = MemoryContextSwitchTo(per_job);
			NewJob job = job_of(&element, target.now);

			job.message.id = element.id;
			job.message.order = element.order;
			new_job_add(&target, &delayed, &job);
			if (target.messages.batch.count == RowBatch::size)
				sort_index_entries(&target.messages.writer);
			element.id = job.message.id;
			element.duplicate = job.message.duplicate;
			MemoryContextSwitchTo(caller);
			MemoryContextReset(per_job);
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
enqueue_json_array(FunctionCallInfo fcinfo, Name queue, Jsonb *array, bool has_dedup_keys, FindKeys find_keys,
				   JobOf job_of)
{
	JsonbIterator *values = elements_open(array);
	const auto read = [&](Element *element) {
		element->value = elements_next(&values);
		find_keys(element);
	};

	enqueue_all(queue, JB_ROOT_COUNT(array), has_dedup_keys, read, job_of, [&](const Element &element) {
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
};

/* Builds the headers of its jobs. Neighbors often have the same. */
struct ArrayHeaders
{
	ArrayArgument keys;
	ArrayArgument headers;
	Name key; /* for jobs without one of their own; its data may be null */
	int32 max_attempts;
	MemoryContext context;
	int last = -1; /* the element that built belongs to */
	Jsonb *built;
};

Jsonb *
headers_of_element(ArrayHeaders *from, int i)
{
	const bool repeats =
		from->last >= 0 && from->last == i - 1 && element_repeats(&from->keys, i) && element_repeats(&from->headers, i);

	from->last = i;
	if (repeats)
		return from->built;
	MemoryContextReset(from->context);

	MemoryContext caller = MemoryContextSwitchTo(from->context);
	const Name key = from->keys.has(i) ? name_element(&from->keys, i, "key") : from->key;

	from->built = headers_traced(headers_element(&from->headers, i));
	if (key.data != nullptr)
		from->built = headers_with_key(from->built, key);
	from->built = headers_with_max_attempts(from->built, from->max_attempts);
	MemoryContextSwitchTo(caller);
	return from->built;
}

JsonbIterator *
keys_argument(FunctionCallInfo fcinfo, int argno, Jsonb *messages, const char *what)
{
	Jsonb *keys = batch_keys_argument(fcinfo, argno, JB_ROOT_COUNT(messages), what);

	return keys != nullptr ? elements_open(keys) : nullptr;
}

} // namespace

NewJob
job_of_object(const JsonbValue *object, TimestampTz now, bool in_flow)
{
	constexpr const char *hint = "For example: {\"message\": {\"order\": 17}, \"priority\": \"high\"}.";
	LOCAL_FCINFO(fcinfo, flow_job_args);
	JsonbValue null;

	if (!is_object(object))
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("a job must be a JSON object"), errhint("%s", hint)));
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
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg(raw ? "both message and payload are given" : "neither message nor payload is given"),
						errhint("%s", hint)));
	if (raw)
		fcinfo->args[arg_message] = fcinfo->args[arg_payload];
	return job_arguments(fcinfo, raw, now);
}

void
new_job_add(PutTarget *target, DelayedWriter *delayed, NewJob *job)
{
	record_producer(&job->message, target->queue.options.record_producer);
	if (job->dedup_key.data != nullptr)
	{
		/* the earlier job may be one of this call */
		delayed_flush(delayed);
		if (!work_dedup_claim(target, job->dedup_key, job->action, &job->message))
			return;
	}
	if (job->message.deliver_at != 0 && job->message.flow == 0)
		add_timer(delayed, name_from_cstring(target->queue.name), &job->message);
	else
		put_message(target, &job->message);
}

QUEEN_FUNCTION(queen_enqueue)
QUEEN_FUNCTION(queen_enqueue_bytes)
QUEEN_FUNCTION(queen_enqueue_batch)
QUEEN_FUNCTION(queen_enqueue_many)
QUEEN_FUNCTION(queen_enqueue_array)
QUEEN_FUNCTION(queen_check_job)

/* queen.enqueue(queue, message jsonb, priority, ttl, headers, delay, deliver_at, key, dedup_key, on_duplicate) returns uuid */
Datum
queen_enqueue(PG_FUNCTION_ARGS)
{
	return enqueue_one(fcinfo, "queen.enqueue()", false);
}

/* queen.enqueue_bytes: the same with payload bytea, and max_attempts at the end */
Datum
queen_enqueue_bytes(PG_FUNCTION_ARGS)
{
	return enqueue_one(fcinfo, "queen.enqueue_bytes()", true);
}

/* queen.enqueue_batch(queue, messages jsonb, priority, ttl, key, keys, dedup_keys, on_duplicate) returns setof uuid */
Datum
queen_enqueue_batch(PG_FUNCTION_ARGS)
{
	NewJob common = {};

	guard_write("queen.enqueue_batch()");
	disk_admit(Table::messages);

	const Name queue = queue_argument(fcinfo, Right::producer);
	Jsonb *messages = messages_argument(fcinfo, 1, "queen.enqueue()");

	common.message.priority = priority_argument(fcinfo, 2);
	common.message.ttl = ttl_argument(fcinfo, 3);
	common.message.headers = headers_with_key_argument(headers_traced(nullptr), fcinfo, 4);

	JsonbIterator *keys = keys_argument(fcinfo, 5, messages, "key");
	JsonbIterator *dedup_keys = keys_argument(fcinfo, 6, messages, "dedup_key");
	const auto find_keys = [&](Element *element) {
		if (keys != nullptr)
			(void) batch_key_next(&keys, element->at, &element->key, "key");
		if (dedup_keys != nullptr)
			(void) batch_key_next(&dedup_keys, element->at, &element->dedup_key);
	};
	const auto job_of = [&](Element *element, TimestampTz) {
		NewJob job = {common.message, element->dedup_key, common.action};

		if (element->key.data != nullptr)
			job.message.headers = headers_with_key(common.message.headers, element->key);
		set_content(&job.message, JsonbPGetDatum(JsonbValueToJsonb(&element->value)), false);
		return job;
	};

	common.action = duplicate_job_argument(fcinfo, 7);
	InitMaterializedSRF(fcinfo, MAT_SRF_USE_EXPECTED_DESC);
	enqueue_json_array(fcinfo, queue, messages, dedup_keys != nullptr, find_keys, job_of);
	return (Datum) 0;
}

/* queen.enqueue_many(queue, jobs jsonb) returns setof (message_id, duplicate) */
Datum
queen_enqueue_many(PG_FUNCTION_ARGS)
{
	guard_write("queen.enqueue_many()");
	disk_admit(Table::messages);

	const Name queue = queue_argument(fcinfo, Right::producer);

	if (PG_ARGISNULL(1))
		raise_null_argument("jobs");

	Jsonb *jobs = PG_GETARG_JSONB_P(1);
	const auto find_keys = [](Element *element) {
		JsonbValue key;

		if (has_field(&element->value, "dedup_key", jbvString, &key))
			element->dedup_key = {key.val.string.val, key.val.string.len};
	};
	const auto job_of = [](const Element *element, TimestampTz now) {
		NewJob job;

		amend_errors([&] { job = job_of_object(&element->value, now); },
					 [&](ErrorData *error) { error->message = psprintf("jobs[%u]: %s", element->at, error->message); });
		return job;
	};

	if (!JB_ROOT_IS_ARRAY(jobs) || JB_ROOT_IS_SCALAR(jobs))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("jobs must be a JSON array"),
						errhint("For example: [{\"message\": 1}, {\"message\": 2, \"delay\": \"1 hour\"}].")));
	InitMaterializedSRF(fcinfo, 0);
	enqueue_json_array(fcinfo, queue, jobs, true, find_keys, job_of);
	return (Datum) 0;
}

/*
 * queen.enqueue_array(queue, messages text[], keys, headers, dedup_keys, payloads bytea[], key, priority, ttl, delay,
 * deliver_at, on_duplicate, max_attempts) returns uuid[]
 */
Datum
queen_enqueue_array(PG_FUNCTION_ARGS)
{
	guard_write("queen.enqueue_array()");
	disk_admit(Table::messages);

	const Name queue = queue_argument(fcinfo, Right::producer);
	const Contents contents = contents_arguments(fcinfo, arrays_messages, arrays_payloads);
	const ArrayArgument dedup_keys = array_argument(fcinfo, arrays_dedup_keys, "dedup_keys", &contents);
	ArrayHeaders headers = {array_argument(fcinfo, arrays_keys, "keys", &contents),
							array_argument(fcinfo, arrays_headers, "headers", &contents)};
	NewJob common = {};
	int current = -1; /* the element that is being added */
	core::Uuid *ids;
	const Datum result = id_array(contents.count, &ids);

	if (has_argument(fcinfo, arrays_key))
		headers.key = name_argument(fcinfo, arrays_key, "key");
	headers.max_attempts = max_attempts_argument(fcinfo, arrays_max_attempts);
	headers.context = AllocSetContextCreate(CurrentMemoryContext, "queen headers", ALLOCSET_DEFAULT_SIZES);
	common.message.priority = priority_argument(fcinfo, arrays_priority);
	common.message.ttl = ttl_argument(fcinfo, arrays_ttl);
	common.action = duplicate_job_argument(fcinfo, arrays_on_duplicate);
	set_start(&common.message, fcinfo, arrays_deliver_at, arrays_delay, 0);

	const auto read = [&](Element *element) {
		if (dedup_keys.has((int) element->at))
			element->dedup_key = name_element(&dedup_keys, (int) element->at, "dedup_key");
	};
	const auto job_of = [&](const Element *element, TimestampTz) {
		NewJob job = {common.message, element->dedup_key, common.action};

		current = (int) element->at;
		job.message.headers = headers_of_element(&headers, current);

		const Content content = content_element(&contents, current, job.message.headers);

		/* each version of its row would carry the white space */
		job.message.content = content.has_white_space ? json_text_compact(content.bytes) : content.value;
		job.message.raw = content.raw;
		job.message.is_text = content.text;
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

	amend_errors([&] { enqueue_all(queue, (uint32) contents.count, dedup_keys.is_given, read, job_of, report); },
				 amend);
	MemoryContextDelete(headers.context);
	return result;
}

/* queen_proxy.check_job(the arguments of queen.enqueue) returns void: what a proxy can refuse without a node. */
Datum
queen_check_job(PG_FUNCTION_ARGS)
{
	(void) name_argument(fcinfo, 0, "queue");
	(void) job_arguments(fcinfo, false, 0);
	PG_RETURN_VOID();
}

} // namespace queen
