/*
 * slots.cpp: what a worker's loops share. See slots.h.
 */
#include "worker/slots.h"

#include <fmt/format.h>

#include "base/signals.h"

namespace queen::cli
{

namespace
{

/* How long slots stay empty for a node that may hang. */
constexpr Milliseconds grant_time(500);

/* A loop renews its reservation with each call, unless its node hangs. */
constexpr std::chrono::seconds reservation_time(10);

/* So many messages may lack a command before the program counts as broken. The next start then meets others. */
constexpr size_t most_missing = 100;
constexpr std::chrono::minutes missing_delay(1);

} // namespace

Slots::Slots(const WorkerOptions &options, Log &log)
	: options_(options), log_(log), crew_(options.concurrency, options.make_handler, bell), throttle_(options, log),
	  messages_left_(options.max_messages)
{
}

void
Slots::join(Account &account)
{
	const std::lock_guard lock(mutex_);

	accounts_.push_back(&account);
}

void
Slots::leave(Account &account)
{
	const std::lock_guard lock(mutex_);

	std::erase(accounts_, &account);
	share_out();
}

Clock::time_point
Slots::tend()
{
	const std::lock_guard lock(mutex_);

	alarm_ = {};
	bell.clear();
	log_.bell.clear();
	if (const std::optional<Error> error = log_.error())
		fail(*error);
	for (Lease *lease : crew_.collect())
		judge(*lease);
	settle_missing();
	if (stop_requested() || (messages_left_ == 0 && crew_.busy() == 0))
		stop();
	if (quiet_requested() && !std::exchange(is_quiet_, true))
	{
		log_.note("taking no more messages until the worker is stopped");
		hurry_all();
	}
	/* a server that hangs gets all of --stop-timeout only if the worker may owe it something */
	if (is_stopping() && unfinished_ == 0 && !(accounts_.size() == 1 && accounts_[0]->is_taking))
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
	alarm_.is_due(reserved_until_);
	for (const Lease *lease : arrived_)
		alarm_.is_due(lease->held_until);
	share_out();
	return alarm_.time;
}

bool
Slots::has_ended()
{
	const std::lock_guard lock(mutex_);
	const bool is_connected =
		std::all_of(accounts_.begin(), accounts_.end(), [](const Account *one) { return one->is_connected.load(); });

	if (!is_stopping() || (!accounts_.empty() && Clock::now() < stop_at_ + stop_allowance))
		return false;
	if (fatal_)
		throw Error(*fatal_);
	if (unfinished_ > 0)
		throw Error(fmt::format("could not record the outcome of all messages ({} left)", unfinished_),
					"They will be delivered again when their leases end.",
					is_connected ? ExitStatus::failed : ExitStatus::no_connection);
	return true;
}

bool
Slots::needs_restart()
{
	const std::lock_guard lock(mutex_);
	const auto is_refused = [](const Account *one) { return Clock::now() >= one->needs_restart_at.load(); };

	return !accounts_.empty() && std::ranges::all_of(accounts_, is_refused);
}

const char *
Slots::why_not_ready()
{
	const std::lock_guard lock(mutex_);
	const char *trouble = Health::starting;

	for (const Account *account : accounts_)
		trouble = trouble != nullptr ? account->trouble_ : nullptr;
	return takes_no_more() ? "the worker is stopping" : trouble;
}

void
Slots::note_trouble(Account &account, const char *trouble)
{
	const std::lock_guard lock(mutex_);

	account.is_refused_ &= trouble != nullptr;
	if (std::exchange(account.trouble_, trouble) != trouble)
		bell.ring();
}

void
Slots::hurry_all()
{
	for (Account *account : accounts_)
		account->hurry(Clock::now());
}

void
Slots::hand_back(Lease &lease)
{
	Account &account = *owners_.extract(&lease).mapped();

	std::string().swap(lease.delivery.body);
	account.running_--;
	account.finish(lease);
}

void
Slots::judge(Lease &lease)
{
	running_.erase(lease.delivery.subject());
	throttle_.judge(lease);
	handler_works_ |= lease.verdict.is_attempt();
	if (!lease.verdict.is_attempt())
		messages_left_++;
	if (lease.verdict.kind == Verdict::broken)
		fail(Error(lease.verdict.error));
	if (lease.verdict.kind == Verdict::missing)
		missing_.push_back(&lease);
	else
		hand_back(lease);
}

/* Only other messages can tell a program that cannot be started from a message that needs a missing command. */
void
Slots::settle_missing()
{
	const bool are_many = missing_.size() >= most_missing;
	const bool are_all =
		owners_.size() == missing_.size() &&
		std::all_of(accounts_.begin(), accounts_.end(), [](const Account *one) { return one->is_drained_; });

	if (!missing_.empty() && !handler_works_ && !is_stopping() && (are_many || are_all))
		fail(Error("could not start the program: " + missing_[0]->verdict.error));
	if (!handler_works_ && !is_stopping())
		return;
	for (Lease *lease : std::exchange(missing_, {}))
	{
		if (handler_works_ && messages_left_ > 0)
		{
			lease->verdict.kind = Verdict::failed;
			messages_left_--;
		}
		else
			lease->verdict.delay = are_many ? missing_delay : Milliseconds();
		hand_back(*lease);
	}
}

bool
Slots::doubts_program()
{
	const std::lock_guard lock(mutex_);

	return !missing_.empty();
}

/* Including the slots that are granted. */
size_t
Slots::room() const
{
	const size_t most = throttle_.is_down() ? 1 : options_.concurrency;
	const size_t busy = crew_.busy() + arrived_.size();

	if (stop_at_ != never || stop_requested() || quiet_requested() || busy >= most || Clock::now() < reserved_until_ ||
		Clock::now() < throttle_.resume_at || log_.is_congested())
		return 0;
	return std::min(most - busy, static_cast<size_t>(messages_left_));
}

void
Slots::start(Account &account, Lease &lease)
{
	const std::lock_guard lock(mutex_);

	/* the server would not deliver it if the earlier delivery still had its lease */
	if (const auto earlier = running_.find(lease.delivery.subject()); earlier != running_.end())
	{
		earlier->second->interrupt(lease_was_lost);
		earlier->second->held_until = Clock::time_point();
		earlier->second->bell->ring();
	}
	owners_[&lease] = &account;
	account.running_++;
	if (arrived_.empty() && try_start(lease))
		return;
	arrived_.push_back(&lease);
	bell.ring();
}

/* Returns false if it has to wait here. */
bool
Slots::try_start(Lease &lease)
{
	const std::string subject = lease.delivery.subject();
	std::optional<Verdict> refusal;

	if (is_stopping() || Clock::now() >= lease.held_until.load())
		lease.interrupt(is_stopping() ? was_stopped : lease_ran_out);
	if (lease.interruption != nullptr)
		refusal = {Verdict::unstarted, lease.interruption.load()};
	else if (crew_.busy() == options_.concurrency || messages_left_ == 0 || running_.contains(subject))
		return false;
	else
		refusal = throttle_.hold_back(lease.delivery);
	if (refusal)
	{
		lease.verdict = *refusal;
		hand_back(lease);
		return true;
	}
	crew_.start(lease);
	running_[subject] = &lease;
	messages_left_--;
	return true;
}

/*
 * First comes the loop with the fewest messages in progress, and of those the one that has waited longest. Returns the
 * slots that nobody wants. The claimant is about to call anyway.
 */
size_t
Slots::share_out(const Account *claimant)
{
	arrived_.remove_if([&](Lease *lease) { return try_start(*lease); });

	std::vector<Account *> line;
	size_t left = room();

	for (Account *account : accounts_)
	{
		left -= std::min(left, account->granted_);
		if (account->more_)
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
		account.more_ = false;
		left -= account.granted_;
		/* handlers that end within a millisecond share a call */
		if (&account != claimant)
			account.hurry(Clock::now() + Milliseconds(crew_.busy() > 0 ? 1 : 0));
		if (accounts_.size() > 1 && account.granted_at_ + grant_time < alarm_.time)
			bell.ring();
	}
	return left;
}

size_t
Slots::claim(Account &account)
{
	const std::lock_guard lock(mutex_);

	account.granted_ = std::min(account.granted_, room());
	account.more_ = account.granted_ == 0;

	const size_t spare = share_out(&account);

	return account.granted_ += spare;
}

void
Slots::note_take(Account &account, size_t taken, bool more, bool is_drained)
{
	const std::lock_guard lock(mutex_);

	unfinished_ += taken;
	if (taken > 0)
		account.empty_from_ = never;
	account.granted_ = 0;
	account.more_ = more;
	account.is_drained_ = is_drained;
	if (!missing_.empty())
		bell.ring();
	share_out();
}

void
Slots::withdraw(Account &account)
{
	note_take(account, 0, false, true);
}

bool
Slots::reserve(Account &account)
{
	const std::lock_guard lock(mutex_);
	const auto is_idle = [&](const Account *one) { return one == &account || one->running_ + one->granted_ == 0; };

	if (reserver_ != &account && Clock::now() < reserved_until_)
		return false;
	reserver_ = &account;
	reserved_until_ = Clock::now() + reservation_time;
	bell.ring();
	return std::ranges::all_of(accounts_, is_idle);
}

void
Slots::release(Account &account)
{
	const std::lock_guard lock(mutex_);

	if (reserver_ != &account)
		return;
	reserver_ = nullptr;
	reserved_until_ = {};
	share_out();
}

void
Slots::forget(const Lease &lease)
{
	log_.print(options_.describe(lease, lease.outcome));
	if (const std::optional<Error> error = log_.error())
		fail(*error);

	const std::lock_guard lock(mutex_);

	if (--unfinished_ == 0 && is_stopping())
		bell.ring();
}

void
Slots::notify(const Lease &lease)
{
	const std::lock_guard lock(mutex_);

	(lease.bell != nullptr ? *lease.bell : bell).ring();
}

void
Slots::note_count(Account &account, Clock::time_point began, bool is_empty)
{
	const std::lock_guard lock(mutex_);

	account.empty_from_ = is_empty ? std::min(account.empty_from_, Clock::now()) : never;
	account.empty_to_ = began;
	bell.ring();
}

/* One count of each is not enough: a move, or a handler, can add messages to a node that has been counted. */
bool
Slots::is_empty()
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
Slots::stop()
{
	const std::lock_guard lock(mutex_);

	if (is_stopping())
		return;
	stop_at_ = Clock::now() + options_.stop_timeout;
	bell.ring();
	hurry_all();
	if (crew_.busy() > 0 && stop_requested())
		log_.note(fmt::format("waiting up to {} s for the messages in progress ({}); Ctrl-C kills them",
							  std::chrono::duration<double>(options_.stop_timeout).count(), crew_.busy()));
}

bool
Slots::is_stopping()
{
	const std::lock_guard lock(mutex_);

	return stop_at_ != never;
}

bool
Slots::takes_no_more()
{
	return quiet_requested() || is_stopping();
}

void
Slots::fail(const Error &error)
{
	const std::lock_guard lock(mutex_);

	fatal_ = fatal_.value_or(error);
	stop();
}

bool
Slots::refuse(Account &account, const Error &error)
{
	const std::lock_guard lock(mutex_);

	account.is_refused_ = true;
	if (!std::all_of(accounts_.begin(), accounts_.end(), [](const Account *one) { return one->is_refused_; }))
		return false;
	fail(error);
	return true;
}

void
Slots::kill_work()
{
	const std::lock_guard lock(mutex_);

	crew_.dismiss();
}

} // namespace queen::cli
