/*
 * arguments.cpp: the ids, sizes and batches of messages. See arguments.h.
 */
#include "message/arguments.h"

#include "core/bytes.h"
#include "core/segment.h"
#include "core/uuid7.h"
#include "server/calls/uuids.h"
#include "server/clock_steps.h"
#include "server/memory/kept_memory.h"

namespace queen
{

constexpr int64 epoch_difference_ms = ((int64) POSTGRES_EPOCH_JDATE - (int64) UNIX_EPOCH_JDATE) * SECS_PER_DAY * 1000;

uint64
message_id_time()
{
	return (uint64) (GetCurrentTimestamp() / 1000 + epoch_difference_ms);
}

core::Uuid
message_id_mint(uint64 ms)
{
	static constinit core::Uuid7Source message_ids{};
	static constinit uint64 newest_ms = 0;
	constexpr uint64 tolerance_ms = clock_tolerance / 1000;
	uint8 random[core::Uuid7Source::random_bytes] = {};

	/* a session's ids ascend, but must not stay in the future after the clock was set back */
	if (ms + tolerance_ms < newest_ms && message_id_time() + tolerance_ms < newest_ms)
		message_ids = {};
	if (message_ids.needs_random(ms))
	{
		/*
		 * The first 12 bits tell the time within the millisecond (RFC 9562, method 3). Otherwise every other batch would go
		 * before those of other sessions in an index on the ids, and split its pages in the middle.
		 */
		const int64 micros = GetCurrentTimestamp() - ((int64) ms - epoch_difference_ms) * 1000;

		newest_ms = ms;
		random_bytes(random, sizeof(random));
		core::store_be(random, (uint16) (Min(Max(micros, 0), 999) * 4096 / 1000));
	}
	return message_ids.mint(ms, random);
}

TimestampTz
message_id_minted_at(const core::Uuid &id)
{
	return core::uuid7_is_one(id) ? ((int64) core::uuid7_millis(id) - epoch_difference_ms) * 1000 : DT_NOEND;
}

core::Uuid
id_of_purge(TimestampTz at)
{
	const uint8 random[core::Uuid7Source::random_bytes] = {};

	return core::Uuid7Source{}.mint((uint64) (at / 1000 + 1 + epoch_difference_ms), random);
}

Jsonb *
messages_argument(FunctionCallInfo fcinfo, int argno, const char *single)
{
	Jsonb *messages;

	require_argument(fcinfo, argno, "messages");
	messages = PG_GETARG_JSONB_P(argno);
	keep_memory_for(Size{16} * VARSIZE(messages));
	if (!JB_ROOT_IS_ARRAY(messages) || JB_ROOT_IS_SCALAR(messages))
		raise_invalid(errmsg("messages must be a JSON array"),
					  errhint("Each of its elements is a message; %s takes a single one.", single));
	return messages;
}

JsonbIterator *
elements_open(Jsonb *array)
{
	JsonbIterator *elements = JsonbIteratorInit(&array->root);
	JsonbValue value;

	(void) JsonbIteratorNext(&elements, &value, true);
	return elements;
}

JsonbValue
elements_next(JsonbIterator **elements)
{
	JsonbValue value;

	(void) JsonbIteratorNext(elements, &value, true);
	return value;
}

Jsonb *
batch_keys_argument(FunctionCallInfo fcinfo, int argno, uint32 messages, const char *what)
{
	Jsonb *keys;

	if (!has_argument(fcinfo, argno))
		return nullptr;
	keys = PG_GETARG_JSONB_P(argno);
	if (!JB_ROOT_IS_ARRAY(keys) || JB_ROOT_IS_SCALAR(keys))
		raise_invalid(errmsg("%ss must be a JSON array", what), errhint("Give a string or null for each message."));
	if (JB_ROOT_COUNT(keys) != messages)
		raise_invalid(errmsg("%ss has %u elements for %u messages", what, JB_ROOT_COUNT(keys), messages),
					  errhint("Give a string or null for each message."));
	return keys;
}

bool
batch_key_next(JsonbIterator **elements, uint32 i, Name *key, const char *what)
{
	JsonbValue value = elements_next(elements);

	if (value.type == jbvNull)
		return false;
	if (value.type != jbvString)
		raise_invalid(errmsg("%ss element %u must be a string", what, i),
					  errhint("Give a string or null for each message."));
	*key = name_from_text(cstring_to_text_with_len(value.val.string.val, value.val.string.len), what);
	return true;
}

void
message_check_size(Size size, const Jsonb *headers)
{
	const Size headers_size = headers != nullptr ? VARSIZE_ANY_EXHDR(headers) : 0;

	if (size + headers_size > core::frame_max_payload)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
						errmsg("a message of %zu bytes is too large", size + headers_size),
						errdetail("Messages can have up to %zu bytes, headers included.", core::frame_max_payload),
						errhint("Store the content elsewhere and push a reference to it.")));
}

} // namespace queen
