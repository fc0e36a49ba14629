/*
 * sender.cpp: sends messages in batches. See sender.h.
 */
#include "transfer/sender.h"

#include <fmt/format.h>

#include <utility>

#include "base/signals.h"

namespace queen::cli
{

namespace
{

/* Large enough to hide a round trip, and small enough for the server, which needs many times as much to parse it. */
constexpr size_t batch_bytes = 1 << 19;
constexpr size_t batch_messages = 5000;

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

Sender::Sender(Connection &connection, Destination to, const Stream &in)
	: connection_(connection), to_(std::move(to)), in_(in)
{
}

void
Sender::add(Outgoing message, bool is_json)
{
	is_json_ = is_json;
	next_size_ += message.content.size() + message.route.size() + message.dedup_key.size() +
				  (to_.headers ? to_.headers->size() : 0);
	next_.push_back(std::move(message));
	if (next_size_ >= batch_bytes || next_.size() >= batch_messages)
		send_next();
}

void
Sender::begin()
{
	transaction_.emplace(connection_);
	if (to_.needs_creating)
		create_queue();
}

void
Sender::create_queue()
{
	/* a producer may declare a queue, but not call create_queue */
	const bool may_declare = !to_.needs_creating && !connection_.is_before_1_2();

	connection_.run(Statement(may_declare ? Sql("SELECT queen.declare_queue(") : Sql("SELECT queen.create_queue("))
						.value(to_.queue)
						.sql(to_.is_work ? Sql(", 'work')") : Sql(", 'log')")));
}

void
Sender::send_next()
{
	const Statement statement = send_statement(connection_, to_, next_, is_json_);

	settle();
	if (!transaction_)
		begin();
	/* only then, because thousands of subtransactions in one transaction slow down other sessions */
	if (on_refused)
		connection_.run("SAVEPOINT batch");
	connection_.send(statement);
	under_way_ = std::exchange(next_, {});
	next_size_ = 0;
}

void
Sender::count(const Result &result, size_t messages)
{
	counts_.accepted += static_cast<std::int64_t>(messages);
	if (result.value().is_null())
		counts_.duplicates.reset();
	else if (counts_.duplicates)
		*counts_.duplicates += result.value().integer();
	counts_.message_id = messages == 1 ? result[0][1].optional() : std::nullopt;
}

std::optional<Error>
Sender::attempt(Batch batch)
{
	std::optional<Error> refusal;

	connection_.run("SAVEPOINT part");
	try
	{
		count(connection_.run(send_statement(connection_, to_, batch, is_json_)), batch.size());
	}
	catch (const Error &error)
	{
		if (!may_concern_one_message(error))
			throw;
		refusal = error;
		connection_.run("ROLLBACK TO part");
	}
	connection_.run("RELEASE part");
	return refusal;
}

/* If even an empty message is refused, no line is to blame but an option. */
void
Sender::check_options()
{
	if (std::exchange(has_good_options_, true))
		return;

	const Outgoing empty = {trial_line, "{}", to_.route, ""};
	const SendCounts before = counts_;

	connection_.run("SAVEPOINT options");
	if (const auto error = attempt({&empty, 1}); error && !error->sqlstate.starts_with("23"))
	{
		Error usage = reworded("", *error);

		usage.status = ExitStatus::usage;
		throw Error(std::move(usage));
	}
	connection_.run("ROLLBACK TO options");
	connection_.run("RELEASE options");
	counts_ = before;
}

/* Sends the halves of a batch that has failed, in their order, down to the messages that are to blame. */
void
Sender::isolate(Batch batch, const Error &error)
{
	if (batch.size() == 1)
	{
		const Error placed = reworded(in_.error_at(batch[0].line, "").what(), error);

		if (!on_refused)
			throw Error(placed);
		return on_refused(placed);
	}
	for (const Batch half : {batch.first(batch.size() / 2), batch.subspan(batch.size() / 2)})
		if (const auto refusal = attempt(half))
			isolate(half, *refusal);
}

void
Sender::settle()
{
	const std::vector<Outgoing> batch = std::exchange(under_way_, {});

	if (batch.empty())
		return;
	try
	{
		count(connection_.receive(), batch.size());
	}
	catch (const Error &error)
	{
		if (!may_concern_one_message(error))
			throw;
		if (on_refused)
			connection_.run("ROLLBACK TO batch");
		else
			begin();
		check_options();
		/* a key that an earlier batch has taken is free again after the rollback, but the error names it */
		if (!on_refused && error.sqlstate == "23505" && !attempt(batch))
			for (const Outgoing &one : batch)
				if ((error.what() + error.detail).find('"' + one.dedup_key + '"') != std::string::npos)
					isolate({&one, 1}, error);
		isolate(batch, error);
		if (!on_refused)
			throw reworded(fmt::format("{}, lines {} to {}: ", in_.bytes.name, batch.front().line, batch.back().line),
						   error);
	}
	if (on_refused)
		connection_.run("RELEASE batch");
}

void
Sender::commit()
{
	if (!next_.empty())
		send_next();
	settle();
	if (!transaction_)
		return;
	check_for_stop();
	is_committing = true;
	transaction_->commit();
	is_committing = false;
	transaction_.reset();
	committed = counts_;
}

} // namespace queen::cli
