/*
 * worker.cpp: the worker's main thread. See worker.h.
 *
 * Each server has a loop with a thread of its own. The main thread talks to no server, so that none can hold it up.
 */
#include "worker/worker.h"

#include <poll.h>
#include <sys/resource.h>

#include <fmt/format.h>

#include <map>

#include "base/signals.h"
#include "worker/loop.h"
#include "worker/queues.h"

namespace queen::cli
{

namespace
{

using namespace std::chrono_literals;

/* Ends the process if a stop takes too long, because the first statements or the log's reader hang. */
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

void
check_queues(Connection &connection, const WorkerOptions &options, Log &log)
{
	bool all_are_work = true;

	/* a proxy may have to wait for a node that is away, and any server for ALTER EXTENSION */
	connection.time_limit = 2min;
	connection.cancel_descriptor = -1;
	for (const std::string &queue : options.queues)
	{
		const QueueKind kind = kind_of_queue(connection, queue);

		all_are_work &= kind == QueueKind::work;
		if (kind == QueueKind::unknown)
			log.warn(fmt::format("queue \"{}\" does not exist yet", queue));
		if (kind == QueueKind::log && !options.group && has_only_named_groups(connection, queue))
			throw UsageError(
				fmt::format("queue \"{}\" has consumer groups, but none is called \"default\"", queue),
				"Name one with --group. A new one, also with --group default, gets all retained messages.");
	}
	if (options.group && all_are_work)
		throw UsageError(
			fmt::format("option --group is for log queues, and \"{}\" is a work queue", options.queues[0]));
}

class Worker
{
  public:
	Worker(WorkerOptions options, Log &log);
	~Worker();
	void run(std::unique_ptr<Connection> connection, Health &health);

  private:
	struct Runner
	{
		std::optional<Loop> loop;
		std::thread thread;
		std::atomic<bool> is_done = false;
		bool has_left = false;
	};

	void open(std::unique_ptr<Connection> connection);
	void tend_loops();
	void serve(Runner &runner);

	WorkerOptions options_;
	Log &log_;
	const WorkerIdentity identity_;
	Slots slots_;
	Links links_;
	std::optional<Cluster> cluster_;
	std::map<int, Runner> runners_; /* by node */
	std::atomic<bool> is_ending_ = false;
};

Worker::Worker(WorkerOptions options, Log &log) : options_(std::move(options)), log_(log), slots_(options_, log)
{
	options_.connection.statement_limit = statement_limit;
}

Worker::~Worker()
{
	is_ending_ = true;
	links_.close();
	if (cluster_)
		cluster_->close();
	for (auto &[node, runner] : runners_)
		if (runner.thread.joinable())
		{
			runner.loop->hurry(Clock::now());
			runner.thread.join();
		}
	slots_.kill_work();
	log_.flush();
}

void
Worker::open(std::unique_ptr<Connection> connection)
{
	const Server server = {options_, log_, links_};

	/* after a failover, the first host of a list may be back as a standby */
	options_.connection.must_be_writable = connection->takes_any_host();
	if (options_.connection.must_be_writable)
		connection = std::make_unique<Connection>(options_.connection);
	if (!connection->is_proxy())
		server.prepare(*connection);
	check_queues(*connection, options_, log_);
	if (connection->is_proxy())
		cluster_.emplace(std::move(connection), options_.connection, [this] { slots_.bell.ring(); });
	else
		runners_[0].loop.emplace(server, identity_, slots_, links_.adopt(0, std::move(connection)));
}

void
Worker::serve(Runner &runner)
{
	Loop &loop = *runner.loop;

	try
	{
		while (!is_ending_ && !loop.is_done())
			loop.round();
		runner.is_done = true;
		slots_.bell.ring();
	}
	catch (const std::exception &error)
	{
		slots_.fail(Error(error.what()));
	}
}

void
Worker::tend_loops()
{
	const auto map = cluster_ ? cluster_->map() : nullptr;

	for (auto &[node, runner] : runners_)
		if (runner.is_done && !std::exchange(runner.has_left, true))
		{
			runner.thread.join();
			slots_.leave(*runner.loop);
		}
	/* at a stop, the loops stay until their links are broken, since a waker may hang */
	if (map && !slots_.is_stopping())
	{
		std::erase_if(runners_, [](const auto &entry) { return entry.second.has_left; });
		for (const auto &[number, node] : map->nodes)
			if (!runners_.contains(number))
				runners_[number].loop.emplace(Server{options_, log_, links_, &*cluster_, number}, identity_, slots_,
											  nullptr);
	}
	/* all have joined before one starts, which would otherwise take its own failure for that of all */
	for (auto &[node, runner] : runners_)
		if (!runner.thread.joinable() && !runner.has_left)
			runner.thread = std::thread(&Worker::serve, this, std::ref(runner));
}

void
Worker::run(std::unique_ptr<Connection> connection, Health &health)
{
	open(std::move(connection));
	for (;;)
	{
		const bool was_quiet = quiet_requested();
		const Clock::time_point tend_at = slots_.tend();
		const bool was_empty = slots_.is_empty();

		/* the loops may have counted by a map that has another node */
		tend_loops();
		if (was_empty && slots_.is_empty())
			slots_.stop();
		health.note_turn(slots_.why_not_ready(), slots_.needs_restart());
		if (slots_.has_ended())
			return;

		pollfd ready[] = {{slots_.bell.get(), POLLIN, 0},
						  {log_.bell.get(), POLLIN, 0},
						  {slots_.is_stopping() ? -1 : stop_descriptor(), POLLIN, 0},
						  {was_quiet ? -1 : quiet_descriptor(), POLLIN, 0}};

		poll(ready, std::size(ready), milliseconds_until(std::min(tend_at, Clock::now() + Health::interval)));
	}
}

} // namespace

void
run_worker(std::unique_ptr<Connection> connection, const WorkerOptions &options, Log &log, Health &health)
{
	const Backstop backstop(options.stop_timeout + stop_allowance + 5s);
	rlimit files = {};

	/* each message in progress needs several descriptors */
	getrlimit(RLIMIT_NOFILE, &files);
	files.rlim_cur = files.rlim_max;
	setrlimit(RLIMIT_NOFILE, &files);
	try
	{
		Worker(options, log).run(std::move(connection), health);
		if (const std::optional<Error> error = log.error())
			throw Error(*error);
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
