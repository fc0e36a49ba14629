/*
 * shipment.cpp: one transaction of "queen send" on one server. See shipment.h.
 */
#include "transfer/shipment.h"

#include <fmt/format.h>

#include <utility>

namespace queen::cli
{

namespace
{

/* Bad data, a constraint, a limit, or a name that is too long. */
bool
may_concern_one_message(const Error &error)
{
	return error.sqlstate.starts_with("22") || error.sqlstate.starts_with("23") || error.sqlstate.starts_with("54") ||
		   error.sqlstate == "42622";
}

/* The server names the message's place in the batch, such as "keys[3]", which means nothing to the user. */
Error
reworded(const std::string &place, const Error &error)
{
	std::string_view what = error.what();
	const size_t name = what.find_first_not_of("abcdefghijklmnopqrstuvwxyz_");

	if (name != std::string_view::npos && what[name] == '[')
		what.remove_prefix(what.find(' ') + 1);

	Error result(place + std::string(what), error.hint);

	result.detail = error.detail;
	result.sqlstate = error.sqlstate;
	return result;
}

} // namespace

void
SendCounts::add(const SendCounts &more)
{
	accepted += more.accepted;
	duplicates = duplicates && more.duplicates ? std::optional(*duplicates + *more.duplicates) : std::nullopt;
	if (more.accepted > 0)
		message_id = more.message_id;
}

bool
is_misrouted(const Error &error)
{
	return error.sqlstate == wrong_node || error.sqlstate == unknown_on_node;
}

Shipment::Shipment(std::shared_ptr<Connection> connection, const Stream &in, OnRefused on_refused, bool is_json)
	: connection_(std::move(connection)), in_(in), on_refused_(std::move(on_refused)), is_json_(is_json)
{
}

/* Only where an error is not the end, because thousands of subtransactions in one transaction slow down other sessions. */
bool
Shipment::has_savepoints() const
{
	return on_refused_ || to_.node;
}

void
Shipment::begin()
{
	transaction_.emplace(*connection_);
	if (to_.needs_creating)
		connection_->run(create_statement(to_, "queen"));
}

void
Shipment::send(const Destination &to, std::vector<Outgoing> batch)
{
	const Statement statement = send_statement(to, batch, is_json_);

	settle();
	to_ = to;
	under_way_ = std::move(batch);
	done_ = 0;
	if (!transaction_)
		begin();
	if (has_savepoints())
		connection_->run("SAVEPOINT batch");
	connection_->send(statement);
}

std::vector<Outgoing>
Shipment::take_rest()
{
	under_way_.erase(under_way_.begin(), under_way_.begin() + std::min(done_, under_way_.size()));
	return std::exchange(under_way_, {});
}

void
Shipment::count(const Result &result, size_t messages)
{
	counts.add({static_cast<std::int64_t>(messages),
				result.value().is_null() ? std::nullopt : std::optional(result.value().integer()),
				messages == 1 ? result[0][1].optional() : std::nullopt});
	done_ += messages;
}

std::optional<Error>
Shipment::attempt(Batch batch)
{
	std::optional<Error> refusal;

	connection_->run("SAVEPOINT part");
	try
	{
		count(connection_->run(send_statement(to_, batch, is_json_)), batch.size());
	}
	catch (const Error &error)
	{
		if (!may_concern_one_message(error) && !is_misrouted(error))
			throw;
		refusal = error;
		connection_->run("ROLLBACK TO part");
	}
	connection_->run("RELEASE part");
	if (refusal && is_misrouted(*refusal))
		throw Error(*refusal);
	return refusal;
}

/* If even an empty message is refused, no line is to blame but an option. */
void
Shipment::check_options()
{
	if (has_good_options_)
		return;

	const Outgoing empty = {trial_line, "{}", to_.route, "", to_.headers.value_or("")};
	const SendCounts before = counts;

	connection_->run("SAVEPOINT options");
	if (const auto error = attempt({&empty, 1}); error && !error->sqlstate.starts_with("23"))
	{
		Error usage = reworded("", *error);

		usage.status = ExitStatus::usage;
		throw Error(std::move(usage));
	}
	counts = before;
	done_ = 0;
	has_good_options_ = true;
	connection_->run("ROLLBACK TO options");
	connection_->run("RELEASE options");
}

/* Sends the halves of a batch that has failed, in their order, down to the messages that are to blame. */
void
Shipment::isolate(Batch batch, const Error &error)
{
	if (batch.size() == 1)
	{
		const Error placed = reworded(in_.error_at(batch[0].line, "").what(), error);

		if (!on_refused_)
			throw Error(placed);
		done_++;
		return on_refused_(placed);
	}
	for (const Batch half : {batch.first(batch.size() / 2), batch.subspan(batch.size() / 2)})
		if (const auto refusal = attempt(half))
			isolate(half, *refusal);
}

void
Shipment::receive()
{
	const Batch batch = under_way_;

	try
	{
		count(connection_->receive(), batch.size());
	}
	catch (const Error &error)
	{
		if (to_.node && is_misrouted(error))
			connection_->run("ROLLBACK TO batch");
		if (!may_concern_one_message(error))
			throw;
		if (has_savepoints())
			connection_->run("ROLLBACK TO batch");
		else
			begin();
		check_options();
		/* a key that an earlier batch has taken is free again after the rollback, but the error names it */
		if (!has_savepoints() && error.sqlstate == "23505" && !attempt(batch))
			for (const Outgoing &one : batch)
				if ((error.what() + error.detail).find('"' + one.dedup_key + '"') != std::string::npos)
					isolate({&one, 1}, error);
		isolate(batch, error);
		if (!on_refused_)
			throw reworded(fmt::format("{}, lines {} to {}: ", in_.bytes.name, batch.front().line, batch.back().line),
						   error);
	}
}

void
Shipment::settle()
{
	if (under_way_.empty())
		return;
	try
	{
		receive();
	}
	catch (const Error &error)
	{
		if (to_.node && is_misrouted(error))
			connection_->run("RELEASE batch");
		throw;
	}
	under_way_.clear();
	if (has_savepoints())
		connection_->run("RELEASE batch");
}

void
Shipment::check_node(const BucketMap &map)
{
	try
	{
		check_server(*connection_, to_.queue, to_.node.value(), map.last_epoch(to_.node.value()));
	}
	catch (const Error &error)
	{
		throw on_node(to_.node, error);
	}
}

void
Shipment::commit()
{
	transaction_->commit();
}

} // namespace queen::cli
