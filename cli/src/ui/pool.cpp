/*
 * pool.cpp: the few connections that the requests of one role share. See pool.h.
 */
#include "ui/pool.h"

#include <poll.h>

#include <fmt/format.h>

#include "base/signals.h"

namespace queen::cli::ui
{

namespace
{

constexpr int most_connections = 4;
constexpr std::chrono::minutes connection_lifetime(1);
constexpr std::chrono::seconds patience(30);

std::unique_ptr<Connection>
connect(const ConnectionOptions &options)
{
	auto connection = std::make_unique<Connection>(options);

	/* a pooler can be set up to check each client's password, and then use one role for all */
	if (options.is_login)
		if (const std::string role = connection->run("SELECT session_user").value().text(); role != options.user)
			throw LoginRefused("the connection belongs to role \"" + role + "\"");
	return connection;
}

} // namespace

Pool::Pool(ConnectionOptions options, std::chrono::milliseconds time_limit, bool read_only)
	: options_(std::move(options)), time_limit_(time_limit), read_only_(read_only)
{
}

void
Pool::close_old_connections()
{
	const std::lock_guard lock(mutex_);

	std::erase_if(idle_, [](const Entry &entry) {
		/* to an idle client the server speaks only to say goodbye */
		pollfd socket = {PQsocket(entry.connection->get()), POLLIN, 0};

		return Clock::now() - entry.opened > connection_lifetime || poll(&socket, 1, 0) != 0;
	});
}

std::shared_ptr<Connection>
Pool::borrow()
{
	close_old_connections();

	const auto entry = std::make_shared<Entry>();
	std::unique_lock lock(mutex_);

	if (!returned_.wait_for(lock, patience, [&] { return borrowed_ < most_connections; }))
		throw ConnectionError(fmt::format("all {} connections are busy with other requests", most_connections));
	borrowed_++;
	if (!idle_.empty())
	{
		*entry = std::move(idle_.back());
		idle_.pop_back();
	}
	lock.unlock();

	/* also frees the place if no connection comes about */
	const std::shared_ptr<void> loan(nullptr, [this, entry](void *) { give_back(std::move(*entry)); });

	check_for_stop();
	if (!entry->connection)
		*entry = {connect(options_), Clock::now()};

	Connection &connection = *entry->connection;

	connection.time_limit = time_limit_;
	connection.is_read_only = read_only_;
	connection.cancel_descriptor = stop_descriptor();
	connection.has_left_out_node = false;
	connection.on_notice = [](bool, const Error &) {};

	const char *standby = PQparameterStatus(connection.get(), "in_hot_standby");
	const std::lock_guard names_lock(mutex_);

	names_ = {PQdb(connection.get()), PQuser(connection.get()), connection.is_proxy(),
			  !connection.is_proxy() && standby != nullptr && standby == std::string_view("on")};
	return {loan, &connection};
}

void
Pool::give_back(Entry entry)
{
	const std::lock_guard lock(mutex_);

	if (entry.connection && PQtransactionStatus(entry.connection->get()) == PQTRANS_IDLE)
		idle_.push_back(std::move(entry));
	borrowed_--;
	returned_.notify_one();
}

Error
Pool::explained(Error error) const
{
	if (error.sqlstate != "57014")
		return error;

	Error late("the statement took too long and was cancelled",
			   fmt::format("A page waits {:g} s for a statement (queen ui --timeout), or less if the server has a "
						   "statement_timeout.",
						   std::chrono::duration<double>(time_limit_).count()));

	late.sqlstate = error.sqlstate;
	return late;
}

Pool::Names
Pool::names()
{
	const std::lock_guard lock(mutex_);

	return names_;
}

} // namespace queen::cli::ui
