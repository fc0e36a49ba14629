/*
 * wire.cpp: see wire.h. Raises. No locks. Runs in backends and workers.
 */
#include "wire.h"

#include "server/memory/kept_memory.h"

namespace queen::cluster
{

namespace
{

/* Longer values are not compared with those of the row before. */
constexpr Size longest_repeated = 300;

/* A call allocates about this many times the size of its text. */
constexpr Size copies = 16;

[[noreturn]] void
raise_malformed()
{
	ereport(ERROR, (errcode(ERRCODE_INVALID_TEXT_REPRESENTATION), errmsg("malformed message between proxy and node"),
					errhint("Install the same version of queen on both.")));
	pg_unreachable();
}

void
put_count(StringInfo out, Size count, char mark)
{
	enlargeStringInfo(out, MAXINT8LEN + 2);
	out->len += pg_ulltoa_n(count, out->data + out->len);
	out->data[out->len++] = mark;
}

void
put_bytes(StringInfo out, const char *bytes, Size size)
{
	put_count(out, size, ':');
	appendBinaryStringInfoNT(out, bytes, (int) size);
	appendStringInfoCharMacro(out, ';');
}

/* Like base64, but eight bytes at a time: three words keep their low six bits, and a fourth takes the rest. */
constexpr Size block_bytes = 24;
constexpr Size block_characters = 32;
constexpr uint64 each_byte = 0x0101010101010101;

Size
characters_for(Size size)
{
	return (size + block_bytes - 1) / block_bytes * block_characters;
}

void
put_binary(StringInfo out, const char *bytes, Size size)
{
	put_count(out, size, '#');
	enlargeStringInfo(out, (int) characters_for(size));
	for (Size at = 0; at < size; at += block_bytes)
	{
		uint64 words[4] = {};

		if (size - at >= block_bytes)
			memcpy(words, bytes + at, block_bytes);
		else
			memcpy(words, bytes + at, size - at);
		for (int i = 0; i < 3; i++)
			words[3] |= (words[i] & 0xC0 * each_byte) >> (2 + 2 * i);
		for (uint64 &word : words)
			word = (word & 0x3F * each_byte) | 0x40 * each_byte;
		memcpy(out->data + out->len, words, block_characters);
		out->len += (int) block_characters;
	}
}

void
put_varlena(StringInfo out, Datum value)
{
	const varlena *bytes = PG_DETOAST_DATUM_PACKED(value);

	put_binary(out, VARDATA_ANY(bytes), VARSIZE_ANY_EXHDR(bytes));
}

/* Returns false if its dimensions need the general form. */
bool
put_array(StringInfo out, ArrayType *array)
{
	NullableDatum element;

	if (ARR_NDIM(array) != 1 || ARR_LBOUND(array)[0] != 1)
		return false;

	ArrayIterator elements = array_create_iterator(array, 0, nullptr);

	put_count(out, (Size) ARR_DIMS(array)[0], '[');
	while (array_iterate(elements, &element.value, &element.isnull))
		wire_put(out, ARR_ELEMTYPE(array), element);
	array_free_iterator(elements);
	return true;
}

bool
skip(WireReader *in, char mark)
{
	if (*in->next != mark)
		return false;
	in->next++;
	return true;
}

/* Of bytes or of values, so never more than there are bytes left. */
int
get_count(WireReader *in)
{
	int64 count = 0;

	for (; *in->next >= '0' && *in->next <= '9'; in->next++)
	{
		count = count * 10 + (*in->next - '0');
		if (count >= in->end - in->next - 1)
			raise_malformed();
	}
	return (int) count;
}

/* The marks around a value are ASCII, so it has only whole characters. */
char *
get_bytes(WireReader *in, int size)
{
	if (!skip(in, ':') || in->next[size] != ';')
		raise_malformed();

	char *bytes = in->next;

	bytes[size] = '\0';
	in->next += size + 1;
	return bytes;
}

varlena *
get_binary(WireReader *in, Size size)
{
	if (characters_for(size) > (Size) (in->end - in->next))
		raise_malformed();

	varlena *result = (varlena *) palloc(VARHDRSZ + size + block_bytes);

	SET_VARSIZE(result, VARHDRSZ + size);
	for (Size at = 0; at < size; at += block_bytes, in->next += block_characters)
	{
		uint64 words[4];

		memcpy(words, in->next, block_characters);
		for (int i = 0; i < 3; i++)
			words[i] = (words[i] & 0x3F * each_byte) | (words[3] << (2 + 2 * i) & 0xC0 * each_byte);
		memcpy(VARDATA(result) + at, words, block_bytes);
	}
	return result;
}

Datum
get_array(WireReader *in, Oid element_type, int count)
{
	Datum *values = (Datum *) palloc(sizeof(Datum) * (Size) count);
	bool *nulls = (bool *) palloc(sizeof(bool) * (Size) count);
	int lower_bound = 1;
	int16 length;
	bool by_value;
	char alignment;

	if (!OidIsValid(element_type))
		raise_malformed();
	for (int i = 0; i < count; i++)
	{
		const NullableDatum element = wire_get(in, element_type);

		CHECK_FOR_INTERRUPTS();
		values[i] = element.value;
		nulls[i] = element.isnull;
	}
	get_typlenbyvalalign(element_type, &length, &by_value, &alignment);
	return PointerGetDatum(
		construct_md_array(values, nulls, 1, &count, &lower_bound, element_type, length, by_value, alignment));
}

Datum
get_scalar(WireReader *in, Oid type, int size)
{
	char *bytes = get_bytes(in, size);
	Oid function;
	Oid parameter;

	switch (type)
	{
		case TEXTOID:
		case JSONOID: /* only results have this type, and the node has checked them */
			return PointerGetDatum(cstring_to_text_with_len(bytes, size));
		case INT4OID:
			return Int32GetDatum(pg_strtoint32(bytes));
		case INT8OID:
			return Int64GetDatum(pg_strtoint64(bytes));
		case TIMESTAMPTZOID:
		{
			const TimestampTz time = pg_strtoint64(bytes);

			if (!IS_VALID_TIMESTAMP(time) && !TIMESTAMP_NOT_FINITE(time))
				raise_malformed();
			return TimestampTzGetDatum(time);
		}
		case INTERVALOID:
		{
			Interval *interval = (Interval *) palloc(sizeof(Interval));

			interval->time = pg_strtoint64(bytes);
			interval->day = (int32) wire_get_integer(in);
			interval->month = (int32) wire_get_integer(in);
			return IntervalPGetDatum(interval);
		}
		default:
			getTypeInputInfo(type, &function, &parameter);
			return OidInputFunctionCall(function, bytes, parameter, -1);
	}
}

NullableDatum
get_value(WireReader *in, Oid type, bool is_trusted)
{
	if (skip(in, '-'))
		return {0, true};

	const int count = get_count(in);

	if (skip(in, '['))
		return {get_array(in, get_element_type(type), count), false};
	if (!skip(in, '#'))
		return {get_scalar(in, type, count), false};
	if (type == UUIDOID && count == UUID_LEN)
		return {PointerGetDatum(VARDATA(get_binary(in, UUID_LEN))), false};
	if (type != BYTEAOID && !(type == JSONBOID && is_trusted))
		raise_malformed();
	return {PointerGetDatum(get_binary(in, (Size) count)), false};
}

bool
may_repeat(const FormData_pg_attribute *column, Datum value)
{
	return column->attlen > 0 || (column->atttypid == TEXTOID && toast_raw_datum_size(value) <= longest_repeated);
}

/* Copy a value that may be repeated to where it outlives its row. */
void
keep(WireRow *row, int i, Datum value)
{
	const FormData_pg_attribute *column = TupleDescAttr(row->columns, i);
	MemoryContext caller = MemoryContextSwitchTo(row->context);

	row->values[i] = datumCopy(value, column->attbyval, column->attlen);
	MemoryContextSwitchTo(caller);
}

} // namespace

void
wire_put(StringInfo out, Oid type, NullableDatum value)
{
	Oid function;
	bool is_varlena;

	if (value.isnull)
		appendStringInfoCharMacro(out, '-');
	else if (type == TEXTOID || type == JSONOID)
	{
		const text *string = DatumGetTextPP(value.value);

		put_bytes(out, VARDATA_ANY(string), VARSIZE_ANY_EXHDR(string));
	}
	else if (type == INT8OID || type == TIMESTAMPTZOID)
		wire_put_integer(out, DatumGetInt64(value.value));
	else if (type == INT4OID)
		wire_put_integer(out, DatumGetInt32(value.value));
	else if (type == INTERVALOID)
	{
		const Interval *interval = DatumGetIntervalP(value.value);

		for (const int64 part : {(int64) interval->time, (int64) interval->day, (int64) interval->month})
			wire_put_integer(out, part);
	}
	else if (type == UUIDOID)
		put_binary(out, (const char *) DatumGetUUIDP(value.value)->data, UUID_LEN);
	else if (type == BYTEAOID)
		put_varlena(out, value.value);
	else if (!type_is_array(type) || !put_array(out, DatumGetArrayTypeP(value.value)))
	{
		getTypeOutputInfo(type, &function, &is_varlena);

		char *string = OidOutputFunctionCall(function, value.value);

		wire_put_string(out, string);
		pfree(string);
	}
}

void
wire_put_integer(StringInfo out, int64 value)
{
	char digits[MAXINT8LEN + 1];

	put_bytes(out, digits, (Size) pg_lltoa(value, digits));
}

void
wire_put_string(StringInfo out, const char *value)
{
	if (value == nullptr)
		appendStringInfoCharMacro(out, '-');
	else
		put_bytes(out, value, strlen(value));
}

void
wire_begin(StringInfo out)
{
	initStringInfo(out);
	appendStringInfoSpaces(out, VARHDRSZ);
}

Datum
wire_end(StringInfo out)
{
	keep_memory_for(copies * (Size) out->len);
	SET_VARSIZE(out->data, out->len);
	return PointerGetDatum(out->data);
}

WireReader
wire_open(Datum packed)
{
	const text *string = DatumGetTextPP(packed);
	char *copy = text_to_cstring(string);

	keep_memory_for(copies * VARSIZE_ANY_EXHDR(string));
	return {copy, copy + VARSIZE_ANY_EXHDR(string)};
}

NullableDatum
wire_get(WireReader *in, Oid type)
{
	return get_value(in, type, false);
}

int64
wire_get_integer(WireReader *in)
{
	return pg_strtoint64(get_bytes(in, get_count(in)));
}

char *
wire_get_string(WireReader *in)
{
	return skip(in, '-') ? nullptr : get_bytes(in, get_count(in));
}

WireRow
wire_row(TupleDesc columns)
{
	const Size count = (Size) columns->natts;

	return {columns, (Datum *) palloc0(sizeof(Datum) * count), (bool *) memset(palloc(count), true, count),
			CurrentMemoryContext};
}

void
wire_put_row(StringInfo out, WireRow *last, const Datum *values, const bool *nulls)
{
	for (int i = 0; i < last->columns->natts; i++)
	{
		const FormData_pg_attribute *column = TupleDescAttr(last->columns, i);

		if (!nulls[i] && !last->nulls[i] && datumIsEqual(values[i], last->values[i], column->attbyval, column->attlen))
		{
			appendStringInfoCharMacro(out, '=');
			continue;
		}
		if (column->atttypid == JSONBOID && !nulls[i] && last->has_binary_jsonb)
			put_varlena(out, values[i]);
		else
			wire_put(out, column->atttypid, {values[i], nulls[i]});
		last->nulls[i] = nulls[i] || !may_repeat(column, values[i]);
		if (!last->nulls[i])
			keep(last, i, values[i]);
	}
}

void
wire_get_row(WireReader *in, WireRow *row, int first)
{
	for (int i = first; i < row->columns->natts; i++)
	{
		if (skip(in, '='))
			continue;

		const FormData_pg_attribute *column = TupleDescAttr(row->columns, i);
		const NullableDatum value = get_value(in, column->atttypid, true);

		row->values[i] = value.value;
		row->nulls[i] = value.isnull;
		if (!value.isnull && may_repeat(column, value.value))
			keep(row, i, value.value);
	}
}

} // namespace queen::cluster
