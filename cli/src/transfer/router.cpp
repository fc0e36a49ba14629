/*
 * router.cpp: finds the nodes for the messages of "queen send". See router.h.
 */
#include "transfer/router.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <set>

#include "base/signals.h"

namespace queen::cli
{

namespace
{

using std::chrono::steady_clock;

constexpr std::chrono::seconds map_patience(5);
constexpr std::chrono::seconds proxy_patience(90);
constexpr std::chrono::minutes avoidance(1);
constexpr size_t most_converted_names = 100000;

bool
converts_text(const Connection &connection)
{
	const char *name = PQparameterStatus(connection.get(), "server_encoding");
	const std::string_view encoding = name != nullptr ? name : "";

	return encoding != "UTF8" && encoding != "SQL_ASCII";
}

bool
arrives_within(const std::future<Result> &answer, std::chrono::seconds time)
{
	for (const auto deadline = steady_clock::now() + time; steady_clock::now() < deadline; check_for_stop())
		if (answer.wait_for(std::chrono::milliseconds(100)) == std::future_status::ready)
			return true;
	return false;
}

/* The name that decides the bucket. */
const std::string &
placing_name(const Destination &to, const std::string &route)
{
	return to.is_work || route.empty() || route == "Default" ? to.queue : route;
}

/* Limits of keys, dedup keys and timers are kept with the queue's bucket. The jobs of a run are all alike in this. */
bool
fits_any_node(const Destination &to, const Outgoing &job)
{
	return job.route.empty() && job.dedup_key.empty() && !to.delay && !to.deliver_at &&
		   to.headers.value_or("").find("\"queen_key\":") == std::string::npos;
}

} // namespace

Router::Router(std::unique_ptr<Connection> proxy, const ConnectionOptions &options)
	: converts_(converts_text(*proxy)), cluster_(std::move(proxy), options), map_(cluster_.map())
{
}

std::pair<std::shared_ptr<Connection>, OptionalText>
Router::find_queue(const std::string &queue)
{
	std::shared_ptr<Connection> without_it;
	Error failure = no_node("queue \"" + queue + "\"");

	for (const auto &[number, node] : map_->nodes)
		try
		{
			if (!cluster_.map()->is_up(number))
				continue;
			if (const OptionalText kind = kind_for_sending(*connection_to(number), queue))
				return {connection_to(number), kind};
			without_it = connection_to(number);
		}
		catch (const Error &error)
		{
			if (error.status != ExitStatus::no_connection && error.sqlstate != wrong_node)
				throw;
			check_for_stop();
			give_up(number);
			failure = on_node(number, error);
		}
	if (!without_it)
		throw Error(failure);
	return {without_it, std::nullopt};
}

std::shared_ptr<Connection>
Router::connection_to(int node)
{
	std::shared_ptr<Connection> &connection = connections_[node];

	try
	{
		if (!connection)
			connection = cluster_.connect(node);
	}
	catch (const Error &error)
	{
		/* the callers name a node that is lost */
		throw error.status == ExitStatus::no_connection ? error : on_node(node, error);
	}
	return connection;
}

void
Router::give_up(int node)
{
	connections_.erase(node);
	avoided_until_[node] = steady_clock::now() + avoidance;
}

void
Router::refresh()
{
	arrives_within(cluster_.refresh(), map_patience);
}

std::shared_ptr<const BucketMap>
Router::newest_map() const
{
	return cluster_.map();
}

Result
Router::ask_proxy(const Statement &statement)
{
	std::future<Result> answer = cluster_.ask_proxy(statement);

	if (!arrives_within(answer, proxy_patience))
		throw ConnectionError("the proxy does not answer");
	return answer.get();
}

void
Router::convert_names(const Destination &to, const std::vector<Outgoing> &messages)
{
	std::set<std::string> names;
	const auto add = [&](const std::string &name) {
		if (std::any_of(name.begin(), name.end(), [](char byte) { return (byte & 0x80) != 0; }) &&
			name.find('\0') == std::string::npos && !buckets_.contains(name))
			names.insert(name);
	};

	if (buckets_.size() > most_converted_names)
		buckets_.clear();
	add(placing_name(to, to.route));
	for (const Outgoing &one : messages)
		add(placing_name(to, one.route));
	if (!names.empty())
		convert(std::vector(names.begin(), names.end()));
}

/* The server does it, because iconv's tables differ from its own. */
void
Router::convert(std::span<const std::string> names)
{
	try
	{
		const Result converted = ask_proxy(Statement("SELECT convert_to(unnest(")
											   .array(std::vector(names.begin(), names.end()))
											   .sql("::text[]), getdatabaseencoding())"));

		for (int i = 0; i < converted.size(); i++)
			buckets_[names[i]] = bucket_of(converted[i][0].bytes());
	}
	catch (const Error &error)
	{
		if (!error.sqlstate.starts_with("22"))
			throw;
		/* whichever node gets this name refuses it, and then the error has its line */
		if (names.size() == 1)
			return;
		convert(names.first(names.size() / 2));
		convert(names.subspan(names.size() / 2));
	}
}

std::optional<int>
Router::owner_of(const Destination &to, const std::string &partition) const
{
	const std::string &name = placing_name(to, partition);

	return map_->owners[converts_ && buckets_.contains(name) ? buckets_.at(name) : bucket_of(name)];
}

/* One without buckets may be leaving. */
std::optional<int>
Router::any_node()
{
	const auto now = steady_clock::now();
	const auto usable_at = [&](int node) { return std::max(now, avoided_until_[node]); };
	std::set<std::optional<int>> owners(map_->owners.begin(), map_->owners.end());
	std::vector<int> nodes;

	for (const std::optional<int> owner : owners)
		if (owner)
			nodes.push_back(*owner);
	if (nodes.empty())
		return std::nullopt;
	std::shuffle(nodes.begin(), nodes.end(), random_);
	return *std::min_element(nodes.begin(), nodes.end(), [&](int a, int b) { return usable_at(a) < usable_at(b); });
}

Error
Router::no_node(const std::string &what) const
{
	std::vector<int> away;

	for (const auto &[number, node] : map_->nodes)
		if (!node.epoch)
			away.push_back(number);
	if (!away.empty())
		return Error(
			fmt::format("{} needs a node that is away (node {})", what, fmt::join(away, " or ")),
			"\"queen status\" shows the nodes. One also counts as away if the proxy cannot log in to it as this role.",
			ExitStatus::no_connection);

	/* it may be a hand-over */
	Error error(what + " belongs to no node of this proxy", "\"queen status\" shows the cluster's problems.");

	error.sqlstate = wrong_node;
	return error;
}

std::map<int, std::vector<Outgoing>>
Router::split(const Destination &to, std::vector<Outgoing> &messages, std::optional<int> node_of_jobs)
{
	std::map<int, std::vector<Outgoing>> parts;
	std::vector<int> nodes;

	if (converts_)
		convert_names(to, messages);
	map_ = cluster_.map();
	if (to.is_work && !node_of_jobs)
		node_of_jobs = fits_any_node(to, messages.front()) ? any_node() : owner_of(to, "");
	if (to.is_work && !(node_of_jobs && map_->is_up(*node_of_jobs)))
		throw no_node("queue \"" + to.queue + "\"");
	for (const Outgoing &one : messages)
	{
		const std::optional<int> node = to.is_work ? node_of_jobs : owner_of(to, one.route);

		if (!node)
			throw no_node(fmt::format("partition \"{}\"", one.route.empty() ? "Default" : one.route));
		nodes.push_back(*node);
	}
	for (size_t i = 0; i < nodes.size(); i++)
		parts[nodes[i]].push_back(std::move(messages[i]));
	messages.clear();
	return parts;
}

Destination
Router::aim(Destination to, int node) const
{
	to.node = node;
	to.epoch = map_->nodes.at(node).epoch;
	to.needs_creating = false;
	/* the message that tries the options out needs a partition of this node */
	for (int i = 0; !to.is_work && owner_of(to, to.route) != node; i++)
		to.route = std::to_string(i);
	return to;
}

} // namespace queen::cli
