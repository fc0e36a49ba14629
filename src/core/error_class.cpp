/*
 * error_class.cpp: the class of an error. See error_class.h.
 */
#include "core/error_class.h"

#include <algorithm>

#include "core/error_cause.h"
#include "core/error_headlines.h"

namespace queen::core
{

namespace
{

using Text = std::string_view;

constexpr Text digits = "0123456789";
constexpr Text digits_and_capitals = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ";
constexpr Text name_characters = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz_.:$\\";
constexpr Text statuses[] = {"HTTP status ", "exit status "};
constexpr Text endings[] = {"Error", "Exception", "Timeout", "DoesNotExist"};
constexpr Text frames[] = {"\n  File \"", "\n    at ", "\n\tat ", ":in `", ":in '"};

Text
first(Text text, std::size_t size)
{
	return {text.data(), std::min(size, text.size())};
}

/* The label at the start of the text with its code, if that has at most max_size of these characters. */
Text
labelled_code(Text text, Text label, Text characters, std::size_t max_size)
{
	const Text found = first(text, text.find_first_not_of(characters, label.size()));

	return text.starts_with(label) && found.size() > label.size() && found.size() <= label.size() + max_size ? found
																											 : Text();
}

/* A stack trace shows that a library has put the class first. Without one, the name must look like an exception's. */
bool
is_exception(Text name, Text error)
{
	const auto ends = [&](Text ending) { return name.ends_with(ending); };
	const auto has = [&](Text part) { return error.find(part) != Text::npos; };

	return std::ranges::any_of(endings, ends) || name.find("::") != Text::npos || std::ranges::any_of(frames, has);
}

} // namespace

std::string_view
error_class(std::string_view error)
{
	error = first(error, error_bytes_read);

	const Text line = error_headlines(error).main;
	Text name = first(line, line.find_first_not_of(name_characters));
	const bool stands_apart = name.ends_with(':') || name.size() == line.size() || line[name.size()] == '(';

	for (const Text label : statuses)
		if (const Text status = labelled_code(line, label, digits, 3); !status.empty())
			return status;
	if (const std::size_t at = error.find("\nSQLSTATE: "); at != Text::npos)
		return labelled_code({error.data() + at + 1, error.size() - at - 1}, "SQLSTATE: ", digits_and_capitals, 5);
	name.remove_suffix(name.ends_with(':'));
	return stands_apart && name.size() <= max_error_class_size && is_exception(name, error) ? name : Text();
}

} // namespace queen::core
