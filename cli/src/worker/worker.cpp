/*
 * worker.cpp: the worker's main loop. See worker.h.
 *
 * This thread alone takes messages and records verdicts, in batches, on one connection. It takes no more than can start
 * at once, so nothing waits here that another worker could do. A partition stays in order because its lease covers one
 * message, and because work is killed before a lease that could not be extended runs out (Task::held_until).
 */
#include "worker/worker.h"

#include <poll.h>
#include <sys/resource.h>

#include <fmt/format.h>

#include <list>
#include <map>

#include "base/signals.h"
#include "output/terminal.h"
#include "worker/calls.h"
#include "worker/crew.h"
#include "worker/program.h"
#include "worker/throttle.h"
#include "worker/waiter.h"

namespace queen::cli
{

namespace
{

using namespace std::chrono_literals;

/* A heartbeat also learns of a cancellation, so even a long lease gets one this often. */
constexpr Milliseconds longest_heartbeat_interval = 5s;

/* While some queues keep the worker busy, it looks this often whether the others have messages. */
constexpr Milliseconds look_interval = 100ms;

constexpr Milliseconds locked_interval = 250ms;
constexpr Milliseconds statement_limit = 2min;
constexpr Milliseconds first_retry = 50ms;
constexpr Milliseconds longest_retry = 5s;
constexpr Milliseconds longest_retry_with_leases = 250ms;

/* After --stop-timeout: for programs to die and verdicts to be recorded. */
constexpr Milliseconds stop_allowance = kill_delay + 1500ms;

void
warn(const std::string &text)
{
	note("queen: warning: " + text);
}

/* Rights, settings or the extension are wrong, and waiting will not fix them. */
bool
is_fatal(const Error &error)
{
	return error.sqlstate == "42501" || error.sqlstate == "42883" || error.sqlstate == "3F000" ||
		   error.sqlstate == "25000" || error.sqlstate == "55000";
}

/* After a failover, a new connection may find the primary. */
bool
needs_new_connection(const Error &error)
{
	return error.status == ExitStatus::no_connection || error.sqlstate == "25006" || error.sqlstate.starts_with("08");
}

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

struct Source
{
	QueueKind kind = QueueKind::unknown;
	bool is_ready = true; /* it may have a message */
	size_t running = 0;
	std::uint64_t last_turn = 0;
	int failures = 0;
	Clock::time_point resume_at;
	Clock::time_point singly_until;
};

class Worker
{
  public:
	Worker(std::unique_ptr<Connection> connection, const WorkerOptions &options);
	void run();

  private:
	void adopt(std::unique_ptr<Connection> connection);
	void identify(size_t source);
	void mark_ready(const std::vector<std::string> &queues);
	void collect();
	void hear_waiter();
	void begin_stop();
	void fail(const Error &error);
	void continue_stop();
	void interrupt(Task &task, const char *reason);
	void use_database();
	void report_trouble(const Error &error);
	void record_verdicts();
	void finish(Task &task, Answer answer);
	void send_heartbeats();
	size_t room() const;
	void take();
	void take_from(size_t source, size_t most);
	void wait_for_more();
	bool is_due(Clock::time_point time);

	const WorkerOptions &options_;
	const std::string group_;
	std::unique_ptr<Connection> connection_;
	std::vector<Source> sources_; /* as options_.queues */
	std::map<std::string, size_t> source_named_;
	std::list<Task> tasks_;
	std::vector<Task *> decided_; /* their verdicts are not recorded yet */
	const Bell bell_;
	Crew crew_;
	Waiter waiter_;
	Throttle throttle_;

	std::int64_t messages_left_;
	std::uint64_t turns_ = 0;
	int failures_ = 0;	  /* of the database, in a row */
	int vain_waits_ = 0;  /* in a row, after which nothing could be taken */
	std::string trouble_; /* as last reported */
	Clock::time_point wake_at_;
	Clock::time_point retry_at_;
	Clock::time_point look_at_;
	Clock::time_point wait_at_;
	Clock::time_point count_at_;
	Clock::time_point stop_at_ = never;
	std::optional<Error> fatal_;
};

Worker::Worker(std::unique_ptr<Connection> connection, const WorkerOptions &options)
	: options_(options), group_(options.group.value_or("default")), sources_(options.queues.size()),
	  crew_(options.concurrency, options.make_handler, bell_),
	  waiter_(options.connection, options.queues, group_, bell_), throttle_(options.slows_after_failures),
	  messages_left_(options.max_messages)
{
	adopt(std::move(connection));
	/* this refuses a bad name, a missing right and a standby before anything is taken */
	wait_for_messages(*connection_, options_.queues, group_, 0ms);
	for (size_t i = 0; i < sources_.size(); i++)
	{
		source_named_[options_.queues[i]] = i;
		identify(i);
		if (sources_[i].kind == QueueKind::unknown)
			warn(fmt::format("queue \"{}\" does not exist yet", options_.queues[i]));
	}
	if (options_.group &&
		std::all_of(sources_.begin(), sources_.end(), [](const Source &one) { return one.kind == QueueKind::work; }))
		throw UsageError(
			fmt::format("option --group is for log queues, and \"{}\" is a work queue", options_.queues[0]));
}

void
Worker::adopt(std::unique_ptr<Connection> connection)
{
	/* a request to stop must not cancel a verdict */
	connection->cancel_descriptor = -1;
	connection->time_limit = statement_limit;
	use_read_committed(*connection);
	connection_ = std::move(connection);
}

void
Worker::identify(size_t source)
{
	const std::string &queue = options_.queues[source];
	const QueueKind kind = kind_of_queue(*connection_, queue);

	if (kind == QueueKind::log)
		connection_->run(Statement("SELECT queen.subscribe(").value(queue).sql(", ").value(group_).sql(")"));
	sources_[source].kind = kind;
}

void
Worker::mark_ready(const std::vector<std::string> &queues)
{
	for (const std::string &queue : queues)
		sources_[source_named_.at(queue)].is_ready = true;
}

/* Has the time come? If not, the loop wakes up for it. */
bool
Worker::is_due(Clock::time_point time)
{
	if (time <= Clock::now())
		return true;
	wake_at_ = std::min(wake_at_, time);
	return false;
}

void
Worker::run()
{
	for (;;)
	{
		wake_at_ = never;
		bell_.clear();
		collect();
		hear_waiter();
		if (stop_requested() || (messages_left_ == 0 && crew_.busy() == 0))
			begin_stop();
		continue_stop();
		if (is_due(retry_at_))
			use_database();
		if (tasks_.empty() && stop_at_ != never)
			break;

		pollfd ready[] = {{bell_.get(), POLLIN, 0}, {stop_at_ == never ? stop_descriptor() : -1, POLLIN, 0}};

		poll(ready, std::size(ready), milliseconds_until(wake_at_));
	}
	if (fatal_)
		throw Error(*fatal_);
}

void
Worker::collect()
{
	for (Task *task : crew_.collect())
	{
		const Verdict &verdict = task->verdict;

		sources_[task->source].running--;
		std::string().swap(task->delivery.body);
		throttle_.judge(*task);
		if (!verdict.is_attempt())
			messages_left_++;
		if (!verdict.is_attempt() && verdict.delay && !task->delivery.is_job())
			task->give_back_at = Clock::now() + *verdict.delay;
		if (verdict.kind == Verdict::broken)
			fail(Error(verdict.error));
		task->is_decided = true;
		decided_.push_back(task);
	}
}

void
Worker::hear_waiter()
{
	const std::optional<Waiter::News> news = waiter_.take_news();

	if (!news || stop_at_ != never)
		return;
	mark_ready(news->ready);
	look_at_ = std::max(look_at_, Clock::now() + look_interval);
	/* neither a server that is down nor a message that cannot be taken may make the worker spin */
	vain_waits_ = news->ready.empty() && !news->error ? 0 : vain_waits_ + 1;
	wait_at_ = Clock::now() + (news->error ? backoff(vain_waits_, first_retry, longest_retry)
										   : std::min(std::max(vain_waits_ - 3, 0) * 5ms, look_interval));
	if (!news->error)
		return;
	/* the other connection finds out what is wrong, and takes messages meanwhile if it can */
	for (Source &source : sources_)
		source.is_ready = true;
	if (is_fatal(*news->error) || trouble_.empty())
		report_trouble(*news->error);
}

void
Worker::begin_stop()
{
	if (stop_at_ != never)
		return;
	stop_at_ = Clock::now() + options_.stop_timeout;
	wake_at_ = Clock::now();
	if (crew_.busy() > 0 && stop_requested())
		note(fmt::format("queen: waiting up to {} s for the messages in progress ({}); Ctrl-C kills them",
						 std::chrono::duration<double>(options_.stop_timeout).count(), crew_.busy()));
}

/* Stop as on request, and then throw the first such error. */
void
Worker::fail(const Error &error)
{
	fatal_ = fatal_.value_or(error);
	begin_stop();
}

void
Worker::continue_stop()
{
	if (stop_at_ == never || !is_due(stop_at_))
		return;
	for (Task &task : tasks_)
		interrupt(task, "the worker was stopped");
	if (!is_due(stop_at_ + stop_allowance) || tasks_.empty())
		return;
	throw fatal_.value_or(Error(fmt::format("could not record the outcome of all messages ({} left)", tasks_.size()),
								"They will be delivered again when their leases end.",
								connection_ ? ExitStatus::failed : ExitStatus::no_connection));
}

void
Worker::interrupt(Task &task, const char *reason)
{
	if (task.interruption == nullptr)
		task.interruption = reason;
	crew_.notify(task);
}

void
Worker::use_database()
{
	try
	{
		if (!connection_ && tasks_.empty() && stop_at_ != never)
			return;
		if (!connection_)
			adopt(std::make_unique<Connection>(options_.connection));
		send_heartbeats();
		record_verdicts();
		take();
		if (failures_ > 0)
			note("queen: the database answers again");
		failures_ = 0;
		trouble_.clear();
	}
	catch (const Error &error)
	{
		const Milliseconds pause =
			backoff(++failures_, first_retry, tasks_.empty() ? longest_retry : longest_retry_with_leases);

		if (needs_new_connection(error))
			connection_.reset();
		for (Task *task : decided_)
			task->is_in_doubt |= !connection_ && failures_ == 1;
		report_trouble(error);
		/* workers that have lost the server together do not all return at the same moment */
		retry_at_ = Clock::now() + pause - Clock::now().time_since_epoch() % (pause / 2);
		is_due(retry_at_);
	}
}

void
Worker::report_trouble(const Error &error)
{
	if (is_fatal(error))
		fail(error);
	else if (trouble_ != error.what() && error.status != ExitStatus::interrupted)
		warn(error.what() + std::string("; trying again"));
	trouble_ = error.what();
}

void
Worker::record_verdicts()
{
	std::vector<Task *> completed[2]; /* of logs, and jobs */
	std::vector<Task *> others;

	for (Task *task : decided_)
		if (is_due(task->record_at) && (stop_at_ != never || task->is_lost || is_due(task->give_back_at)))
			(task->verdict.kind == Verdict::completed ? completed[task->delivery.is_job()] : others).push_back(task);
	for (const std::vector<Task *> &batch : completed)
	{
		const std::vector<Answer> answers =
			batch.empty() ? std::vector<Answer>() : complete_messages(*connection_, batch);

		for (size_t i = 0; i < batch.size(); i++)
			finish(*batch[i], answers.at(i));
	}
	for (Task *task : others)
		try
		{
			finish(*task, record_failure(*connection_, *task));
		}
		catch (const Error &error)
		{
			if (is_fatal(error) || needs_new_connection(error))
				throw;
			/* the cause may be this message alone: copying a large one can outlast a statement_timeout */
			warn(fmt::format("message {}: {}; trying again", task->delivery.message_id, error.what()));
			task->record_at = Clock::now() + backoff(++task->refusals, first_retry, longest_retry);
			is_due(task->record_at);
		}
}

const char *
outcome_of(const Task &task, Answer answer)
{
	if (answer == Answer::lost)
		return task.is_in_doubt && !task.is_lost ? "unknown" : "lost";
	if (answer == Answer::dead)
		return "dead";
	return task.verdict.kind == Verdict::completed ? "completed" : task.verdict.is_attempt() ? "failed" : "returned";
}

void
Worker::finish(Task &task, Answer answer)
{
	if (answer == Answer::locked)
	{
		task.record_at = Clock::now() + locked_interval;
		is_due(task.record_at);
		return;
	}
	/* the partition's next message is free now */
	if (!task.delivery.is_job())
		sources_[task.source].is_ready = true;
	try
	{
		options_.log(task, outcome_of(task, answer));
	}
	catch (const Error &error)
	{
		fail(error);
	}
	count_at_ = {};
	std::erase(decided_, &task);
	tasks_.erase(std::find_if(tasks_.begin(), tasks_.end(), [&](const Task &one) { return &one == &task; }));
}

/* The lease runs from some moment after sent. The last tenth is the margin for killing the work. */
void
hold(Task &task, Clock::time_point sent)
{
	task.held_until = sent + task.delivery.lease_time * 9 / 10;
	task.heartbeat_at = sent + std::min(task.delivery.lease_time / 3, longest_heartbeat_interval);
}

/* A heartbeat would end a job as cancelled that can still be completed, so a job with a verdict gets none. */
bool
needs_heartbeats(const Task &task)
{
	return !task.is_lost && !(task.is_decided && task.delivery.is_job()) && Clock::now() < task.held_until.load();
}

void
Worker::send_heartbeats()
{
	for (const bool of_jobs : {false, true})
	{
		std::vector<Task *> batch;
		bool any_is_due = false;

		/* those that can wait go along, so that all come to share one statement */
		for (Task &task : tasks_)
			if (task.delivery.is_job() == of_jobs && needs_heartbeats(task))
			{
				batch.push_back(&task);
				any_is_due |= is_due(task.heartbeat_at);
			}
		if (!any_is_due)
			continue;

		const Clock::time_point sent = Clock::now();
		const std::vector<Answer> answers = extend_leases(*connection_, batch);

		for (size_t i = 0; i < batch.size(); i++)
		{
			Task &task = *batch[i];

			task.is_lost = answers.at(i) == Answer::lost;
			if (task.is_lost)
			{
				interrupt(task, of_jobs ? "the job was cancelled, or its delivery has ended" : "the lease was lost");
				/* the partition may be with another worker already, so there is no time for SIGTERM */
				if (!of_jobs)
					task.held_until = sent;
			}
			else if (answers[i] == Answer::locked)
				task.heartbeat_at = Clock::now() + locked_interval;
			else if (Clock::now() < task.held_until.load())
				hold(task, sent);
			wake_at_ = std::min(wake_at_, task.heartbeat_at);
			crew_.notify(task);
		}
	}
}

size_t
Worker::room() const
{
	const size_t most = throttle_.is_down() ? 1 : options_.concurrency;

	if (stop_at_ != never || stop_requested() || crew_.busy() >= most)
		return 0;
	return std::min(most - crew_.busy(), static_cast<size_t>(messages_left_));
}

/* Take from one queue: the one with the fewest messages in progress, and of those the one that has waited longest. */
void
Worker::take()
{
	if (room() == 0 || !is_due(throttle_.resume_at))
		return;

	const auto is_ready = [](const Source &source) { return source.is_ready; };

	if (std::any_of(sources_.begin(), sources_.end(), is_ready) &&
		!std::all_of(sources_.begin(), sources_.end(), is_ready) && Clock::now() >= look_at_)
	{
		const Clock::time_point start = Clock::now();

		mark_ready(wait_for_messages(*connection_, options_.queues, group_, 0ms));
		/* with thousands of queues, looking must not take up most of the time */
		look_at_ = start + std::max<Clock::duration>(look_interval, 10 * (Clock::now() - start));
	}

	const auto rank = [](const Source &source) { return std::pair(source.running, source.last_turn); };
	size_t candidates = 0;
	size_t best = 0;

	for (size_t i = 0; i < sources_.size(); i++)
		if (sources_[i].is_ready && is_due(sources_[i].resume_at) &&
			(candidates++ == 0 || rank(sources_[i]) < rank(sources_[best])))
			best = i;
	if (candidates == 0)
		return wait_for_more();
	take_from(best, Clock::now() < sources_[best].singly_until ? 1 : (room() + candidates - 1) / candidates);
	wake_at_ = Clock::now();
}

void
Worker::take_from(size_t index, size_t most)
{
	Source &source = sources_[index];
	const Clock::time_point sent = Clock::now();
	std::vector<Delivery> deliveries;

	source.last_turn = ++turns_;
	try
	{
		if (source.kind == QueueKind::unknown)
			identify(index);
		if (source.kind != QueueKind::unknown)
			deliveries = take_messages(*connection_, source.kind, options_.queues[index], group_, most);
		source.failures = 0;
	}
	catch (const Error &error)
	{
		if (is_fatal(error) || needs_new_connection(error))
			throw;
		/* the other queues go on; this one may have been created anew, or have a message that cannot be read */
		warn(fmt::format("queue \"{}\": {}; trying again", options_.queues[index], error.what()));
		source.kind = QueueKind::unknown;
		source.resume_at = Clock::now() + backoff(++source.failures, first_retry, longest_retry);
		/* a rollback costs all messages of the statement an attempt */
		source.singly_until = Clock::now() + 5min;
		return;
	}
	source.is_ready = deliveries.size() == most;
	for (Delivery &delivery : deliveries)
	{
		Task &task = tasks_.emplace_back();

		task.delivery = std::move(delivery);
		task.source = index;
		task.taken_at = sent;
		hold(task, sent);
		crew_.start(task);
		source.running++;
		messages_left_--;
		vain_waits_ = 0;
	}
}

void
Worker::wait_for_more()
{
	/* nothing announces that another worker has finished the last message */
	if (options_.until_empty && tasks_.empty() && is_due(count_at_))
	{
		bool has_more = false;

		for (size_t i = 0; i < sources_.size() && !has_more; i++)
		{
			if (sources_[i].kind == QueueKind::unknown)
				identify(i);
			has_more = has_messages(*connection_, sources_[i].kind, options_.queues[i], group_);
		}
		if (!has_more)
			return begin_stop();
		count_at_ = Clock::now() + 1s;
		is_due(count_at_);
	}
	if (is_due(wait_at_))
		waiter_.ask();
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
		Worker(std::move(connection), options).run();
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
