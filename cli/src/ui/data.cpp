/*
 * data.cpp: what a Mustache template shows. See data.h.
 */
#include "ui/data.h"

#include <kainjow/mustache.hpp>

#include "base/text.h"

namespace queen::cli::ui
{

namespace
{

constexpr Oid boolean_type = 16;

} // namespace

std::string
escaped(std::string_view text)
{
	return kainjow::mustache::html_escape(for_terminal(text, true));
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
	return html(kainjow::mustache::html_escape(std::string(text)));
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
