/*
 * databases.cpp: the databases of queen dev. See databases.h.
 */
#include "dev/databases.h"

#include <fmt/format.h>

#include "db/connection.h"
#include "output/terminal.h"

namespace queen::cli::dev
{

namespace
{

Connection
connect_to(const Server &server, const std::string &database)
{
	try
	{
		return Connection({.dbname = server.url(database), .application_name = "queen dev", .needs_extension = false});
	}
	catch (ConnectionError &error)
	{
		error.hint = "If you have changed the password of role postgres, put it into the folder's file \"password\".";
		throw;
	}
}

void
update_extension(const Server &server, const std::string &database)
{
	Connection connection = connect_to(server, database);
	const Result versions = connection.run("SELECT installed_version, default_version FROM pg_available_extensions"
										   " WHERE name = 'queen' AND installed_version <> default_version");

	if (versions.empty())
		return;
	note(fmt::format("queen: updating the extension in database \"{}\" from {} to {}", database, versions[0][0].view(),
					 versions[0][1].view()));
	connection.run("ALTER EXTENSION queen UPDATE");
}

void
create_app(const Server &server, Connection &postgres)
{
	if (postgres.run("SELECT FROM pg_database WHERE datname = 'app'").empty())
		postgres.run("CREATE DATABASE app");

	Connection app = connect_to(server, "app");

	/* IF NOT EXISTS would fail in a read-only database */
	if (app.run("SELECT FROM pg_extension WHERE extname = 'queen'").empty())
		app.run("CREATE EXTENSION queen");
}

/* The instructions of other extensions replace the setting. */
void
warn_unless_preloaded(Connection &connection)
{
	if (connection.run(R"(SELECT WHERE current_setting('shared_preload_libraries') ~ '\mqueen\M')").empty())
		note(
			"queen: warning: timers and the clean-up do not run; add queen to shared_preload_libraries, and start again");
}

/* The user needs a running server to remove an obstacle. */
void
try_or_warn(const std::string &warning, const auto &step)
{
	try
	{
		step();
	}
	catch (const Interrupted &)
	{
		throw;
	}
	catch (const Error &error)
	{
		note(fmt::format("queen: warning: {}: {}", warning, error.what()));
	}
}

} // namespace

std::string
prepare_databases(const Server &server)
{
	Connection connection = connect_to(server, "postgres");
	const Result databases = connection.run("SELECT datname FROM pg_database WHERE datallowconn ORDER BY 1");

	for (const Row database : databases)
		try_or_warn(fmt::format("database \"{}\" was not updated", database[0].view()),
					[&] { update_extension(server, database[0].text()); });
	try_or_warn("database \"app\" was not set up", [&] { create_app(server, connection); });
	warn_unless_preloaded(connection);
	return server.url("app");
}

} // namespace queen::cli::dev
