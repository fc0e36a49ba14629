/*
 * json_file.cpp: the messages in a JSON file. See json_file.h.
 *
 * simdjson wants a whole document in memory, and a file may be one array of any size. So this finds where each message
 * begins and ends, and leaves the rest to JsonChecker.
 */
#include "input/json_file.h"

#include <fmt/format.h>

#include <algorithm>
#include <utility>

#include "input/cells.h"
#include "input/envelope.h"
#include "input/json_value.h"
#include "input/words.h"
#include "output/units.h"

namespace queen::cli
{

namespace
{

constexpr int end_of_input = -1;

/* How much of the first object is held in memory to find out whether it is a message or has the messages. */
constexpr size_t survey_most = 8 << 20;

struct SyntaxError : Error
{
	explicit SyntaxError(const Error &error) : Error(error)
	{
	}
};

struct SurveyEnds
{
};

/* Where a value ends, or where it turns out that it does not. */
struct Extent
{
	size_t end;
	const char *fault = nullptr;
};

constexpr const char *cut_off = "the input ends";

std::string_view
content_of(std::string_view line)
{
	for (const std::string_view mark : {byte_order_mark, std::string_view("\x1e")})
		if (line.starts_with(mark))
			line.remove_prefix(mark.size());
	return trimmed(line);
}

/* Do most lines hold an object each? Then a bad line does not hide where the next message begins. */
bool
has_object_lines(const Sample &sample)
{
	size_t objects = 0;

	for (const std::string_view line : sample.lines)
		objects += line.starts_with('{') && (line.ends_with('}') || line.ends_with("},")) &&
				   trimmed(line.substr(1)).starts_with('"');
	return objects > 0 && 2 * objects >= sample.lines.size();
}

std::string_view
first_line_of(const Sample &sample)
{
	const bool has_fence = sample.lines.size() > 1 && sample.lines[0].starts_with("```");

	return content_of(sample.lines.at(has_fence ? 1 : 0));
}

/* What the input begins with, inside its arrays. */
std::string_view
first_value_of(const Sample &sample)
{
	const std::string_view text = sample.text.substr(first_line_of(sample).data() - sample.text.data());

	return text.substr(std::min(text.find_first_not_of("[ \t\r\n"), text.size()));
}

bool
is_surely_json(const Sample &sample)
{
	const std::string_view value = first_value_of(sample);

	for (const char *extension : {".json", ".ndjson", ".jsonl", ".geojson"})
		if (sample.extension == extension)
			return true;
	return value.starts_with('{') && trimmed(value.substr(1)).find_first_of("\"}") == 0;
}

class JsonFile
{
  public:
	JsonFile(Reading &reading, const Sample &sample)
		: reading_(reading), in_(reading.in), checker_(reading), takes_any_(reading.options.kind == InputKind::json),
		  has_lines_(has_object_lines(sample)),
		  may_be_wrapped_(!has_lines_ || (sample.extension != ".ndjson" && sample.extension != ".jsonl")),
		  may_be_text_(!takes_any_ && !is_surely_json(sample))
	{
	}

	void read();

  private:
	int byte(size_t at);
	int peek();
	bool take(char wanted);
	Error fault_at(size_t at, std::int64_t begun, const char *what);
	Extent scan();
	std::string_view step_over_value();

	template <typename Each>
	void each_part(char closing, Each each);
	template <typename Each>
	void each_member(Each each);

	void skip();
	void survey(const std::string &path);
	bool look_ahead(const std::function<void()> &look);
	bool begins_with_listing();
	std::string find_root();
	Error which_root() const;
	bool ends_its_line(size_t at);
	void message();
	void listed_message();
	void walk(std::string_view path, bool is_element);

	Reading &reading_;
	Stream &in_;
	JsonChecker checker_;
	Message message_;
	const bool takes_any_; /* and not only objects */
	const bool has_lines_;
	const bool may_be_wrapped_;
	const bool may_be_text_;
	size_t at_ = 0; /* in the window; only the survey leaves what it has passed unconsumed */
	int depth_ = 0;
	bool is_surveying_ = false;
	Survey survey_;
	bool has_found_root_ = false;  /* in the current value at the top */
	bool has_found_error_ = false; /* likewise */
	bool is_listing_ = false;
};

int
JsonFile::byte(size_t at)
{
	while (at >= in_.window().size())
		if (!in_.more())
			return end_of_input;
	return static_cast<unsigned char>(in_.window()[at]);
}

/* The next byte that is not white space, the mark of a joined file or a JSON text sequence, or a Markdown fence. */
int
JsonFile::peek()
{
	for (;; at_++)
	{
		if (!is_surveying_)
			in_.consume(std::exchange(at_, 0));
		else if (at_ > survey_most)
			throw SurveyEnds();

		const int next = byte(at_);

		if (next == 0xef && byte(at_ + 1) == 0xbb && byte(at_ + 2) == 0xbf)
			at_ += 2;
		else if (next == '`' && depth_ == 0 && byte(at_ + 1) == '`' && byte(at_ + 2) == '`')
		{
			while (byte(at_ + 1) >= '`' && byte(at_ + 1) <= 'z')
				at_++;
		}
		else if (next != ' ' && next != '\n' && next != '\r' && next != '\t' && next != 0x1e)
			return next;
	}
}

bool
JsonFile::take(char wanted)
{
	const bool is_next = peek() == wanted;

	at_ += is_next;
	return is_next;
}

Error
JsonFile::fault_at(size_t at, std::int64_t begun, const char *what)
{
	const std::int64_t line = in_.line(at);

	if (at >= in_.window().size())
		return in_.error_at(begun, "the input ends before what begins here does", "Is the file complete?");

	Error error = in_.error_at(line, fmt::format("invalid JSON: {} {}", what, excerpt(in_.window().substr(at))));

	if (line > begun && at > 0)
		error.detail = fmt::format("The message begins in line {}.", begun);
	return error;
}

/* It stops early where a bracket or quote must be missing, so that a broken line does not swallow the rest. */
Extent
JsonFile::scan()
{
	const int first = peek();
	size_t at = at_;
	size_t string = 0; /* where the open one begins, plus 1 */
	size_t depth = 0;
	char last = ',';

	if (first != '{' && first != '[' && first != '"')
	{
		while (byte(at) != end_of_input && !is_one_of(byte(at), " \t\r\n,]}"))
			at++;
		return {at, at == at_ ? "a value is missing before" : nullptr};
	}
	while (byte(at) != end_of_input)
	{
		const char *const text = in_.window().data();

		for (const size_t size = in_.window().size(); at < size; at++)
		{
			const char next = text[at];

			if (string != 0)
			{
				if (next > '"' && next != '\\')
					continue;
				if (next == '\n' || next == '\r')
					return {string - 1, "the line ends in the string"};
				at += next == '\\';
				if (next != '"')
					continue;
				string = 0;
			}
			else if (next == '"')
				string = at + 1;
			else if (next == '{' || next == '[')
			{
				if (last != ',' && last != ':' && last != '[')
					return {at, "a comma or a bracket is missing before"};
				depth++;
			}
			else if (next == '}' || next == ']')
				depth--;
			else if (static_cast<unsigned char>(next) <= ' ')
				continue;
			if (depth == 0 && string == 0)
				return {at + 1};
			last = next;
		}
	}
	return {in_.window().size(), cut_off};
}

std::string_view
JsonFile::step_over_value()
{
	const Extent extent = scan();

	if (extent.fault != nullptr)
		throw SyntaxError(fault_at(extent.end, in_.line(), extent.fault));

	const size_t begin = std::exchange(at_, extent.end);

	return in_.window().substr(begin, extent.end - begin);
}

/* Of the array or object that comes next. A comma after the last part loses nothing, and is accepted. */
template <typename Each>
void
JsonFile::each_part(char closing, Each each)
{
	const std::int64_t begun = in_.line();

	if (++depth_ > deepest_json)
		throw SyntaxError(in_.error_at(begun, "too many nested arrays or objects"));
	at_++;
	while (!take(closing))
	{
		if (peek() == end_of_input)
			throw SyntaxError(fault_at(at_, begun, cut_off));
		each();
		if (!take(',') && peek() != closing)
			throw SyntaxError(fault_at(
				at_, begun, closing == ']' ? "a comma or ] is missing before" : "a comma or } is missing before"));
	}
	depth_--;
}

template <typename Each>
void
JsonFile::each_member(Each each)
{
	each_part('}', [&] {
		if (peek() != '"')
			throw SyntaxError(fault_at(at_, in_.line(), "a name in double quotes is missing before"));

		const std::string name = checker_.text_of(step_over_value());

		if (!take(':'))
			throw SyntaxError(fault_at(at_, in_.line(), "a colon is missing before"));
		each(name);
	});
}

/* In parts, because it may be larger than the memory. */
void
JsonFile::skip()
{
	if (peek() == '{')
		each_member([&](const std::string &) { skip(); });
	else if (peek() == '[')
		each_part(']', [&] { skip(); });
	else
		step_over_value();
}

void
JsonFile::survey(const std::string &path)
{
	if (peek() == '{')
		return each_member([&](const std::string &name) { survey(path.empty() ? name : path + "." + name); });

	bool is_other = true;

	if (peek() != '[')
		survey_.reports_failure |= means_failure(path, step_over_value());
	else
	{
		is_other = false;
		survey_.arrays.push_back({path});
		each_part(']', [&] {
			survey_.arrays.back().objects += peek() == '{';
			is_other = survey_.arrays.back().objects == 0;
			step_over_value();
		});
		if (is_other)
			survey_.arrays.pop_back();
	}
	if (is_other && survey_.others.size() < Survey::most_others)
		survey_.others.push_back(path.substr(0, 1000));
}

/* Consumes nothing. Returns false if that would take too much memory. */
bool
JsonFile::look_ahead(const std::function<void()> &look)
{
	bool is_whole = true;

	is_surveying_ = true;
	try
	{
		look();
	}
	catch (const SurveyEnds &)
	{
		is_whole = false;
	}
	catch (const SyntaxError &)
	{
		/* the reading will come to it */
	}
	is_surveying_ = false;
	at_ = 0;
	depth_ = 0;
	return is_whole;
}

bool
JsonFile::begins_with_listing()
{
	std::vector<std::string> names;

	look_ahead([&] {
		take('[');
		if (peek() == '{')
			each_member([&](const std::string &name) {
				names.push_back(name);
				skip();
			});
	});
	return is_listing(names);
}

Error
JsonFile::which_root() const
{
	std::string hint;

	for (size_t i = 0; i < std::min<size_t>(survey_.arrays.size(), 10); i++)
	{
		const auto &[path, count] = survey_.arrays[i];

		hint += fmt::format("--root {} for the {} in \"{}\", ", path,
							survey_.is_whole ? counted(count, "object") : "objects", path);
	}
	return Error(fmt::format("{} has an object {}; which are the messages?", in_.bytes.name,
							 survey_.reports_failure ? "that reports a failed or incomplete request"
													 : "with other objects in it"),
				 "Say " + hint + "or --root . if the whole object is one message.");
}

/* The path to the messages; empty if they are at the top. */
std::string
JsonFile::find_root()
{
	const auto is_alone = [&] {
		while (reading_.options.is_in_a_hurry && trimmed(in_.window().substr(at_)).empty())
		{
			if (!in_.bytes.is_ready_by(Moment::clock::now() + hurried_patience))
				return false;
			if (!in_.more())
				break;
		}
		return peek() == end_of_input;
	};
	bool is_wrapped = false;

	if (!may_be_wrapped_ || peek() != '{')
		return "";
	survey_.is_whole = look_ahead([&] {
		survey("");
		is_wrapped = !survey_.arrays.empty() && is_alone();
	});

	const std::optional<std::string> root = root_of(survey_);

	if (!is_wrapped && survey_.is_whole)
	{
		if (root && !root->empty() && !survey_.others.empty())
			reading_.notes.push_back("each object is one message; if they are pages, say --root " + *root);
		return "";
	}
	if (!root)
		throw which_root();
	if (!root->empty())
		reading_.notes.push_back("the messages are the objects in \"" + *root + "\"" +
								 (survey_.others.empty() ? "" : "; left out: " + listed(survey_.others, 5)));
	else if (std::ranges::any_of(survey_.arrays, [](const Survey::Array &array) { return array.objects > 0; }))
		reading_.notes.emplace_back("the whole object is one message; --root sends the elements of an array in it");
	return *root;
}

/* Or does another object follow? Otherwise what seems to be a message is only the beginning of a bad line. */
bool
JsonFile::ends_its_line(size_t at)
{
	while (is_one_of(byte(at), " \t,"))
		at++;
	return byte(at) == end_of_input || is_one_of(byte(at), "\r\n{[\x1e\xef");
}

void
JsonFile::message()
{
	const bool is_line = has_lines_ && depth_ == 0;
	const bool is_wanted = takes_any_ || is_listing_ || peek() == '{';
	const Extent extent = is_wanted || !is_line ? scan() : Extent{0};
	std::optional<Error> error;

	message_.line = in_.line();
	if (extent.fault != nullptr && is_line && in_.line(extent.end) > message_.line)
		error = in_.error_at(message_.line, "invalid JSON: the line ends before its object does");
	else if (extent.fault != nullptr)
		error = fault_at(extent.end, message_.line, extent.fault);
	else if (byte(0) == 0)
		error = in_.error_at(message_.line, "invalid JSON: a zero byte", "Is the file complete?");
	else if (!is_wanted)
		error = in_.error_at(message_.line, "expected a JSON object, but found " + excerpt(in_.window()),
							 "For messages that are not objects, say --input json (the elements of an array) or "
							 "--input ndjson (a value in each line).");
	else if (is_line && !takes_any_ && !ends_its_line(extent.end))
		error = fault_at(extent.end, message_.line, "after the object comes");
	else
	{
		message_.content = in_.window().substr(0, extent.end);
		error = checker_.check(message_);
	}
	if (error && may_be_text_)
		error->hint += std::string(error->hint.empty() ? "" : " ") + "If this is text, say --input lines.";
	if (error && extent.fault != nullptr && !is_line)
		throw Error(std::move(*error));
	if (error)
		reading_.refuse(*error);
	else
		reading_.take(message_);
	if (error && is_line && (extent.fault != nullptr || in_.line(extent.end) == message_.line))
		in_.next_line();
	else
		at_ = extent.end;
}

/* It is one message, even if it is an array. */
void
JsonFile::listed_message()
{
	has_found_root_ = true;
	if (peek() != 'n')
		return message();
	reading_.refuse(in_.error_at(in_.line(), "the listed message is null or consists of bytes",
								 "Say --skip-bad to leave such messages out."));
	skip();
}

void
JsonFile::walk(std::string_view path, bool is_element)
{
	const int next = peek();
	size_t inner = 1;

	/* among lines of objects, "[INFO] started" is a bad line and not a broken array */
	while (has_lines_ && depth_ == 0 && next == '[' && is_one_of(byte(inner), white_space))
		inner++;
	has_found_root_ |= path.empty();
	if (next == '[' && !(takes_any_ && is_element && path.empty()) &&
		(!has_lines_ || depth_ > 0 || takes_any_ || is_one_of(byte(inner), "{[]")))
		each_part(']', [&] { walk(path, true); });
	else if (path.empty() || next != '{')
		message();
	else
		each_member([&](const std::string &name) {
			has_found_error_ |= name == "error" || name == "errors";
			if (is_listing_ && name == path)
				listed_message();
			else if (const auto below = path_below(path, name))
				walk(*below, false);
			else if (!survey_.is_whole && !is_envelope_member(name) && std::ranges::count(survey_.others, name) == 0)
				throw which_root();
			else
				skip();
		});
}

void
JsonFile::read()
{
	const bool has_listing = peek() != end_of_input && begins_with_listing();

	if (has_listing && !reading_.options.root && !takes_any_)
		throw in_.error_at(
			in_.line(), "this is a row in which queen lists a message, not the message itself",
			"Say --root message to send the messages without their headers, or --root . to send the whole rows. \"queen dead QUEUE --retry\" puts dead letters back with their headers.");

	std::string root = reading_.options.root ? *reading_.options.root : find_root();

	root.erase(0, root.find_first_not_of('.'));
	root.erase(root.find_last_not_of('.') + 1);
	is_listing_ = has_listing && root == "message";
	reading_.kind = root.empty() ? "JSON" : "JSON in \"" + root + "\"";

	std::int64_t with_root = 0;
	std::int64_t without_root = 0;
	std::int64_t first_without = 0;

	while (peek() != end_of_input)
	{
		const std::int64_t line = in_.line();

		has_found_error_ = false;
		walk(root, false);
		if (std::exchange(has_found_root_, false))
			with_root++;
		/* a server has given it in place of one page */
		else if (has_found_error_)
			reading_.refuse(in_.error_at(line, "this object has an error instead of \"" + root + "\"",
										 "Say --skip-bad to send the other messages."));
		else if (without_root++ == 0)
			first_without = line;
		take(',');
		if (!root.empty() && !survey_.is_whole && peek() != end_of_input)
			throw which_root();
	}
	if (!root.empty() && with_root == 0)
		throw Error("--root " + root + ": " + in_.bytes.name + " has nothing there");
	if (without_root > 0)
		reading_.notes.push_back(fmt::format("{} without \"{}\"; left out (first in line {})",
											 counted(without_root, "value"), root, first_without));
}

} // namespace

bool
looks_like_json(const Sample &sample)
{
	const std::string_view first = first_line_of(sample);

	if (is_surely_json(sample))
		return true;
	/* not as lines of text, even if it is not what is wanted: {'a': 1}, [1, 2], or objects below a warning */
	return (first.starts_with('{') && (first.ends_with('}') || first.size() == 1)) || first == "[" ||
		   (first.starts_with('[') && first.ends_with(']') &&
			(first_value_of(sample).starts_with('"') ||
			 first.find_first_not_of("[]{}0123456789.,- ") == std::string_view::npos)) ||
		   has_object_lines(sample);
}

void
read_json(Reading &reading, const Sample &sample)
{
	JsonFile(reading, sample).read();
}

void
read_ndjson(Reading &reading)
{
	JsonChecker checker(reading);
	Message message;

	reading.kind = "NDJSON";
	while (const auto line = reading.in.next_line())
	{
		message.line = line->number;
		message.content = content_of(line->text);
		if (message.content.empty())
			continue;
		if (const auto error = checker.check(message))
			reading.refuse(*error);
		else
			reading.take(message);
	}
}

} // namespace queen::cli
