/*
 * job_type.cpp: queen.job_type and job_arguments. See job_type.h.
 *
 * Raises. No locks. Runs in backends, also on a standby.
 */
#include "message/job_type.h"

#include "server/calls/json.h"
#include "server/calls/json_fields.h"

namespace queen
{

namespace
{

constexpr int payload_bytes_read = 300;
constexpr const char *mail_job = "ActionMailer::MailDeliveryJob";

/* Deeper arguments stay in their envelope, so that one job cannot make a list exceed the stack. */
constexpr int max_depth = 100;

/* What Celery and Django put into a message. Any other field is the application's, and must not be hidden. */
constexpr std::string_view task_fields[] = {"task", "task_id",	"args",		 "kwargs",	 "canvas",
											"body", "priority", "run_after", "key_order"};

std::string_view
view_of(const JsonbValue *string)
{
	return {string->val.string.val, (Size) string->val.string.len};
}

Name
type_in_value(const JsonbValue *name)
{
	const Name type = json_string_of(name);

	return type.size > 0 ? type_clipped(type.data, type.size) : Name{};
}

Name
type_in_field(Jsonb *message, const char *field)
{
	return type_in_value(jsonb_member(message, field));
}

/* Many other messages have a field "task", too. */
Name
task_name(Jsonb *message)
{
	for (const char *field : {"args", "kwargs"})
		if (jsonb_member(message, field) != nullptr)
			return type_in_field(message, "task");
	return {};
}

/* A name without escapes at the start of a JSON text. */
Name
type_between(core::ByteView json, std::string_view before, std::string_view after)
{
	const std::string_view start((const char *) json.data(), Min(json.size(), (Size) payload_bytes_read));

	if (!start.starts_with(before))
		return {};

	/* only ASCII is valid in every encoding */
	const auto name = start.begin() + before.size();
	const auto end =
		std::find_if(name, start.end(), [](unsigned char c) { return c < ' ' || c > '~' || c == '"' || c == '\\'; });

	if (end == name || !std::string_view(end, start.end()).starts_with(after))
		return {};
	return type_clipped(&*name, (int) (end - name));
}

/* All mail of Rails has one job class. Its type is the mailer and the action, as the library sets it. */
Name
mail_type(Jsonb *message)
{
	const JsonbValue *arguments = jsonb_member(message, "arguments");
	const bool is_array =
		arguments != nullptr && arguments->type == jbvBinary && JsonContainerIsArray(arguments->val.binary.data);
	Name parts[2];

	for (uint32 i = 0; i < lengthof(parts); i++)
	{
		parts[i] = type_in_value(is_array ? getIthJsonbValueFromContainer(arguments->val.binary.data, i) : nullptr);
		if (parts[i].data == nullptr)
			return name_from_cstring(mail_job);
	}

	const char *type = psprintf("%.*s#%.*s", parts[0].size, parts[0].data, parts[1].size, parts[1].data);

	return type_clipped(type, (int) strlen(type));
}

/* Remove what Active Job adds to a hash, and replace a record or another serialized value by its text. */
void
strip_markers(JsonbValue *object)
{
	const std::span pairs(object->val.object.pairs, (Size) object->val.object.nPairs);
	bool is_serialized = false;
	int kept = 0;

	for (const JsonbPair &pair : pairs)
	{
		const std::string_view key = view_of(&pair.key);

		is_serialized |= key == "_aj_serialized" || key == "_aj_globalid";
		if (!key.starts_with("_aj_") || key == "_aj_globalid")
			pairs[(Size) kept++] = pair;
	}
	object->val.object.nPairs = kept;
	if (is_serialized && kept == 1 && (view_of(&pairs[0].key) == "value" || view_of(&pairs[0].key) == "_aj_globalid"))
		*object = pairs[0].value;
}

/* Make a stored array or object a tree in memory. Returns false if it is too deep. */
bool
unpack(JsonbValue *value, bool has_markers, int depth = 0)
{
	JsonbValue stored;

	if (value->type != jbvBinary)
		return true;
	if (depth == max_depth)
		return false;
	CHECK_FOR_INTERRUPTS();

	const Size count = JsonContainerSize(value->val.binary.data);
	JsonbIterator *iterator = JsonbIteratorInit(value->val.binary.data);
	const bool is_array = JsonbIteratorNext(&iterator, value, true) == WJB_BEGIN_ARRAY;
	const auto read = [&](JsonbValue *part) {
		(void) JsonbIteratorNext(&iterator, part, true);
		return unpack(part, has_markers, depth + 1);
	};

	/* an array has room for the keyword arguments */
	if (is_array)
		value->val.array.elems = (JsonbValue *) palloc_extended(sizeof(JsonbValue) * (count + 1), MCXT_ALLOC_HUGE);
	else
		value->val.object.pairs = (JsonbPair *) palloc_extended(sizeof(JsonbPair) * count, MCXT_ALLOC_HUGE);
	for (Size i = 0; i < count; i++)
		if (is_array ? !read(&value->val.array.elems[i])
					 : !read(&value->val.object.pairs[i].key) || !read(&value->val.object.pairs[i].value))
			return false;
	/* frees the iterator */
	(void) JsonbIteratorNext(&iterator, &stored, true);
	if (has_markers && !is_array)
		strip_markers(value);
	return true;
}

JsonbValue *
empty_array(int room)
{
	JsonbValue *array = (JsonbValue *) palloc0(sizeof(JsonbValue) * (Size) (1 + room));

	array->type = jbvArray;
	array->val.array.elems = array + 1;
	return array;
}

void
append(JsonbValue *array, const JsonbValue *element)
{
	array->val.array.elems[array->val.array.nElems++] = *element;
}

/* These return null if the message does not have the form of its framework. */
JsonbValue *
active_job_arguments(Jsonb *message)
{
	JsonbValue *arguments = jsonb_member(message, "arguments");

	return arguments != nullptr && unpack(arguments, true) && arguments->type == jbvArray ? arguments : nullptr;
}

JsonbValue *
task_arguments(Jsonb *message)
{
	JsonbValue *args = jsonb_member(message, "args");
	JsonbValue *kwargs = jsonb_member(message, "kwargs");
	JsonbValue *result = empty_array(2);
	bool is_task = true;

	jsonb_each_member(message, [&](const char *name, JsonbValue *) {
		is_task &= std::ranges::find(task_fields, name) != std::end(task_fields);
	});
	if (!is_task || (args != nullptr && !unpack(args, false)) || (kwargs != nullptr && !unpack(kwargs, false)))
		return nullptr;
	for (JsonbValue *part : {args, kwargs})
	{
		if (part == nullptr)
			continue;
		/* beside a pickled or compressed body, each is Python's repr */
		if (part->type == jbvString && jsonb_member(message, "body") != nullptr)
		{
			if (view_of(part) != "()" && view_of(part) != "[]" && view_of(part) != "{}")
				append(result, part);
		}
		else if (part->type != (part == args ? jbvArray : jbvObject))
			return nullptr;
		else if (part == args)
			result = args;
		else if (part->val.object.nPairs > 0)
			append(result, part);
	}
	return result;
}

} // namespace

Name
type_argument(NullableDatum given)
{
	if (given.isnull)
		return {};

	const text *type = DatumGetTextPP(given.value);

	if (VARSIZE_ANY_EXHDR(type) == 0)
		raise_invalid(errmsg("type must not be empty"),
					  errhint("Name what the job does, such as \"InvoiceJob\", or leave the type out."));
	return type_clipped(VARDATA_ANY(type), (int) VARSIZE_ANY_EXHDR(type));
}

Jsonb *
headers_with_type(Jsonb *headers, Name type)
{
	return type.data != nullptr ? jsonb_with_string(headers, type_header, type) : headers;
}

Name
type_as_sole_header(Datum headers)
{
	constexpr std::string_view key = type_header;
	const auto *stored = (const varlena *) DatumGetPointer(headers);
	struct
	{
		uint32 container;
		JEntry key, value;
	} head;

	if (!VARATT_IS_SHORT(stored) || VARATT_IS_EXTERNAL(stored) ||
		VARSIZE_ANY_EXHDR(stored) <= sizeof(head) + key.size())
		return {};
	memcpy(&head, VARDATA_SHORT(stored), sizeof(head));

	const std::string_view strings(VARDATA_SHORT(stored) + sizeof(head), VARSIZE_ANY_EXHDR(stored) - sizeof(head));

	if (head.container != (JB_FOBJECT | 1) || JBE_OFFLENFLD(head.key) != key.size() || !JBE_ISSTRING(head.value) ||
		!strings.starts_with(key))
		return {};
	return {strings.data() + key.size(), (int) (strings.size() - key.size())};
}

Name
type_as_sole_header(core::ByteView json)
{
	constexpr std::string_view before = R"({"queen_type":")", after = R"("})";
	const Name type = type_between(json, before, after);

	return json.size() == before.size() + (Size) type.size + after.size() ? type : Name{};
}

Name
type_in_message(Datum message)
{
	Jsonb *object = message != 0 ? DatumGetJsonbP(message) : nullptr;
	const Name job_class = type_in_field(object, "job_class");

	if (job_class.data == nullptr)
		return task_name(object);
	return is_same_type(job_class, name_from_cstring(mail_job)) ? mail_type(object) : job_class;
}

Name
type_in_bytes(core::ByteView payload)
{
	/* as Ruby and Python write them */
	const Name job_class = type_between(payload, R"({"job_class":")", R"(",)");

	return job_class.data != nullptr ? job_class : type_between(payload, R"({"task": ")", R"(", "args": )");
}

Name
type_in_payload(Datum payload)
{
	if (payload == 0)
		return {};

	const bytea *start = DatumGetByteaPSlice(payload, 0, payload_bytes_read);

	return type_in_bytes({(const core::ByteView::value_type *) VARDATA_ANY(start), VARSIZE_ANY_EXHDR(start)});
}

/* queen.job_type(message, headers, options) returns text */
SQL_FUNCTION(queen_job_type)
{
	constexpr JsonField options[] = {{"payload", BYTEAOID}};
	Name type = type_in_headers(json_field_jsonb(fcinfo->args[1]));
	NullableDatum payload;

	json_object_read(json_field_jsonb(fcinfo->args[2]), "options", options, &payload, "option");
	if (type.data == nullptr)
		type = PG_ARGISNULL(0) ? type_in_payload(payload.value) : type_in_message(PG_GETARG_DATUM(0));
	if (type.data == nullptr)
		PG_RETURN_NULL();
	return name_datum(type);
}

/* queen.job_arguments(message, options) returns jsonb */
SQL_FUNCTION(queen_job_arguments)
{
	Jsonb *message = json_field_jsonb(fcinfo->args[0]);
	JsonbValue *arguments = nullptr;

	check_no_options(fcinfo);
	if (message == nullptr)
		PG_RETURN_NULL();
	if (type_in_field(message, "job_class").data != nullptr)
		arguments = active_job_arguments(message);
	else if (task_name(message).data != nullptr)
		arguments = task_arguments(message);
	return JsonbPGetDatum(arguments != nullptr ? JsonbValueToJsonb(arguments) : message);
}

} // namespace queen
