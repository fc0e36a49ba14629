/*
 * lease_arrays.cpp: rows of type queen.message_batch. See lease_arrays.h.
 *
 * A frame's bytes go straight into the array that is returned. Building it from datums would allocate and copy each
 * message twice more.
 */

#include "log/pop/lease_arrays.h"

#include "message/printable.h"
#include "message/redriven.h"
#include "server/calls/json.h"
#include "server/calls/result_rows.h"
#include "server/calls/uuids.h"
#include "server/memory/kept_memory.h"
#include "server/memory/row_context.h"

namespace queen
{

namespace
{

constexpr int batch_columns = 14;

/*
 * A row ends before its arrays pass this size. In text format a byte may become five, and the server holds several
 * copies of a row while it sends it.
 */
constexpr Size max_row_bytes = Size{32} << 20;

constexpr int array_header = ARR_OVERHEAD_NONULLS(1);

void
make_room(StringInfo bytes, Size size)
{
	if (size >= (Size) (bytes->maxlen - bytes->len))
		enlargeStringInfo(bytes, (int) size);
}

/* Growing copies the array, so expect the other elements to be like the first. */
pg_noinline void
begin_array(const LeaseArrays *arrays, ColumnArray *array, Size first_size)
{
	constexpr Size max_expected = Size{1} << 20;
	MemoryContext caller = MemoryContextSwitchTo(arrays->per_row);

	initStringInfo(&array->bytes);
	array->bytes.len = array_header;
	make_room(&array->bytes, Min(first_size * arrays->max_messages, max_expected));
	array->present = (uint8 *) palloc0(BITMAPLEN(arrays->max_messages));
	MemoryContextSwitchTo(caller);
}

/* Make room for the current message's element, which the caller appends. */
inline StringInfo
begin_element(const LeaseArrays *arrays, ColumnArray *array, Size size)
{
	const uint32 index = arrays->row.count;

	if (array->count++ == 0)
		begin_array(arrays, array, size);
	array->present[index / 8] |= (uint8) (1 << index % 8);
	make_room(&array->bytes, size);
	return &array->bytes;
}

/* There must be room. */
inline void
append(StringInfo bytes, const void *data, Size size)
{
	memcpy(bytes->data + bytes->len, data, size);
	bytes->len += (int) size;
}

/* A frame's parts are not aligned. */
JsonbContainer *
aligned_copy(core::ByteView value)
{
	return (JsonbContainer *) memcpy(palloc(value.size()), value.data(), value.size());
}

void
append_printed(const LeaseArrays *arrays, StringInfo bytes, core::ByteView value)
{
	with_row_context(arrays->per_value, [&] {
		(void) JsonbToCString(bytes, aligned_copy(value), (int) value.size());
		make_room(bytes, ALIGNOF_INT);
	});
}

/* Add bytes as they are, or jsonb as text. */
inline void
add_value(const LeaseArrays *arrays, ColumnArray *array, core::ByteView value, bool is_jsonb)
{
	StringInfo bytes = begin_element(arrays, array, VARHDRSZ + value.size() + ALIGNOF_INT);
	const int start = bytes->len;

	bytes->len += VARHDRSZ;
	if (is_jsonb)
		append_printed(arrays, bytes, value);
	else if (!value.empty())
		append(bytes, value.data(), value.size());
	SET_VARSIZE(bytes->data + start, bytes->len - start);
	memset(bytes->data + bytes->len, 0, ALIGNOF_INT);
	bytes->len = (int) INTALIGN(bytes->len);
}

/* The size of a value as text; only a guess for a small jsonb. */
inline Size
text_size(StoredValue value, Size room)
{
	const Size size = value.bytes.size();

	return value.form == ValueForm::jsonb && size > surely_printable ? printed_size(value, room) : size;
}

Size
row_bytes(const LeaseRow *row)
{
	return (Size) row->ids.bytes.len + row->messages.bytes.len + row->payloads.bytes.len + row->headers.bytes.len;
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

	Assert(row->count < arrays->max_messages && !frame->erased);
	append(begin_element(arrays, &row->ids, UUID_LEN), frame->message_id.bytes, UUID_LEN);
	add_value(arrays, frame->raw ? &row->payloads : &row->messages, frame->payload, has_jsonb_message(frame));
	if (frame->has_headers)
		add_value(arrays, &row->headers, frame->headers, !frame->text_headers);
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
array_cell(const ColumnArray *array, int length, Oid element_type)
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

/* Write a JSON array, with put(index, bytes) for each element that is not null; nothing if all of them are. */
template <typename Put>
void
write_values(JsonWriter *out, const char *key, const ColumnArray *array, int length, Put put)
{
	if (array->count == 0)
		return;

	const char *element = array->bytes.data + array_header;

	out->open(key, '[');
	for (int i = 0; i < length; i++)
		if ((array->present[i / 8] & 1 << i % 8) == 0)
			out->raw(nullptr, "null");
		else
		{
			put(i, varlena_bytes(PointerGetDatum(element)));
			element += INTALIGN(VARSIZE(element));
		}
	out->close(']');
}

/* Returns the messages' first ids. */
std::span<const core::Uuid>
write_idempotency_keys(JsonWriter *out, const LeaseRow *row, const core::Uuid *ids)
{
	const std::string_view headers(row->headers.bytes.data, (Size) row->headers.bytes.len);
	const Size count = (Size) row->count;

	if (headers.find(redriven_header, array_header) == std::string_view::npos)
		return {ids, count};

	auto *keys = (core::Uuid *) memcpy(palloc(count * UUID_LEN), ids, count * UUID_LEN);

	write_values(out, "idempotency_keys", &row->headers, row->count, [&](int i, std::string_view json) {
		keys[i] = earlier_ids(ids[i], jsonb_parse(pnstrdup(json.data(), json.size()))).first;
		out->uuid(nullptr, &keys[i]);
	});
	return {keys, count};
}

void
write_before_update(WorkerDeliveries *worker, std::span<const core::Uuid> first_ids)
{
	const auto is_before = [&](const core::Uuid &id) { return worker_delivery_is_before_update(worker, id); };

	if (std::ranges::none_of(first_ids, is_before))
		return;
	worker->out->open("before_update", '[');
	for (const core::Uuid &id : first_ids)
		worker->out->raw(nullptr, is_before(id) ? "true" : "false");
	worker->out->close(']');
}

/* Finish the delivery that the claim has begun. */
void
put_for_worker(WorkerDeliveries *worker, const LeaseRow *row, const MessageOrigin *origin)
{
	const auto *ids = (const core::Uuid *) (row->ids.bytes.data + array_header);
	const auto put_json = [&](int, std::string_view json) { worker_delivery_json(worker, nullptr, json); };
	JsonWriter *out = worker->out;

	worker->log_messages += row->count;
	out->string("group", origin->consumer_group);
	out->string("partition", origin->partition);
	out->integer("offset", row->first_offset);
	worker_delivery_time(worker, "enqueued_at", row->first_enqueued_at);
	out->open("ids", '[');
	for (int i = 0; i < row->count; i++)
		out->uuid(nullptr, &ids[i]);
	out->close(']');
	write_values(out, "messages", &row->messages, row->count, put_json);
	write_values(out, "payloads", &row->payloads, row->count,
				 [&](int, std::string_view bytes) { out->base64(nullptr, bytes); });
	write_values(out, "headers", &row->headers, row->count, put_json);
	write_before_update(worker, write_idempotency_keys(out, row, ids));
	out->close('}');
}

} // namespace

void
lease_arrays_open(LeaseArrays *arrays, FunctionCallInfo fcinfo, int max_messages)
{
	InitMaterializedSRF(fcinfo, MAT_SRF_USE_EXPECTED_DESC);
	check_result_type(fcinfo, "queen.message_batch", batch_columns);
	lease_arrays_open(arrays, (WorkerDeliveries *) nullptr, max_messages);
	arrays->fcinfo = fcinfo;
}

void
lease_arrays_open(LeaseArrays *arrays, WorkerDeliveries *worker, int max_messages)
{
	*arrays = {nullptr, worker, max_messages};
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

	const Size room = max_row_bytes - Min(row_bytes(row), max_row_bytes);
	const bool fits = text_size(frame_content(frame), room / 2) + text_size(frame_headers(frame), room / 2) <= room;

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
	LeaseRow *row = &arrays->row;
	const bool leased = origin->lease != nullptr;

	with_row_context(arrays->per_row, [&] {
		if (row->huge != nullptr)
		{
			stored_check_printable(frame_content(row->huge), row->huge->message_id);
			stored_check_printable(frame_headers(row->huge), row->huge->message_id);
			add_frame(arrays, row->huge);
		}
		Assert(row->count > 0);
		/* several copies of a row exist while it is sent */
		keep_memory_for(4 * row_bytes(row));
		if (arrays->worker != nullptr)
			put_for_worker(arrays->worker, row, origin);
		else
			put_row(arrays->fcinfo,
					{origin->queue, origin->partition, row->first_offset, row->first_offset + row->count - 1,
					 array_cell(&row->ids, row->count, UUIDOID), array_cell(&row->messages, row->count, JSONOID),
					 array_cell(&row->payloads, row->count, BYTEAOID), array_cell(&row->headers, row->count, JSONOID),
					 row->first_enqueued_at, row->last_enqueued_at, origin->attempt, origin->consumer_group,
					 datum_cell(leased ? uuid_to_datum(*origin->lease) : 0, !leased),
					 null_if(!leased, origin->lease_until)});
	});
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
