/*
 * destination.h: the queue that "queen send" sends to, and the statement that sends a batch there.
 */
#ifndef QUEEN_CLI_TRANSFER_DESTINATION_H
#define QUEEN_CLI_TRANSFER_DESTINATION_H

#include <span>

#include "db/connection.h"

namespace queen::cli
{

/* The line of a message that only tries the options out. */
inline constexpr std::int64_t trial_line = -1;

struct Outgoing
{
	std::int64_t line;
	std::string content;
	std::string route;	   /* the partition or the key; empty for none */
	std::string dedup_key; /* empty for none */
	std::string headers;   /* a JSON object; empty for none */
};

/* The options hold for all messages, and are the server's to check. */
struct Destination
{
	std::string queue;
	bool is_work = false;
	bool is_new = false;
	bool needs_creating = false; /* the first message will not create it */
	std::string route;			 /* for messages without one of their own */
	OptionalText headers;		 /* as the server has printed them */
	OptionalText delay;
	OptionalText deliver_at;
	OptionalText priority;
	OptionalText ttl;
	OptionalText on_duplicate;
	OptionalText dedup_window;
	std::int64_t max_attempts = 0;
	std::optional<int> node; /* in a cluster */
	OptionalText epoch;
};

/* "log", "work", or nothing if there is no such queue. Needs only the right to send to it. */
OptionalText kind_for_sending(Connection &connection, const std::string &queue);

/* Those of the destination, and the type unless it is empty. */
std::string headers_with_type(const Destination &to, std::string_view type);

Statement create_statement(const Destination &to, Sql schema);

/* Its row has the number of duplicates, which is null if the server does not tell, and the id of a single message. */
Statement send_statement(const Destination &to, std::span<const Outgoing> batch, bool is_json);

} // namespace queen::cli

#endif
