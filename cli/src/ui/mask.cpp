/*
 * mask.cpp: keeps arguments from the browser. See mask.h.
 *
 * A list has only the beginning of each message, which no JSON parser accepts, so the text is scanned here.
 */
#include "ui/mask.h"

#include <algorithm>
#include <utility>

#include "base/text.h"
#include "output/values.h"
#include "queries/job_types.h"
#include "ui/http.h"

namespace queen::cli::ui
{

namespace
{

constexpr const char *masked_text = "[masked]";
constexpr const char *masked_json = "\"[masked]\"";
constexpr size_t error_bytes_for_cause = 64 * 1024;

bool
is_one_of(std::string_view word, std::initializer_list<std::string_view> words)
{
	return std::ranges::find(words, word) != words.end();
}

/* The string, word or sign with which a text begins. */
std::string_view
first_token(std::string_view json)
{
	size_t end = 1;

	if (!json.starts_with('"'))
		return json.substr(0, std::max(end, json.find_first_of("{}[],:\" \t\r\n")));
	while (end < json.size() && json[end] != '"')
		end += json[end] == '\\' ? 2 : 1;
	return json.substr(0, end + 1);
}

std::string_view
first_value(std::string_view json)
{
	size_t end = 0;

	for (int depth = 0; end < json.size() && (end == 0 || depth > 0);)
	{
		depth += json[end] == '{' || json[end] == '[' ? 1 : json[end] == '}' || json[end] == ']' ? -1 : 0;
		end += first_token(json.substr(end)).size();
	}
	return json.substr(0, end);
}

bool
is_label(std::string_view token, const std::vector<std::string> &names)
{
	const std::string text = token.starts_with('"') ? lower_case(token) : "";

	return std::ranges::any_of(names, [&](const std::string &name) { return text.find(name) != std::string::npos; });
}

/* Is a label among the values of the object with which a text begins? One that is cut may have lost it. */
bool
may_have_label(std::string_view json, const std::vector<std::string> &names)
{
	for (json.remove_prefix(1); !json.empty() && json[0] != '}';)
	{
		const std::string_view value = first_value(json);

		json.remove_prefix(value.size());
		if (!json.starts_with(':') && is_label(value, names))
			return true;
	}
	return json.empty();
}

/*
 * Replaces the values that is_hidden picks. It gets the name of the value's field in lower case, and its first token.
 * So are those that a string with one of the names labels, as in ["token", 1] and {"name": "token", "value": 1}.
 * Whatever the server would not write for a jsonb value, such as the bytes of a payload, is replaced as a whole.
 */
std::string
replace_values(std::string_view json, const std::vector<std::string> &names,
			   const std::function<bool(const std::string &, std::string_view)> &is_hidden)
{
	std::string out;
	std::string field;
	std::vector<bool> open_objects; /* does each have a label? */
	bool is_labelled = false;

	while (!json.empty())
	{
		std::string_view token = first_token(json);
		const bool is_key = token[0] == '"' && json.substr(token.size()).starts_with(": ");

		if (is_key)
		{
			field = lower_case(token.substr(1, token.size() - 2));
			is_labelled = !open_objects.empty() && open_objects.back() &&
						  (is_one_of(field, {"v", "val"}) || field.find("value") != std::string::npos);
			out += token = json.substr(0, token.size() + 2);
		}
		else if (is_one_of(token, {"}", "]", ",", " "}))
			out += token;
		else if (is_hidden(std::exchange(field, ""), token) || is_labelled)
		{
			token = first_value(json);
			out += masked_json;
		}
		else if (token[0] == '"' || is_one_of(token, {"{", "[", "true", "false", "null"}) ||
				 token.find_first_not_of("-.0123456789") == std::string_view::npos)
			out += token;
		else
			return token.size() == json.size() && !out.empty() ? out + "..." : masked_json;
		if (token == "{")
			open_objects.push_back(may_have_label(json, names));
		else if (token == "}" && !open_objects.empty())
			open_objects.pop_back();
		if (!is_key && !is_one_of(token, {",", " "}))
			is_labelled = is_label(token, names);
		json.remove_prefix(token.size());
	}
	return out;
}

/* Frameworks repeat the arguments there, in any notation. */
std::string
masked_headers(std::string_view json)
{
	bool is_outermost = true;

	return replace_values(json, {}, [&](const std::string &field, std::string_view token) {
		if (std::exchange(is_outermost, false))
			return token != "{";
		return !is_one_of(field, {"queen_type", "queen_key", "queen_cron", "queen_producer", "traceparent"});
	});
}

/* "KeyError: " or "Net::ReadTimeout: ", if the line begins like that. */
std::string_view
exception_of(std::string_view line)
{
	const std::string_view word = line.substr(0, line.find(": "));
	const auto is_of_name = [](unsigned char byte) {
		return std::isalnum(byte) != 0 || byte == '_' || byte == '.' || byte == ':';
	};
	const bool is_class =
		word.ends_with("Error") || word.ends_with("Exception") ||
		(word.find("::") != std::string_view::npos && std::isupper(static_cast<unsigned char>(word[0])) != 0);

	return is_class && word != line && std::ranges::all_of(word, is_of_name) ? line.substr(0, word.size() + 2) : "";
}

void
overwrite(const Result &result, int row, int column, std::string text)
{
	if (PQsetvalue(const_cast<PGresult *>(result.get()), row, column, text.data(), static_cast<int>(text.size())) == 0)
		throw std::bad_alloc();
}

void
rewrite_column(const Result &result, int column, const std::function<std::string(std::string_view)> &rewrite)
{
	for (int row = 0; row < result.size(); row++)
		if (!result[row][column].is_null())
			overwrite(result, row, column, rewrite(result[row][column].view()));
}

/* Errors tend to quote arguments. A cause has a question mark for each value. */
void
reduce_to_causes(Connection &db, const Result &result, int column)
{
	std::vector<std::string> errors;

	rewrite_column(result, column, [&](std::string_view error) {
		errors.push_back(abridged(error, error_bytes_for_cause));
		return masked_text;
	});
	if (errors.empty())
		return;

	/* its result is masked like any other */
	const Result causes =
		db.run(Statement("SELECT queen.error_cause(e) AS cause FROM unnest(").array(errors).sql("::text[]) e"));
	int next = 0;

	rewrite_column(result, column, [&](std::string_view) { return causes[next++][0].text(); });
}

} // namespace

Mask::Mask(std::string_view what)
{
	for (size_t at = 0, end = 0; end != std::string_view::npos; at = end + 1)
	{
		end = what.find(',', at);

		const std::string name = lower_case(without_blanks(what.substr(at, end - at)));

		/* a pattern would match nothing, and so mask nothing */
		if (name.empty() || name.find_first_of("*?|\"\\") != std::string::npos)
			throw UsageError(
				"invalid value \"" + std::string(what) + "\" for option --mask",
				"It must be \"all\", \"errors\", or parts of the names of fields, such as passw,token,email.");
		/* lists show the arguments without the names of the frameworks' fields that hold them */
		is_total_ |= name == "all" || std::string_view("arguments,kwargs").find(name) != std::string_view::npos;
		hides_errors_ |= is_total_ || name == "errors";
		names_.push_back(name);
	}
}

bool
Mask::is_on() const
{
	return !names_.empty();
}

bool
Mask::hides_cause(std::string_view cause) const
{
	cause.remove_prefix(exception_of(cause).size());
	return is_on() && (hides_errors_ || cause == masked_text || is_secret("", "\"" + std::string(cause)));
}

bool
Mask::is_secret(const std::string &field, std::string_view value) const
{
	const std::string text = value.starts_with('"') ? lower_case(value) : "";

	/* Celery sends outcomes as messages, and puts arguments that are not plain JSON into "body", in base64 */
	if (is_one_of(field, {"result", "exception", "traceback"}) ||
		(field == "body" && !text.empty() && text.find(' ') == std::string::npos))
		return true;
	/* a string can have fields and pairs too: JSON, a query, or Python's repr */
	return std::ranges::any_of(names_, [&](const std::string &name) {
		return field.find(name) != std::string::npos ||
			   text.find_first_of(":='\\", text.find(name)) != std::string::npos;
	});
}

std::string
Mask::masked_fields(std::string_view json) const
{
	return is_total_ ? masked_json : replace_values(json, names_, std::bind_front(&Mask::is_secret, this));
}

void
Mask::apply(Connection &db, const Result &result) const
{
	for (int column = 0; column < result.columns(); column++)
	{
		const std::string_view name = result.column_name(column);
		const bool is_error = name.ends_with("error") || name == "_why";
		const bool is_json = ValueType(result.column_type(column)).kind == ValueKind::json;

		/* the message of a problem is a text */
		if ((name == "message" && is_json) || is_one_of(name, {"arguments", "_arguments"}))
			rewrite_column(result, column, std::bind_front(&Mask::masked_fields, this));
		else if (name == "headers")
			rewrite_column(result, column, masked_headers);
		else if (name.ends_with("cause") || (is_error && hides_errors_))
			rewrite_column(result, column, [&](std::string_view text) {
				return is_error || hides_cause(text) ? std::string(exception_of(error_headline(text))) + masked_text
													 : std::string(text);
			});
		else if (name == "payload" || name == "result")
			rewrite_column(result, column, [&](std::string_view) { return is_json ? masked_json : masked_text; });
		else if (is_error)
			reduce_to_causes(db, result, column);
	}
}

void
Mask::check(const std::string &parameter, const std::string &value) const
{
	if (!is_on() || value.empty())
		return;
	if (is_one_of(parameter, {"containing", "matching", "headers", "error", "search"}) ||
		(parameter == "cause" && value != queries::any_cause && hides_cause(value)))
		throw Refusal(403, "contents and errors cannot be searched, because they are masked",
					  "Select by id, type or key. queen ui was started with --mask.");
	if (parameter == "do" && value == "correct")
		throw Refusal(403, "a message cannot be corrected here, because it is masked",
					  "queen ui was started with --mask.");
}

} // namespace queen::cli::ui
