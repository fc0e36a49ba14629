/*
 * site.h: decides who gets which page: the checks of a request, the login, and what surrounds every page.
 */
#ifndef QUEEN_CLI_UI_SITE_H
#define QUEEN_CLI_UI_SITE_H

#include "ui/http.h"
#include "ui/sessions.h"

namespace queen::cli::ui
{

inline constexpr int pages_port = 8432;

struct SiteOptions
{
	ConnectionOptions connection;
	OptionalText token;		   /* without one, visitors log in as roles */
	std::string public_origin; /* such as "https://example.com", or empty */
	int port;
	bool is_read_only;
	std::chrono::milliseconds time_limit;
	std::chrono::milliseconds session_time;
	Mask mask;
};

class Site
{
  public:
	explicit Site(SiteOptions options);

	Response answer(const HttpRequest &http);
	void tidy();

  private:
	/* What has become known about a request, also if it then fails. */
	struct Visit
	{
		const HttpRequest &http;
		Url url;
		std::shared_ptr<Session> session;
		std::shared_ptr<Request> request;
	};

	void check_source(const HttpRequest &http) const;
	std::shared_ptr<Session> session_of(const HttpRequest &http);
	Response route(Visit &visit);
	Response failure(Visit &visit, const Error &error);
	Response login_page(const Url &back, int status, Data data = {}) const;
	Response log_in(const Visit &visit, const Url &fields, const Url &back);
	Response with_cookie(Response response, const std::string &value) const;
	void dress(const Visit &visit, Response &response) const;

	const SiteOptions options_;
	const bool is_https_;
	const std::string cookie_name_;
	const std::shared_ptr<Pool> shared_pool_; /* of all who have the token */
	Sessions sessions_;
	Throttle throttle_;
};

} // namespace queen::cli::ui

#endif
