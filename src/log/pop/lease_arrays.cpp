/*
 * lease_arrays.cpp: rows of type queen.message_batch. See lease_arrays.h.
 *
 * A frame's bytes go straight into the array that is returned. Building it from datums would allocate and copy each
 * message twice more.
 */
#include "log/pop/lease_arrays.h"

#include "server/result_rows.h"
#include "server/uuids.h"

namespace queen
{

namespace
{

constexpr int batch_columns = 14;

/*
 * A row ends before its arrays pass this size. In text format a byte may become five, and the server holds several
 * copies of a row while it sends it.
 */
constexpr Size most_row_bytes = Size{32} << 20;

/* Even if it is full of numbers like 1e131071, a jsonb value of this size prints as less than 250 MB. */
constexpr Size surely_printable = Size{16} << 10;

constexpr int array_header = ARR_OVERHEAD_NONULLS(1);

/* Begin the current message's element. The caller appends its bytes. */
StringInfo
begin_element(const LeaseArrays *arrays, GrowingArray *array)
{
	const int index = arrays->row.count;

	if (array->count++ == 0)
	{
		MemoryContext caller = MemoryContextSwitchTo(arrays->per_row);

		initStringInfo(&array->bytes);
		array->bytes.len = array_header;
		array->present = (uint8 *) palloc0(BITMAPLEN(arrays->most_messages));
		MemoryContextSwitchTo(caller);
	}
	array->present[index / 8] |= (uint8) (1 << index % 8);
	return &array->bytes;
}

void
make_room(StringInfo bytes, Size size)
{
	if (size >= (Size) (bytes->maxlen - bytes->len))
		enlargeStringInfo(bytes, (int) size);
}

void
append(StringInfo bytes, const void *data, Size size)
{
	make_room(bytes, size);
	memcpy(bytes->data + bytes->len, data, size);
	bytes->len += (int) size;
}

/* A frame's parts are not aligned. */
JsonbContainer *
aligned_copy(core::ByteView value)
{
	return (JsonbContainer *) memcpy(palloc(value.size()), value.data(), value.size());
}

/* Add bytes as they are, or jsonb as text. */
void
add_value(const LeaseArrays *arrays, GrowingArray *array, core::ByteView value, bool is_jsonb)
{
	StringInfo bytes = begin_element(arrays, array);
	const int start = bytes->len;

	make_room(bytes, VARHDRSZ + value.size());
	bytes->len += VARHDRSZ;
	if (is_jsonb)
	{
		MemoryContext caller = MemoryContextSwitchTo(arrays->per_value);

		(void) JsonbToCString(bytes, aligned_copy(value), (int) value.size());
		MemoryContextSwitchTo(caller);
		MemoryContextReset(arrays->per_value);
	}
	else if (!value.empty())
		append(bytes, value.data(), value.size());
	SET_VARSIZE(bytes->data + start, bytes->len - start);
	make_room(bytes, ALIGNOF_INT);
	memset(bytes->data + bytes->len, 0, ALIGNOF_INT);
	bytes->len = (int) INTALIGN(bytes->len);
}

/* The size of a value as text: a guess if the value is small, otherwise an upper bound. */
Size
text_size(const LeaseArrays *arrays, core::ByteView value, bool is_jsonb)
{
	constexpr Size longest_escape = sizeof("\\u0001") - 1;
	constexpr Size longest_token = sizeof("false, ") - 1;

	if (!is_jsonb || value.size() <= surely_printable)
		return value.size();

	MemoryContext caller = MemoryContextSwitchTo(arrays->per_value);
	JsonbIterator *iterator = JsonbIteratorInit(aligned_copy(value));
	JsonbIteratorToken token;
	JsonbValue item;
	Size size = 0;

	while (size <= most_row_bytes && (token = JsonbIteratorNext(&iterator, &item, false)) != WJB_DONE)
	{
		size += longest_token;
		if (token != WJB_KEY && token != WJB_VALUE && token != WJB_ELEM)
			continue;
		if (item.type == jbvString)
			size += longest_escape * item.val.string.len;
		else if (item.type == jbvNumeric)
			size += strlen(DatumGetCString(DirectFunctionCall1(numeric_out, NumericGetDatum(item.val.numeric))));
	}
	MemoryContextSwitchTo(caller);
	MemoryContextReset(arrays->per_value);
	return size;
}

bool
has_jsonb_message(const core::Frame *frame)
{
	return !frame->raw && !frame->text;
}

void
add_frame(LeaseArrays *arrays, const core::Frame *frame)
{
	LeaseRow *row = &arrays->row;

	Assert(row->count < arrays->most_messages && !frame->erased);
	append(begin_element(arrays, &row->ids), frame->message_id.bytes, UUID_LEN);
	add_value(arrays, frame->raw ? &row->payloads : &row->messages, frame->payload, has_jsonb_message(frame));
	if (frame->has_headers)
		add_value(arrays, &row->headers, frame->headers, true);
	row->count++;
}

core::ByteView
copy_of(MemoryContext context, core::ByteView value)
{
	if (value.empty())
		return {};
	return {(const uint8 *) memcpy(MemoryContextAlloc(context, value.size()), value.data(), value.size()),
			value.size()};
}

/* The finished array, or NULL if it would hold only nulls. */
Cell
array_cell(const GrowingArray *array, int length, Oid element_type)
{
	ArrayType *result = (ArrayType *) array->bytes.data;
	Size size = array->bytes.len;
	int32 data_offset = 0;

	if (array->count == 0)
		return nullptr;
	if (array->count < length)
	{
		const Size data_size = size - array_header;

		data_offset = ARR_OVERHEAD_WITHNULLS(1, length);
		size = data_offset + data_size;
		result = (ArrayType *) palloc0(size);
		memcpy((char *) result + data_offset, array->bytes.data + array_header, data_size);
	}
	SET_VARSIZE(result, size);
	result->ndim = 1;
	result->dataoffset = data_offset;
	result->elemtype = element_type;
	ARR_DIMS(result)[0] = length;
	ARR_LBOUND(result)[0] = 1;
	if (ARR_HASNULL(result))
		memcpy(ARR_NULLBITMAP(result), array->present, BITMAPLEN(length));
	return datum_cell(PointerGetDatum(result));
}

} // namespace

void
lease_arrays_open(LeaseArrays *arrays, FunctionCallInfo fcinfo, int most_messages)
{
	InitMaterializedSRF(fcinfo, MAT_SRF_USE_EXPECTED_DESC);
	check_result_type(fcinfo, "queen.message_batch", batch_columns);
	*arrays = {fcinfo, most_messages};
	arrays->per_row = AllocSetContextCreate(CurrentMemoryContext, "queen lease", ALLOCSET_DEFAULT_SIZES);
	arrays->per_value = AllocSetContextCreate(CurrentMemoryContext, "queen message", ALLOCSET_DEFAULT_SIZES);
}

bool
lease_arrays_add(LeaseArrays *arrays, int64 offset, TimestampTz enqueued_at, const core::Frame *frame)
{
	LeaseRow *row = &arrays->row;

	if (row->count > 0 && offset != row->first_offset + row->count)
		return false;
	if (row->huge != nullptr)
		return false;

	const Size used = (Size) row->messages.bytes.len + row->payloads.bytes.len + row->headers.bytes.len;
	const bool fits =
		used + text_size(arrays, frame->payload, has_jsonb_message(frame)) + text_size(arrays, frame->headers, true) <=
		most_row_bytes;

	if (row->count == 0)
	{
		row->first_offset = offset;
		row->first_enqueued_at = enqueued_at;
	}
	else if (!fits)
		return false;
	row->last_enqueued_at = enqueued_at;
	if (fits)
		add_frame(arrays, frame);
	else
	{
		/* printing it may fail, and a failure now would not count as a delivery: the partition would never move on */
		row->huge = (core::Frame *) MemoryContextAlloc(arrays->per_row, sizeof(core::Frame));
		*row->huge = *frame;
		row->huge->payload = copy_of(arrays->per_row, frame->payload);
		row->huge->headers = copy_of(arrays->per_row, frame->headers);
	}
	return true;
}

void
lease_arrays_put(LeaseArrays *arrays, const MessageOrigin *origin)
{
	MemoryContext caller = MemoryContextSwitchTo(arrays->per_row);
	LeaseRow *row = &arrays->row;
	const bool leased = origin->lease != nullptr;

	if (row->huge != nullptr)
		add_frame(arrays, row->huge);
	Assert(row->count > 0);
	put_row(arrays->fcinfo,
			{origin->queue, origin->partition, row->first_offset, row->first_offset + row->count - 1,
			 array_cell(&row->ids, row->count, UUIDOID), array_cell(&row->messages, row->count, JSONOID),
			 array_cell(&row->payloads, row->count, BYTEAOID), array_cell(&row->headers, row->count, JSONOID),
			 row->first_enqueued_at, row->last_enqueued_at, origin->attempt, origin->consumer_group,
			 datum_cell(leased ? uuid_to_datum(*origin->lease) : 0, !leased), null_if(!leased, origin->lease_until)});
	MemoryContextSwitchTo(caller);
	MemoryContextReset(arrays->per_row);
	*row = {};
}

void
lease_arrays_close(LeaseArrays *arrays)
{
	Assert(arrays->row.count == 0 && arrays->row.huge == nullptr);
	MemoryContextDelete(arrays->per_value);
	MemoryContextDelete(arrays->per_row);
}

} // namespace queen
