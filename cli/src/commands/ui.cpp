/*
 * ui.cpp: queen ui, which serves the pages.
 */
#include <algorithm>
#include <cstring>

#include <fmt/format.h>

#include "base/text.h"
#include "command/command.h"
#include "input/stream.h"
#include "output/terminal.h"
#include "ui/endpoint.h"
#include "ui/site.h"

namespace queen::cli
{

namespace
{

using namespace std::chrono_literals;

constexpr size_t least_token_bytes = 16;

/* Returns the origin as a browser writes it, and sets the prefix of all links. */
std::string
adopt_public_url(const std::string &url)
{
	const bool is_https = url.starts_with("https://");
	const size_t host_at = is_https ? std::strlen("https://") : std::strlen("http://");
	const auto is_plain = [](unsigned char byte) { return std::isalnum(byte) != 0 || std::strchr("-._~:/[]", byte); };

	if ((!is_https && !url.starts_with("http://")) || !std::all_of(url.begin(), url.end(), is_plain) ||
		url.find("//", host_at) != std::string::npos || url[host_at] == '/' || ui::host_of(url.substr(host_at)).empty())
		throw UsageError("invalid value \"" + url + "\" for option --public-url",
						 "It must be an address such as https://ops.example.com/queen, without a query.");

	std::string origin = url.substr(0, url.find('/', host_at));

	ui::Url::prefix = url.substr(origin.size());
	if (ui::Url::prefix.ends_with('/'))
		ui::Url::prefix.pop_back();
	origin = lower_case(origin);
	if (origin.ends_with(is_https ? ":443" : ":80"))
		origin.erase(origin.rfind(':'));
	return origin;
}

OptionalText
given_token(const Arguments &arguments)
{
	const char *variable = std::getenv("QUEEN_UI_TOKEN");
	OptionalText token = variable != nullptr ? OptionalText(variable) : std::nullopt;

	if (const OptionalText name = arguments.text("token-file"))
	{
		Stream file(*name, Unpack::no);

		file.longest = size_t{1} << 20;
		token = file.next_line().value_or(Line()).text;
	}
	if (token && token->size() < least_token_bytes)
		throw UsageError(fmt::format("the token has {} characters, and needs {}", token->size(), least_token_bytes),
						 "\"openssl rand -hex 24\" makes a good one.");
	return token;
}

ExitStatus
run_ui(const Arguments &arguments)
{
	const ui::Endpoint endpoint = ui::endpoint_of(arguments.text("listen").value_or("localhost"), ui::pages_port);
	const std::string origin = arguments.has("public-url") ? adopt_public_url(*arguments.text("public-url")) : "";
	const bool is_public = !origin.empty() && !ui::is_loopback(ui::host_of(origin.substr(origin.find("//") + 2)));
	const bool by_role = arguments.has("login") || is_public || !ui::is_loopback(endpoint.host);
	ui::SiteOptions options = {.public_origin = origin,
							   .is_read_only = arguments.has("read-only"),
							   .time_limit = arguments.duration("timeout", 10s),
							   .session_time = arguments.duration("session-time", by_role ? 12h : 30 * 24h),
							   .mask = arguments.has("mask") ? ui::Mask(*arguments.text("mask")) : ui::Mask()};
	std::string query;

	if (options.session_time == 0ms)
		throw UsageError("option --session-time must be more than 0");
	if (!ui::is_loopback(endpoint.host) && origin.empty())
		throw UsageError("listening on " + endpoint.host + " needs --public-url",
						 "Give the address that visitors open, such as https://ops.example.com/queen. They send their "
						 "passwords, so it should be that of a proxy with TLS.");
	for (const char *option : {"token-file", "username", "password"})
		if (by_role && arguments.has(option))
			throw UsageError(fmt::format("option --{} has no use where visitors log in as roles", option),
							 "They do with --login, and wherever other machines can reach the web UI.");
	if (!by_role)
	{
		options.token = given_token(arguments);
		/* one that was given lasts, and so must not get into a log */
		if (!options.token)
			query = "?token=" + options.token.emplace(ui::new_secret());
		/* fails early, and asks for a password */
		arguments.connect();
	}
	options.connection = arguments.connection_options();
	options.connection.application_name = "queen ui";
	options.connection.spans_cluster = true;

	const auto server = ui::listen_at(endpoint, !arguments.has("listen") && origin.empty());
	const std::string local = ui::origin_of({endpoint.host, server->port()});

	options.port = server->port();

	ui::Site site(options);

	if (is_public && origin.starts_with("http:"))
		note("queen: warning: without https, passwords and messages cross the network unencrypted");
	note("queen: listening on " + local + "; press Ctrl-C to stop");
	write_output(fmt::format("{}{}/{}\n", origin.empty() ? local : origin, ui::Url::prefix, query));
	server->serve([&](const ui::HttpRequest &request) { return site.answer(request); }, [&] { site.tidy(); });
	return ExitStatus::ok;
}

const CommandEntry ui_entry({
	"ui",
	Section::serve,
	"",
	0,
	0,
	"serve the web UI",
	"Prints the address of the web UI, and serves it until it is stopped.\n\n"
	"By default only this machine can reach them, and the address holds a token. Anyone with the token acts with the "
	"privileges of your connection. The token is new at each start, unless it comes from --token-file or the variable "
	"QUEEN_UI_TOKEN; then it is not printed.\n\n"
	"If other machines can reach the web UI, or with --login, each visitor logs in with a database role and its "
	"password, and has that role's privileges. Put a reverse proxy with TLS in front, and give its address as --public-url.",
	{
		{"listen", 0, "[ADDRESS:]PORT", "where to listen (default: 127.0.0.1:8432, or a free port if that is taken)"},
		{"public-url", 0, "URL", "the address that visitors open, with its path if it has one"},
		{"login", 0, nullptr, "let visitors log in as database roles, also on this machine"},
		{"read-only", 0, nullptr, "offer no actions, and use read-only transactions"},
		{"mask", 0, "all|FIELD,...",
		 "hide all arguments and the texts of errors, or the fields whose names contain one of these"},
		{"token-file", 0, "FILE", "take the token from the first line of this file"},
		{"timeout", 0, "DURATION", "cancel a page's statement after this time (default: 10s; 0: never)"},
		{"session-time", 0, "DURATION", "end a login after this time (default: 12h; with a token, 30d)"},
	},
	{
		{"Look at the queues of database shop", "queen ui -d shop"},
		{"The same, without a way to change anything", "queen ui -d shop --read-only"},
		{"For support staff, who must not see personal data", "queen ui -d shop --login --mask all"},
		{"For a team, behind a reverse proxy", "queen ui -d shop -h db1 --public-url https://ops.example.com/queen"},
	},
	run_ui,
});

} // namespace

} // namespace queen::cli
