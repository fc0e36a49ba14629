/*
 * pool.cpp: what a worker's lanes share. See pool.h.
 */
#include "worker/pool.h"

#include <fmt/format.h>

#include "base/signals.h"
#include "output/terminal.h"

namespace queen::cli
{

namespace
{

/* How long places stay empty for a node that may hang. */
constexpr Milliseconds grant_time(500);

constexpr const char *was_stopped = "the worker was stopped";

} // namespace

Pool::Pool(const WorkerOptions &options, bool has_threads)
	: options_(options), has_threads_(has_threads), crew_(options.concurrency, options.make_handler, bell),
	  throttle_(options.slows_after_failures), messages_left_(options.max_messages)
{
}

void
Pool::wake(const Bell &sleeper) const
{
	if (has_threads_)
		sleeper.ring();
}

void
Pool::join(Account &account)
{
	const std::lock_guard lock(mutex_);

	accounts_.push_back(&account);
}

void
Pool::leave(Account &account)
{
	const std::lock_guard lock(mutex_);

	std::erase(accounts_, &account);
	share_out();
}

Clock::time_point
Pool::tend()
{
	const std::lock_guard lock(mutex_);

	alarm_ = {};
	bell.clear();
	for (Task *task : crew_.collect())
	{
		throttle_.judge(*task);
		if (!task->verdict.is_attempt())
			messages_left_++;
		if (task->verdict.kind == Verdict::broken)
			fail(Error(task->verdict.error));
		hand_back(*task);
	}
	if (stop_requested() || (messages_left_ == 0 && crew_.busy() == 0))
		stop();
	/* once the work is done, a node that is away does not get all of --stop-timeout */
	if (has_threads_ && is_stopping() && crew_.busy() == 0)
		stop_at_ = std::min(stop_at_, Clock::now());
	if (alarm_.is_due(stop_at_))
	{
		crew_.interrupt(was_stopped);
		alarm_.is_due(stop_at_ + stop_allowance);
	}
	for (Account *account : accounts_)
		if (account->granted_ > 0 && alarm_.is_due(account->granted_at_ + grant_time))
			account->granted_ = 0;
	alarm_.is_due(throttle_.resume_at);
	share_out();
	return alarm_.time;
}

bool
Pool::has_ended()
{
	const std::lock_guard lock(mutex_);
	bool is_busy = unfinished_ > 0;
	bool is_connected = true;

	if (!is_stopping())
		return false;
	for (const Account *account : accounts_)
	{
		is_busy |= account->is_taking_;
		is_connected &= account->is_connected;
	}
	if (is_busy && Clock::now() < stop_at_ + stop_allowance)
		return false;
	if (fatal_)
		throw Error(*fatal_);
	if (unfinished_ > 0)
		throw Error(fmt::format("could not record the outcome of all messages ({} left)", unfinished_),
					"They will be delivered again when their leases end.",
					is_connected ? ExitStatus::failed : ExitStatus::no_connection);
	return true;
}

void
Pool::hand_back(Task &task)
{
	std::string().swap(task.delivery.body);
	task.account->running_--;
	task.account->decided_.push_back(&task);
	wake(task.account->bell);
}

/* Including the places that are granted. */
size_t
Pool::room() const
{
	const size_t most = throttle_.is_down() ? 1 : options_.concurrency;

	if (stop_at_ != never || stop_requested() || crew_.busy() >= most || Clock::now() < throttle_.resume_at)
		return 0;
	return std::min(most - crew_.busy(), static_cast<size_t>(messages_left_));
}

bool
Pool::has_room()
{
	const std::lock_guard lock(mutex_);

	return room() > 0;
}

void
Pool::start_arrived()
{
	while (!arrived_.empty() && (is_stopping() || (crew_.busy() < options_.concurrency && messages_left_ > 0)))
	{
		Task &task = *arrived_.front();
		const char *interruption = is_stopping() ? was_stopped : task.interruption.load();

		arrived_.pop_front();
		if (interruption != nullptr)
		{
			task.verdict = {Verdict::interrupted, interruption};
			hand_back(task);
			continue;
		}
		crew_.start(task);
		messages_left_--;
	}
}

/* First comes the lane with the fewest messages in progress, and of those the one that has waited longest. */
void
Pool::share_out()
{
	start_arrived();
	if (!has_threads_)
		return;

	std::vector<Account *> line;
	size_t left = room();

	for (Account *account : accounts_)
	{
		left -= std::min(left, account->granted_);
		if (account->wants_)
			line.push_back(account);
	}
	std::sort(line.begin(), line.end(), [](const Account *one, const Account *other) {
		return std::pair(one->running_, one->granted_at_) < std::pair(other->running_, other->granted_at_);
	});
	for (size_t i = 0; i < line.size() && left > 0; i++)
	{
		Account &account = *line[i];

		account.granted_ = 1 + (left - 1) / (line.size() - i);
		account.granted_at_ = Clock::now();
		account.wants_ = false;
		account.bell.ring();
		left -= account.granted_;
		if (account.granted_at_ + grant_time < alarm_.time)
			bell.ring();
	}
}

size_t
Pool::claim(Account &account)
{
	const std::lock_guard lock(mutex_);

	if (!has_threads_)
		return room();
	account.granted_ = std::min(account.granted_, room());
	account.wants_ = account.granted_ == 0;
	share_out();
	account.is_taking_ = account.granted_ > 0;
	return account.granted_;
}

void
Pool::start(Account &account, const std::vector<Task *> &tasks)
{
	const std::lock_guard lock(mutex_);

	for (Task *task : tasks)
	{
		task->account = &account;
		arrived_.push_back(task);
		account.empty_from_ = never;
	}
	account.running_ += tasks.size();
	account.is_refused_ = false;
	unfinished_ += tasks.size();
	withdraw(account);
}

void
Pool::withdraw(Account &account)
{
	const std::lock_guard lock(mutex_);

	account.granted_ = 0;
	account.wants_ = false;
	if (std::exchange(account.is_taking_, false) && is_stopping())
		wake(bell);
	share_out();
}

std::vector<Task *>
Pool::collect(Account &account)
{
	const std::lock_guard lock(mutex_);

	return std::exchange(account.decided_, {});
}

void
Pool::finish(const Task &task, const char *outcome)
{
	try
	{
		const std::lock_guard writing(log_mutex_);

		options_.log(task, outcome);
	}
	catch (const Error &error)
	{
		fail(error);
	}

	const std::lock_guard lock(mutex_);

	if (--unfinished_ == 0 && is_stopping())
		wake(bell);
}

void
Pool::notify(const Task &task)
{
	const std::lock_guard lock(mutex_);

	crew_.notify(task);
}

void
Pool::note_count(Account &account, Clock::time_point began, bool is_empty)
{
	const std::lock_guard lock(mutex_);

	account.empty_from_ = is_empty ? std::min(account.empty_from_, Clock::now()) : never;
	account.empty_to_ = began;
	wake(bell);
}

/* One count of each is not enough: a move, or a handler, can add messages to a node that has been counted. */
bool
Pool::is_empty()
{
	const std::lock_guard lock(mutex_);
	Clock::time_point from;
	Clock::time_point to = never;

	for (const Account *account : accounts_)
	{
		from = std::max(from, account->empty_from_);
		to = std::min(to, account->empty_to_);
	}
	return from < to;
}

void
Pool::stop()
{
	const std::lock_guard lock(mutex_);

	if (is_stopping())
		return;
	stop_at_ = Clock::now() + options_.stop_timeout;
	bell.ring();
	for (const Account *account : accounts_)
		wake(account->bell);
	if (crew_.busy() > 0 && stop_requested())
		note(fmt::format("queen: waiting up to {} s for the messages in progress ({}); Ctrl-C kills them",
						 std::chrono::duration<double>(options_.stop_timeout).count(), crew_.busy()));
}

bool
Pool::is_stopping()
{
	const std::lock_guard lock(mutex_);

	return stop_at_ != never;
}

void
Pool::fail(const Error &error)
{
	const std::lock_guard lock(mutex_);

	fatal_ = fatal_.value_or(error);
	stop();
}

bool
Pool::refuse(Account &account, const Error &error)
{
	const std::lock_guard lock(mutex_);

	account.is_refused_ = true;
	if (!std::all_of(accounts_.begin(), accounts_.end(), [](const Account *one) { return one->is_refused_; }))
		return false;
	fail(error);
	return true;
}

void
Pool::kill_work()
{
	const std::lock_guard lock(mutex_);

	crew_.dismiss();
}

} // namespace queen::cli
