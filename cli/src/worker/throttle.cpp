/*
 * throttle.cpp: slows the worker down while its handler is down. See throttle.h.
 */
#include "worker/throttle.h"

namespace queen::cli
{

namespace
{

using namespace std::chrono_literals;

constexpr Milliseconds first_pause = 100ms;
constexpr Milliseconds longest_pause = 30s;

/* It outgrows the pause, so that messages that keep coming back leave turns for the others. */
constexpr Milliseconds first_delay = 500ms;
constexpr Milliseconds longest_delay = 5min;

/* The more messages are held back, the longer each stays away, so that giving them back does not keep the server busy. */
constexpr Milliseconds return_interval = 5ms;

constexpr size_t failures_of_an_outage = 10;
constexpr size_t keys_of_an_outage = 3;
constexpr size_t most_suspects = 10000;

/* What an endpoint may limit: a job's key, a partition, or else the job alone. */
std::string
key_of(const Delivery &delivery)
{
	return delivery.key.empty() ? delivery.subject() : delivery.queue + '\0' + delivery.key;
}

/* Has the set reached this size, which it does not outgrow? */
bool
fills(std::set<std::string> &set, const std::string &member, size_t size)
{
	if (set.size() < size)
		set.insert(member);
	return set.size() == size;
}

} // namespace

void
Throttle::pause(const Lease &lease, Milliseconds least)
{
	const Clock::time_point now = Clock::now();

	/* the leases that were running when it went down count as one */
	if (lease.taken_at >= paused_at_ || pauses_ == 0)
	{
		pauses_++;
		paused_at_ = now;
	}
	resume_at = std::max(resume_at, now + backoff(pauses_, first_pause, longest_pause));
	resume_at = std::max(resume_at, now + std::min(least, longest_pause));
}

void
Throttle::pause_key(Lease &lease)
{
	if (limited_.size() == most_suspects)
		limited_.clear();

	LimitedKey &key = limited_[key_of(lease.delivery)];

	if (lease.taken_at >= key.since)
	{
		key.pauses++;
		key.since = Clock::now();
	}
	lease.verdict.delay = lease.verdict.delay.value_or(backoff(key.pauses, first_delay, longest_delay));
	/* the server keeps a partition or a single job waiting, and an admin can end that */
	if (!lease.delivery.key.empty())
		key.until = std::max(key.until, Clock::now() + *lease.verdict.delay);
}

void
Throttle::note_answer(const Lease &lease)
{
	answered_at_ = std::max(answered_at_, lease.taken_at);
	pauses_ = retries_ = 0;
	failures_ = 0;
	next_retry_at_ = {};
	failing_.clear();
	refused_.clear();
	suspects_.erase(lease.delivery.message_id);
	if (const auto key = limited_.find(key_of(lease.delivery));
		key != limited_.end() && lease.taken_at >= key->second.since)
		limited_.erase(key);
}

/* Only messages that have not been tried can tell an outage from a batch of bad ones, so those go on. */
void
Throttle::note_failure(const Lease &lease)
{
	failures_++;
	last_failure_ = lease.verdict.error.substr(0, lease.verdict.error.find(": "));
	if (!fills(failing_, lease.delivery.message_id, failures_of_an_outage))
		return;
	if (Clock::now() >= warn_at_)
	{
		log_.warn("ten different messages have failed in a row; slowing down until one succeeds");
		warn_at_ = Clock::now() + longest_delay;
	}
	/* unless trying them buries them */
	if (lease.verdict.kind == Verdict::gone || (lease.delivery.attempt == "1" && lease.delivery.is_last))
		pause(lease, {});
}

void
Throttle::note_return(Lease &lease)
{
	const Delivery &delivery = lease.delivery;
	Verdict &verdict = lease.verdict;

	if (suspects_.size() == most_suspects)
		suspects_.clear();

	Suspect &suspect = suspects_[delivery.message_id];

	/* only later requests speak against it: an endpoint that shuts down still answers those that it has */
	if (std::exchange(suspect.returned_at, Clock::now()) < answered_at_ && verdict.kind == Verdict::unanswered)
	{
		verdict.kind = Verdict::failed;
		return;
	}
	if (verdict.kind == Verdict::limited && !options_.pauses_keys && (!delivery.key.empty() || !delivery.is_job()) &&
		!std::exchange(has_warned_of_keys_, true))
		log_.warn(
			"status 429 pauses all keys and partitions; if the URL limits each by itself, pass --on-429 pause-key");
	/* Retry-After is about its own message, unless the others get it too, and still do after a pause */
	pause(lease,
		  fills(refused_, key_of(delivery), keys_of_an_outage) && pauses_ > 1 ? verdict.delay.value_or(0ms) : 0ms);
	verdict.delay = verdict.delay.value_or(backoff(++suspect.returns, first_delay, longest_delay));
}

void
Throttle::judge(Lease &lease)
{
	const Verdict::Kind kind = lease.verdict.kind;

	if (kind == Verdict::completed || kind == Verdict::hopeless)
		note_answer(lease);
	else if (kind == Verdict::gone || (kind == Verdict::failed && options_.posts_to_url))
		note_failure(lease);
	else if (kind == Verdict::limited && options_.pauses_keys.value_or(false))
		pause_key(lease);
	else if (kind == Verdict::limited || kind == Verdict::unanswered || kind == Verdict::unavailable)
		note_return(lease);
}

std::optional<Verdict>
Throttle::hold_back(const Delivery &delivery)
{
	const Clock::time_point now = Clock::now();

	if (const auto key = limited_.find(key_of(delivery)); key != limited_.end() && now < key->second.until)
	{
		key->second.last_return = std::max(key->second.last_return, key->second.until) + return_interval;
		return Verdict{Verdict::unstarted, "held back, because its key got HTTP status 429",
					   Milliseconds(milliseconds_until(key->second.last_return))};
	}
	if (failing_.size() < failures_of_an_outage || delivery.attempt == "1")
		return std::nullopt;
	if (now < next_retry_at_)
		return Verdict{
			Verdict::unstarted, "held back while all requests fail; the latest: " + last_failure_,
			std::clamp(failures_ * return_interval, backoff(retries_, first_pause, longest_pause), longest_delay)};
	next_retry_at_ = now + backoff(++retries_, first_pause, longest_pause);
	return std::nullopt;
}

} // namespace queen::cli
