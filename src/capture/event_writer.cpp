/*
 * event_writer.cpp: see event_writer.h.
 *
 * The server can nest one jsonb in another only by taking it apart, which needs several times its size. So this writes
 * the objects around it, in the format of utils/jsonb.h, which pg_upgrade keeps stable.
 * Raises. No locks. Runs in backends and in the keeper.
 */
#include "capture/event_writer.h"

#include "message/json_text.h"
#include "server/calls/json.h"

namespace queen
{

namespace
{

constexpr Size max_text_size = Size{1} << 20;

std::string_view
bytes_of(const JsonbValue &value)
{
	switch (value.type)
	{
		case jbvString:
			return {value.val.string.val, (Size) value.val.string.len};
		case jbvNumeric:
			return {(const char *) value.val.numeric, VARSIZE_ANY(value.val.numeric)};
		case jbvBinary:
			return {(const char *) value.val.binary.data, (Size) value.val.binary.len};
		default:
			return "";
	}
}

JEntry
entry_type_of(const JsonbValue &value)
{
	return value.type == jbvString	  ? JENTRY_ISSTRING
		   : value.type == jbvNumeric ? JENTRY_ISNUMERIC
		   : value.type == jbvBinary  ? JENTRY_ISCONTAINER
		   : value.type == jbvNull	  ? JENTRY_ISNULL
		   : value.val.boolean		  ? JENTRY_ISBOOL_TRUE
									  : JENTRY_ISBOOL_FALSE;
}

/* Copy an object to an aligned place, with the deferred values in it. Returns the end. */
char *
copy_object(char *to, JsonbContainer *object, const LocalArray<DeferredValue> &deferred, EventPath path, Size depth)
{
	const Size count = JsonContainerSize(object);
	auto *members = (JsonbValue *) palloc(sizeof(JsonbValue) * (2 * count + 1));
	JsonbIterator *iterator = JsonbIteratorInit(object);
	auto *copy = (JsonbContainer *) to;
	char *const data = to = (char *) &copy->children[2 * count];

	copy->header = object->header;
	(void) JsonbIteratorNext(&iterator, members, true);
	/* all names come before the values */
	for (Size i = 0; i < 2 * count; i++)
		(void) JsonbIteratorNext(&iterator, &members[i % 2 * count + i / 2], true);
	for (Size i = 0; i < 2 * count; i++)
	{
		const char *start = to;

		path[depth] = i >= count ? bytes_of(members[i - count]) : "";

		const DeferredValue *found = std::ranges::find(deferred, path, &DeferredValue::path);
		const bool is_deferred = i >= count && found != deferred.end();
		const JsonbValue &value = is_deferred ? found->value : members[i];

		if (value.type == jbvNumeric || value.type == jbvBinary)
			to = std::fill_n(to, INTALIGN(to - data) - (Size) (to - data), '\0');
		if (!is_deferred && value.type == jbvBinary && JsonContainerIsObject(value.val.binary.data) &&
			depth + 1 < path.size())
			to = copy_object(to, value.val.binary.data, deferred, path, depth + 1);
		else
			to = std::ranges::copy(bytes_of(value), to).out;
		copy->children[i] = entry_type_of(value) |
							(i % JB_OFFSET_STRIDE == 0 ? JENTRY_HAS_OFF | (JEntry) (to - data) : (JEntry) (to - start));
	}
	pfree(members);
	return to;
}

} // namespace

bool
EventWriter::is_large_with(Size more) const
{
	return (Size) text.len + more > max_text_size;
}

void
EventWriter::string_at(const EventPath &path, const char *key, std::string_view value)
{
	if (!is_large_with(value.size()))
		return string(key, value);
	jsonb_at(path, key, json_string_value({value.data(), (int) value.size()}));
}

void
EventWriter::jsonb_at(const EventPath &path, const char *key, JsonbValue value)
{
	if (value.type == jbvBinary && JsonContainerIsScalar(value.val.binary.data))
		(void) JsonbExtractScalar(value.val.binary.data, &value);
	raw(key, "null");
	deferred.append({path, value});
	deferred_size += bytes_of(value).size();
}

Jsonb *
EventWriter::finish_jsonb(MemoryContext context)
{
	Jsonb *frame = json_datum_to_jsonb(finish());
	/* each value may need padding, and change that of the next */
	const Size room = VARSIZE(frame) + deferred_size + 2 * sizeof(int32) * (Size) deferred.count;
	auto *event = (Jsonb *) MemoryContextAlloc(context, room);
	const Size used = (Size) (copy_object((char *) &event->root, &frame->root, deferred, {}, 0) - (char *) event);

	Assert(used <= room);
	SET_VARSIZE(event, used);
	return event;
}

} // namespace queen
