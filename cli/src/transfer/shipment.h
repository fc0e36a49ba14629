/*
 * shipment.h: one transaction of "queen send" on one server. It finds the line of a message that the server refuses.
 */
#ifndef QUEEN_CLI_TRANSFER_SHIPMENT_H
#define QUEEN_CLI_TRANSFER_SHIPMENT_H

#include "cluster/bucket_map.h"
#include "input/stream.h"
#include "transfer/destination.h"

namespace queen::cli
{

struct SendCounts
{
	void add(const SendCounts &more);

	std::int64_t accepted = 0; /* duplicates too */
	std::optional<std::int64_t> duplicates = 0;
	OptionalText message_id; /* of the last batch, if that was one message */
};

/* If it is set, a message that the server refuses is passed over. Otherwise its error is thrown. */
using OnRefused = std::function<void(const Error &)>;

/* A node has done nothing, and the messages can be sent again. Its transaction goes on. */
bool is_misrouted(const Error &error);

class Shipment
{
  public:
	/* in gives errors their place. */
	Shipment(std::shared_ptr<Connection> connection, const Stream &in, OnRefused on_refused, bool is_json);

	/* The server works on the batch until settle is called. */
	void send(const Destination &to, std::vector<Outgoing> batch);
	void settle();

	/* After an error of those two: the messages that were neither accepted nor passed over. */
	std::vector<Outgoing> take_rest();

	/* Throws if the node has been lost or replaced since its last batch. */
	void check_node(const BucketMap &map);
	void commit();

	SendCounts counts;

  private:
	using Batch = std::span<const Outgoing>;

	bool has_savepoints() const;
	void begin();
	void receive();
	void count(const Result &result, size_t messages);
	std::optional<Error> attempt(Batch batch);
	void check_options();
	void isolate(Batch batch, const Error &error);

	const std::shared_ptr<Connection> connection_;
	const Stream &in_;
	const OnRefused on_refused_;
	const bool is_json_;
	Destination to_;
	std::optional<Transaction> transaction_;
	bool has_good_options_ = false;
	std::vector<Outgoing> under_way_;
	size_t done_ = 0; /* of those */
};

} // namespace queen::cli

#endif
