/*
 * queue_options.cpp: a queue's options, from JSON and to JSON.
 *
 * Raises. No locks. Runs in backends.
 */
#include "queue/queue_options.h"

#include "queue/queues.h"
#include "server/calls/json.h"

namespace queen
{

namespace
{

enum class Kinds
{
	log,
	work,
	both,
};

enum class Type
{
	duration,
	age,
	backoff, /* the last of those that are stored as bigint */
	integer,
	limit,
	deliveries,
	codec,
	boolean,
	on_duplicate,
	dedup_end,
	expiry_end,
	rate_unit,
};

constexpr const char *on_duplicates[] = {"drop", "error"};
constexpr const char *dedup_ends[] = {"delivered", "done", "window"};
constexpr const char *expiry_ends[] = {"delete", "dead"};
constexpr const char *rate_units[] = {"deliveries", "jobs"};

constexpr int in_jsonb = -1;

/* Values of all types are handled as integers here. */
struct Option
{
	const char *name;
	Kinds kinds;
	Type type;
	int64 least;
	int64 most;
	int storage;
	int64 (*get)(const QueueOptions *options);
	void (*set)(QueueOptions *options, int64 value);
};

constexpr Option all_options[] = {
#define OPTION(name, kinds, type, initial, least, most, storage, meaning) \
	{#name,                                                               \
	 Kinds::kinds,                                                        \
	 Type::type,                                                          \
	 least,                                                               \
	 most,                                                                \
	 storage,                                                             \
	 [](const QueueOptions *options) { return (int64) options->name; },   \
	 [](QueueOptions *options, int64 value) { options->name = (option_type::type) value; }},
#include "queue/queue_options.inc"
#include "server/calls/clipping.h"
#undef OPTION
};

bool
applies(const Option &option, QueueKind kind)
{
	return option.kinds != (kind == QueueKind::work ? Kinds::log : Kinds::work);
}

/* The options for which a worker's library may have defaults of its own. */
bool
concerns_retries(const Option &option)
{
	return std::string_view(option.name).starts_with("retry_") ||
		   std::string_view(option.name).starts_with("max_deliver");
}

const char *
value_kind(const JsonbValue *value)
{
	switch (value->type)
	{
		case jbvNull:
			return "null";
		case jbvString:
			return "a string";
		case jbvNumeric:
			return "a number";
		case jbvBool:
			return "a boolean";
		default:
			return "an object or array";
	}
}

[[noreturn]] void
raise_option_type(const char *option, const JsonbValue *value, const char *expected)
{
	raise_invalid(errmsg("option \"%s\" must be %s", option, expected),
				  errdetail("The value is %s.", value_kind(value)));
}

char *
string_of(const JsonbValue *value)
{
	return pnstrdup(value->val.string.val, (Size) value->val.string.len);
}

void
add_option_context(void *arg)
{
	errcontext("option \"%s\"", (const char *) arg);
}

/* A duration: a string that interval_in reads, or a number of seconds. Microseconds within [least, most]. */
int64
duration_option(const char *option, const JsonbValue *value, int64 least, int64 most)
{
	if (value->type == jbvNumeric)
	{
		double seconds = json_float_of(value);

		if (!(seconds * USECS_PER_SEC >= (double) least && seconds * USECS_PER_SEC <= (double) most))
			raise_invalid(errmsg("option \"%s\" value %.15g s is out of range", option, seconds),
						  errhint("The value must be between %s and %s.", interval_text(least), interval_text(most)));
		return (int64) std::rint(seconds * USECS_PER_SEC);
	}
	if (value->type == jbvString)
	{
		ErrorContextCallback context = {error_context_stack, add_option_context, const_cast<char *>(option)};
		Interval *interval;
		int64 result;

		error_context_stack = &context;
		interval = DatumGetIntervalP(DirectFunctionCall3(interval_in, CStringGetDatum(datetime_input(string_of(value))),
														 ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1)));
		result = interval_in_range(interval, psprintf("option \"%s\" value", option), least, most);
		error_context_stack = context.previous;
		return result;
	}
	raise_option_type(option, value, "an interval as a string, or a number of seconds");
}

int32
integer_option(const char *option, const JsonbValue *value, int32 least, int32 most, const char *or_word = "")
{
	double number;

	if (value->type != jbvNumeric)
		raise_option_type(option, value, psprintf("an integer%s", or_word));
	number = json_float_of(value);
	if (!(number >= least && number <= most) || number != (double) (int32) number)
		raise_invalid(errmsg("option \"%s\" value %.15g is out of range", option, number),
					  errhint("The value must be an integer between %d and %d%s.", least, most, or_word));
	return (int32) number;
}

int32
compression_option(const JsonbValue *value)
{
	char *text;

	if (value->type != jbvString)
		raise_option_type("compression", value, "\"none\", \"zstd\", or \"zstd:1\" to \"zstd:19\"");
	text = string_of(value);
	if (strcmp(text, "none") == 0)
		return 0;
	if (strcmp(text, "zstd") == 0)
		return core::zstd_level_default;
	if (strncmp(text, "zstd:", 5) == 0)
	{
		const char *digits = text + 5;
		size_t length = strspn(digits, "0123456789");

		if (length >= 1 && length <= 2 && digits[length] == '\0' && atoi(digits) >= core::zstd_level_min &&
			atoi(digits) <= core::zstd_level_max)
			return atoi(digits);
	}
	raise_invalid(errmsg("invalid value \"%s\" for option \"compression\"", excerpt(text)),
				  errhint("Valid values are \"none\", \"zstd\", and \"zstd:1\" to \"zstd:19\"."));
}

/* The position of a word among the valid ones. */
int64
word_option(const char *option, const JsonbValue *value, std::span<const char *const> words)
{
	const auto listed = [&](const char *conjunction) {
		const char *list = "";

		for (Size i = 0; i + 1 < words.size(); i++)
			list = psprintf("%s\"%s\"%s ", list, words[i], words.size() > 2 ? "," : "");
		return psprintf("%s%s \"%s\"", list, conjunction, words.back());
	};

	if (value->type != jbvString)
		raise_option_type(option, value, listed("or"));
	for (Size i = 0; i < words.size(); i++)
		if (strcmp(string_of(value), words[i]) == 0)
			return (int64) i;
	raise_invalid(errmsg("invalid value \"%s\" for option \"%s\"", excerpt(string_of(value)), option),
				  errhint("Valid values are %s.", listed("and")));
}

/* What a value of -1 is called, if the option allows it. */
const char *
special_word(const Option &option)
{
	static_assert(option_off == -1 && retry_exponential == -1);
	return option.type == Type::age || option.type == Type::limit ? "off"
		   : option.type == Type::backoff						  ? "exponential"
																  : nullptr;
}

int64
parse(const Option &option, const JsonbValue *value)
{
	const char *word = special_word(option);

	if (word != nullptr && value->type == jbvString && strcmp(string_of(value), word) == 0)
		return -1;
	switch (option.type)
	{
		case Type::dedup_end:
			return word_option(option.name, value, dedup_ends);
		case Type::expiry_end:
			return word_option(option.name, value, expiry_ends);
		case Type::rate_unit:
			return word_option(option.name, value, rate_units);
		case Type::integer:
		case Type::limit:
			return integer_option(option.name, value, (int32) option.least, (int32) option.most);
		case Type::deliveries:
			if (value->type == jbvString && strcmp(string_of(value), "unlimited") == 0)
				return unlimited_deliveries;
			return integer_option(option.name, value, (int32) option.least, (int32) option.most, " or \"unlimited\"");
		case Type::codec:
			return compression_option(value);
		case Type::on_duplicate:
			return word_option(option.name, value, on_duplicates);
		case Type::boolean:
			if (value->type != jbvBool)
				raise_option_type(option.name, value, "true or false");
			return value->val.boolean;
		default:
			return duration_option(option.name, value, option.least, option.most);
	}
}

const char *
to_json(const Option &option, int64 value)
{
	const char *word = special_word(option);

	if (word != nullptr && value == -1)
		return json_string(word);
	switch (option.type)
	{
		case Type::dedup_end:
			return json_string(dedup_ends[(uint64) value % lengthof(dedup_ends)]);
		case Type::expiry_end:
			return json_string(expiry_ends[value != 0]);
		case Type::rate_unit:
			return json_string(rate_units[value != 0]);
		case Type::integer:
		case Type::limit:
			return psprintf("%d", (int) value);
		case Type::deliveries:
			return value == unlimited_deliveries ? json_string("unlimited") : psprintf("%d", (int) value);
		case Type::codec:
			return json_string(value == 0 ? "none" : psprintf("zstd:%d", (int) value));
		case Type::on_duplicate:
			return json_string(value != 0 ? "error" : "drop");
		case Type::boolean:
			return value != 0 ? "true" : "false";
		default:
			return json_string(interval_text(value));
	}
}

/* Booleans are stored as integers are, in a Datum. */
Datum
to_column(const Option &option, int64 value)
{
	if (option.type == Type::on_duplicate)
		return CStringGetTextDatum(value != 0 ? "error" : "drop");
	return option.type <= Type::backoff ? Int64GetDatum(value) : Int32GetDatum((int32) value);
}

int64
from_column(const Option &option, Datum datum)
{
	if (option.type == Type::on_duplicate)
		return strcmp(TextDatumGetCString(datum), "error") == 0;
	return option.type <= Type::backoff ? DatumGetInt64(datum) : DatumGetInt32(datum);
}

Jsonb *
more_options(const QueueRow *row)
{
	return row->nulls[queue_col_more_options] ? nullptr : DatumGetJsonbP(row->values[queue_col_more_options]);
}

/* Read an option from more_options, or from a library's defaults. Returns false if it is not there. */
bool
read_member(Jsonb *object, const Option &option, int64 *value)
{
	const JsonbValue *member = jsonb_member(object, option.name);

	if (member == nullptr || member->type != jbvNumeric)
		return false;
	*value = DatumGetInt64(DirectFunctionCall1(numeric_int8, NumericGetDatum(member->val.numeric)));
	return true;
}

bool
is_set(const QueueRow *row, Jsonb *more, const Option &option)
{
	if (option.storage != in_jsonb && !row->nulls[queue_col_first_option + option.storage])
		return true;

	const JsonbValue *member = jsonb_member(more, option.name);

	return member != nullptr && member->type != jbvNull;
}

constexpr const Option &
option_named(std::string_view name)
{
	return *std::ranges::find_if(all_options, [&](const Option &option) { return name == option.name; });
}

const Option &
find_option(const char *name, QueueKind kind)
{
	StringInfoData valid;

	initStringInfo(&valid);
	for (const Option &option : all_options)
		if (applies(option, kind))
		{
			if (strcmp(option.name, name) == 0)
				return option;
			appendStringInfo(&valid, "%s%s", valid.len > 0 ? ", " : "", option.name);
		}
	raise_invalid(
		errmsg("unrecognized option \"%s\" of a %s queue", excerpt(name), kind == QueueKind::work ? "work" : "log"),
		errhint("Valid options are: %s.", valid.data));
}

/* A null restores the default. */
void
store(QueueRow *row, const Option &option, const JsonbValue *given)
{
	const bool null = given->type == jbvNull;
	const int64 value = null ? 0 : parse(option, given);

	if (option.storage != in_jsonb)
	{
		/* "exponential", "drop" and false are stored as null */
		const bool implied = option.type == Type::backoff
								 ? value == retry_exponential
								 : (option.type == Type::boolean || option.type == Type::on_duplicate) && value == 0;

		row->values[queue_col_first_option + option.storage] = to_column(option, value);
		row->nulls[queue_col_first_option + option.storage] = null || implied;
		/* the column cannot show that somebody has chosen such a value */
		if ((implied && !null) || jsonb_member(more_options(row), option.name) != nullptr)
			queue_set_extra(row, option.name, implied && !null ? "true" : nullptr);
		return;
	}
	row->values[queue_col_more_options] =
		JsonbPGetDatum(jsonb_with(more_options(row), option.name, null ? "null" : psprintf("%lld", (long long) value)));
	row->nulls[queue_col_more_options] = false;
}

void
check_backoff(const QueueRow *row)
{
	const QueueOptions *options = &row->options;

	if (options->retry_delay_base > options->retry_delay_max)
		raise_invalid(errmsg("retry_delay_base (%s) must not exceed retry_delay_max (%s)",
							 interval_text(options->retry_delay_base), interval_text(options->retry_delay_max)),
					  errhint("Set both options in one call."));
	if (row->kind == QueueKind::log && options->retry_delay_max > max_fixed_retry_delay)
		raise_invalid(errmsg("option \"retry_delay_max\" value %s is out of range for a log queue",
							 interval_text(options->retry_delay_max)),
					  errdetail("A message that waits for its retry holds up its partition."),
					  errhint("The value must be at most %s.", interval_text(max_fixed_retry_delay)));
}

} // namespace

void
queue_options_read(QueueRow *row)
{
	Jsonb *more = more_options(row);

	row->options = {.of_work_queue = row->kind == QueueKind::work};
	row->options.encrypted = jsonb_member(more, encrypted_extra) != nullptr;
	for (const Option &option : all_options)
	{
		const int column = queue_col_first_option + option.storage;
		int64 value;

		if (option.storage != in_jsonb && !row->nulls[column])
			option.set(&row->options, from_column(option, row->values[column]));
		else if (option.storage == in_jsonb && read_member(more, option, &value))
			option.set(&row->options, value);
	}
	queue_options_add_defaults(row, queue_extra(row, library_extra));
}

void
queue_options_add_defaults(QueueRow *row, Jsonb *defaults)
{
	constexpr const Option &delay = option_named("retry_delay");
	constexpr const Option &base = option_named("retry_delay_base");
	constexpr const Option &max = option_named("retry_delay_max");
	constexpr const Option &jitter = option_named("retry_jitter");
	QueueOptions *options = &row->options;
	/* a user's choice prevails over a library's default, and that over the server's */
	const auto rank = [&](const Option &option) {
		return is_set(row, more_options(row), option) ? 2 : jsonb_member(defaults, option.name) != nullptr ? 1 : 0;
	};

	if (defaults != nullptr)
	{
		/* a fixed delay would put a range that somebody has chosen out of use */
		const bool has_range = rank(base) == 2 || rank(max) == 2;

		for (const Option &option : all_options)
			if (int64 value; concerns_retries(option) && !(has_range && &option == &delay) &&
							 read_member(defaults, option, &value) && rank(option) < 2)
				option.set(options, value);
	}
	/* jitter would shorten a delay that somebody has chosen */
	if (options->retry_delay != retry_exponential && rank(jitter) < rank(delay))
		options->retry_jitter = 0;
	if (options->retry_delay_base > options->retry_delay_max && rank(base) < rank(max))
		options->retry_delay_base = options->retry_delay_max;
	else if (options->retry_delay_base > options->retry_delay_max && rank(max) < rank(base))
		options->retry_delay_max = options->retry_delay_base;
}

Jsonb *
library_defaults_parse(QueueKind kind, Jsonb *given)
{
	Jsonb *stored = DatumGetJsonbP(jsonb_parse("{}"));
	QueueRow alone = {.kind = kind};

	memset(alone.nulls, true, sizeof(alone.nulls));
	queue_options_merge(&alone, given);
	jsonb_each_member(given, [&](const char *name, const JsonbValue *) {
		const Option &option = option_named(name);

		if (!concerns_retries(option))
			raise_invalid(errmsg("a library cannot have a default for option \"%s\"", excerpt(name)),
						  errhint("It can for the number of attempts and the delays between them."));
		stored = jsonb_with(stored, name, psprintf("%lld", (long long) option.get(&alone.options)));
	});
	return stored;
}

Jsonb *
library_defaults_print(Jsonb *stored)
{
	Jsonb *printed = nullptr;

	for (const Option &option : all_options)
		if (int64 value; read_member(stored, option, &value))
			printed = jsonb_with(printed, option.name, to_json(option, value));
	return printed;
}

Jsonb *
queue_options_edited(const QueueRow *row, Jsonb *options)
{
	Jsonb *edited = options;

	for (const Option &option : all_options)
		if (applies(option, row->kind) && jsonb_member(options, option.name) == nullptr)
			return options;
	for (const Option &option : all_options)
		if (const JsonbValue *given = jsonb_member(options, option.name);
			given != nullptr && given->type != jbvNull && applies(option, row->kind) &&
			parse(option, given) == option.get(&row->options))
			edited = jsonb_without(edited, option.name);
	return edited;
}

bool
queue_option_is_set(const QueueRow *row, const char *name)
{
	return is_set(row, more_options(row), option_named(name));
}

void
queue_options_merge(QueueRow *row, Jsonb *changes)
{
	if (!JB_ROOT_IS_OBJECT(changes))
		raise_invalid(errmsg("options must be a JSON object"),
					  errhint("For example: '{\"lease_time\": \"1 minute\"}'."));
	jsonb_each_member(changes,
					  [&](const char *name, JsonbValue *value) { store(row, find_option(name, row->kind), value); });
	queue_options_read(row);
	check_backoff(row);
}

Datum
queue_options_jsonb(const QueueRow *row)
{
	StringInfoData members;

	initStringInfo(&members);
	for (const Option &option : all_options)
		if (applies(option, row->kind))
			appendStringInfo(&members, "%s\"%s\": %s", members.len > 0 ? ", " : "", option.name,
							 to_json(option, option.get(&row->options)));
	return jsonb_parse(psprintf("{%s}", members.data));
}

int64
retry_delay_of(const QueueOptions *options, int32 attempts)
{
	int64 delay = options->retry_delay;

	if (delay == retry_exponential)
	{
		delay = options->retry_delay_base;
		for (int32 attempt = 1; attempt < attempts && delay < options->retry_delay_max; attempt++)
			delay *= 2;
		delay = Min(delay, options->retry_delay_max);
	}
	/* a message that never succeeds must not keep a processor busy for ever */
	if (options->max_deliveries == unlimited_deliveries && attempts >= max_deliveries_limit)
		delay = Max(delay, USECS_PER_SEC);
	/* it only shortens, so that the ceiling holds and the delays at the ceiling still differ */
	if (options->retry_jitter > 0)
		delay -= (int64) pg_prng_uint64_range(&pg_global_prng_state, 0, (uint64) (delay * options->retry_jitter / 100));
	return delay;
}

} // namespace queen
