/*
 * page.cpp: the list of pages, their requests and their responses. See page.h.
 */
#include "ui/page.h"

#include <algorithm>
#include <charconv>

#include <fmt/format.h>

#include "actions/action.h"
#include "base/text.h"
#include "ui/sessions.h"

namespace queen::cli::ui
{

namespace
{

std::vector<Page> &
registry()
{
	static std::vector<Page> pages;

	return pages;
}

bool
ask_for_right(Connection &db, const std::string &right, const OptionalText &queue)
{
	try
	{
		return db.run(Statement("SELECT queen.has_right(").value(right).named("queue", queue).sql(")"))
			.value()
			.boolean();
	}
	catch (const Error &error)
	{
		if (error.sqlstate.empty())
			throw;
		/* in doubt, the action's page will say what is wrong */
		return error.sqlstate != "42501";
	}
}

/* A form's parameter "typed" lists its text fields, which lose the spaces around them. Names in links stay exact. */
Url
as_meant(Url url)
{
	const std::string typed = " " + url.find("typed").value_or("") + " ";

	for (Url::Parameter &field : url.parameters)
		if (typed.find(" " + field.first + " ") != std::string::npos)
			field.second = std::string(without_blanks(field.second));
	return url.with("typed", std::nullopt);
}

} // namespace

PageEntry::PageEntry(Page page)
{
	const auto is_later = [&](const Page &other) { return other.position > page.position; };

	registry().insert(std::find_if(registry().begin(), registry().end(), is_later), page);
}

const std::vector<Page> &
all_pages()
{
	return registry();
}

const Page *
page_at(std::string_view path)
{
	for (const Page &page : registry())
		if (path == page.path)
			return &page;
	return nullptr;
}

Url
way_back(const Url &from)
{
	const Url back = Url::parse(from.find("back").value_or(""));

	return page_at(back.path) != nullptr ? back : Url();
}

Request::Request(Url address, std::shared_ptr<Session> visitor, bool read_only, const Mask &hidden)
	: url(as_meant(std::move(address))), is_read_only(read_only), mask(hidden), session(std::move(visitor))
{
}

OptionalText
Request::text(const char *name) const
{
	const OptionalText value = url.find(name);

	return value == "" ? std::nullopt : value;
}

std::string
Request::required(const char *name) const
{
	if (const OptionalText value = text(name))
		return *value;
	throw UsageError(fmt::format("the address lacks the parameter \"{}\"", name));
}

std::int64_t
Request::integer(const char *name, std::int64_t otherwise, std::int64_t least, std::int64_t most) const
{
	const std::string value = text(name).value_or("");
	std::int64_t number = 0;
	const auto [end, error] = std::from_chars(value.data(), value.data() + value.size(), number);

	if (value.empty())
		return otherwise;
	if (error != std::errc() || end != value.data() + value.size() || number < least || number > most)
		throw UsageError(fmt::format("invalid value \"{}\" for parameter \"{}\"", value, name),
						 fmt::format("It must be a whole number from {} to {}.", least, most));
	return number;
}

Connection &
Request::db()
{
	if (connection_)
		return *connection_;

	const std::shared_ptr<Connection> borrowed = session->pool->borrow();

	if (mask.is_on())
		borrowed->on_result = std::bind_front(&Mask::apply, &mask, std::ref(*borrowed));
	connection_ = borrowed;
	if (const std::optional<Error> &warning = connection_->only_a_node())
		warnings.emplace(warning->what(), *warning);
	/* the next borrower replaces it */
	if (connection_->is_proxy())
		connection_->on_notice = [this](bool is_warning, const Error &notice) {
			if (is_warning)
				warnings.emplace(notice.what(), notice);
		};
	return *connection_;
}

std::chrono::milliseconds
Request::patience()
{
	return db().time_limit.count() > 0 ? db().time_limit / 5 : std::chrono::hours(1);
}

bool
Request::part(Data &data, const std::function<void(Data &)> &fill)
{
	try
	{
		fill(data);
		return true;
	}
	catch (const Error &error)
	{
		if (error.status == ExitStatus::no_connection || error.status == ExitStatus::interrupted)
			throw;
		data = {{"problem", session->pool->explained(error)}};
		return false;
	}
}

Data
Request::action(const char *name, std::initializer_list<std::pair<const char *, OptionalText>> parameters)
{
	Url link("/action", parameters);

	if (!link.find("back"))
		link = link.with("back", url.target());
	link.parameters.emplace(link.parameters.begin(), "do", name);
	return may(name, link.find("queue"), link.find("id").has_value()) ? Data(link) : Data();
}

bool
Request::may(const char *action_name, const OptionalText &queue, bool by_id)
{
	if (is_read_only || session->pool->names().is_standby ||
		(mask.is_on() && action_name == std::string_view("correct")))
		return false;
	return has_right(function_for_action(action_name, by_id), queue);
}

bool
Request::has_right(const std::string &right, const OptionalText &queue)
{
	const std::pair key(right, queue);

	if (!rights_.contains(key))
		rights_[key] = ask_for_right(db(), right, queue);
	return rights_[key];
}

Response
Response::page(std::string name, const std::string &title, Data data)
{
	Response response = {.template_name = std::move(name), .data = std::move(data)};

	response.data["title"] = title;
	return response;
}

Response
Response::redirect(const Url &to)
{
	return {.status = 303, .headers = {{"Location", to.text()}}};
}

Response
Response::download(std::string_view file_name, std::string type, std::function<void(const Write &)> produce)
{
	return {.headers = {{"Content-Disposition", "attachment; filename*=UTF-8''" + percent_encoded(file_name)}},
			.content_type = std::move(type),
			.produce = std::move(produce)};
}

} // namespace queen::cli::ui
