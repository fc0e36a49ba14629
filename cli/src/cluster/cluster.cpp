/*
 * cluster.cpp: a client's view of a cluster. See cluster.h.
 */
#include "cluster/cluster.h"

#include <utility>

#include "output/terminal.h"

namespace queen::cli
{

namespace
{

constexpr int proxy_number = -1;
constexpr std::chrono::seconds map_interval(2);

/* Longer than a proxy waits for a node. */
constexpr std::chrono::minutes proxy_limit(2);

} // namespace

Cluster::Cluster(std::unique_ptr<Connection> proxy, ConnectionOptions options, std::function<void()> on_map)
	: options_(std::move(options)), on_map_(std::move(on_map)), proxy_(links_.adopt(proxy_number, std::move(proxy))),
	  identity_(*proxy_), map_(std::make_shared<BucketMap>(*proxy_)), thread_([this] { serve(); })
{
}

Cluster::~Cluster()
{
	close();
	thread_.join();
}

void
Cluster::close()
{
	const std::lock_guard lock(mutex_);

	is_closed_ = true;
	links_.close();
	changed_.notify_one();
}

std::shared_ptr<const BucketMap>
Cluster::map() const
{
	const std::lock_guard lock(mutex_);

	return map_;
}

std::shared_ptr<Connection>
Cluster::connect(int node)
{
	const auto known = map();

	if (!known->nodes.contains(node))
		throw ConnectionError("it has left the cluster");

	ConnectionOptions options = known->nodes.at(node).options;

	options.statement_limit = options_.statement_limit;

	std::shared_ptr<Connection> connection = links_.connect(node, options);

	identity_.give_to(*connection);
	return connection;
}

void
Cluster::disconnect(int node)
{
	links_.cut(node);
}

std::future<Result>
Cluster::submit(std::function<Result()> request)
{
	const std::lock_guard lock(mutex_);

	changed_.notify_one();
	return requests_.emplace_back(std::move(request)).get_future();
}

std::future<Result>
Cluster::ask_proxy(const Statement &statement)
{
	return submit([this, statement] { return proxy().run(statement); });
}

std::future<Result>
Cluster::refresh()
{
	return submit([this] {
		read_map();
		return Result();
	});
}

void
Cluster::serve()
{
	using std::chrono::steady_clock;

	for (auto read_at = steady_clock::now() + map_interval;;)
	{
		std::unique_lock lock(mutex_);

		changed_.wait_until(lock, read_at, [&] { return is_closed_ || !requests_.empty(); });
		if (is_closed_)
			return;

		auto requests = std::exchange(requests_, {});

		lock.unlock();
		for (auto &request : requests)
			request();
		if (steady_clock::now() < read_at)
			continue;
		read_map();
		read_at = steady_clock::now() + map_interval;
	}
}

Connection &
Cluster::proxy()
{
	if (!proxy_->is_alive())
		proxy_ = links_.connect(proxy_number, options_);
	/* a worker that is stopping still follows a failover */
	proxy_->cancel_descriptor = -1;
	proxy_->time_limit = proxy_limit;
	return *proxy_;
}

void
Cluster::read_map()
{
	try
	{
		const auto fresh = std::make_shared<BucketMap>(proxy());
		const std::lock_guard lock(mutex_);

		for (const auto &[number, node] : map_->nodes)
			if ((node.epoch && !fresh->is_up(number)) || !fresh->nodes.contains(number) ||
				fresh->nodes.at(number).address != node.address)
				links_.cut(number);
		for (auto &[number, node] : fresh->nodes)
			if (!node.epoch)
				node.last_epoch = map_->last_epoch(number);
		map_ = fresh;
		has_warned_ = false;
	}
	catch (const std::exception &error)
	{
		if (!is_closed_ && !std::exchange(has_warned_, true))
			note(std::string("queen: warning: proxy: ") + error.what() + "; going on with the known nodes");
	}
	if (on_map_)
		on_map_();
}

} // namespace queen::cli
