/*
 * data.cpp: what a Mustache template shows. See data.h.
 */
#include "ui/data.h"

#include "base/text.h"

namespace queen::cli::ui
{

namespace
{

constexpr Oid boolean_type = 16;

std::string
with_entities(std::string_view text)
{
	std::string out;

	for (const char byte : text)
		if (byte == '&' || byte == '<' || byte == '>')
			out += byte == '&' ? "&amp;" : byte == '<' ? "&lt;" : "&gt;";
		else if (byte == '"' || byte == '\'')
			out += byte == '"' ? "&quot;" : "&#39;";
		else
			out += byte;
	return out;
}

} // namespace

std::string
escaped(std::string_view text)
{
	return with_entities(for_terminal(text, true));
}

Data::Data(std::string_view text) : markup_(escaped(text))
{
}

Data::Data(const std::string &text) : markup_(escaped(text))
{
}

Data::Data(const char *text) : markup_(escaped(text != nullptr ? text : ""))
{
}

Data::Data(const OptionalText &text) : Data(text.value_or(""))
{
}

Data::Data(const Url &url) : Data(url.text())
{
}

Data::Data(const Cell &cell) : Data(cell.type() == boolean_type ? Data(cell.boolean()) : Data(cell.view()))
{
}

Data::Data(const Error &error)
	: fields_{{"message", error.what()}, {"detail", error.detail}, {"hint", error.hint}, {"sqlstate", error.sqlstate}}
{
}

Data::Data(std::initializer_list<std::pair<const std::string, Data>> fields) : fields_(fields)
{
}

Data
Data::html(std::string markup)
{
	Data data;

	data.markup_ = std::move(markup);
	return data;
}

Data
Data::exact(std::string_view text)
{
	return html(with_entities(text));
}

Data &
Data::operator[](const std::string &name)
{
	return fields_[name];
}

Data &
Data::add(Data item)
{
	return items_.emplace_back(std::move(item));
}

bool
Data::empty() const
{
	return markup_.empty() && items_.empty() && fields_.empty();
}

} // namespace queen::cli::ui
