/*
 * connection.cpp: a connection to a database that has the extension. See connection.h.
 */
#include "db/connection.h"

#include <iomanip>
#include <poll.h>
#include <sstream>
#include <sys/socket.h>

#include <fmt/format.h>

#include <algorithm>
#include <cstdio>
#include <cstring>
#include <future>
#include <set>
#include <thread>
#include <utility>

#include "base/signals.h"
#include "base/text.h"

namespace queen::cli
{

namespace
{

using Clock = std::chrono::steady_clock;

/* A server that does not answer a cancellation within this time counts as lost. */
constexpr std::chrono::seconds cancel_patience(5);

/* Later versions offer all that this one does, so only an earlier one is refused. */
void
check_version(const char *extension, const std::string &version)
{
	if (strverscmp(version.c_str(), needed_version) < 0)
		throw UpdateNeeded(fmt::format("extension \"{}\" has version {}, but this program needs {}", extension, version,
									   needed_version),
						   fmt::format("Run ALTER EXTENSION {} UPDATE.", extension));
}

std::string
field_of(const PGresult *result, int field)
{
	const char *text = PQresultErrorField(result, field);

	return text != nullptr ? text : "";
}

Error
error_of(const PGresult *result)
{
	Error error(field_of(result, PG_DIAG_MESSAGE_PRIMARY), field_of(result, PG_DIAG_MESSAGE_HINT));

	error.detail = field_of(result, PG_DIAG_MESSAGE_DETAIL);
	error.sqlstate = field_of(result, PG_DIAG_SQLSTATE);
	return error;
}

std::string
last_error(const PGconn *connection)
{
	std::string message = PQerrorMessage(connection);

	return message.erase(message.find_last_not_of('\n') + 1);
}

/* The keywords that have a value, from whichever source. */
std::map<std::string, std::string>
keywords_of(PGconn *connection)
{
	const std::unique_ptr<PQconninfoOption, void (*)(PQconninfoOption *)> all(PQconninfo(connection), PQconninfoFree);
	std::map<std::string, std::string> found;

	if (!all)
		throw std::bad_alloc();
	for (const PQconninfoOption *option = all.get(); option->keyword != nullptr; option++)
		if (option->val != nullptr && *option->val != '\0')
			found.emplace(option->keyword, option->val);
	return found;
}

/*
 * What dbname, its service and the environment set. libpq reads a service only for a connection, so this begins one
 * that fails on its options, before it opens a socket. With a password, it does not read the password file.
 */
std::map<std::string, std::string>
configured_keywords(const OptionalText &dbname)
{
	const char *const keywords[] = {"dbname", "password", "sslmode", nullptr};
	const char *const values[] = {dbname ? dbname->c_str() : nullptr, "none", "invalid", nullptr};
	const std::unique_ptr<PGconn, void (*)(PGconn *)> probe(PQconnectStartParams(keywords, values, 1), PQfinish);

	return keywords_of(probe.get());
}

/* Only a verbose message has the SQLSTATE of a refusal. Unlike PQconnectPoll, PQreset obeys connect_timeout. */
PGconn *
connect_verbosely(const char *const *keywords, const char *const *values)
{
	PGconn *const connection = PQconnectStartParams(keywords, values, 1);
	const PGVerbosity usual = PQsetErrorVerbosity(connection, PQERRORS_VERBOSE);

	if (PQstatus(connection) != CONNECTION_BAD)
		PQreset(connection);
	PQsetErrorVerbosity(connection, usual);
	return connection;
}

/* After connect_verbosely. The message has a part for each host, and for the tries with and without TLS. */
[[noreturn]] void
throw_failed_login(const PGconn *connection)
{
	std::string message = last_error(connection);
	const auto has = [&](const char *text) { return message.find(text) != std::string::npos; };
	const bool is_full = has(":  53300: ") && !has(":  28P01: ");
	/* pgbouncer has one SQLSTATE for everything, and only English messages */
	const bool is_refused = has(":  28") || has(":  42501: ") || (has(":  08P01: ") && has("authentication failed"));

	for (size_t at = 0; (at = message.find("\nLOCATION:  ", at)) != std::string::npos;)
		message.erase(at, message.find('\n', at + 1) - at);
	if (is_refused && !is_full && PQconnectionUsedPassword(connection) != 0)
		throw LoginRefused(message);

	ConnectionError error(message);

	error.sqlstate = is_full ? "53300" : "";
	throw ConnectionError(error);
}

/* Of two values for one keyword the later wins, and dbname may hold any keyword. */
PGconn *
connect(const ConnectionOptions &options)
{
	std::vector<const char *> keywords;
	std::vector<const char *> values;
	const auto add = [&](const char *keyword, const char *value) {
		keywords.push_back(keyword);
		values.push_back(value);
	};
	const auto add_given = [&](const char *keyword, const OptionalText &value) {
		if (value)
			add(keyword, value->c_str());
	};
	const auto add_default = [&, configured = configured_keywords(options.dbname)](const char *keyword,
																				   const char *value) {
		if (!configured.contains(keyword))
			add(keyword, value);
	};

	add_default("fallback_application_name", options.application_name.c_str());
	add_default("connect_timeout", "10");
	/* notice a server that has vanished within a minute, not in hours */
	add_default("keepalives_idle", "30");
	add_default("keepalives_interval", "10");
	add_default("keepalives_count", "3");
	/* no keepalives are sent while a statement is unacknowledged */
	add_default("tcp_user_timeout", "60000");
	add_given("host", options.host);
	add_given("port", options.port);
	add_given("user", options.user);
	add_given("dbname", options.dbname);
	add_given("password", options.password);
	add("client_encoding", "UTF8");
	if (options.must_be_writable)
		add("target_session_attrs", "read-write");
	if (options.is_login)
	{
		/* libpq would replace an empty one by that of this process, and a zero byte ends it */
		for (const std::string &text : {options.user.value_or(""), options.password.value_or("")})
			if (text.empty() || text.find('\0') != std::string::npos)
				throw LoginRefused("a role and its password are needed");
		add_given("user", options.user);
		/* a file that cannot exist; an empty name would mean the default certificate */
		add("sslcert", "/dev/null/none");
		add("gssencmode", "disable");
	}
	add(nullptr, nullptr);
	return options.is_login ? connect_verbosely(keywords.data(), values.data())
							: PQconnectdbParams(keywords.data(), values.data(), 1);
}

/* PQcancel has no timeout, and a server that hangs never answers it. */
void
request_cancel(PGconn *connection)
{
	std::packaged_task<void()> request([cancel = std::shared_ptr<PGcancel>(PQgetCancel(connection), PQfreeCancel)] {
		char ignored[256];

		if (cancel)
			PQcancel(cancel.get(), ignored, sizeof(ignored));
	});
	const std::future<void> done = request.get_future();

	std::thread(std::move(request)).detach();
	/* it could still arrive, and hit a later statement */
	if (done.wait_for(cancel_patience) == std::future_status::timeout)
		shutdown(PQsocket(connection), SHUT_RDWR);
}

} // namespace

Connection::Connection(const ConnectionOptions &options)
	: time_limit(options.statement_limit), cancel_descriptor(time_limit.count() > 0 ? -1 : stop_descriptor()),
	  connection_(connect(options), PQfinish)
{
	if (PQstatus(get()) != CONNECTION_OK && PQconnectionNeedsPassword(get()) != 0)
		throw PasswordNeeded(last_error(get()));
	if (PQstatus(get()) != CONNECTION_OK && options.is_login)
		throw_failed_login(get());
	if (PQstatus(get()) != CONNECTION_OK)
		throw ConnectionError(last_error(get()));
	/* otherwise the server has trusted this process, whatever the visitor typed */
	if (options.is_login && PQconnectionUsedPassword(get()) == 0)
		throw LoginRefused("the server did not ask for the password of this role");
	PQsetNoticeReceiver(get(), receive_notice, this);

	const Result found = run("SELECT extversion FROM pg_catalog.pg_extension"
							 " WHERE extname IN ('queen', 'queen_cluster') ORDER BY extname");

	if (!found.empty())
		version_ = found.value().text();
	if (found.size() == 2 && !options.is_local)
		look_at_cluster(options, found[1][0].view());
	if (options.needs_extension)
		check_extension();

	/* Other styles abbreviate time zones ambiguously. Poolers keep this setting for each of their clients. */
	const char *date_style = PQparameterStatus(get(), "DateStyle");

	if (date_style != nullptr && !std::string_view(date_style).starts_with("ISO"))
		run("SET DateStyle = ISO");
}

void
Connection::look_at_cluster(const ConnectionOptions &options, std::string_view cluster_version)
{
	/* add_node creates the server. Unlike the list of nodes, every role can see it. */
	const Result found =
		run("SELECT EXISTS (SELECT FROM pg_catalog.pg_foreign_server WHERE srvname = 'queen_cluster'), "
			"pg_catalog.current_setting('queen.node', true)");
	const Cell node = found[0][1];

	cluster_version_ = cluster_version;
	is_proxy_ = found[0][0].boolean();
	spans_cluster_ = is_proxy_ && options.spans_cluster;
	if (!is_proxy_ && !node.is_null() && node.integer() >= 0)
		only_a_node_.emplace("this server is part of a cluster, and only its own messages are shown and changed",
							 "Connect to a proxy, or pass --local.");
}

void
Connection::check_extension() const
{
	if (version_.empty())
		throw Error(std::string("extension queen is not installed in database \"") + PQdb(get()) + "\"",
					"Choose another database with -d, or run CREATE EXTENSION queen in this one.");
	check_version("queen", version_);
	if (is_proxy_)
		check_version("queen_cluster", cluster_version_);
}

bool
is_node_failure(const Error &error)
{
	return error.is(node_failures);
}

void
Connection::receive_notice(void *connection, const PGresult *result)
{
	Connection &self = *static_cast<Connection *>(connection);
	const Error notice = error_of(result);
	const bool is_warning = field_of(result, PG_DIAG_SEVERITY_NONLOCALIZED) == "WARNING";
	const bool lacks_node = is_warning && self.is_proxy_ && is_node_failure(notice);
	std::string text = notice.what();

	self.has_left_out_node |= lacks_node;
	if (self.on_notice)
		return self.on_notice(is_warning, notice);
	/* each statement of a command repeats it */
	if (lacks_node)
	{
		if (Clock::now() < self.quiet_until_[text])
			return;
		self.quiet_until_[text] = Clock::now() + std::chrono::minutes(1);
	}
	if (!notice.detail.empty())
		text += ". " + notice.detail;
	if (is_warning)
		std::fprintf(stderr, "queen: warning: %s\n", for_terminal(text).c_str());
	if (is_warning && !lacks_node && !notice.hint.empty())
		std::fprintf(stderr, "queen: hint: %s\n", for_terminal(notice.hint).c_str());
}

void
Connection::throw_lost()
{
	throw ConnectionError("the connection to the server was lost: " + last_error(get()));
}

void
Connection::throw_error(const Result &result)
{
	Error error = error_of(result.get());
	const std::string severity = field_of(result.get(), PG_DIAG_SEVERITY_NONLOCALIZED);

	if (error.sqlstate.empty())
		throw_lost();
	if (!is_alive() || severity == "FATAL" || severity == "PANIC")
		throw ConnectionError(std::string("the connection to the server was lost: ") + error.what());
	if (spans_cluster_ && error.sqlstate == "42501" && error.detail.empty())
		error.detail = "This is a proxy: give rights with the functions of queen_cluster, or pass --local.";
	if (error.sqlstate == "22021" && server_encoding() == "SQL_ASCII")
		error.hint =
			"This program handles only UTF-8, and a database in SQL_ASCII can hold other bytes, which psql shows.";
	throw Error(std::move(error));
}

std::string_view
Connection::server_encoding() const
{
	const char *encoding = PQparameterStatus(get(), "server_encoding");

	return encoding != nullptr ? encoding : "";
}

Statement
Connection::left(Sql text, int length) const
{
	Statement cut = Statement("left($1, $2)", text, length);

	if (server_encoding() != "SQL_ASCII")
		return cut;
	return Statement(
		R"(regexp_replace($1, E'([\\xc2-\\xf4]|[\\xe0-\\xf4][\\x80-\\xbf]|[\\xf0-\\xf4][\\x80-\\xbf]{2})$', ''))", cut);
}

void
Connection::send(const Statement &statement, Format format, const char *prepared_name)
{
	const int count = static_cast<int>(statement.parameters().size());
	const int result_format = format == Format::binary ? 1 : 0;
	std::vector<const char *> values;
	std::vector<int> lengths;
	std::vector<int> formats;
	const std::string text = spans_cluster_ ? statement.for_cluster().text() : statement.text();

	for (const Statement::Parameter &parameter : statement.parameters())
	{
		values.push_back(parameter.data.c_str());
		lengths.push_back(static_cast<int>(parameter.data.size()));
		formats.push_back(parameter.binary ? 1 : 0);
	}

	const int sent = prepared_name != nullptr ? PQsendQueryPrepared(get(), prepared_name, count, values.data(),
																	lengths.data(), formats.data(), result_format)
											  : PQsendQueryParams(get(), text.c_str(), count, nullptr, values.data(),
																  lengths.data(), formats.data(), result_format);

	if (sent == 0)
		throw_lost();
}

/* Returns true if the statement was cancelled because of cancel_descriptor. */
bool
Connection::await_result()
{
	Clock::time_point deadline = time_limit.count() > 0 ? Clock::now() + time_limit : Clock::time_point::max();
	bool cancelled = false;
	bool interrupted = false;

	while (PQisBusy(get()) != 0 && is_alive())
	{
		pollfd ready[] = {{PQsocket(get()), POLLIN, 0}, {cancelled ? -1 : cancel_descriptor, POLLIN, 0}};
		const auto left = std::chrono::ceil<std::chrono::milliseconds>(deadline - Clock::now()).count();

		poll(ready, std::size(ready), static_cast<int>(std::clamp<std::int64_t>(left, 0, INT32_MAX)));
		if (ready[0].revents != 0)
			PQconsumeInput(get());
		else if (cancelled && Clock::now() >= deadline)
			shutdown(PQsocket(get()), SHUT_RDWR);
		else if (ready[1].revents != 0 || Clock::now() >= deadline)
		{
			request_cancel(get());
			cancelled = true;
			interrupted = ready[1].revents != 0;
			deadline = Clock::now() + cancel_patience;
		}
	}
	return interrupted;
}

Result
Connection::receive(const std::function<void(const Result &)> &on_row)
{
	bool interrupted = false;
	bool failed = false;
	Result result;

	if (on_row)
		PQsetSingleRowMode(get());
	/* an error can follow the rows, if the commit fails */
	for (;;)
	{
		interrupted |= await_result();

		Result next(PQgetResult(get()));

		if (next.get() == nullptr)
			break;
		if (on_row && PQresultStatus(next.get()) == PGRES_SINGLE_TUPLE)
			on_row(next);
		if (!failed)
			result = next;
		failed = PQresultStatus(result.get()) == PGRES_FATAL_ERROR;
	}
	if (failed && interrupted)
		throw Interrupted();
	if (failed || result.get() == nullptr)
		throw_error(result);
	return result;
}

Result
Connection::run(const Statement &statement, Format format)
{
	std::optional<Transaction> read_only;

	if (is_read_only && PQtransactionStatus(get()) == PQTRANS_IDLE)
		read_only.emplace(*this, Sql("BEGIN"));
	send(statement, format);

	Result result = receive();

	if (read_only)
		read_only->commit();
	if (on_result)
		on_result(result);
	return result;
}

Result
Connection::run_prepared(const Statement &statement)
{
	if (!is_direct)
		return run(statement);

	const std::string text = statement.text();
	/* so that a name never stands for another client's statement */
	const std::string name = "queen_" + std::to_string(std::hash<std::string>()(text));

	try
	{
		if (!prepared_.contains(name))
		{
			if (PQsendPrepare(get(), name.c_str(), text.c_str(), 0, nullptr) == 0)
				throw_lost();
			receive();
			prepared_.insert(name);
		}
		send(statement, Format::text, name.c_str());
		return receive();
	}
	catch (const Error &error)
	{
		/* the name is unknown, or taken: the statement has not run */
		if (error.sqlstate != "26000" && error.sqlstate != "42P05")
			throw;
	}
	is_direct = false;
	return run(statement);
}

std::optional<Result>
Connection::try_run(Sqlstates expected, const Statement &statement)
{
	try
	{
		return run(statement);
	}
	catch (const Error &error)
	{
		if (!error.is(expected))
			throw;
		return std::nullopt;
	}
}

bool
Connection::is_proxy() const
{
	return is_proxy_;
}

bool
Connection::spans_cluster() const
{
	return spans_cluster_;
}

const std::optional<Error> &
Connection::only_a_node() const
{
	return only_a_node_;
}

void
Connection::require_all_nodes(const std::string &what) const
{
	if (has_left_out_node)
		throw Error(what + " needs all nodes, and one is not available", "\"queen status\" shows which, and why.");
}

ConnectionOptions
Connection::options_for_node(std::map<std::string, std::string> keywords) const
{
	static const std::set<std::string_view> of_the_proxy = {"host",	  "hostaddr", "port",
															"dbname", "service",  "target_session_attrs"};
	std::ostringstream text;

	for (const auto &[keyword, value] : keywords_of(get()))
	{
		if (of_the_proxy.contains(keyword))
			continue;
		/* the node's settings must not displace the caller's tenant */
		if (const auto [at, is_new] = keywords.emplace(keyword, value); !is_new && keyword == "options")
			(at->second += ' ') += value;
	}
	/* A node without a host is on the proxy's machine. Empty values keep out PGHOSTADDR and PGPORT. */
	if (!keywords.contains("service"))
		keywords.insert({{"host", keywords.contains("hostaddr") ? "" : PQhost(get())},
						 {"hostaddr", ""},
						 {"port", ""},
						 {"target_session_attrs", "any"}});
	for (const auto &[keyword, value] : keywords)
		text << keyword << '=' << std::quoted(value, '\'') << ' ';

	ConnectionOptions options;

	options.dbname = text.str();
	options.is_local = true;
	return options;
}

bool
Connection::takes_any_host() const
{
	std::map<std::string, std::string> values = keywords_of(get());

	return values["target_session_attrs"] == "any" &&
		   (values["host"] + values["hostaddr"]).find(',') != std::string::npos;
}

bool
Connection::is_alive() const
{
	return PQstatus(get()) == CONNECTION_OK;
}

Transaction::Transaction(Connection &connection, Sql begin) : connection_(connection)
{
	connection_.send(Statement(begin).sql(connection_.is_read_only ? Sql(" READ ONLY") : Sql("")));
	connection_.receive();
}

Transaction::~Transaction()
{
	if (!is_open_ || !connection_.is_alive())
		return;

	const int descriptor = std::exchange(connection_.cancel_descriptor, -1);

	try
	{
		/* the server rolls back when it sees the end of the connection, whatever it is doing */
		if (PQtransactionStatus(connection_.get()) == PQTRANS_ACTIVE)
		{
			shutdown(PQsocket(connection_.get()), SHUT_RDWR);
			connection_.receive();
		}
		else
			connection_.run("ROLLBACK");
	}
	catch (const std::exception &)
	{
		/* the connection is gone, and its transaction with it */
	}
	connection_.cancel_descriptor = descriptor;
}

void
Transaction::commit()
{
	const int descriptor = std::exchange(connection_.cancel_descriptor, -1);
	const std::shared_ptr<void> restore(nullptr, [&](void *) { connection_.cancel_descriptor = descriptor; });

	is_open_ = false;
	if (std::strcmp(PQcmdStatus(const_cast<PGresult *>(connection_.run("COMMIT").get())), "COMMIT") != 0)
		throw Error("the transaction was rolled back after an error");
}

} // namespace queen::cli
