/*
 * worker.cpp: the worker's main loop. See worker.h.
 *
 * The lane to a single server runs in the main thread. In a cluster, each node has a lane with a thread of its own, and
 * the main thread talks to no server, so that none can hold it up.
 */
#include "worker/worker.h"

#include <poll.h>
#include <sys/resource.h>

#include <fmt/format.h>

#include <map>

#include "base/signals.h"
#include "output/terminal.h"
#include "worker/lane.h"

namespace queen::cli
{

namespace
{

using namespace std::chrono_literals;

/* Ends the process if a stop takes too long, because the main thread hangs in a statement or a write. */
class Backstop
{
  public:
	explicit Backstop(Milliseconds limit)
		: thread_([this, limit] {
			  pollfd ready[] = {{done_.get(), POLLIN, 0}, {stop_descriptor(), POLLIN, 0}};

			  TEMP_FAILURE_RETRY(poll(ready, 2, -1));

			  const Clock::time_point deadline = Clock::now() + limit;

			  if (TEMP_FAILURE_RETRY(poll(ready, 1, milliseconds_until(deadline))) == 0)
				  _exit(static_cast<int>(ExitStatus::failed));
		  })
	{
	}

	~Backstop()
	{
		done_.ring();
		thread_.join();
	}

  private:
	const Bell done_;
	std::thread thread_;
};

/* Refuses what cannot work, and subscribes to the logs. */
std::vector<QueueKind>
open_queues(Connection &connection, const WorkerOptions &options)
{
	const std::string group = options.group.value_or("default");
	std::vector<QueueKind> kinds;

	prepare_for_work(connection);
	/* this refuses a bad name, a missing right and a standby before anything is taken */
	wait_for_messages(connection, options.queues, group, 0ms);
	for (const std::string &queue : options.queues)
	{
		kinds.push_back(kind_of_queue(connection, queue));
		if (kinds.back() == QueueKind::log)
			connection.run(subscribing(connection.is_proxy(), queue, group));
		else if (kinds.back() == QueueKind::unknown)
			note(fmt::format("queen: warning: queue \"{}\" does not exist yet", queue));
	}
	if (options.group && std::count(kinds.begin(), kinds.end(), QueueKind::work) == std::ssize(kinds))
		throw UsageError(
			fmt::format("option --group is for log queues, and \"{}\" is a work queue", options.queues[0]));
	return kinds;
}

/* Until the time, or until the pool or the lane needs attention. */
void
rest(Clock::time_point time, Pool *pool, const Lane *lane)
{
	pollfd ready[] = {{lane != nullptr ? lane->account.bell.get() : -1, POLLIN, 0},
					  {pool != nullptr ? pool->bell.get() : -1, POLLIN, 0},
					  {pool != nullptr && !pool->is_stopping() ? stop_descriptor() : -1, POLLIN, 0}};

	poll(ready, std::size(ready), milliseconds_until(time));
	if (ready[0].revents != 0)
		lane->account.bell.clear();
}

void
work_on_server(std::unique_ptr<Connection> connection, const WorkerOptions &options,
			   const std::vector<QueueKind> &kinds)
{
	std::optional<Lane> lane; /* outlives the pool, whose handlers use its tasks */
	Pool pool(options, false);

	lane.emplace(options, pool, std::move(connection), kinds);
	for (;;)
	{
		const Clock::time_point tend_at = pool.tend();
		const Clock::time_point step_at = lane->step();

		if (pool.has_ended())
			return;
		rest(std::min(tend_at, step_at), &pool, &*lane);
	}
}

class ClusterWorker
{
  public:
	ClusterWorker(std::unique_ptr<Connection> proxy, const WorkerOptions &options);
	~ClusterWorker();
	void run();

  private:
	struct Runner
	{
		std::optional<Lane> lane;
		std::thread thread;
		std::atomic<bool> has_left = false;
	};

	void follow_map();
	void serve(int node, Runner &runner);

	const WorkerOptions &options_;
	Pool pool_;
	Cluster cluster_;
	std::map<int, Runner> runners_;
	std::shared_ptr<const BucketMap> map_;
	std::atomic<bool> is_ending_ = false;
};

ClusterWorker::ClusterWorker(std::unique_ptr<Connection> proxy, const WorkerOptions &options)
	: options_(options), pool_(options, true),
	  cluster_(std::move(proxy), options.connection, [this] { pool_.bell.ring(); })
{
}

ClusterWorker::~ClusterWorker()
{
	is_ending_ = true;
	cluster_.close();
	for (auto &[node, runner] : runners_)
		if (runner.thread.joinable())
		{
			runner.lane->account.bell.ring();
			runner.thread.join();
		}
	pool_.kill_work();
}

void
ClusterWorker::serve(int node, Runner &runner)
{
	try
	{
		while (!is_ending_ && !runner.has_left)
		{
			rest(runner.lane->step(), nullptr, &*runner.lane);
			runner.has_left = !runner.lane->has_tasks() && !cluster_.map()->nodes.contains(node);
		}
		pool_.bell.ring();
	}
	catch (const std::exception &error)
	{
		pool_.fail(Error(error.what()));
	}
}

void
ClusterWorker::follow_map()
{
	const auto before = std::exchange(map_, cluster_.map());

	for (auto next = runners_.begin(); next != runners_.end();)
	{
		const auto at = next++;
		auto &[node, runner] = *at;

		if (runner.has_left)
		{
			runner.thread.join();
			pool_.leave(runner.lane->account);
			runners_.erase(at);
		}
		else if (map_ != before)
			runner.lane->account.bell.ring();
	}
	/* all join the pool before one starts, which would otherwise take its own failure for that of all */
	for (const auto &[number, node] : map_->nodes)
		if (!runners_.contains(number))
			runners_[number].lane.emplace(options_, pool_, &cluster_, number);
	for (auto &[node, runner] : runners_)
		if (!runner.thread.joinable())
			runner.thread = std::thread(&ClusterWorker::serve, this, node, std::ref(runner));
}

void
ClusterWorker::run()
{
	for (;;)
	{
		const Clock::time_point tend_at = pool_.tend();
		const bool was_empty = pool_.is_empty();

		/* the lanes may have counted by a map that has another node */
		follow_map();
		if (was_empty && pool_.is_empty())
			pool_.stop();
		if (pool_.has_ended())
			return;
		rest(tend_at, &pool_, nullptr);
	}
}

} // namespace

void
run_worker(std::unique_ptr<Connection> connection, const WorkerOptions &options)
{
	const Backstop backstop(options.stop_timeout + stop_allowance + 5s);
	rlimit files = {};

	/* each message in progress needs several descriptors */
	getrlimit(RLIMIT_NOFILE, &files);
	files.rlim_cur = files.rlim_max;
	setrlimit(RLIMIT_NOFILE, &files);
	try
	{
		const std::vector<QueueKind> kinds = open_queues(*connection, options);

		if (connection->is_proxy())
			ClusterWorker(std::move(connection), options).run();
		else
			work_on_server(std::move(connection), options, kinds);
	}
	catch (Error &error)
	{
		if (error.sqlstate == "25000")
			error.hint =
				"Behind a pooler, the worker's role needs ALTER ROLE … SET default_transaction_isolation = 'read committed'.";
		throw;
	}
}

} // namespace queen::cli
