/*
 * loop.cpp: a worker's loop on one server. See loop.h, and docs/reference/writing-a-worker.md.
 *
 * It takes no more than can start at once, so nothing waits here that another worker could do.
 */
#include "worker/loop.h"

#include <fmt/format.h>

#include <cstring>

#include "worker/signature.h"

namespace queen::cli
{

namespace
{

using namespace std::chrono_literals;

/* How long a call may sleep. The log shows an outcome only after the call that reports it, so that one is brief. */
constexpr Milliseconds idle_wait = 30s;
constexpr Milliseconds watchful_wait = 5s;
constexpr Milliseconds brief_wait = 100ms;

constexpr Milliseconds longest_retry_with_leases = 250ms;
constexpr Milliseconds request_time_limit = 1min;

constexpr const char *query_canceled = "57014";

/* Rights or settings are wrong, or the extension is gone, and waiting will not fix that. */
bool
is_fatal(const Error &error)
{
	return error.sqlstate == permission_denied || error.sqlstate == "3F000" || error.sqlstate == "25000" ||
		   error.sqlstate == "55000";
}

/* A bad name, or a standby. */
bool
refuses_start(const Error &error)
{
	return error.sqlstate.starts_with("22") || error.sqlstate == "42622" || error.sqlstate == "25006";
}

/* libpq gives no SQLSTATE for a login, and the server may speak another language. */
bool
refuses_login(const Error &error)
{
	const auto signs = {"authentication failed",
						"no password supplied",
						"uthentifi",
						"utentifi",
						"utentica",
						"подлинност",
						"認証",
						"认证"};

	return std::ranges::any_of(signs, [&](const char *sign) { return std::strstr(error.what(), sign) != nullptr; });
}

/* libpq appends its guesses on further lines. */
std::string
trying_again(const std::string &text)
{
	return text.substr(0, text.find("\n\t")) + "; trying again";
}

bool
is_held(const Lease &lease)
{
	return !lease.is_lost && Clock::now() < lease.held_until.load();
}

void
put_off_verdict(Lease &lease)
{
	lease.report_at = Clock::now() + retry_pause(++lease.refusals);
}

const char *
outcome_of(const Lease &lease, const std::string &status)
{
	if (status == "done")
		return lease.verdict.kind == Verdict::completed ? "completed" : "returned";
	if (status == "dead")
		return "dead";
	if (status == "retrying")
		return "failed";
	return status == "lost" && lease.is_in_doubt ? "unknown" : "lost";
}

} // namespace

Loop::Loop(const Server &server, const WorkerIdentity &identity, Slots &slots, std::shared_ptr<Connection> connection)
	: server_(server), options_(server.options), slots_(slots), protocol_(options_, identity, server.node),
	  sources_(server_, protocol_), connection_(std::move(connection)), was_connected_(connection_ != nullptr),
	  waker_(server_, protocol_)
{
	slots_.join(*this);
}

bool
Loop::is_done() const
{
	return has_stopped_ || (held_.empty() && server_.has_left());
}

void
Loop::round()
{
	Milliseconds pause{};

	forget_ended();
	/* a goodbye is not worth a new connection, unless it gives back what an unanswered call has taken */
	if (slots_.is_stopping() && held_.empty() && !may_have_taken_ && (!connection_ || !has_declared_))
		has_stopped_ = true;
	try
	{
		if (!is_done())
			pause = make_call();
	}
	catch (const Error &error)
	{
		pause = recover_from(error);
	}
	is_connected = connection_ != nullptr;
	rest(is_done() ? 0ms : pause);
}

void
Loop::hurry(Clock::time_point time)
{
	const std::lock_guard lock(mutex_);

	if (time >= due_at_)
		return;
	due_at_ = time;
	if (may_sleep_)
		waker_.wake_at(time);
	hurried_.notify_one();
}

/* Only a completion may wait for the next call: after a failure, that call may offer slots that the throttle has closed. */
void
Loop::finish(Lease &lease)
{
	const Milliseconds patience = lease.verdict.kind == Verdict::completed ? lease.delivery.report_time : 0ms;

	/* from here on, the loop may destroy the lease */
	lease.has_ended = true;
	hurry(Clock::now() + patience);
}

/* Returns the time until the next call. */
Milliseconds
Loop::make_call()
{
	/* leases are worth a try, since it may be away only for the proxy */
	if (held_.empty() && server_.is_away())
		throw ConnectionError("it is away or out of date");
	reconnect();
	if (must_declare_)
		declare();

	const Call call = next_call();
	Reply reply = send(call);

	absorb(call, reply);
	if (call.stage == Call::working)
		sources_.check_rights();
	if (options_.until_empty && call.stage == Call::working && call.timeout == 0ms && held_.empty() && !is_ready_ &&
		Clock::now() >= count_at_)
		count_messages();
	if (!warning_.empty())
		server_.log.note(server_.node ? fmt::format("node {} answers again", *server_.node)
									  : "the database answers again");
	failures_ = 0;
	refused_at_ = needs_restart_at = never;
	warning_.clear();
	slots_.note_trouble(*this, nullptr);
	/* a verdict is locked, or the program of a lost lease has yet to die, and the next call would not sleep either */
	if (options_.until_empty && call.timeout == 0ms && !held_.empty() && !is_ready_)
		return brief_wait;
	/* the slots that the shares have left empty are for any queue */
	return !call.shares.empty() && reply.deliveries.size() < call.slots ? 0ms : reply.rest;
}

Call
Loop::next_call()
{
	Call call = {.take = ++take_, .seen = seen_};

	if (slots_.takes_no_more())
		call.stage = slots_.is_stopping() && held_.empty() ? Call::stopped : Call::stopping;

	const bool may_take = call.stage == Call::working && !server_.is_away();

	/* the nodes share the slots, so a call that sleeps on one only looks */
	call.looks = may_take && server_.node && !is_ready_;
	if (may_take && !call.looks)
		call.slots = slots_.claim(*this);
	else
		slots_.withdraw(*this);
	/* after the claim, so that the call reports each handler whose slot it offers */
	call.reports = reports();
	call.shares = sources_.shares(call.slots, call.reports);
	call.timeout = timeout_of(call);
	return call;
}

std::vector<Report>
Loop::reports()
{
	std::vector<Report> reports;
	Alarm alarm;
	bool has_refused = false;

	for (Lease &lease : held_)
		if (lease.waits_to_be_alone)
			reports.push_back(report_of_waiting(lease));
		/* one verdict can fail the whole statement, so those that may have done that go one by one */
		else if (lease.has_ended && alarm.is_due(lease.report_at) &&
				 (lease.refusals == 0 || !std::exchange(has_refused, true)))
			reports.push_back({&lease, Report::verdict});
		else if (is_held(lease))
		{
			lease.progress.collect(alarm);
			reports.push_back({&lease, Report::heartbeat});
		}
	hurry(alarm.time);
	return reports;
}

/* The server says when a delivery is alone there, but only the slots know of the other nodes. */
Report
Loop::report_of_waiting(Lease &lease)
{
	if (slots_.takes_no_more() || !is_held(lease))
	{
		lease.verdict = {Verdict::unstarted, is_held(lease) ? was_stopped : lease_ran_out};
		lease.waits_to_be_alone = false;
		lease.has_ended = true;
		return {&lease, Report::verdict};
	}
	if (slots_.reserve(*this) || Clock::now() >= lease.taken_at + lease.delivery.alone_time)
		return {&lease, Report::start_alone};
	hurry(Clock::now() + brief_wait);
	return {&lease, Report::unstarted};
}

Milliseconds
Loop::timeout_of(const Call &call)
{
	const auto is_verdict = [](const Report &report) { return report.kind == Report::verdict; };
	const bool has_verdicts = std::ranges::any_of(call.reports, is_verdict);

	/* the health check waits for the first answer, and other nodes or queues for the slots */
	if (seen_ == 0 || failures_ > 0 || (server_.node && call.slots > 0) || !call.shares.empty())
		return 0ms;
	/* nothing announces that another worker has finished the last message */
	if (options_.until_empty && (call.slots > 0 || call.looks) && std::ranges::all_of(call.reports, is_verdict))
		return has_verdicts ? 0ms : Milliseconds(milliseconds_until(count_at_));
	if (has_verdicts || slots_.doubts_program())
		return brief_wait;
	/* a node may be replaced while its old primary runs on */
	return held_.empty() && !server_.node ? idle_wait : watchful_wait;
}

Reply
Loop::send(const Call &call)
{
	sent_at_ = Clock::now();
	may_have_taken_ |= call.slots > 0;
	is_taking = may_have_taken_;
	/* behind a pooler, the server takes a long silence for a death, and a second session shows that the pooler lives */
	const Clock::time_point vouch_at = std::max(vouched_at_ + Waker::interval, sent_at_ + 500ms);

	if (is_pooled_)
		hurry(vouch_at);
	note_call(call.timeout > 0ms);
	try
	{
		Reply reply = protocol_.wait(*connection_, call);

		note_call(false);
		if (is_pooled_ && Clock::now() >= vouch_at)
			vouched_at_ = vouch_at;
		return reply;
	}
	catch (const Error &error)
	{
		note_call(false);
		for (const auto &[lease, kind] : call.reports)
			if (kind == Report::verdict)
			{
				/* a call commits its reports before it sleeps */
				lease->is_in_doubt = true;
				/* a large message can outlast a statement_timeout */
				if (error.sqlstate == query_canceled)
					put_off_verdict(*lease);
			}
		throw;
	}
}

void
Loop::note_call(bool may_sleep)
{
	const std::lock_guard lock(mutex_);

	may_sleep_ = may_sleep;
	waker_.wake_at(may_sleep ? due_at_ : never);
}

void
Loop::rest(Milliseconds time)
{
	std::unique_lock lock(mutex_);

	due_at_ = std::min(due_at_, Clock::now() + time);
	while (Clock::now() < due_at_)
		hurried_.wait_until(lock, Clock::time_point(due_at_));
	due_at_ = never;
}

void
Loop::absorb(const Call &call, Reply &reply)
{
	const size_t taken = reply.deliveries.size();

	seen_ = call.take;
	must_declare_ = reply.must_declare;
	is_pooled_ = reply.is_pooled;
	has_stopped_ = call.stage == Call::stopped;
	for (size_t i = 0; i < call.reports.size(); i++)
		if (call.reports[i].kind == Report::verdict)
			absorb_verdict(*call.reports[i].lease, reply.answers.at(i));
		else
			absorb_heartbeat(*call.reports[i].lease, reply.answers.at(i));
	forget_ended();
	sources_.absorb(call, reply);
	if (call.slots > 0 || call.looks)
		is_ready_ = reply.is_ready || taken > 0 || !call.shares.empty();
	for (Delivery &delivery : reply.deliveries)
		hold(std::move(delivery));
	if (reply.is_alone || std::ranges::any_of(held_, &Lease::waits_to_be_alone))
		slots_.reserve(*this);
	else
		slots_.release(*this);
	if (call.slots > 0)
		slots_.note_take(*this, taken, reply.has_more && is_ready_,
						 taken < call.slots && !reply.is_ready && call.shares.empty());
	is_taking = may_have_taken_ = false;
}

void
Loop::absorb_verdict(Lease &lease, const Answer &answer)
{
	if (answer.status == "locked")
		return;
	/* such an answer says why the message runs again */
	if (answer.status == "lost" && !answer.error.empty())
	{
		server_.warn(fmt::format("message {}: {}", lease.delivery.message_id, answer.error));
		lease.is_in_doubt = false;
	}
	else if (!answer.error.empty() && lease.refusals == 0)
		server_.warn(
			fmt::format("the server refused the outcome of message {}: {}", lease.delivery.message_id, answer.error));
	/* once the cause is fixed, the work need not be repeated */
	if (answer.status == "invalid" && is_held(lease) && !slots_.is_stopping())
	{
		put_off_verdict(lease);
		hurry(lease.report_at);
	}
	else
		lease.outcome = outcome_of(lease, answer.status);
}

void
Loop::absorb_heartbeat(Lease &lease, const Answer &answer)
{
	if (answer.status == "held" && is_held(lease))
	{
		lease.progress.unsent.clear();
		if (answer.lease_time > 0ms)
		{
			extend(lease, answer.lease_time);
			slots_.notify(lease);
		}
		if (answer.may_start)
			start(lease);
	}
	if (answer.status == "held" || answer.status == "locked")
		return;
	if (!answer.error.empty())
		server_.warn(
			fmt::format("could not extend the lease of message {}: {}", lease.delivery.message_id, answer.error));
	lease.is_lost = true;
	lease.interrupt(lease.delivery.is_job() ? "the job was cancelled, or its delivery has ended" : lease_was_lost);
	/* the partition may be with another worker already, so there is no time for SIGTERM */
	if (!lease.delivery.is_job())
		lease.held_until = sent_at_;
	slots_.notify(lease);
}

void
Loop::hold(Delivery delivery)
{
	Lease &lease = held_.emplace_back();

	if (options_.timeout)
		delivery.time_limit = *options_.timeout;
	else if (options_.posts_to_url && delivery.time_limit == 0ms)
		delivery.time_limit = request_time_limit;
	/* A corrected message gets a new key. One from before the update keeps the key that an endpoint may have seen. */
	if (!delivery.is_before_update || options_.derived_keys_before_update)
		delivery.idempotency_key = uuid_of_digest(delivery.idempotency_key + delivery.body);
	delivery.wants_result =
		delivery.is_job() && (options_.results == "all" || (options_.results == "needed" && delivery.is_needed));
	if (delivery.is_job())
		lease.progress.hurry = [this](Clock::time_point time) { hurry(time); };
	lease.source = sources_.number_of(delivery.queue);
	lease.delivery = std::move(delivery);
	lease.taken_at = Clock::now();
	extend(lease, lease.delivery.lease_time);
	if (lease.delivery.alone_time > 0ms)
		lease.waits_to_be_alone = true;
	else
		start(lease);
}

/* The time counts from the start of the call, which may have slept. A tenth of the rest is the margin for killing the work. */
void
Loop::extend(Lease &lease, Milliseconds lease_time) const
{
	const Clock::time_point end = sent_at_ + lease_time;

	lease.held_until = end - std::max(end - Clock::now(), Clock::duration()) / 10;
}

void
Loop::start(Lease &lease)
{
	lease.waits_to_be_alone = false;
	slots_.start(*this, lease);
}

/* Logs the leases whose verdict is recorded, or is wanted by no server. */
void
Loop::forget_ended()
{
	const bool has_left = server_.has_left();

	held_.remove_if([&](Lease &lease) {
		if (lease.outcome == nullptr && (lease.has_ended || lease.waits_to_be_alone) && (lease.is_lost || has_left))
			lease.outcome = outcome_of(lease, "lost");
		if (lease.outcome == nullptr)
			return false;
		count_at_ = {};
		slots_.forget(lease);
		return true;
	});
}

void
Loop::reconnect()
{
	const OptionalText epoch = server_.epoch();

	if (!connection_)
	{
		connection_ = server_.connect();
		is_connected = was_connected_ = true;
		waker_.renew();
	}
	/* after a failover behind the same address, the old primary may run on, unaware of it */
	else if (epoch != checked_epoch_)
		server_.check(*connection_);
	checked_epoch_ = epoch;
}

void
Loop::declare()
{
	/* a declaration that keeps failing must not hold up the reports; the server asks for it again */
	must_declare_ = !has_declared_;
	for (const auto &[queue, problem] : protocol_.declare(*connection_).problems)
		if (problem.sqlstate != permission_denied)
			sources_.warn_of(sources_.number_of(queue), problem.what());
		else if (!has_declared_)
			throw Error(problem);
	has_declared_ = true;
	must_declare_ = false;
}

/* Returns the time until the next try. */
Milliseconds
Loop::recover_from(const Error &error)
{
	const Milliseconds pause =
		std::min(retry_pause(++failures_), held_.empty() ? Milliseconds::max() : longest_retry_with_leases);

	is_taking = false;
	slots_.withdraw(*this);
	/* after a failover, a new connection may find the primary */
	if (error.sqlstate.empty() || error.sqlstate == "25006" || error.sqlstate.starts_with("08") ||
		(server_.node && (error.sqlstate == wrong_node || is_fatal(error))))
		connection_.reset();
	refused_at_ = refuses_login(error) ? std::min(refused_at_, Clock::now()) : never;
	/* only a restart brings a new password; that would lose outcomes, so leases get as long as they last by default */
	needs_restart_at = refused_at_ == never ? never : refused_at_ + (held_.empty() ? 1min : 5min);
	/* an admin may cancel a call that only sleeps */
	if (error.sqlstate != query_canceled || failures_ > 1)
		report_trouble(error);
	/* workers that have lost the server together do not all return at the same moment */
	return pause - std::chrono::duration_cast<Milliseconds>(Clock::now().time_since_epoch()) % (pause / 2);
}

void
Loop::report_trouble(const Error &error)
{
	slots_.note_trouble(*this, "the database does not answer");

	const std::string text = trying_again(error.what());
	const bool is_refused = is_fatal(error) || !was_connected_ || (!has_declared_ && refuses_start(error));
	const bool ends_worker =
		is_refused && !(server_.node && slots_.is_stopping()) && slots_.refuse(*this, on_node(server_.node, error));

	if (!ends_worker && warning_ != text && error.status != ExitStatus::interrupted &&
		(!held_.empty() || !slots_.is_stopping()))
		server_.warn(text);
	warning_ = text;
}

/* For --until-empty, after a call that has found nothing. */
void
Loop::count_messages()
{
	const bool is_empty = !sources_.have_messages(*connection_);

	count_at_ = Clock::now() + 1s;
	if (is_empty && !server_.node)
		slots_.stop();
	else
		slots_.note_count(*this, sent_at_, is_empty);
}

} // namespace queen::cli
