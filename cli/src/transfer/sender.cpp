/*
 * sender.cpp: sends messages in batches. See sender.h.
 *
 * A partition stays in order through a rebalance: no bucket leaves a node while a transaction that has added messages
 * there is open, and what a node has refused is sent again before the next batch.
 */
#include "transfer/sender.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <utility>

#include "base/signals.h"

namespace queen::cli
{

namespace
{

/* Large enough to hide a round trip, and small enough for the server, which needs many times as much to parse it. */
constexpr size_t batch_bytes = 1 << 19;
constexpr size_t batch_messages = 5000;

/* As long as a proxy waits for a hand-over. */
constexpr std::chrono::seconds move_patience(30);

} // namespace

Sender::Sender(const Servers &servers, Destination to, const Stream &in)
	: connection_(servers.connection), router_(servers.router.get()), to_(std::move(to)), in_(in)
{
}

void
Sender::add(Outgoing message, bool is_json)
{
	is_json_ = is_json;
	next_size_ += message.content.size() + message.route.size() + message.dedup_key.size() + message.headers.size();
	next_.push_back(std::move(message));
	if (next_size_ >= batch_bytes || next_.size() >= batch_messages)
		send_next();
}

void
Sender::create_queue()
{
	if (router_ != nullptr)
		router_->ask_proxy(create_statement(to_, "queen_cluster"));
	else
		connection_->run(create_statement(to_, "queen"));
}

void
Sender::send_next()
{
	next_size_ = 0;
	if (router_ == nullptr)
		return shipments_.try_emplace(std::nullopt, connection_, in_, on_refused, is_json_)
			.first->second.send(to_, std::exchange(next_, {}));
	settle();
	dispatch(std::exchange(next_, {}));
}

void
Sender::dispatch(std::vector<Outgoing> batch)
{
	std::map<int, std::vector<Outgoing>> parts;

	try
	{
		parts = router_->split(to_, batch, shipments_.empty() ? std::nullopt : shipments_.begin()->first);
	}
	catch (const Error &error)
	{
		set_back(std::nullopt, error, std::move(batch));
	}
	for (auto &[node, part] : parts)
		try
		{
			shipments_.try_emplace(node, router_->connection_to(node), in_, on_refused, is_json_);
			shipments_.at(node).send(router_->aim(to_, node), std::exchange(part, {}));
		}
		catch (const Error &error)
		{
			set_back(node, error, part.empty() ? shipments_.at(node).take_rest() : std::move(part));
		}
}

/* Keeps messages for another try, or throws. After a lost connection they are not in doubt, as no COMMIT was sent. */
void
Sender::set_back(std::optional<int> node, const Error &error, std::vector<Outgoing> rest)
{
	const bool is_lost = error.status == ExitStatus::no_connection;
	const bool has_earlier = shipments_.contains(node) && shipments_.at(node).counts.accepted > 0;

	if (router_ == nullptr || !(is_lost || is_misrouted(error)))
		throw Error(error);
	setback_ = on_node(node, error);
	/* the first time, the connection or the map may just have been old */
	if (is_lost && (has_earlier || ++losses_[node] > 1))
		throw Error(*setback_);
	if (!has_earlier)
		shipments_.erase(node);
	/* after a failover, the same address may lead to another server, so even a refusal can take a new connection */
	if (node && !has_earlier && (is_lost || (error.sqlstate == wrong_node && ++refusals_ % 8 == 0)))
		router_->give_up(*node);
	std::move(rest.begin(), rest.end(), std::back_inserter(unsent_));
}

void
Sender::receive()
{
	for (auto next = shipments_.begin(); next != shipments_.end();)
	{
		auto &[node, shipment] = *next++;

		try
		{
			shipment.settle();
		}
		catch (const Error &error)
		{
			set_back(node, error, shipment.take_rest());
		}
	}
}

void
Sender::settle()
{
	receive();

	const Moment deadline = Moment::clock::now() + move_patience;

	for (int round = 0; !unsent_.empty(); round++)
	{
		if (Moment::clock::now() > deadline)
			throw Error(*setback_);
		if (!sleep_unless_stopped(std::chrono::milliseconds(std::min(20 * round, 250))))
			throw Interrupted();
		if (setback_->sqlstate == unknown_on_node)
			create_queue();
		else
			router_->refresh();
		dispatch(std::exchange(unsent_, {}));
		receive();
	}
	losses_.clear();
	refusals_ = 0;
}

/* Once one node may have committed, the others do too, so that only those that fail lack their messages. */
void
Sender::commit_nodes()
{
	std::vector<std::string> outcomes;
	std::optional<Error> failure;

	for (auto &[node, shipment] : shipments_)
	{
		const char *outcome = "has committed";

		try
		{
			shipment.commit();
		}
		catch (const Error &error)
		{
			const bool is_in_doubt = error.status == ExitStatus::no_connection;

			if (shipments_.size() == 1 || (outcomes.empty() && !is_in_doubt))
				throw on_node(node, error);
			failure = failure.value_or(on_node(node, error));
			outcome = is_in_doubt ? "has committed either all or none of" : "has not committed";
		}
		if (node)
			outcomes.push_back(fmt::format("node {} {} its {}", *node, outcome, shipment.counts.accepted));
	}
	if (!failure)
		return;
	split_outcome = fmt::format("{}", fmt::join(outcomes, ", "));
	throw Error(*failure);
}

void
Sender::commit()
{
	if (!next_.empty())
		send_next();
	settle();
	if (shipments_.empty())
		return;
	if (router_ != nullptr)
		for (auto &[node, shipment] : shipments_)
			shipment.check_node(*router_->newest_map());
	check_for_stop();
	is_committing = true;
	commit_nodes();
	is_committing = false;
	for (const auto &[node, shipment] : shipments_)
		committed.add(shipment.counts);
	shipments_.clear();
}

} // namespace queen::cli
