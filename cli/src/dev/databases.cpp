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

} // namespace

std::string
prepare_databases(const Server &server)
{
	Connection connection = connect_to(server, "postgres");
	const Result databases = connection.run("SELECT datname FROM pg_database WHERE datallowconn ORDER BY 1");

	for (const Row database : databases)
	{
		try
		{
			update_extension(server, database[0].text());
		}
		catch (const Interrupted &)
		{
			throw;
		}
		catch (const Error &error)
		{
			/* the user needs a running server to remove the obstacle */
			note(fmt::format("queen: warning: database \"{}\" was not updated: {}", database[0].view(), error.what()));
		}
	}
	if (connection.run("SELECT FROM pg_database WHERE datname = 'app'").empty())
		connection.run("CREATE DATABASE app");
	connect_to(server, "app").run("CREATE EXTENSION IF NOT EXISTS queen");
	return server.url("app");
}

} // namespace queen::cli::dev
