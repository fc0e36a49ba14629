/*
 * dev.cpp: queen dev, which runs a private server and its pages.
 */
#include <csignal>

#include <fmt/format.h>

#include "command/command.h"
#include "dev/databases.h"
#include "dev/installation.h"
#include "output/terminal.h"
#include "ui/site.h"

namespace queen::cli
{

namespace
{

using namespace std::chrono_literals;

/* PGSERVICE, PGOPTIONS and the like are meant for the user's other servers. */
void
clear_server_variables()
{
	std::vector<std::string> names;

	for (char **entry = environ; *entry != nullptr; entry++)
		if (const std::string_view variable = *entry; variable.starts_with("PG"))
			names.emplace_back(variable.substr(0, variable.find('=')));
	for (const std::string &name : names)
		unsetenv(name.c_str());
}

ExitStatus
run_dev(const Arguments &arguments)
{
	const std::string name = arguments.operand(0).value_or(".queen");
	const int port = static_cast<int>(arguments.integer("port", 0, 1, UINT16_MAX));
	const ui::Endpoint endpoint = ui::endpoint_of(arguments.text("listen").value_or("localhost"), ui::pages_port);

	for (const char *option : {"dbname", "host", "username", "password"})
		if (arguments.has(option))
			throw UsageError(fmt::format("option --{} has no use with queen dev, which starts its own server", option),
							 "\"queen ui\" serves the web UI of an existing one.");
	if (!ui::is_loopback(endpoint.host))
		throw UsageError("queen dev serves only this machine, and cannot listen on " + endpoint.host,
						 "Use a tunnel, or run \"queen ui --public-url\" beside it.");
	if (geteuid() == 0)
		throw Error("PostgreSQL does not run as root",
					"Run this as an ordinary user, such as: runuser -u postgres -- queen dev ~postgres/dev");
	clear_server_variables();
	catch_hangup();

	const dev::fs::path bindir =
		dev::find_installation(arguments.text("bindir"), dev::first_line_of(name + "/data/PG_VERSION"));
	const dev::Folder folder(name);
	const auto pages = ui::listen_at(endpoint, !arguments.has("listen"));
	dev::Server server(folder, bindir, port);
	const std::string url = dev::prepare_databases(server);
	const std::string token = ui::new_secret();
	ui::Site site({.connection = {.dbname = url, .application_name = "queen dev"},
				   .token = token,
				   .port = pages->port(),
				   .time_limit = 10s,
				   .session_time = 30 * 24h});
	bool has_ended = false;

	folder.write("url", url);
	note(fmt::format("queen: the data is in \"{}\"; press Ctrl-C to stop", folder.path.native()));
	write_output(fmt::format("database: {}\npages:    {}/?token={}\n", url,
							 ui::origin_of({endpoint.host, pages->port()}), token));
	pages->serve([&](const ui::HttpRequest &request) { return site.answer(request); },
				 [&] {
					 site.tidy();
					 has_ended = !server.is_running();
					 if (has_ended)
						 std::raise(SIGTERM);
				 });
	if (has_ended)
		throw server.failure("the server has stopped");
	return ExitStatus::ok;
}

const CommandEntry dev_entry({
	"dev",
	Section::serve,
	"[FOLDER]",
	0,
	1,
	"run a private server with queen and its web UI",
	"Starts a PostgreSQL server of your own, prints the URLs of its database and of the web UI, and runs until it is "
	"stopped. PostgreSQL and the extension must be installed. It does not run as root, and touches no other server.\n\n"
	"The data stays in FOLDER (default: .queen) for the next start. While the server runs, the file \"url\" there has "
	"the URL of the database.\n\n"
	"Only this machine can connect, and only with the password in the URL. Of the connection options, only --port "
	"applies. Its default is the port of the last start, at first 7432, or the next free one.",
	{
		{"listen", 0, "[ADDRESS:]PORT",
		 "where the web UI listens (default: 127.0.0.1:8432, or a free port if that is taken)"},
		{"bindir", 0, "FOLDER",
		 "where PostgreSQL's programs are (default: the first in PATH that has the extension, or else the newest)"},
	},
	{
		{"Start a server for this project", "queen dev"},
		{"Use it from another terminal", "queen ls -d \"$(cat .queen/url)\""},
		{"A second one, with PostgreSQL 17", "queen dev ~/trial --bindir /usr/lib/postgresql/17/bin"},
	},
	run_dev,
});

} // namespace

} // namespace queen::cli
