/*
 * event_writer.h: the JSON of one event, whose large values are copied once instead of being printed and parsed.
 *
 * Raises for memory only. No locks.
 */
#ifndef QUEEN_CAPTURE_EVENT_WRITER_H
#define QUEEN_CAPTURE_EVENT_WRITER_H

#include <array>

#include "server/calls/json_writer.h"
#include "server/memory/containers.h"

namespace queen
{

/* The names of the objects around a value, and its own. */
using EventPath = std::array<std::string_view, 4>;

/* A value that the text has as null. */
struct DeferredValue
{
	EventPath path;
	JsonbValue value;
};

struct EventWriter : JsonWriter
{
	LocalArray<DeferredValue> deferred;
	Size deferred_size;

	Size
	size() const
	{
		return (Size) text.len + deferred_size;
	}

	/* key is the path's last name, escaped. A value must stay in place until the event is finished. */
	void string_at(const EventPath &path, const char *key, std::string_view value);
	void jsonb_at(const EventPath &path, const char *key, JsonbValue value);

	/* Would so many more bytes make a message that is stored as jsonb anyway? */
	bool is_large_with(Size more) const;

	/* In place of finish, if there are deferred values. They must fit a message. */
	Jsonb *finish_jsonb(MemoryContext context);
};

} // namespace queen

#endif
