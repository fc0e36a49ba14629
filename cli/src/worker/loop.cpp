/*
 * loop.cpp: a worker's dealings with one server. See loop.h.
 *
 * It takes no more than can start at once, so nothing waits here that another worker could do. It names one queue in each
 * take, because only the worker knows how many of its slots each queue occupies. While short jobs follow each other closely
 * and none is running, it lingers instead: one statement reports the last, waits a moment, and takes the next.
 */
#include "worker/loop.h"

#include <fmt/format.h>

#include <cstring>

#include "worker/queues.h"

namespace queen::cli
{

namespace
{

using namespace std::chrono_literals;

/* While some queues keep the worker busy, it looks this often whether the others have messages. */
constexpr Milliseconds look_interval = 100ms;

/* The log shows an outcome, and a request to stop is followed, only when the statement that lingers has ended. */
constexpr Milliseconds linger_time = 100ms;

/* A job that ends within this time needs no wait beside it. */
constexpr Milliseconds short_job_time = 15ms;

/* A rollback costs all messages of its statement an attempt, so after one, they are taken singly for so long. */
constexpr std::chrono::minutes wary_time(5);

constexpr Milliseconds longest_retry_with_leases = 250ms;

constexpr const char *no_answer = "the database does not answer";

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

} // namespace

Loop::Loop(const Server &server, const WorkerIdentity &identity, Slots &slots, std::shared_ptr<Connection> connection)
	: server_(server), options_(server.options), slots_(slots), protocol_(options_, identity, server.node),
	  leases_(server_, slots, [this](const Task &task, const char *outcome) { end(task, outcome); }),
	  connection_(std::move(connection)), sources_(server_, protocol_), was_connected_(connection_ != nullptr),
	  witness_(identity.id), waiter_(server_, protocol_, account.bell)
{
	slots_.join(account);
}

bool
Loop::is_done() const
{
	return has_said_goodbye_ || (leases_.empty() && server_.has_left());
}

Clock::time_point
Loop::step()
{
	alarm_ = {};
	collect();
	hear_waiter();
	if (slots_.takes_no_more() && protocol_.stage == Protocol::working)
	{
		protocol_.stage = Protocol::stopping;
		must_report_ = true;
	}
	if (slots_.is_stopping() && protocol_.stage == Protocol::stopping && leases_.empty() && !protocol_.has_unanswered())
		say_goodbye();
	else if (alarm_.is_due(retry_at_))
		try
		{
			use_database();
		}
		catch (const Error &error)
		{
			recover_from(error);
		}
	account.is_connected = connection_ != nullptr;
	account.is_taking = protocol_.has_unanswered();
	return alarm_.time;
}

void
Loop::collect()
{
	for (Task *task : slots_.collect(account))
	{
		Source &source = sources_[task->source];

		source.running--;
		/* the call that reports it can take the partition's next message */
		source.is_ready |= !task->delivery.is_job();
		task->is_decided = true;
	}
	leases_.drop_lost();
}

void
Loop::end(const Task &task, const char *outcome)
{
	sources_[task.source].is_ready |= !task.delivery.is_job();
	count_at_ = {};
	slots_.finish(task, outcome);
}

void
Loop::hear_waiter()
{
	for (const Waiter::News &news : waiter_.take_news())
	{
		const std::string trouble = news.error ? news.error->what() : "";

		note_requests(news.reply);
		if (news.is_of_queues)
		{
			note_queues(news.reply);
			/* a message that cannot be taken must not make the worker spin */
			vain_waits_ = news.reply.ready.empty() ? 0 : vain_waits_ + 1;
			wait_at_ = Clock::now() + std::min(std::max(vain_waits_ - 3, 0) * 5ms, look_interval);
		}
		/* The server may have cut the leases. The other connection restores them, or finds out what is wrong. */
		if (news.error)
		{
			must_report_ = must_look_ = true;
			slots_.note_trouble(account, no_answer);
		}
		if (std::exchange(waiter_trouble_, trouble) != trouble && news.error && trouble_.empty() &&
			!is_fatal(*news.error) && !slots_.is_stopping())
			server_.warn(trying_again(trouble));
	}
}

void
Loop::note_requests(const Reply &reply)
{
	must_declare_ |= reply.must_declare;
	if (reply.needs_witness && connection_)
		witness_.start(*connection_);
}

void
Loop::use_database()
{
	const bool is_working = protocol_.stage == Protocol::working;

	/* leases are worth a try, since it may be away only for the proxy */
	if (leases_.empty() && server_.is_away())
		throw ConnectionError("it is away or out of date");
	reconnect();
	if (must_report_ && has_declared_)
		report();
	if (must_declare_ && (!has_declared_ || alarm_.is_due(declare_at_)))
		declare();
	if (is_working && must_look_)
		look(false);
	if (is_working && !server_.is_away())
		take();
	else
	{
		slots_.withdraw(account);
		waiter_.park();
	}
	report();
	if (is_working)
		sources_.check_rights();
	if (failures_ > 0)
		server_.log.note(server_.node ? fmt::format("node {} answers again", *server_.node)
									  : "the database answers again");
	failures_ = 0;
	refused_at_ = account.needs_restart_at = never;
	trouble_.clear();
	slots_.note_trouble(account, nullptr);
}

void
Loop::reconnect()
{
	const OptionalText epoch = server_.epoch();

	if (!connection_)
	{
		connection_ = server_.connect();
		was_connected_ = true;
		waiter_.renew();
	}
	/* after a failover behind the same address, the old primary may run on, unaware of it */
	else if (epoch != checked_epoch_)
		server_.check(*connection_);
	checked_epoch_ = epoch;
}

/* After a failover, a new connection may find the primary. */
bool
Loop::needs_new_connection(const Error &error) const
{
	return error.sqlstate.empty() || error.sqlstate == "25006" || error.sqlstate.starts_with("08") ||
		   (server_.node && (error.sqlstate == wrong_node || is_fatal(error)));
}

void
Loop::recover_from(const Error &error)
{
	const Milliseconds pause =
		std::min(retry_pause(++failures_), leases_.empty() ? Milliseconds::max() : longest_retry_with_leases);

	slots_.withdraw(account);
	/* or the waiter would stay behind on an old primary */
	if (connection_ && server_.node && error.sqlstate == wrong_node)
		server_.cluster->disconnect(*server_.node);
	if (needs_new_connection(error))
		connection_.reset();
	must_report_ = must_look_ = true;
	refused_at_ = refuses_login(error) ? std::min(refused_at_, Clock::now()) : never;
	/* only a restart brings a new password; that would lose outcomes, so leases get as long as they last by default */
	account.needs_restart_at = refused_at_ == never ? never : refused_at_ + (leases_.empty() ? 1min : 5min);
	report_trouble(error);
	/* workers that have lost the server together do not all return at the same moment */
	retry_at_ = Clock::now() + pause - Clock::now().time_since_epoch() % (pause / 2);
	alarm_.is_due(retry_at_);
}

void
Loop::report_trouble(const Error &error)
{
	slots_.note_trouble(account, no_answer);

	const std::string text = trying_again(error.what());
	const bool is_refused = is_fatal(error) || !was_connected_ || (!has_declared_ && refuses_start(error));
	const bool ends_worker =
		is_refused && !(server_.node && slots_.is_stopping()) && slots_.refuse(account, on_node(server_.node, error));

	if (!ends_worker && trouble_ != text && error.status != ExitStatus::interrupted &&
		(!leases_.empty() || !slots_.is_stopping()))
		server_.warn(text);
	trouble_ = text;
}

void
Loop::declare()
{
	declare_at_ = Clock::now() + 1s;

	const Reply reply = protocol_.declare(*connection_);

	for (const auto &[queue, problem] : reply.problems)
		if (problem.sqlstate != permission_denied)
			sources_.warn_of(sources_.number_of(queue), problem.what());
		else if (!has_declared_)
			throw Error(problem);
	if (!std::exchange(has_declared_, true))
		waiter_.park();
	must_declare_ = reply.must_declare;
	alarm_.time = Clock::now();
}

Reply
Loop::exchange(const std::vector<Report> &reports, const std::function<Reply()> &call)
{
	const Clock::time_point sent = Clock::now();
	Reply reply;

	try
	{
		reply = call();
	}
	catch (const Error &error)
	{
		Leases::note_failure(reports, error);
		must_report_ = true;
		throw;
	}
	leases_.note_answers(reports, reply.answers, sent);
	note_requests(reply);
	alarm_.time = Clock::now();
	return reply;
}

void
Loop::report()
{
	const std::vector<Report> reports = leases_.due(alarm_, must_report_);

	if (std::exchange(must_report_, false) || !reports.empty())
		exchange(reports, [&] { return protocol_.report(*connection_, reports); });
}

void
Loop::say_goodbye()
{
	has_said_goodbye_ = true;
	waiter_.retire();
	protocol_.stage = Protocol::stopped;
	if (!connection_ || !has_declared_)
		return;
	try
	{
		protocol_.report(*connection_, {});
		waiter_.await_return();
	}
	catch (const Error &)
	{
		/* it holds nothing, so the server only lists it for a while longer */
	}
}

void
Loop::look(bool wakes)
{
	const Clock::time_point began = Clock::now();

	note_queues(protocol_.look(*connection_, wakes));
	must_look_ = false;
	/* with thousands of queues, looking must not take up most of the time */
	look_at_ = std::max(look_at_, began + 10 * (Clock::now() - began));
	alarm_.time = Clock::now();
}

/* Of a call that has named all queues. */
void
Loop::note_queues(const Reply &reply)
{
	sources_.note_all(reply);
	note_requests(reply);
	look_at_ = std::max(look_at_, Clock::now() + look_interval);
}

/* Take from one queue: the one with the fewest messages in progress, and of those the one that has waited longest. */
void
Loop::take()
{
	const size_t known = sources_.candidates(alarm_).size();

	if (known <= 1 && may_linger() && linger())
		return;
	if (known == 0)
		return wait_for_more();

	const size_t room = slots_.claim(account);

	if (room == 0)
		return waiter_.park();
	/* the work that has made room may have ended only just now */
	collect();
	if (known < options_.queues.size() && Clock::now() >= look_at_)
		look(false);

	const auto rank = [&](size_t i) { return std::pair(sources_[i].running, sources_[i].last_turn); };
	const std::vector<size_t> ready = sources_.candidates(alarm_);
	const size_t best =
		*std::min_element(ready.begin(), ready.end(), [&](size_t a, size_t b) { return rank(a) < rank(b); });

	take_from(best, Clock::now() < sources_[best].singly_until ? 1 : (room + ready.size() - 1) / ready.size());
}

void
Loop::take_from(size_t index, size_t most)
{
	Source &source = sources_[index];
	const std::vector<Report> reports = leases_.due(alarm_);
	const Clock::time_point sent = Clock::now();
	Reply reply;

	source.last_turn = ++turns_;
	account.is_taking = true;
	try
	{
		reply = exchange(reports, [&] { return protocol_.take(*connection_, reports, options_.queues[index], most); });
	}
	catch (const Error &error)
	{
		if (is_fatal(error) || needs_new_connection(error))
			throw;
		/* the other queues go on; this one may have a message that cannot be read */
		sources_.warn_of(index, trying_again(error.what()));
		source.resume_at = Clock::now() + retry_pause(++source.failures);
		source.singly_until = wary_until_ = Clock::now() + wary_time;
		return slots_.start(account, {});
	}
	source.failures = 0;
	source.is_ready = reply.has_more || reply.deliveries.size() == most;
	sources_.note_problem(index, reply);
	if (source.is_ready)
		waiter_.park();
	start(std::move(reply.deliveries), sent);
}

/* Behind a pooler, only a wait shows the worker's death. In a cluster, other nodes need the slots. */
bool
Loop::may_linger() const
{
	return connection_->is_direct && !server_.node && !options_.until_empty && leases_.has_only_new_verdicts() &&
		   Clock::now() < previous_start_ + 2 * linger_time && Clock::now() >= wary_until_;
}

/* Returns false if the worker may take nothing. */
bool
Loop::linger()
{
	const size_t room = slots_.claim(account);

	if (room == 0)
		return false;

	const std::vector<Report> reports = leases_.due(alarm_);
	const Clock::time_point sent = Clock::now();

	account.is_taking = true;
	waiter_.stand_by(sent + 2 * linger_time);
	/* after an error, takes that name one queue each find out whose it is */
	wary_until_ = sent + wary_time;

	Reply reply = exchange(reports, [&] {
		try
		{
			return protocol_.wait_and_take(*connection_, reports, room, linger_time);
		}
		catch (const Error &)
		{
			/* it commits the reports before it sleeps */
			for (const Report &report : reports)
				report.task->is_in_doubt = true;
			throw;
		}
	});

	wary_until_ = {};
	waiter_.stand_by(Clock::now() + (reply.deliveries.empty() ? 0ms : short_job_time));
	for (size_t i = 0; i < options_.queues.size(); i++)
		sources_[i].is_ready = false;
	for (const Delivery &delivery : reply.deliveries)
	{
		Source &source = sources_[sources_.number_of(delivery.queue)];

		source.is_ready = reply.has_more;
		source.last_turn = ++turns_;
	}
	note_queues(reply);
	start(std::move(reply.deliveries), sent);
	return true;
}

void
Loop::start(std::vector<Delivery> deliveries, Clock::time_point sent)
{
	std::vector<Task *> taken;

	for (Delivery &delivery : deliveries)
	{
		const size_t index = sources_.number_of(delivery.queue);

		taken.push_back(&leases_.add(std::move(delivery), sent));
		taken.back()->source = index;
		if (taken.back()->delivery.is_job())
			taken.back()->progress.bell = &account.bell;
		sources_[index].running++;
		sources_[index].warning.clear();
	}
	if (!taken.empty())
	{
		vain_waits_ = 0;
		previous_start_ = std::exchange(last_start_, Clock::now());
	}
	slots_.start(account, taken);
}

void
Loop::wait_for_more()
{
	slots_.withdraw(account);
	/* nothing announces that another worker has finished the last message */
	if (options_.until_empty && leases_.empty() && alarm_.is_due(count_at_))
	{
		const Clock::time_point began = Clock::now();
		const bool is_empty = !has_more();

		if (is_empty && !server_.node)
			return slots_.stop();
		slots_.note_count(account, began, is_empty);
		count_at_ = Clock::now() + 1s;
	}
	if (!alarm_.is_due(wait_at_))
		return;

	const Waiter::Hearing hearing = waiter_.listen();

	if (hearing == Waiter::Hearing::needs_wake || (hearing == Waiter::Hearing::deaf && alarm_.is_due(look_at_)))
		look(true);
}

bool
Loop::has_more()
{
	/* with another epoch, messages may have moved to a node that the worker does not know yet */
	const OptionalText epoch = server_.epoch();

	/* a handler may just have created a log, in which the group has no lag until it exists */
	look(false);
	for (size_t i = 0; i < options_.queues.size(); i++)
		try
		{
			const std::string &queue = options_.queues[i];

			/* a queue that the role may no longer count ends the worker, since it would never be empty */
			if (sources_[i].problem == no_such_group ||
				has_messages(*connection_, kind_of_queue(*connection_, queue), routed_queue(queue, server_.node, epoch),
							 options_.group_name()))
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

} // namespace queen::cli
