/*
 * redriven.h: reading the header queen_redriven, which says where a redriven message came from.
 *
 * Producers can write any header, and consumers often forward the headers that they got. So the header also names the
 * message that it was written for, and gives no other message its first id.
 */
#ifndef QUEEN_MESSAGE_REDRIVEN_H
#define QUEEN_MESSAGE_REDRIVEN_H

#include "core/types.h"
#include "server/pg.h"

namespace queen
{

inline constexpr const char *redriven_header = "queen_redriven";

/* Members of the header. Version 1.1 wrote only the first. */
inline constexpr const char *redriven_previous_id = "message_id";
inline constexpr const char *redriven_first_id = "first_message_id";
inline constexpr const char *redriven_own_id = "new_message_id";

/* The ids that a message had before. Each is its own id if it was never redriven. */
struct EarlierIds
{
	core::Uuid previous;
	core::Uuid first;
};

/* headers is a jsonb, or 0. */
EarlierIds earlier_ids(const core::Uuid &id, Datum headers);

} // namespace queen

#endif
