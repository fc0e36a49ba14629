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

/* What each message gets from one of its fields, or else from an option. */
struct Attribute
{
	std::string fixed;			 /* empty for none */
	std::optional<size_t> field; /* of the read options */
	const char *advice = "";	 /* for a message that has neither */
};

struct SendPlan
{
	ReadOptions read;
	Attribute route;
	Attribute dedup_key;
	Attribute type;
	OptionalText message; /* in place of the stream */
	OptionalText task;	  /* with one of these, each message is the arguments of a call */
	OptionalText job_class;
	Destination to;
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
