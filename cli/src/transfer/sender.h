/*
 * sender.h: sends messages in batches, and finds the line of one that the server refuses.
 *
 * The server works on one batch while the caller reads the next.
 */
#ifndef QUEEN_CLI_TRANSFER_SENDER_H
#define QUEEN_CLI_TRANSFER_SENDER_H

#include "input/stream.h"
#include "transfer/destination.h"

namespace queen::cli
{

struct SendCounts
{
	std::int64_t accepted = 0; /* duplicates too */
	std::optional<std::int64_t> duplicates = 0;
	OptionalText message_id; /* of the last batch, if that was one message */
};

class Sender
{
  public:
	/* in gives errors their place. */
	Sender(Connection &connection, Destination to, const Stream &in);

	/* All messages are JSON, or none. */
	void add(Outgoing message, bool is_json);
	void commit();

	/* For a new queue that no message has created. */
	void create_queue();

	/* If it is set, a message that the server refuses is passed over. Otherwise its error is thrown. */
	std::function<void(const Error &)> on_refused;

	SendCounts committed;
	bool is_committing = false; /* still true after a commit has failed */

  private:
	using Batch = std::span<const Outgoing>;

	void begin();
	void send_next();
	void settle();
	void count(const Result &result, size_t messages);
	std::optional<Error> attempt(Batch batch);
	void check_options();
	void isolate(Batch batch, const Error &error);

	Connection &connection_;
	const Destination to_;
	const Stream &in_;
	std::optional<Transaction> transaction_;
	bool is_json_ = true;
	bool has_good_options_ = false;
	std::vector<Outgoing> next_;
	size_t next_size_ = 0;
	std::vector<Outgoing> under_way_;
	SendCounts counts_;
};

} // namespace queen::cli

#endif
