/*
 * template.cpp: fills the Mustache templates of cli/assets. See data.h.
 */
#include <kainjow/mustache.hpp>

#include "ui/assets.h"
#include "ui/data.h"

namespace queen::cli::ui
{

namespace mustache = kainjow::mustache;

/* Finds partials among the assets. The library would take a value of that name, and so a user's text, for one. */
class Template : public mustache::context<std::string>
{
  public:
	static std::string
	source(const std::string &name)
	{
		const auto found = assets.find(name + ".html");

		if (found == assets.end())
			throw std::logic_error("there is no template " + name);

		std::string text(found->second);

		for (const std::string_view link : {" href=\"/", " src=\"/", "action=\"/"})
			for (size_t at = 0; (at = text.find(link, at)) != std::string::npos; at += link.size())
				text.insert(at + link.size() - 1, Url::prefix);
		return text;
	}

	static mustache::data
	converted(const Data &data)
	{
		if (data.empty())
			return {false};
		if (!data.markup_.empty())
			return {data.markup_};

		mustache::data out(data.items_.empty() ? mustache::data::type::object : mustache::data::type::list);

		for (const Data &item : data.items_)
			out.push_back(converted(item));
		if (out.is_object())
			for (const auto &[name, field] : data.fields_)
				out[name] = converted(field);
		return out;
	}

	const mustache::data *
	get_partial(const std::string &name) const override
	{
		return &partials_.try_emplace(name, source("partials/" + name)).first->second;
	}

  private:
	mutable std::map<std::string, mustache::data> partials_;
};

std::string
render(const std::string &name, const Data &data, const Data &fallback)
{
	const mustache::data layers[] = {Template::converted(fallback), Template::converted(data)};
	mustache::mustache parsed(Template::source(name));
	Template context;

	for (const mustache::data &layer : layers)
		context.push(&layer);
	parsed.set_custom_escape([](const std::string &markup) { return markup; });

	std::string out = parsed.is_valid() ? parsed.render(context) : "";

	if (!parsed.is_valid())
		throw std::logic_error("template " + name + ": " + parsed.error_message());
	return out;
}

} // namespace queen::cli::ui
