/*
 * sources.cpp: the worker's queues on one server. See sources.h.
 */
#include "worker/sources.h"

#include <fmt/format.h>

#include "worker/queues.h"

namespace queen::cli
{

using namespace std::chrono_literals;

Sources::Sources(const Server &server, const Protocol &protocol)
	: server_(server), options_(server.options), protocol_(protocol), sources_(options_.queues.size())
{
	for (size_t i = 0; i < sources_.size(); i++)
		numbers_[options_.queues[i]] = i;
}

/*
 * The server lets the queues take turns, so one with slow messages would come to fill all slots. So the free slots raise
 * the queues with a backlog to the same number of messages in progress.
 */
std::map<std::string, size_t>
Sources::shares(size_t slots, const std::vector<Report> &reports)
{
	std::vector<size_t> running(sources_.size());
	std::vector<size_t> rivals;
	std::map<std::string, size_t> found;
	size_t level = 0;

	for (const auto &[lease, kind] : reports)
		if (kind != Report::verdict)
			running[lease->source]++;
		else if (!lease->delivery.is_job())
			sources_[lease->source].has_backlog = true; /* the partition's next message may be waiting */
	for (size_t i = 0; i < sources_.size(); i++)
		if (sources_[i].has_backlog)
			rivals.push_back(i);
	if (rivals.size() < 2)
		return found;
	for (size_t given = 0; given < slots; level++)
		given += std::ranges::count_if(rivals, [&](size_t i) { return running[i] <= level; });
	for (const size_t i : rivals)
		if (const size_t share = level - std::min(level, running[i]); share < slots)
			found[options_.queues[i]] = share;
	return found;
}

void
Sources::absorb(const Call &call, const Reply &reply)
{
	std::vector<size_t> taken(sources_.size());

	for (const Delivery &delivery : reply.deliveries)
		taken[number_of(delivery.queue)]++;
	for (size_t i = 0; i < sources_.size(); i++)
	{
		const auto share = call.shares.find(options_.queues[i]);

		if (reply.deliveries.size() < call.slots)
			sources_[i].has_backlog = share != call.shares.end() && taken[i] == share->second;
		else
			sources_[i].has_backlog |= taken[i] > 0;
		if (taken[i] > 0)
			sources_[i].warning.clear();
		note_problem(i, reply);
	}
}

void
Sources::note_problem(size_t source, const Reply &reply)
{
	const auto found = reply.problems.find(options_.queues[source]);

	sources_[source].problem = found != reply.problems.end() ? found->second.sqlstate : "";
	if (found == reply.problems.end())
		return;
	/* on a single server, the next declaration creates the group */
	if (found->second.sqlstate != no_such_group)
		warn_of(source, found->second.what());
	else if (server_.node)
		subscribe_everywhere(source);
}

void
Sources::warn_of(size_t source, const std::string &text)
{
	if (std::exchange(sources_[source].warning, text) != text)
		server_.warn(fmt::format("queue \"{}\": {}", options_.queues[source], text));
}

/* A right that is revoked stops only its own queue, as long as there is another. */
void
Sources::check_rights() const
{
	if (std::any_of(sources_.begin(), sources_.end(),
					[](const Source &one) { return one.problem != permission_denied; }))
		return;

	Error denied("permission denied for all queues of the worker");

	denied.sqlstate = permission_denied;
	throw Error(denied);
}

/* It does not wait for the proxy, because heartbeats cannot. */
void
Sources::subscribe_everywhere(size_t index)
{
	Source &source = sources_[index];
	const std::string failure = "could not subscribe through the proxy: ";

	if (Clock::now() < source.subscribe_at ||
		(source.subscription.valid() && source.subscription.wait_for(0s) != std::future_status::ready))
		return;
	try
	{
		if (source.subscription.valid())
			for (const auto &[queue, problem] : reply_of(source.subscription.get()).problems)
				warn_of(index, failure + problem.what());
	}
	catch (const Error &error)
	{
		warn_of(index, failure + error.what());
	}
	source.subscription = server_.cluster->ask_proxy(protocol_.subscription(options_.queues[index]));
	source.subscribe_at = Clock::now() + 1s;
}

bool
Sources::have_messages(Connection &connection) const
{
	/* with another epoch, messages may have moved to a node that the worker does not know yet */
	const OptionalText epoch = server_.epoch();

	for (size_t i = 0; i < sources_.size(); i++)
		try
		{
			const std::string &queue = options_.queues[i];

			/*
			 * A handler may just have created a log, in which the group has no lag until it exists. A queue that the role
			 * may no longer count ends the worker, since it would never be empty.
			 */
			if (sources_[i].problem == no_such_group ||
				has_messages(connection, kind_of_queue(connection, queue), routed_queue(queue, server_.node, epoch),
							 options_.group_name()))
				return true;
		}
		catch (const Error &error)
		{
			if (error.sqlstate != wrong_node)
				throw;
			return true;
		}
	return false;
}

} // namespace queen::cli
