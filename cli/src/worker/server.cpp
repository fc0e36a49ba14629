/*
 * server.cpp: connecting to one of the worker's servers. See server.h.
 */
#include "worker/server.h"

namespace queen::cli
{

std::shared_ptr<Connection>
Server::connect() const
{
	ConnectionOptions single = options.connection;

	/* even if it has become a proxy since the worker started */
	single.is_local = true;

	std::shared_ptr<Connection> connection = node ? cluster->connect(*node) : links.connect(0, single);

	prepare(*connection);
	check(*connection);
	return connection;
}

void
Server::prepare(Connection &connection) const
{
	/* a request to stop must not cancel a verdict */
	connection.cancel_descriptor = -1;
	connection.time_limit = options.connection.statement_limit;
	connection.on_notice = [server = *this](bool is_warning, const Error &notice) {
		/* most answers are not meant to be kept, so a queue that discards them is no mistake */
		if (is_warning && notice.hint.find("keep_finished") == std::string::npos)
			server.warn(notice.what());
	};

	/* Behind a pooler, the setting would reach other clients. A pooler makes up the process id that it announces. */
	const Result set = connection.run("SELECT set_config('default_transaction_isolation', 'read committed', false) "
									  "WHERE pg_backend_pid() = $1",
									  PQbackendPID(connection.get()));

	connection.is_direct = !set.empty();
}

OptionalText
Server::epoch() const
{
	return node ? cluster->map()->last_epoch(*node) : std::nullopt;
}

bool
Server::is_away() const
{
	return node && !cluster->map()->is_up(*node);
}

bool
Server::has_left() const
{
	return node && !cluster->map()->nodes.contains(*node);
}

void
Server::check(Connection &connection) const
{
	if (node)
		check_server(connection, options.queues[0], *node, epoch());
}

void
Server::warn(const std::string &text) const
{
	log.warn(on_node(node, Error(text)).what());
}

} // namespace queen::cli
