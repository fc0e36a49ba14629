/*
 * page.h: what a page of queen ui is: an address, and a function from a request to a response.
 *
 * Each is a file pages/NAME.cpp with a template cli/assets/pages/NAME.html:
 *
 *	Response
 *	schedules_page(Request &request)
 *	{
 *		Data data = {{"queue", request.required("queue")}};
 *
 *		request.part(data["rules"], [&](Data &part) { part["count"] = request.db().run(…).value(); });
 *		return Response::page("schedules", "Schedules", data);
 *	}
 *
 *	const PageEntry schedules_entry({"/schedules", schedules_page, "Schedules", 50});
 *
 * An Error that leaves the function becomes a page of its own. Several requests are served at a time.
 */
#ifndef QUEEN_CLI_UI_PAGE_H
#define QUEEN_CLI_UI_PAGE_H

#include <functional>

#include "db/connection.h"
#include "ui/data.h"
#include "ui/mask.h"

namespace queen::cli::ui
{

struct Session;

/* Answered with status 404, like the server's "undefined object". A UsageError gets 400. */
class NotFound : public Error
{
	using Error::Error;
};

class Request
{
  public:
	Request(Url address, std::shared_ptr<Session> visitor, bool read_only, const Mask &hidden);

	/* A parameter of the address. An empty one, as a form sends it, counts as absent; url.find tells them apart. */
	OptionalText text(const char *name) const;

	/* These throw UsageError. */
	std::string required(const char *name) const;
	std::int64_t integer(const char *name, std::int64_t otherwise, std::int64_t least, std::int64_t most) const;

	/* The visitor's connection until the response is sent. Its statements have a time limit, and no transaction. */
	Connection &db();

	/* For what a page can do without, such as a count or the rest of a search: a fifth of the time limit. */
	std::chrono::milliseconds patience();

	/*
	 * Fill one part of a page. If that throws an Error other than for the connection, the part has only the field
	 * "problem" (which {{>problem}} shows), and the result is false.
	 */
	bool part(Data &data, const std::function<void(Data &)> &fill);

	/* The link to /action?do=NAME&…, which returns to "back" or this page; false, so that no button shows, unless may. */
	Data action(const char *name, std::initializer_list<std::pair<const char *, OptionalText>> parameters = {});

	/* Do the options of queen ui and the role's rights allow the action? Without a queue: on any? */
	bool may(const char *action_name, const OptionalText &queue, bool by_id = false);

	/* As queen.has_right. */
	bool has_right(const std::string &right, const OptionalText &queue);

	const Url url;
	const bool is_read_only;
	const Mask &mask;
	const std::shared_ptr<Session> session;
	std::vector<Url::Parameter> form;	   /* of a POST */
	std::map<std::string, Error> warnings; /* by message: why the page lacks a part of the cluster */

  private:
	std::shared_ptr<Connection> connection_;
	std::map<std::pair<std::string, OptionalText>, bool> rights_; /* by right and queue */
};

struct Response
{
	/* Sends a piece of a download. Throws Interrupted if the visitor is gone. */
	using Write = std::function<void(std::string_view)>;

	/*
	 * cli/assets/pages/NAME.html as {{content}} of cli/assets/layout.html. Both see data, and behind it:
	 *	title, here (the address), is_masked, read_only, database, role, flash (for {{>flash}}), warnings,
	 *	navigation (label, url, path, current; none before a login), logout (where a form with the field csrf posts to;
	 *	only after a login as a role), csrf, assets_version (for /assets/queen.css?v={{assets_version}}).
	 */
	static Response page(std::string name, const std::string &title, Data data);

	static Response redirect(const Url &to);

	/* produce runs later, while the Request still lives. If it throws, the browser marks the download as failed. */
	static Response download(std::string_view file_name, std::string type, std::function<void(const Write &)> produce);

	int status = 200;
	std::vector<std::pair<std::string, std::string>> headers;
	std::string content_type = "text/html; charset=utf-8";
	std::string body;
	std::function<void(const Write &)> produce; /* instead of body */
	std::string template_name;					/* likewise, with data */
	Data data;
};

struct Page
{
	const char *path;
	Response (*get)(Request &);
	const char *label = nullptr;		   /* in the navigation; null: not there */
	int position = 0;					   /* from 10, the overview, to 60, the cluster */
	const char *under = nullptr;		   /* without a label: the path of the entry that is marked as current */
	Response (*post)(Request &) = nullptr; /* called only with the right Origin and CSRF token, never if read-only */
	bool is_for_proxy = false;			   /* in the navigation only there */
};

/* Each page's file has one of these as a constant. */
struct PageEntry
{
	explicit PageEntry(Page page);
};

/* By position. */
const std::vector<Page> &all_pages();

/* Null if there is none. */
const Page *page_at(std::string_view path);

/* Where the parameter "back" leads, if that is one of the pages; otherwise to the overview. */
Url way_back(const Url &from);

} // namespace queen::cli::ui

#endif
