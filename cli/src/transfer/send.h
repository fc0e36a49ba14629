/*
 * send.h: from the messages of a file to a queue, or to a preview: keys, commits, bad lines, and the result.
 */
#ifndef QUEEN_CLI_TRANSFER_SEND_H
#define QUEEN_CLI_TRANSFER_SEND_H

#include "input/messages.h"
#include "output/rows.h"
#include "transfer/sender.h"

namespace queen::cli
{

struct SendPlan
{
	ReadOptions read; /* its fields are the one for the route, then the one for the dedup key */
	bool has_route_field = false;
	bool has_dedup_field = false;
	OptionalText message; /* in place of the stream */
	Destination to;
	std::string dedup_key;
	std::int64_t commit_every = 0; /* 0: at the end */
	std::int64_t resume_after = 0;
	bool skips_bad = false;
	RowFormat format = RowFormat::table;
};

/* An error says in its detail what has been sent. */
void send_messages(const Servers &servers, Stream &in, const SendPlan &plan);

void preview_messages(Stream &in, const SendPlan &plan);

} // namespace queen::cli

#endif
