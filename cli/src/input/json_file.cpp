/*
 * json_file.cpp: the messages in JSON: one after the other, in arrays, or where --root says. See messages.h.
 *
 * RapidJSON reports each token as it passes, and a message is the input's own text between two such reports, so no
 * number is converted. Only the current message stays in the stream's window; simdjson would need the whole document.
 */
#include <fmt/format.h>
#include <rapidjson/error/en.h>
#include <rapidjson/reader.h>

#include <algorithm>

#include <utility>

#include "base/text.h"
#include "input/messages.h"
#include "input/words.h"

namespace queen::cli
{

namespace
{

constexpr size_t deepest_json = 1000;
constexpr size_t most_names = 200;

/* A larger first object that has arrays of objects is not read to its end to see whether another follows. */
constexpr size_t largest_doubtful_object = 8 << 20;

/* Joined files have a byte order mark each, and JSON text sequences a control character. */
constexpr std::string_view between_values = " \t\r\n,\x1e\xef\xbb\xbf";

/* RapidJSON does not check for a null pointer. */
struct ThrowingAllocator : rapidjson::CrtAllocator
{
	void *
	Realloc(void *memory, size_t old_size, size_t size)
	{
		void *const larger = CrtAllocator::Realloc(memory, old_size, size);

		return larger != nullptr ? larger : throw std::bad_alloc();
	}
};

/* It is both the input and the handler of RapidJSON, which chooses the capitalized names. */
class JsonReader : public rapidjson::BaseReaderHandler<rapidjson::UTF8<>, JsonReader>
{
  public:
	JsonReader(Reading &reading, const Sample &sample);
	void read();

	/* clang-format off */
	[[gnu::always_inline]] char Peek() { return at_ < text_.size() || refill() ? text_[at_] : '\0'; }
	[[gnu::always_inline]] char Take() { return at_ < text_.size() || refill() ? text_[at_++] : '\0'; }
	size_t Tell() const { return at_; }
	char *PutBegin() { return nullptr; } /* these three are for parsing in place */
	size_t PutEnd(char *) { return 0; }
	void Put(char) {}

	bool Null() { return value(0, ""); }
	bool Bool(bool is_true) { return value(0, is_true ? "true" : "false"); }
	bool RawNumber(const char *text, unsigned size, bool) { return value(0, without_empty_fraction({text, size})); }
	bool String(const char *text, unsigned size, bool) { return value(0, checked({text, size})); }
	bool StartObject() { return value('{', ""); }
	bool StartArray() { return value('[', ""); }
	bool EndObject(unsigned) { return close(false); }
	bool EndArray(unsigned elements) { return close(elements == 0); }
	bool Key(const char *text, unsigned size, bool);
	/* clang-format on */

  private:
	[[gnu::noinline]] bool refill();
	void consume(size_t count);
	std::string_view checked(std::string_view string);
	void begin_message(char bracket);
	void take_fields(char bracket, std::string_view text);
	bool value(char bracket, std::string_view text);
	bool close(bool is_empty_array);
	void pass_on();
	void note_array();
	void check_for_envelope();
	std::optional<Error> check_end();
	std::optional<Error> parse();

	Reading &reading_;
	Stream &in_;
	const InputKind kind_;
	const bool has_lines_; /* so a bad line does not hide where the next message begins */
	rapidjson::GenericReader<rapidjson::UTF8<>, rapidjson::UTF8<>, ThrowingAllocator> parser_;
	std::string_view text_; /* the window */
	size_t at_ = 0;
	std::string root_; /* each name of a path follows a dot */
	std::string path_;
	std::vector<std::pair<char, size_t>> levels_; /* of each open array or object: its bracket, and its path's length */
	std::int64_t messages_ = 0;

	/* About the value at the top. */
	bool may_be_envelope_;
	std::vector<std::string> array_paths_;
	std::vector<std::string> members_;
	bool has_root_ = false;

	/* About the message. */
	std::optional<size_t> depth_;
	size_t arrays_ = 0; /* that are open inside it */
	Message message_;
	std::optional<Error> fault_;
	std::vector<size_t> found_at_; /* the depth of each field; a name with a dot goes before a path */
};

bool
has_object_lines(const Sample &sample)
{
	const size_t objects = std::ranges::count_if(sample.lines, [](std::string_view line) {
		return line.starts_with('{') && (line.ends_with('}') || line.ends_with("},")) && line.find('"') <= 2;
	});

	return objects > 0 && 2 * objects >= sample.lines.size();
}

JsonReader::JsonReader(Reading &reading, const Sample &sample)
	: reading_(reading), in_(reading.in), kind_(reading.options.kind),
	  has_lines_(kind_ == InputKind::ndjson || has_object_lines(sample)), text_(in_.window()),
	  may_be_envelope_(!reading.options.root && kind_ <= InputKind::json &&
					   !(has_lines_ && is_among(sample.extension, ".ndjson .jsonl")))
{
	const std::string root = reading.options.root.value_or("");

	if (const size_t first = root.find_first_not_of('.'); first != std::string::npos)
		root_ = "." + root.substr(first, root.find_last_not_of('.') + 1 - first);
	reading.kind = root_.empty() ? "JSON" : "JSON in \"" + root_.substr(1) + "\"";
}

bool
JsonReader::refill()
{
	const bool has_more = in_.more();

	text_ = in_.window();
	return has_more;
}

void
JsonReader::consume(size_t count)
{
	in_.consume(count);
	at_ -= count;
	text_ = in_.window();
}

std::string_view
JsonReader::checked(std::string_view string)
{
	if (string.find('\0') != std::string_view::npos && !fault_ && (depth_ || path_ == root_))
		fault_ = in_.error_at(in_.line(at_), "PostgreSQL cannot store \\u0000, which is in the message");
	return string;
}

/* The parser has passed the first token of a value at the root. An array there has the messages, or is one. */
void
JsonReader::begin_message(char bracket)
{
	const bool is_listed = root_ == ".message" && std::ranges::count(members_, "message_id") > 0;
	const bool is_element = !levels_.empty() && levels_.back().first == '[';

	has_root_ = true;
	if (bracket == '[' && !is_listed && (kind_ == InputKind::unknown || (kind_ == InputKind::json && !is_element)))
		return;
	consume(text_.find_first_not_of(" \t\r\n,:"));
	message_.line = in_.line();
	message_.values.assign(reading_.options.fields.size(), "");
	found_at_.assign(message_.values.size(), deepest_json);
	depth_ = levels_.size();
	arrays_ = 0;
	if (is_listed && text_.starts_with("null"))
		fault_ = in_.error_at(message_.line, "the listed message is null or consists of bytes",
							  "Say --skip-bad to leave such messages out.");
	else if (bracket != '{' && kind_ == InputKind::unknown && !is_listed)
		fault_ = in_.error_at(message_.line, "expected a JSON object, but found " + excerpt(text_),
							  "For messages that are not objects, say --input json (the elements of an array) or "
							  "--input ndjson (a value in each line).");
}

void
JsonReader::take_fields(char bracket, std::string_view text)
{
	const std::vector<Field> &fields = reading_.options.fields;
	const std::string_view name = std::string_view(path_).substr(root_.size() + 1);

	/* the first messages supply the names for hints */
	if (bracket == 0 && messages_ < 100 && reading_.names.size() < most_names &&
		std::ranges::count(reading_.names, name) == 0)
		reading_.names.emplace_back(name);
	for (size_t i = 0; i < fields.size(); i++)
	{
		if (fields[i].name != name || levels_.size() > found_at_[i])
			continue;
		if (bracket != 0)
			fault_ = in_.error_at(message_.line,
								  fields[i].as_given() + " leads to an object or array, not to a single value");
		message_.values[i] = text;
		found_at_[i] = levels_.size();
	}
}

bool
JsonReader::Key(const char *text, unsigned size, bool)
{
	path_.resize(levels_.back().second);
	(path_ += '.') += depth_ ? checked({text, size}) : std::string_view(text, size);
	if ((!depth_ || (messages_ == 0 && levels_.size() == *depth_ + 1)) && members_.size() < most_names)
		members_.emplace_back(text, size);
	if (!depth_)
		consume(at_);
	return true;
}

/* Takes a scalar, or an opening bracket. A message at the top waits until it is known what follows it. */
bool
JsonReader::value(char bracket, std::string_view text)
{
	may_be_envelope_ &= bracket == '{' || !levels_.empty();
	if (may_be_envelope_ && bracket == '{' && !levels_.empty() && levels_.back().first == '[')
		note_array();
	if (depth_ && arrays_ == 0)
		take_fields(bracket, text);
	else if (!depth_ && path_ == root_)
		begin_message(bracket);
	if (bracket != 0)
		levels_.emplace_back(bracket, path_.size());
	arrays_ += bracket == '[';
	if (!levels_.empty())
		pass_on();
	return levels_.size() <= deepest_json;
}

bool
JsonReader::close(bool is_empty_array)
{
	/* an answer without results must not become a message */
	if (may_be_envelope_ && is_empty_array &&
		(is_among(path_.substr(path_.rfind('.') + 1), "data events items messages records results rows value") ||
		 std::ranges::any_of(
			 members_, [](const std::string &name) { return is_among(name, "count has_more next page total_count"); })))
		note_array();
	path_.resize(levels_.back().second);
	arrays_ -= levels_.back().first == '[';
	levels_.pop_back();
	if (!levels_.empty())
		pass_on();
	return true;
}

/* Passes on the message if it is complete, and frees what is no longer needed. */
void
JsonReader::pass_on()
{
	if (depth_ == levels_.size())
	{
		message_.content = text_.substr(0, at_);
		depth_.reset();
		if (messages_++ == 0 && !reading_.options.root && kind_ == InputKind::unknown && is_listing(members_))
			throw in_.error_at(
				message_.line, "this is a row in which queen lists a message, not the message itself",
				"Say --root message to send the messages without their headers, or --root . to send the whole rows. \"queen dead QUEUE --retry\" puts dead letters back with their headers.");
		if (!is_utf8(message_.content))
			fault_ = in_.not_text(message_.line, message_.content);
		if (const std::optional<Error> fault = std::exchange(fault_, std::nullopt))
			reading_.refuse(*fault);
		else
			reading_.take(message_);
	}
	if (!depth_)
		consume(at_);
}

void
JsonReader::note_array()
{
	if ((arrays_ == 1 || array_paths_.empty()) && array_paths_.size() < 10 &&
		std::ranges::count(array_paths_, path_) == 0)
		array_paths_.push_back(path_);
	if (at_ > largest_doubtful_object)
		check_for_envelope();
}

/* An only object with arrays of objects may be an order with its items, or an API's answer with the messages. */
void
JsonReader::check_for_envelope()
{
	bool is_only = true;
	std::string hint = "Say ";

	while (levels_.empty() && is_only && is_blank(text_.substr(at_)))
		if (is_only = !reading_.options.is_in_a_hurry || in_.bytes.is_ready_by(Moment::clock::now() + hurried_patience);
			is_only && !refill())
			break;
	if (levels_.empty() && !(is_only && is_blank(text_.substr(at_))))
		return reading_.note("each object is one message; if they are pages, say --root " + array_paths_[0].substr(1),
							 message_.line);
	for (const std::string &path : array_paths_)
		hint += fmt::format("--root {0} for the objects in \"{0}\", ", path.substr(1));
	throw in_.error_at(message_.line, "this object has other objects in it; which are the messages?",
					   hint + "or --root . if the whole object is one message.");
}

/* What seems to be a value may be only the beginning of a bad line, or of a word such as 007. */
std::optional<Error>
JsonReader::check_end()
{
	const bool is_strict = kind_ > InputKind::json;

	if (has_lines_ && at_ == text_.size() && in_.bytes.is_ready_by(Moment::clock::now() + hurried_patience))
		refill();

	const size_t next = text_.find_first_not_of(kind_ == InputKind::value ? white_space
												: is_strict				  ? " \t"
																		  : " \t,",
												at_);

	if (next == text_.npos ||
		is_one_of(static_cast<unsigned char>(text_[next]), is_strict ? "\r\n" : "\r\n{[\x1e\xef") ||
		!(is_strict || has_lines_ || (next == at_ && depth_ && text_[0] != '{')))
		return std::nullopt;
	return in_.error_at(in_.line(next), "invalid JSON: the value is followed by " + excerpt(text_.substr(next)));
}

/* Parses one value at the top, and returns its error of syntax. */
std::optional<Error>
JsonReader::parse()
{
	path_.clear();
	levels_.clear();
	members_.clear();
	depth_.reset();
	fault_.reset();
	has_root_ = false;

	const auto code =
		parser_.Parse<rapidjson::kParseStopWhenDoneFlag | rapidjson::kParseNumbersAsStringsFlag>(*this, *this).Code();
	const size_t at = has_lines_ && depth_ == 0 ? 0 : at_;

	if (code == rapidjson::kParseErrorNone)
		return check_end();
	if (code == rapidjson::kParseErrorTermination)
		return in_.error_at(in_.line(at_), "too many nested arrays or objects");
	if (at_ == text_.size())
		return in_.error_at(in_.line(), "invalid JSON: the input ends too early", "Is it complete?");
	if (text_[at_] == 0)
		return in_.not_text(in_.line(at_), text_.substr(at_));

	Error error =
		in_.error_at(in_.line(at), "invalid JSON near " + excerpt_at(text_, in_.line(at) < in_.line(at_) ? at : at_));

	error.detail = rapidjson::GetParseError_En(code);
	return error;
}

void
JsonReader::read()
{
	bool has_any_root = false;

	for (;; may_be_envelope_ = false)
	{
		while (is_one_of(static_cast<unsigned char>(Peek()), kind_ == InputKind::value ? white_space : between_values))
			consume(++at_);
		if (text_.empty() && (kind_ != InputKind::value || messages_ > 0))
			break;

		const std::int64_t line = in_.line();
		const std::int64_t before = messages_;

		if (std::optional<Error> error = parse())
		{
			if (kind_ == InputKind::unknown && messages_ == 0 && error->hint.empty())
				error->hint = "If this is text, say --input lines.";
			if (kind_ == InputKind::value)
				error->hint =
					"A JSON string needs its quotes, as in '\"hello\"'. Say --input bytes to send the text as it is.";
			if (!has_lines_ || messages_ > before || in_.line() > line)
				throw Error(*error);
			reading_.refuse(*error);
			for (at_ = 0; !is_one_of(Peek(), "\r\n") && at_ < text_.size();)
				consume(++at_);
			continue;
		}
		if (may_be_envelope_ && !array_paths_.empty())
			check_for_envelope();
		pass_on();
		has_any_root |= has_root_;
		/* a server has given it in place of one page */
		if (!has_root_ &&
			std::ranges::any_of(members_, [](const std::string &name) { return is_among(name, "error errors"); }))
			reading_.refuse(in_.error_at(line, "this object has an error instead of \"" + root_.substr(1) + "\"",
										 "Say --skip-bad to send the other messages."));
		else if (!has_root_)
			reading_.note("values without \"" + root_.substr(1) + "\" are left out", line);
	}
	if (!root_.empty() && !has_any_root)
		throw Error("--root " + root_.substr(1) + ": " + in_.bytes.name + " has nothing there");
}

} // namespace

/* What is meant as JSON must not be sent as lines of text, even if it is invalid. A log's line may begin with [. */
bool
looks_like_json(const Sample &sample)
{
	const std::string_view first = without_blanks(sample.lines[0]);
	const std::string_view inside = first.substr(std::min(first.find_first_not_of("[ \t\x1e"), first.size()));

	return is_among(sample.extension, ".json .ndjson .jsonl .geojson") || has_object_lines(sample) ||
		   first == "```json" ||
		   (inside.starts_with('{') &&
			(inside.size() == 1 || inside.find('"') <= 2 || is_one_of(inside.back(), "}],"))) ||
		   (first.starts_with('[') &&
			(inside.starts_with('"') || inside.find_first_not_of("[]0123456789.,- ") == inside.npos));
}

void
read_json(Reading &reading, const Sample &sample)
{
	JsonReader(reading, sample).read();
}

} // namespace queen::cli
