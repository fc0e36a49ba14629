/*
 * lane.cpp: a worker's dealings with one server. See lane.h.
 *
 * A lane takes messages and records verdicts, in batches, on one connection. It takes no more than can start
 * at once, so nothing waits here that another worker could do. A partition stays in order because its lease covers one
 * message, and because work is killed before a lease that could not be extended runs out (Task::held_until).
 */
#include "worker/lane.h"

#include <fmt/format.h>

#include "output/terminal.h"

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
constexpr Milliseconds first_retry = 50ms;
constexpr Milliseconds longest_retry = 5s;
constexpr Milliseconds longest_retry_with_leases = 250ms;

/* Rights, settings or the extension are wrong, and waiting will not fix them. */
bool
is_fatal(const Error &error)
{
	return error.sqlstate == "42501" || error.sqlstate == "42883" || error.sqlstate == "3F000" ||
		   error.sqlstate == "25000" || error.sqlstate == "55000";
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

} // namespace

Lane::Lane(const WorkerOptions &options, Pool &pool, Cluster *cluster, std::optional<int> node)
	: options_(options), pool_(pool), cluster_(cluster), node_(node), group_(options.group.value_or("default")),
	  sources_(options.queues.size()),
	  waiter_([this] { return connect(); }, !node, options.queues, group_, account.bell)
{
	for (size_t i = 0; i < sources_.size(); i++)
		source_named_[options_.queues[i]] = i;
	pool_.join(account);
}

Lane::Lane(const WorkerOptions &options, Pool &pool, std::unique_ptr<Connection> connection,
		   const std::vector<QueueKind> &kinds)
	: Lane(options, pool, nullptr, std::nullopt)
{
	connection_ = std::move(connection);
	was_connected_ = true;
	for (size_t i = 0; i < sources_.size(); i++)
		sources_[i].kind = kinds[i];
}

/* Also called by the waiter's thread. */
std::shared_ptr<Connection>
Lane::connect() const
{
	if (node_)
	{
		std::shared_ptr<Connection> connection = cluster_->connect(*node_);

		prepare_for_work(*connection);
		/* no verdict may go to a server that has been replaced */
		check_server(*connection, options_.queues[0], *node_, cluster_->map()->last_epoch(*node_));
		return connection;
	}

	ConnectionOptions single = options_.connection;

	/* even if it has become a proxy since the worker started */
	single.is_local = true;
	return std::make_shared<Connection>(single);
}

void
Lane::reconnect()
{
	const std::shared_ptr<Connection> connection = connect();

	if (node_)
		mark_ready(wait_for_messages(*connection, options_.queues, group_, 0ms));
	else
		prepare_for_work(*connection);
	connection_ = connection;
	was_connected_ = true;
}

/* After a failover behind the same address, the old primary may run on, unaware of it. */
void
Lane::follow_epoch()
{
	const OptionalText epoch = node_ ? cluster_->map()->last_epoch(*node_) : std::nullopt;

	if (node_ && epoch != checked_epoch_)
		check_server(*connection_, options_.queues[0], *node_, epoch);
	checked_epoch_ = epoch;
}

bool
Lane::is_away() const
{
	return node_ && !cluster_->map()->is_up(*node_);
}

/* After a failover, a new connection may find the primary. */
bool
Lane::needs_new_connection(const Error &error) const
{
	return error.status == ExitStatus::no_connection || error.sqlstate == "25006" || error.sqlstate.starts_with("08") ||
		   (node_ && (error.sqlstate == wrong_node || is_fatal(error)));
}

void
Lane::warn(const std::string &text) const
{
	/* libpq appends its guesses on further lines */
	note(fmt::format("queen: warning: {}; trying again",
					 on_node(node_, Error(text.substr(0, text.find("\n\t")))).what()));
}

void
Lane::identify(size_t source)
{
	const std::string &queue = options_.queues[source];
	const QueueKind kind = kind_of_queue(*connection_, queue);

	/* on a node, the first pop shows whether the group is missing */
	if (kind == QueueKind::log && node_)
		sources_[source].is_ready = true;
	else if (kind == QueueKind::log)
		connection_->run(subscribing(false, queue, group_));
	sources_[source].kind = kind;
}

/* It does not wait for the proxy, because heartbeats cannot. */
void
Lane::subscribe_everywhere(size_t source)
{
	std::future<Result> &last = sources_[source].subscription;

	if (last.valid() && last.wait_for(0s) != std::future_status::ready)
		return;
	try
	{
		if (last.valid())
			last.get();
	}
	catch (const Error &error)
	{
		warn(fmt::format("could not subscribe to \"{}\" through the proxy: {}", options_.queues[source], error.what()));
	}
	last = cluster_->ask_proxy(subscribing(true, options_.queues[source], group_));
}

void
Lane::mark_ready(const std::vector<std::string> &queues)
{
	for (const std::string &queue : queues)
		sources_[source_named_.at(queue)].is_ready = true;
}

Clock::time_point
Lane::step()
{
	alarm_ = {};
	collect();
	hear_waiter();
	if (alarm_.is_due(retry_at_))
		use_database();
	account.is_connected = connection_ != nullptr;
	return alarm_.time;
}

void
Lane::collect()
{
	for (Task *task : pool_.collect(account))
	{
		const Verdict &verdict = task->verdict;

		sources_[task->source].running--;
		if (!verdict.is_attempt() && verdict.delay && !task->delivery.is_job())
			task->give_back_at = Clock::now() + *verdict.delay;
		task->is_decided = true;
		decided_.push_back(task);
	}
}

void
Lane::hear_waiter()
{
	const std::optional<Waiter::News> news = waiter_.take_news();

	if (!news || pool_.is_stopping())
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
Lane::use_database()
{
	try
	{
		if (tasks_.empty() && pool_.is_stopping())
			return;
		/* leases are worth a try, since it may be away only for the proxy */
		if (tasks_.empty() && is_away())
			throw ConnectionError("it is away or out of date");
		if (!connection_)
			reconnect();
		follow_epoch();
		send_heartbeats();
		record_verdicts();
		take();
		if (failures_ > 0)
			note(node_ ? fmt::format("queen: node {} answers again", *node_) : "queen: the database answers again");
		failures_ = 0;
		trouble_.clear();
	}
	catch (const Error &error)
	{
		const Milliseconds pause =
			backoff(++failures_, first_retry, tasks_.empty() ? longest_retry : longest_retry_with_leases);

		pool_.withdraw(account);
		if (connection_ && needs_new_connection(error))
		{
			connection_.reset();
			/* or the waiter could stay behind on an old primary */
			if (node_ && !is_fatal(error))
				cluster_->disconnect(*node_);
		}
		for (Task *task : decided_)
			task->is_in_doubt |= !connection_ && failures_ == 1;
		while (node_ && !decided_.empty() && !cluster_->map()->nodes.contains(*node_))
			finish(*decided_.front(), Answer::lost);
		report_trouble(error);
		/* workers that have lost the server together do not all return at the same moment */
		retry_at_ = Clock::now() + pause - Clock::now().time_since_epoch() % (pause / 2);
		alarm_.is_due(retry_at_);
	}
}

void
Lane::report_trouble(const Error &error)
{
	const bool ends_worker = (is_fatal(error) || !was_connected_) && !(node_ && pool_.is_stopping()) &&
							 pool_.refuse(account, on_node(node_, error));

	if (!ends_worker && trouble_ != error.what() && error.status != ExitStatus::interrupted &&
		(has_tasks() || !pool_.is_stopping()))
		warn(error.what());
	trouble_ = error.what();
}

void
Lane::record_verdicts()
{
	std::vector<Task *> completed[2]; /* of logs, and jobs */
	std::vector<Task *> others;

	for (Task *task : decided_)
		if (alarm_.is_due(task->record_at) &&
			(pool_.is_stopping() || task->is_lost || alarm_.is_due(task->give_back_at)))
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
			warn(fmt::format("message {}: {}", task->delivery.message_id, error.what()));
			task->record_at = Clock::now() + backoff(++task->refusals, first_retry, longest_retry);
			alarm_.is_due(task->record_at);
		}
}

void
Lane::finish(Task &task, Answer answer)
{
	if (answer == Answer::locked)
	{
		task.record_at = Clock::now() + locked_interval;
		alarm_.is_due(task.record_at);
		return;
	}
	/* the partition's next message is free now */
	if (!task.delivery.is_job())
		sources_[task.source].is_ready = true;
	pool_.finish(task, outcome_of(task, answer));
	count_at_ = {};
	std::erase(decided_, &task);
	tasks_.erase(std::find_if(tasks_.begin(), tasks_.end(), [&](const Task &one) { return &one == &task; }));
}

void
Lane::send_heartbeats()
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
				any_is_due |= alarm_.is_due(task.heartbeat_at);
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
				task.interrupt(of_jobs ? "the job was cancelled, or its delivery has ended" : "the lease was lost");
				/* the partition may be with another worker already, so there is no time for SIGTERM */
				if (!of_jobs)
					task.held_until = sent;
			}
			else if (answers[i] == Answer::locked)
				task.heartbeat_at = Clock::now() + locked_interval;
			else if (Clock::now() < task.held_until.load())
				hold(task, sent);
			alarm_.time = std::min(alarm_.time, task.heartbeat_at);
			pool_.notify(task);
		}
	}
}

/* Take from one queue: the one with the fewest messages in progress, and of those the one that has waited longest. */
void
Lane::take()
{
	/* a node must get in line while there is no room, or busy ones would keep all places */
	if (node_ ? is_away() || pool_.is_stopping() : !pool_.has_room())
		return pool_.withdraw(account);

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
		if (sources_[i].is_ready && alarm_.is_due(sources_[i].resume_at) &&
			(candidates++ == 0 || rank(sources_[i]) < rank(sources_[best])))
			best = i;
	if (candidates == 0)
		return wait_for_more();

	const size_t room = pool_.claim(account);

	if (room == 0)
		return;
	take_from(best, Clock::now() < sources_[best].singly_until ? 1 : (room + candidates - 1) / candidates);
	alarm_.time = Clock::now();
}

void
Lane::take_from(size_t index, size_t most)
{
	Source &source = sources_[index];
	const Clock::time_point sent = Clock::now();
	std::vector<Delivery> deliveries;
	std::vector<Task *> taken;

	source.last_turn = ++turns_;
	try
	{
		if (source.kind == QueueKind::unknown)
			identify(index);
		if (source.kind != QueueKind::unknown)
			deliveries =
				take_messages(*connection_, source.kind, routed_queue(options_.queues[index], node_), group_, most);
		source.failures = 0;
	}
	catch (const Error &error)
	{
		if (is_fatal(error) || needs_new_connection(error))
			throw;
		pool_.withdraw(account);
		source.resume_at = Clock::now() + backoff(++source.failures, first_retry, longest_retry);
		if (node_ && error.sqlstate == unknown_on_node)
			return subscribe_everywhere(index);
		/* the other queues go on; this one may have been created anew, or have a message that cannot be read */
		warn(fmt::format("queue \"{}\": {}", options_.queues[index], error.what()));
		source.kind = QueueKind::unknown;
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
		taken.push_back(&task);
		source.running++;
		vain_waits_ = 0;
	}
	pool_.start(account, taken);
}

bool
Lane::has_more()
{
	const auto map = node_ ? cluster_->map() : nullptr;

	if (map && !map->is_up(*node_))
		return true;

	/* with another epoch, messages may have moved to a node that the worker does not know yet */
	const OptionalText epoch = map ? map->nodes.at(*node_).epoch : std::nullopt;

	for (size_t i = 0; i < sources_.size(); i++)
		try
		{
			if (sources_[i].kind == QueueKind::unknown)
				identify(i);
			if ((node_ && sources_[i].is_ready) ||
				has_messages(*connection_, sources_[i].kind, routed_queue(options_.queues[i], node_, epoch), group_))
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

void
Lane::wait_for_more()
{
	pool_.withdraw(account);
	/* nothing announces that another worker has finished the last message */
	if (options_.until_empty && tasks_.empty() && alarm_.is_due(count_at_))
	{
		const Clock::time_point began = Clock::now();
		const bool is_empty = !has_more();

		if (is_empty && !node_)
			return pool_.stop();
		pool_.note_count(account, began, is_empty);
		count_at_ = Clock::now() + 1s;
		alarm_.is_due(count_at_);
	}
	if (alarm_.is_due(wait_at_))
		waiter_.ask();
}

} // namespace queen::cli
