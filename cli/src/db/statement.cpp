/*
 * statement.cpp: SQL with its values kept apart. See statement.h.
 */
#include "db/statement.h"

#include <fmt/format.h>

#include "base/error.h"
#include "base/text.h"

namespace queen::cli
{

namespace
{

/* An escape string is used where a plain one would depend on a setting, or hide a character. */
std::string
literal_of(std::string_view text)
{
	std::string quoted = "'";
	bool has_escapes = false;

	while (!text.empty())
	{
		const std::string_view before = text;
		const char32_t character = take_character(text);
		const std::string_view bytes = before.substr(0, before.size() - text.size());
		const bool hidden = character == invalid_character || is_control(character);

		has_escapes |= hidden || character == '\\';
		if (character == invalid_character)
			quoted += fmt::format("\\x{:02x}", static_cast<unsigned char>(bytes[0]));
		else if (hidden)
			quoted += fmt::format("\\u{:04x}", static_cast<unsigned>(character));
		else if (character == '\\' || character == '\'')
			quoted.append(2, bytes[0]);
		else
			quoted += bytes;
	}
	return (has_escapes ? "E" : "") + quoted + "'";
}

std::string
literal_of_bytes(std::string_view data)
{
	std::string quoted = "E'\\\\x";

	for (const char byte : data)
		quoted += fmt::format("{:02x}", static_cast<unsigned char>(byte));
	return quoted + "'";
}

} // namespace

Statement &
Statement::fill(std::string_view pattern, std::initializer_list<Statement> pieces)
{
	for (size_t at = 0; at < pattern.size(); at++)
	{
		const size_t number = pattern[at] == '$' && at + 1 < pattern.size() ? pattern[at + 1] - '1' : SIZE_MAX;

		if (number >= pieces.size())
		{
			text_ += pattern[at];
			continue;
		}
		if (pieces.begin()[number].text_ == "NULL" && text_.ends_with(" => "))
			text_.erase(text_.rfind(", "));
		else
			append(pieces.begin()[number]);
		at++;
	}
	return *this;
}

Statement &
Statement::append(const Statement &other)
{
	for (const Parameter &parameter : other.parameters_)
		parameters_.push_back({parameter.data, parameter.binary, text_.size() + parameter.at});
	text_ += other.text_;
	return *this;
}

Statement &
Statement::value(std::string text)
{
	if (text.find('\0') != std::string::npos)
		throw UsageError("invalid text \"" + for_terminal(text.substr(0, 100)) + "\"",
						 "PostgreSQL cannot store a zero byte in a text.");
	parameters_.push_back({std::move(text), false, text_.size()});
	return *this;
}

Statement &
Statement::value(std::int64_t number)
{
	text_ += std::to_string(number);
	return *this;
}

Statement &
Statement::value_or_null(const OptionalText &text)
{
	return text ? value(*text) : sql("NULL");
}

Statement &
Statement::binary(std::string data)
{
	parameters_.push_back({std::move(data), true, text_.size()});
	return *this;
}

Statement &
Statement::array(const std::vector<OptionalText> &elements)
{
	std::string text = "{";

	for (const OptionalText &element : elements)
	{
		if (text.size() > 1)
			text += ',';
		if (!element)
		{
			text += "NULL";
			continue;
		}
		text += '"';
		for (const char byte : *element)
		{
			if (byte == '"' || byte == '\\')
				text += '\\';
			text += byte;
		}
		text += '"';
	}
	return value(text + "}");
}

Statement &
Statement::array(const std::vector<std::string> &elements)
{
	return array(std::vector<OptionalText>(elements.begin(), elements.end()));
}

Statement &
Statement::named(Sql name, const OptionalText &text)
{
	return text ? sql(", ").sql(name).sql(" => ").value(*text) : *this;
}

Statement &
Statement::named(Sql name, std::int64_t number)
{
	return sql(", ").sql(name).sql(" => ").value(number);
}

Statement
Statement::for_cluster() const
{
	constexpr std::string_view schema = "queen";
	constexpr std::string_view suffix = "_cluster";
	Statement copy = *this;

	for (size_t at = 0; (at = copy.text_.find("queen.", at)) != std::string::npos;)
	{
		at += schema.size();

		const size_t end = copy.text_.find_first_not_of("abcdefghijklmnopqrstuvwxyz_", at + 1);

		/* the name of a setting */
		if (end == std::string::npos || copy.text_[end] != '(')
			continue;
		copy.text_.insert(at, suffix);
		for (Parameter &parameter : copy.parameters_)
			parameter.at += parameter.at > at ? suffix.size() : 0;
	}
	return copy;
}

template <typename Spell>
std::string
Statement::spelled(Spell spell) const
{
	std::string out;
	size_t done = 0;

	for (size_t i = 0; i < parameters_.size(); i++)
	{
		out.append(text_, done, parameters_[i].at - done) += spell(i);
		done = parameters_[i].at;
	}
	return out.append(text_, done);
}

std::string
Statement::text() const
{
	return spelled([](size_t i) { return "$" + std::to_string(i + 1); });
}

std::string
Statement::shown() const
{
	return spelled([&](size_t i) {
		return parameters_[i].binary ? literal_of_bytes(parameters_[i].data) : literal_of(parameters_[i].data);
	});
}

} // namespace queen::cli
