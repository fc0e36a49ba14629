/*
 * site.cpp: decides who gets which page. See site.h.
 */
#include "ui/site.h"

#include <netinet/in.h>

#include <algorithm>
#include <utility>

#include <fmt/format.h>

#include "base/text.h"
#include "output/terminal.h"
#include "ui/assets.h"
#include "ui/endpoint.h"

namespace queen::cli::ui
{

namespace
{

constexpr size_t most_login_bytes = 8 * 1024;
constexpr size_t most_form_bytes = 16 * 1024 * 1024; /* a corrected message; encoding can triple it */
constexpr size_t most_role_bytes = 63;				 /* the server cuts off the rest */

/* A proxy may pass the prefix on or take it off. */
Url
local_url(const std::string &target)
{
	Url url = Url::parse(target);

	if (page_at(url.path) == nullptr && (url.path + "/").starts_with(Url::prefix + "/"))
		url.path = url.path == Url::prefix ? "/" : url.path.substr(Url::prefix.size());
	return url;
}

Url
fields_of(const HttpRequest &http, size_t most_bytes)
{
	return Url::parse("?" + http.body(most_bytes));
}

/* They hold no secret, and the login page needs them. Templates are not served. */
Response
asset_at(const Url &url)
{
	static const std::map<std::string, const char *> types = {
		{"css", "text/css; charset=utf-8"}, {"js", "text/javascript; charset=utf-8"}, {"svg", "image/svg+xml"}};
	const auto asset = assets.find(std::string_view(url.path).substr(std::size("/assets")));
	const auto type = types.find(url.path.substr(url.path.rfind('.') + 1));

	if (asset == assets.end() || type == types.end())
		throw Refusal(404, "there is no such file");
	return {
		.headers = {{"Cache-Control", url.find("v") == assets_version ? "max-age=31536000, immutable" : "no-cache"}},
		.content_type = type->second,
		.body = std::string(asset->second)};
}

/* The status and the title of the page that shows an error. */
std::pair<int, const char *>
kind_of(const Error &error)
{
	if (const auto *refusal = dynamic_cast<const Refusal *>(&error))
		return {refusal->http_status, "Request refused"};
	if (error.status == ExitStatus::no_connection)
		return {503, "Waiting for the database"};
	if (error.sqlstate == "08001" || error.sqlstate == "08006")
		return {503, "Waiting for a node"};
	if (error.status == ExitStatus::interrupted)
		return {503, "queen ui is stopping"};
	if (dynamic_cast<const NotFound *>(&error) != nullptr || error.sqlstate == "42704")
		return {404, "Not found"};
	if (error.sqlstate == "42501")
		return {403, "Permission denied"};
	if (error.status == ExitStatus::usage || error.sqlstate.starts_with("22"))
		return {400, "Invalid request"};
	return {500, "This page cannot be shown"};
}

/* A browser sends a form again if its answer is lost or reloaded. Only a form that was refused may be. */
Response
post_once(const Page &page, Request &request, const std::string &token)
{
	Session &session = *request.session;

	if (!session.mark_form(token, true))
	{
		session.set_flash(
			{"Nothing was changed. This form was sent before, and may have been carried out then.", true});
		return Response::redirect(way_back(request.url));
	}
	try
	{
		Response response = page.post(request);

		session.mark_form(token, response.status == 303);
		return response;
	}
	catch (const Error &error)
	{
		session.mark_form(token, error.status == ExitStatus::no_connection);
		throw;
	}
}

} // namespace

/* The port is in the cookie's name so that two of these programs on a host do not log each other's visitors out. */
Site::Site(SiteOptions options)
	: options_(std::move(options)), is_https_(options_.public_origin.starts_with("https:")),
	  cookie_name_(
		  fmt::format("{}queen-{}", is_https_ ? (Url::prefix.empty() ? "__Host-" : "__Secure-") : "", options_.port)),
	  shared_pool_(options_.token
					   ? std::make_shared<Pool>(options_.connection, options_.time_limit, options_.is_read_only)
					   : nullptr)
{
}

void
Site::tidy()
{
	sessions_.tidy();
	if (shared_pool_)
		shared_pool_->close_old_connections();
}

void
Site::check_source(const HttpRequest &http) const
{
	const std::string &origin = options_.public_origin;
	const std::string host = host_of(http.header("host"));
	const std::string site = http.header("sec-fetch-site");

	/* Any other name could be pointed at this address (DNS rebinding), and would then be our origin. */
	if (host != "localhost" && !is_ip_address(host) &&
		(origin.empty() || host != host_of(origin.substr(origin.find("//") + 2))))
		throw Refusal(421, "these pages are not served under the name \"" + host + "\"",
					  "Start queen ui with --public-url to give them a name.");
	if (http.method != "GET" && http.method != "HEAD" && http.method != "POST")
		throw Refusal(405, "only GET, HEAD and POST are served");
	/* SameSite does not keep out another port of this host */
	if (http.method == "POST" && http.header("origin") != (origin.empty() ? "http://" + http.header("host") : origin))
		throw Refusal(403, "the form comes from another origin: \"" + http.header("origin") + "\"",
					  "Behind a proxy, --public-url must be the address that the browser shows.");
	if ((site == "cross-site" || site == "same-site") && http.header("sec-fetch-dest") != "document")
		throw Refusal(403, "another site can link to these pages, but not load them");
}

std::shared_ptr<Session>
Site::session_of(const HttpRequest &http)
{
	const std::string cookies = "; " + http.header("cookie");
	const std::string start = "; " + cookie_name_ + "=";

	/* there is one for each path that has set one */
	for (size_t at = 0; (at = cookies.find(start, at)) != std::string::npos;)
	{
		at += start.size();

		std::shared_ptr<Session> session = sessions_.find(cookies.substr(at, cookies.find(';', at) - at));

		if (session && (!session->local_user || session->local_user == http.local_user))
			return session;
	}
	return nullptr;
}

/* Lax, so that a link in a chat or an alert opens its page. */
Response
Site::with_cookie(Response response, const std::string &value) const
{
	response.headers.emplace_back("Set-Cookie",
								  fmt::format("{}={}; Path={}; HttpOnly; SameSite=Lax{}{}", cookie_name_, value,
											  Url::prefix.empty() ? "/" : Url::prefix, is_https_ ? "; Secure" : "",
											  value.empty() ? "; Max-Age=0" : ""));
	return response;
}

Response
Site::login_page(const Url &back, int status, Data data) const
{
	data["by_token"] = options_.token.has_value();
	data["submit"] = Url("/login", {{"back", back.target()}});

	Response response = Response::page("login", "Log in", std::move(data));

	response.status = status;
	return response;
}

Response
Site::log_in(const Visit &visit, const Url &fields, const Url &back)
{
	const auto session = std::make_shared<Session>();
	const std::string role = fields.find("role").value_or("").substr(0, most_role_bytes);
	const auto refuse = [&](int status, const char *message, const char *hint) {
		return login_page(back, status, {{"problem", Error(message, hint)}, {"typed_role", role}});
	};

	if (options_.token)
	{
		if (!is_same_secret(fields.find("token").value_or(""), *options_.token))
			return refuse(401, "The token is wrong.",
						  "Unless it is given one, queen ui makes a new token at each start.");
		session->pool = shared_pool_;
	}
	else
	{
		/* a proxy appends the address that it has seen */
		const std::string forwarded = options_.public_origin.empty() ? "" : visit.http.header("x-forwarded-for");
		const std::string client = forwarded.empty()
									   ? visit.http.client
									   : forwarded.substr(forwarded.find_last_of(", ") + 1, INET6_ADDRSTRLEN);
		ConnectionOptions connection = options_.connection;

		if (!throttle_.admit(client, role))
			return refuse(429, "Too many logins have failed.", "Try again in a minute.");
		connection.is_login = true;
		connection.user = role;
		connection.password = fields.find("password");
		session->pool = std::make_shared<Pool>(connection, options_.time_limit, options_.is_read_only);
		try
		{
			session->pool->borrow();
		}
		catch (const Error &error)
		{
			/* a stranger learns nothing about the server and its roles */
			note(fmt::format("queen: login of \"{}\" from {} failed: {}", role, client, error.what()));
			return refuse(401, "The login has failed.",
						  "The role or the password is wrong, or the database does not let the role in now. "
						  "The log of queen ui has the reason.");
		}
		throttle_.forgive(client, role);
	}
	session->expires = Clock::now() + options_.session_time;
	if (options_.public_origin.empty())
		session->local_user = visit.http.local_user;
	if (visit.session)
		sessions_.remove(*visit.session);
	return with_cookie(Response::redirect(back), sessions_.add(session));
}

Response
Site::route(Visit &visit)
{
	const HttpRequest &http = visit.http;
	const Url &url = visit.url;
	const Page *page = page_at(url.path);
	const Url here = page != nullptr ? url.with("token", std::nullopt) : way_back(url);
	const bool is_post = http.method == "POST";

	check_source(http);
	if (url.path.starts_with("/assets/"))
		return asset_at(url);
	visit.session = session_of(http);
	if (url.path == "/login" && is_post)
		return log_in(visit, fields_of(http, most_login_bytes), here);
	if (url.find("token") && options_.token && !visit.session)
		return log_in(visit, url, here);
	if (!visit.session && is_post && page != nullptr)
		return login_page(
			here, 401,
			{{"problem", Error("Your session has ended, so nothing was changed now.",
							   "If you have sent this form before, it may have been carried out then.")}});
	if (!visit.session)
		return login_page(here, 401);
	if (url.find("token") || url.path == "/login")
		return Response::redirect(here);

	const Url fields = is_post ? fields_of(http, most_form_bytes) : Url();
	const std::string token = fields.find("csrf").value_or("");

	if (is_post && !visit.session->owns_form(token))
		throw Refusal(403, "the form belongs to another session", "Go back, reload the page and try again.");
	if (is_post && url.path == "/logout")
	{
		sessions_.remove(*visit.session);
		return with_cookie(Response::redirect(Url()), "");
	}
	if (page == nullptr)
		throw NotFound("there is no page at this address");
	if (is_post && page->post == nullptr)
		throw Refusal(405, "this page takes no form");
	if (page->post != nullptr && options_.is_read_only)
		throw Refusal(403, "these pages are read-only", "queen ui was started with --read-only.");
	visit.request = std::make_shared<Request>(url, visit.session, options_.is_read_only, options_.mask);
	visit.request->form = fields.parameters;
	if (page->post == nullptr)
		return page->get(*visit.request);
	/* this comes first, so that a form that finds the database away can be sent again */
	if (Connection &db = visit.request->db(); !db.is_proxy() && db.run("SELECT pg_is_in_recovery()").value().boolean())
		throw Refusal(403, "this server is a standby, on which nothing can be changed",
					  "Start queen ui on the primary.");
	if (is_post && !fields.find("preview"))
		return post_once(*page, *visit.request, token);
	return (is_post ? page->post : page->get)(*visit.request);
}

Response
Site::failure(Visit &visit, const Error &error)
{
	const auto [status, title] = kind_of(error);

	if (dynamic_cast<const LoginRefused *>(&error) != nullptr)
	{
		sessions_.remove(*std::exchange(visit.session, nullptr));
		return login_page(visit.url, 401, {{"problem", Error("The database no longer accepts your login.")}});
	}
	/* no markup for a name that is not ours, or for a stranger */
	if (!visit.session)
		return {.status = status,
				.content_type = "text/plain; charset=utf-8",
				.body = fmt::format("{}\n{}\n", for_terminal(error.what()), error.hint)};

	const bool retries = status == 503 && visit.http.method != "POST";
	Error problem = visit.session->pool->explained(error);

	/* an action that has begun gives a hint of its own */
	if (status == 503 && !retries && problem.hint.empty())
		problem.hint = "Nothing was changed.";

	Response response = Response::page("problem", title, {{"problem", problem}, {"retries", retries}});

	response.status = status;
	if (retries)
		response.headers = {{"Refresh", "2"}, {"Retry-After", "2"}};
	return response;
}

void
Site::dress(const Visit &visit, Response &response) const
{
	const Page *page = page_at(visit.url.path);
	Data common = {
		{"is_masked", options_.mask.is_on()}, {"read_only", options_.is_read_only}, {"assets_version", assets_version}};

	if (visit.session)
	{
		const Pool::Names names = visit.session->pool->names();
		const std::string current = page != nullptr && page->under != nullptr ? page->under : visit.url.path;
		/* not for a page that refreshes itself in another tab */
		const bool is_read = visit.http.method != "HEAD" && visit.http.header("x-queen-refresh").empty();
		const Flash flash = is_read ? visit.session->take_flash() : Flash();

		/* a page that waits for the database replaces itself before anybody has read it */
		if (is_read && response.status == 503)
			visit.session->set_flash(flash);
		for (const Page &entry : all_pages())
			if (entry.label != nullptr && (names.is_proxy || !entry.is_for_proxy))
				common["navigation"].add({{"label", entry.label},
										  {"url", Url(entry.path)},
										  {"path", entry.path},
										  {"current", current == entry.path}});
		if (visit.request)
			for (const auto &[message, warning] : visit.request->warnings)
				common["warnings"].add(names.is_proxy && is_node_failure(warning) ? Data{{"absence", message}}
																				  : Data{{"warning", warning}});
		common["here"] = visit.url;
		common["database"] = names.database;
		common["role"] = names.role;
		common["is_standby"] = names.is_standby;
		common["csrf"] = visit.session->new_form_token();
		common["logout"] = options_.token ? Data() : Data(Url("/logout"));
		if (!flash.text.empty())
			common["flash"] = {{"sentence", flash.text}, {"succeeded", !flash.is_warning}};
	}
	response.data["content"] = Data::html(render("pages/" + response.template_name, response.data, common));
	response.body = render("layout", response.data, common);
}

Response
Site::answer(const HttpRequest &http)
{
	Visit visit = {http, local_url(http.target)};
	Response response;

	try
	{
		response = route(visit);
		if (!response.template_name.empty())
			dress(visit, response);
		if (response.produce)
			response.produce = [request = visit.request, produce = response.produce](const Response::Write &write) {
				produce(write);
			};
		return response;
	}
	catch (const Error &error)
	{
		response = failure(visit, error);
	}
	catch (const std::exception &error)
	{
		note(fmt::format("queen: {}: {}", visit.url.path, error.what()));
		response = failure(visit, Error(error.what()));
	}
	if (!response.template_name.empty())
		dress(visit, response);
	return response;
}

} // namespace queen::cli::ui
