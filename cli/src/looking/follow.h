/*
 * follow.h: printing what is new in a queue. A follower keeps its own position, so each call may get a new connection.
 */
#ifndef QUEEN_CLI_LOOKING_FOLLOW_H
#define QUEEN_CLI_LOOKING_FOLLOW_H

#include "output/rows.h"
#include "queries/messages.h"

namespace queen::cli
{

/* Prints what has happened since its last call, and returns true if it knows of more. */
using Follower = std::function<bool(Connection &)>;

struct Following
{
	std::string queue;
	queries::MessageSelection selection;
	RowFormat format;
	int last; /* so many earlier ones come first */
};

/* Each message once, and those of a partition in their order. */
Follower follow_log(Following following);

/* Each job whose state or number of attempts differs from the last look. */
Follower follow_jobs(Following following);

} // namespace queen::cli

#endif
