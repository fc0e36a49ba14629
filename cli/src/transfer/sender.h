/*
 * sender.h: sends messages in batches, to one server or to the nodes of a cluster.
 *
 * The servers work on one batch while the caller reads the next. No node commits before all have accepted their messages.
 */
#ifndef QUEEN_CLI_TRANSFER_SENDER_H
#define QUEEN_CLI_TRANSFER_SENDER_H

#include "transfer/router.h"
#include "transfer/shipment.h"

namespace queen::cli
{

/* With a router, the connection is to any node. */
struct Servers
{
	std::unique_ptr<Router> router;
	std::shared_ptr<Connection> connection;
};

class Sender
{
  public:
	/* in gives errors their place. */
	Sender(const Servers &servers, Destination to, const Stream &in);

	/* All messages are JSON, or none. */
	void add(Outgoing message, bool is_json);
	void commit();

	/* For a new queue that no message has created. */
	void create_queue();

	OnRefused on_refused;

	SendCounts committed;		/* by the commits that have succeeded on all their servers */
	bool is_committing = false; /* still true after a commit has failed */
	std::string split_outcome;	/* what each node has done, if a commit may have succeeded on only some */

  private:
	void send_next();
	void dispatch(std::vector<Outgoing> batch);
	void set_back(std::optional<int> node, const Error &error, std::vector<Outgoing> rest);
	void receive();
	void settle();
	void commit_nodes();

	const std::shared_ptr<Connection> connection_;
	Router *const router_;
	const Destination to_;
	const Stream &in_;
	bool is_json_ = true;
	std::vector<Outgoing> next_;
	size_t next_size_ = 0;
	std::map<std::optional<int>, Shipment> shipments_; /* by node */

	/* About the batch that is under way in a cluster. */
	std::vector<Outgoing> unsent_;
	std::optional<Error> setback_;
	std::map<std::optional<int>, int> losses_;
	int refusals_ = 0;
};

} // namespace queen::cli

#endif
