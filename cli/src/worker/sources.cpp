/*
 * sources.cpp: the worker's queues on one server. See sources.h.
 */
#include "worker/sources.h"

#include <fmt/format.h>

namespace queen::cli
{

using namespace std::chrono_literals;

Sources::Sources(const Server &server, const Protocol &protocol)
	: server_(server), options_(server.options), protocol_(protocol), sources_(options_.queues.size())
{
	for (size_t i = 0; i < sources_.size(); i++)
		numbers_[options_.queues[i]] = i;
}

void
Sources::note_all(const Reply &reply)
{
	for (const std::string &queue : reply.ready)
		sources_[number_of(queue)].is_ready = true;
	for (size_t i = 0; i < sources_.size(); i++)
		note_problem(i, reply);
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

std::vector<size_t>
Sources::candidates(Alarm &alarm) const
{
	std::vector<size_t> found;

	for (size_t i = 0; i < sources_.size(); i++)
		if (sources_[i].is_ready && alarm.is_due(sources_[i].resume_at))
			found.push_back(i);
	return found;
}

} // namespace queen::cli
