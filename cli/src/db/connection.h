/*
 * connection.h: a connection to a database that has the extension.
 *
 * It must work through a pooler in transaction mode, so nothing may outlast a transaction: no SET, no temporary
 * table, no LISTEN, and no named statement unless is_direct. One thread uses a connection at a time.
 */
#ifndef QUEEN_CLI_DB_CONNECTION_H
#define QUEEN_CLI_DB_CONNECTION_H

#include <chrono>
#include <functional>
#include <map>
#include <set>

#include "base/error.h"
#include "db/result.h"

namespace queen::cli
{

/* The oldest version of queen, and on a proxy of queen_cluster, that this program works with. */
inline constexpr const char *needed_version = "2.0";

/* What is left out comes from libpq's variables, service file and password file. */
struct ConnectionOptions
{
	OptionalText dbname; /* or a connection string, or a URI */
	OptionalText host;
	OptionalText port;
	OptionalText user;
	OptionalText password;
	std::string application_name = "queen";

	/* user and password are a visitor's: they override dbname, and no credentials of this process are offered */
	bool is_login = false;

	/* a proxy counts as a single server */
	bool is_local = false;

	/* on a proxy, every statement is sent as Statement::for_cluster */
	bool spans_cluster = false;

	/* if set, the time_limit from the very first statement on; a request to stop then cancels none */
	std::chrono::milliseconds statement_limit{};

	/* overrides target_session_attrs */
	bool must_be_writable = false;

	/* if false, the extension may be missing or too old, and the caller may call check_extension */
	bool needs_extension = true;
};

/* The server wants a password, and none was given. */
class PasswordNeeded : public ConnectionError
{
	using ConnectionError::ConnectionError;
};

/* The server rejects a visitor's role or password, or would not ask for one. Not if it is merely full or away. */
class LoginRefused : public ConnectionError
{
	using ConnectionError::ConnectionError;
};

/* An extension is older than needed_version. */
class UpdateNeeded : public Error
{
	using Error::Error;
};

/* How a proxy says that a node is away, or refuses all calls. */
const Sqlstates node_failures = {"08", "55000"};

bool is_node_failure(const Error &error);

enum class Format
{
	text,
	binary,
};

class Connection
{
  public:
	/* Throws ConnectionError, or as check_extension does. */
	explicit Connection(const ConnectionOptions &options);
	Connection(const Connection &) = delete;
	Connection &operator=(const Connection &) = delete;

	/* Throws Error with the server's SQLSTATE, ConnectionError, or Interrupted. */
	Result run(const Statement &statement, Format format = Format::text);

	template <typename... Values>
	Result
	run(Sql sql, const Values &...values)
	{
		return run(Statement(sql, values...));
	}

	/* Like run, but returns nothing if the server raises one of the expected errors. */
	std::optional<Result> try_run(Sqlstates expected, const Statement &statement);

	/* Like run outside a transaction, for a statement that is repeated: it is prepared if is_direct. */
	Result run_prepared(const Statement &statement);

	/* The two halves of run, so that the caller can work meanwhile. */
	void send(const Statement &statement, Format format = Format::text, const char *prepared_name = nullptr);

	/* With on_row, pass each row on as it arrives, and keep none. If on_row throws, only a Transaction's end may follow. */
	Result receive(const std::function<void(const Result &)> &on_row = {});

	/* Throws Error if the database lacked the extension when the connection was made, or UpdateNeeded. */
	void check_extension() const;

	/* Had the database queen_cluster and nodes when the connection was made? Never with is_local. */
	bool is_proxy() const;

	/*
	 * How to reach a node of this proxy, as the same role and with the same settings. keywords: the column options of
	 * queen_cluster.bucket_map(). The result has is_local, and outlives this connection.
	 */
	ConnectionOptions options_for_node(std::map<std::string, std::string> keywords) const;

	/* A proxy, with the option of this name. Each call then commits on its node, whatever a Transaction does. */
	bool spans_cluster() const;

	/* queen_cluster on a proxy, or else queen: for views, and where spans_cluster does not rename a function. */
	Sql
	schema() const
	{
		return is_proxy_ ? Sql("queen_cluster") : Sql("queen");
	}

	/* A warning if this is only a node of a cluster, unless is_local asked for that. */
	const std::optional<Error> &only_a_node() const;

	/* Throws "WHAT needs all nodes …" if has_left_out_node. */
	void require_all_nodes(const std::string &what) const;

	/* Has it a list of hosts, and no target_session_attrs to choose among them? */
	bool takes_any_host() const;

	bool is_alive() const;

	std::string_view server_encoding() const;

	/* "left(TEXT, LENGTH)", which leaves no half of a character even where the server counts bytes. */
	Statement left(Sql text, int length) const;

	PGconn *
	get() const
	{
		return connection_.get();
	}

	/* A statement is cancelled (57014) after so long; zero: never. */
	std::chrono::milliseconds time_limit{};

	/* A statement is cancelled, and throws Interrupted, once this is readable; -1: never. At first stop_descriptor(). */
	int cancel_descriptor;

	/* run and Transaction use READ ONLY transactions, at two more round trips for a statement outside one. */
	bool is_read_only = false;

	/* The caller has found that no pooler shares the session. It is reset if prepared statements go astray. */
	bool is_direct = false;

	/* Gets the server's notices and warnings. Without it, warnings go to standard error. */
	std::function<void(bool is_warning, const Error &)> on_notice;

	/* Sees each result before run or a Pager returns it. */
	std::function<void(const Result &)> on_result;

	/* The proxy has warned that a statement went on without a node. Only the caller resets it. */
	bool has_left_out_node = false;

  private:
	static void receive_notice(void *connection, const PGresult *result);
	void look_at_cluster(const ConnectionOptions &options, std::string_view cluster_version);
	[[noreturn]] void throw_lost();
	[[noreturn]] void throw_error(const Result &result);
	bool await_result();

	std::unique_ptr<PGconn, void (*)(PGconn *)> connection_;
	std::string version_;
	std::string cluster_version_;
	bool is_proxy_ = false;
	bool spans_cluster_ = false;
	std::optional<Error> only_a_node_;
	std::map<std::string, std::chrono::steady_clock::time_point> quiet_until_; /* by warning */
	std::set<std::string> prepared_;										   /* the names of statements */
};

/* Rolls back unless it is committed. */
class Transaction
{
  public:
	explicit Transaction(Connection &connection, Sql begin = "BEGIN ISOLATION LEVEL READ COMMITTED");
	Transaction(const Transaction &) = delete;
	Transaction &operator=(const Transaction &) = delete;
	~Transaction();

	/* A request to stop does not cancel it. */
	void commit();

  private:
	Connection &connection_;
	bool is_open_ = true;
};

} // namespace queen::cli

#endif
