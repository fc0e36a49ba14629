/*
 * metrics.cpp: the command "metrics".
 */
#include <mutex>
#include <utility>

#include "base/text.h"
#include "command/command.h"
#include "metrics/scrape.h"
#include "output/terminal.h"
#include "ui/endpoint.h"
#include "ui/http.h"

namespace queen::cli
{

namespace
{

constexpr int metrics_port = 8433;
constexpr std::chrono::seconds query_time(10);

ui::Response
plain(int status, std::string text)
{
	return {.status = status, .content_type = "text/plain; version=0.0.4; charset=utf-8", .body = std::move(text)};
}

/* Each scrape connects anew, and so notices a restart, a failover and an update. */
void
serve(const ui::Endpoint &endpoint, const ConnectionOptions &options, bool with_causes)
{
	ui::HttpServer server(endpoint.host, endpoint.port);
	std::mutex one_at_a_time;
	std::string last_failure;
	const auto report = [&](const std::string &failure) {
		if (std::exchange(last_failure, failure) != failure && !failure.empty())
			note(failure);
	};

	note("listening on " + ui::origin_of({endpoint.host, server.port()}) + "/metrics");
	server.serve(
		[&](const ui::HttpRequest &request) {
			/* a web page could reach the loopback interface under a name of its own */
			if (ui::is_loopback(endpoint.host) && !ui::is_loopback(ui::host_of(request.header("host"))))
				return plain(403, "Use the name localhost.\n");
			if ((request.method != "GET" && request.method != "HEAD") ||
				request.target.substr(0, request.target.find('?')) != "/metrics")
				return plain(404, "The metrics are at /metrics.\n");

			const std::lock_guard lock(one_at_a_time);

			try
			{
				Connection connection(options);

				connection.time_limit = query_time;

				Scrape scrape = scrape_metrics(connection, with_causes);

				report(scrape.failures.empty() ? "" : scrape.failures.front().what());
				return plain(200, std::move(scrape.text));
			}
			catch (const Error &error)
			{
				report(error.what());
				return plain(503, "The database does not answer. The log of \"queen metrics\" says why.\n");
			}
		},
		[] {});
}

ExitStatus
run_metrics(const Arguments &arguments)
{
	const bool with_causes = !arguments.has("no-causes");

	if (const OptionalText listen = arguments.text("listen"))
	{
		/* the server need not be up yet */
		if (arguments.has("password"))
			arguments.connect();
		serve(ui::endpoint_of(*listen, metrics_port), arguments.connection_options(), with_causes);
		return ExitStatus::ok;
	}

	const Scrape scrape = scrape_metrics(*arguments.connect(), with_causes);

	write_output(output_is_terminal() ? for_terminal(scrape.text, true) : scrape.text);
	if (!scrape.failures.empty())
		throw Error(scrape.failures.front());
	return ExitStatus::ok;
}

const CommandEntry metrics_entry({
	.name = "metrics",
	.section = Section::serve,
	.operands = "",
	.least_operands = 0,
	.most_operands = 0,
	.summary = "print or serve the metrics for Prometheus",
	.description =
		"Prints the metrics of the database in Prometheus' text format. Connect as a member of pg_monitor.\n"
		"A proxy adds the metrics of its cluster. Those of queues and job types are each server's own, so scrape the nodes too.\n"
		"With --listen, serves them at /metrics until it is stopped. Anyone who reaches the port sees the names "
		"and figures of the queues and job types, and the class of the error with which jobs fail; its words only if the queue has the option expose_errors. "
		"While the database is down, the answer is 503.",
	.options = {{"listen", 0, "[ADDRESS:]PORT", "serve them here; a port alone is on 127.0.0.1"},
				{"no-causes", 0, nullptr, nullptr}},
	.examples = {{"Print them once", "queen metrics -d shop"},
				 {"For a Prometheus on another machine", "queen metrics -d shop -U prometheus --listen 0.0.0.0:8433"}},
	.run = run_metrics,
});

} // namespace

} // namespace queen::cli
