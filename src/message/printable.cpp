/*
 * printable.cpp: measures values as text, without printing them. See printable.h.
 *
 * Raises. No locks. Runs in backends and workers.
 */
#include "message/printable.h"

#include "message/arguments.h"
#include "server/calls/uuids.h"
#include "server/memory/containers.h"

namespace queen
{

namespace
{

/* A line of a dump holds a message and either its result or its error. */
constexpr Size max_printed_message = Size{640} << 20;
constexpr Size max_printed_result = Size{320} << 20;
constexpr Size max_error = Size{128} << 20;
static_assert(max_printed_message > 2 * core::frame_max_payload);
static_assert(max_printed_message + Max(max_printed_result, 2 * max_error) < MaxAllocSize);

/* The server's parser manages a little more with the default max_stack_depth. */
constexpr int max_printable_depth = 10000;
static_assert(surely_printable / (sizeof(uint32) + sizeof(JEntry)) < max_printable_depth);

/* COPY doubles the backslash of an escape. */
constexpr Size long_escape = sizeof(R"(\\u0001)") - 1;

/* As jsonb, the six bytes of "1e999," are printed as a thousand. */
constexpr Size max_text_growth = 200;

struct Printed
{
	Size size;
	int depth;
};

struct Container
{
	const uint8 *start;
	int depth;
};

template <typename Number>
Number
load(const uint8 *unaligned)
{
	Number number;

	memcpy(&number, unaligned, sizeof(number));
	return number;
}

Size
escaped_size(core::ByteView string)
{
	Size size = 0;

	for (const uint8 c : string)
		if (c == '"' || c == '\n' || c == '\r' || c == '\t' || c == '\b' || c == '\f')
			size += 3;
		else
			size += c < ' ' ? long_escape : c == '\\' ? 4 : 1;
	return size;
}

/*
 * The server can only tell by printing the number. So this reads its weight, in groups of four digits, and its scale
 * from the format on disk, which pg_upgrade keeps stable.
 */
Size
number_size(const uint8 *numeric)
{
	const uint8 *data = numeric + (VARATT_IS_1B(numeric) ? VARHDRSZ_SHORT : VARHDRSZ);
	const uint16 header = load<uint16>(data);
	const bool is_short = (header & 0x8000) != 0;
	const int weight = is_short ? (header & 0x3F) - (header & 0x40) : load<int16>(data + sizeof(header));
	const int scale = is_short ? (header >> 7) & 0x3F : header & 0x3FFF;

	return (Size) (4 * (Max(weight, 0) + 1) + scale) + strlen("-.");
}

/* The size of a container without those inside it, which are added to *inner. */
Size
container_size(Container container, bool read_strings, LocalArray<Container> *inner)
{
	const uint32 header = load<uint32>(container.start);
	const Size count = Size{header & JB_CMASK} * ((header & JB_FOBJECT) != 0 ? 2 : 1);
	const uint8 *entries = container.start + sizeof(header);
	const uint8 *data = entries + count * sizeof(JEntry);
	Size size = strlen("[]") + count * strlen(", ");
	uint32 end = 0;

	for (Size i = 0; i < count; i++)
	{
		const JEntry entry = load<JEntry>(entries + i * sizeof(JEntry));
		const uint32 start = end;

		JBE_ADVANCE_OFFSET(end, entry);
		if (JBE_ISSTRING(entry))
			size += 2 + (read_strings ? escaped_size({data + start, end - start}) : long_escape * (end - start));
		else if (JBE_ISNUMERIC(entry))
			size += number_size(data + INTALIGN(start));
		else if (JBE_ISCONTAINER(entry))
			inner->append({data + INTALIGN(start), container.depth + 1});
		else
			size += strlen("false");
	}
	return size;
}

/* The server's iterator would need an aligned copy, and allocates for each container. */
Printed
measure_jsonb(const uint8 *root, bool read_strings)
{
	LocalArray<Container> waiting = {};
	Printed printed = {};

	waiting.append({root, 1});
	while (waiting.count > 0)
	{
		const Container container = waiting.items[--waiting.count];

		CHECK_FOR_INTERRUPTS();
		printed.depth = Max(printed.depth, container.depth);
		printed.size += container_size(container, read_strings, &waiting);
	}
	pfree(waiting.items);
	return printed;
}

Printed
measure_value(StoredValue value, bool read_strings)
{
	if (value.form == ValueForm::jsonb && !value.bytes.empty())
		return measure_jsonb(value.bytes.data(), read_strings);
	return {value.bytes.size() * (value.form == ValueForm::text ? max_text_growth : 2), 0};
}

/* Strings are read only if their escapes decide whether the values are within the limit. */
Printed
measure(std::initializer_list<StoredValue> values, Size limit)
{
	Printed sum = {};

	for (const bool read_strings : {false, true})
	{
		sum = {};
		for (const StoredValue &value : values)
		{
			const Printed printed = measure_value(value, read_strings);

			sum = {sum.size + printed.size, Max(sum.depth, printed.depth)};
		}
		if (sum.size <= limit)
			break;
	}
	return sum;
}

void
check_new(const char *what, std::initializer_list<StoredValue> values, Size limit)
{
	const Printed printed = measure(values, limit);

	if (printed.size > limit)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
						errmsg("a %s of about %zu MB as text is too large", what, printed.size >> 20),
						errdetail("The limit is %zu MB. Numbers are printed without an exponent, and a control "
								  "character takes up to %zu bytes.",
								  limit >> 20, long_escape),
						errhint("Send very large numbers as strings, and binary data as bytes.")));
	if (printed.depth > max_printable_depth)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
						errmsg("a %s with %d levels is nested too deeply", what, printed.depth),
						errdetail("The limit is %d levels, so that a dump can be restored.", max_printable_depth),
						errhint("Flatten it, or send it as a string.")));
}

} // namespace

StoredValue
stored_value(Datum value, ValueForm form)
{
	if (value == 0)
		return {};

	const struct varlena *plain = PG_DETOAST_DATUM_PACKED(value);

	return {{(const uint8 *) VARDATA_ANY(plain), VARSIZE_ANY_EXHDR(plain)}, form};
}

Size
printed_size(StoredValue value, Size limit)
{
	return measure({value}, limit).size;
}

bool
jsonb_may_be_nested(const Jsonb *value, int levels)
{
	return VARSIZE(value) <= surely_printable ||
		   measure_value(stored_value(value), false).depth + levels <= max_printable_depth;
}

void
message_check_printable(StoredValue content, StoredValue headers)
{
	const Size size = content.bytes.size() + headers.bytes.size();

	if (size <= surely_printable)
		return;
	message_check_size(size, nullptr);
	check_new("message", {content, headers}, max_printed_message);
}

bool
message_has_room(StoredValue content, StoredValue headers)
{
	constexpr Size limit = max_printed_message - surely_printable;

	return content.bytes.size() + headers.bytes.size() + surely_printable <= core::frame_max_payload &&
		   measure({content, headers}, limit).size <= limit;
}

void
result_check_printable(Datum result)
{
	if (result != 0 && toast_raw_datum_size(result) > surely_printable)
		check_new("result", {stored_value(result, ValueForm::jsonb)}, max_printed_result);
}

void
error_check_printable(Datum error)
{
	const Size size = error != 0 ? toast_raw_datum_size(error) - VARHDRSZ : 0;

	if (size > max_error)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED), errmsg("an error of %zu bytes is too long", size),
						errhint("Shorten it to %zu MB.", max_error >> 20)));
}

void
stored_check_printable(StoredValue value, const core::Uuid &message_id)
{
	if (value.bytes.size() <= surely_printable)
		return;
	if (const Size size = printed_size(value, MaxAllocSize); size > MaxAllocSize)
		ereport(ERROR,
				(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
				 errmsg("message %s is too large to be printed", uuid_text(message_id)),
				 errdetail("As text it has about %zu MB.", size >> 20),
				 errhint("Remove it with CALL queen.erase(queue, message_ids => '{%s}').", uuid_text(message_id))));
}

const char *
unprintable_reason(std::initializer_list<StoredValue> values)
{
	Size stored = 0;

	for (const StoredValue &value : values)
		stored += value.bytes.size();
	if (stored <= surely_printable)
		return nullptr;

	const Printed printed = measure(values, MaxAllocSize);

	if (printed.size > MaxAllocSize)
		return psprintf("has about %zu MB as text, which cannot be printed", printed.size >> 20);
	if (printed.depth > max_printable_depth)
		return psprintf("is nested %d levels deep, which may be too deep to be read back", printed.depth);
	return nullptr;
}

/* (message jsonb, headers jsonb) returns void, for the outbox of queen_cluster */
SQL_FUNCTION(queen_check_message)
{
	message_check_printable(stored_value(PG_ARGISNULL(0) ? nullptr : PG_GETARG_JSONB_P(0)),
							stored_value(PG_ARGISNULL(1) ? nullptr : PG_GETARG_JSONB_P(1)));
	PG_RETURN_VOID();
}

} // namespace queen
