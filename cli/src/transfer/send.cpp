/*
 * send.cpp: from the messages of a file to a queue, or to a preview. See send.h.
 */
#include "transfer/send.h"

#include <fmt/format.h>

#include <array>
#include <utility>

#include "base/text.h"
#include "base/json_parts.h"
#include "input/words.h"
#include "output/terminal.h"
#include "output/units.h"
#include "transfer/local_rows.h"

namespace queen::cli
{

namespace
{

/* How long a pipe may be silent before the user is told that nothing is sent yet. */
constexpr std::chrono::seconds silence(5);

constexpr std::int64_t previewed_on_terminal = 20;

/* The route, the dedup key and the type. */
constexpr size_t most_fields = 3;

/* An object is the keyword arguments, an array the positional ones, and anything else the only argument. */
std::string
as_call(const SendPlan &plan, const Message &message)
{
	std::string call = plan.task ? R"({"task": )" : R"({"job_class": )";
	std::string value(message.is_json ? without_blanks(message.content) : "");

	append_json_string(call, plan.task.value_or(plan.job_class.value_or("")));
	if (!message.is_json)
		append_json_string(value, message.content);
	if (value.starts_with('{'))
	{
		if (plan.task)
			return call + R"(, "args": [], "kwargs": )" + value + "}";

		const JsonParts members(value);
		std::string names;

		for (const JsonPart &member : members.all())
			append_json_string(names += names.empty() ? "" : ", ", member.name);
		if (names.empty())
			value.clear();
		/* a record, or a hash that is already serialized, stays as it is */
		else if (names.find("\"_aj_") == std::string::npos)
			value.insert(value.size() - 1, R"(, "_aj_ruby2_keywords": [)" + names + "]");
	}
	if (!value.starts_with('['))
		value = "[" + value + "]";
	return call + (plan.task ? R"(, "kwargs": {}, "args": )" : R"(, "arguments": )") + value + "}";
}

/* Gives each message its route, dedup key and type, and passes over those that are bad or were sent before. */
class Intake
{
  public:
	using PassOn = std::function<void(Outgoing, bool is_json, const std::string &type)>;

	Intake(Stream &in, const SendPlan &plan, PassOn pass_on)
		: reading({in, plan.read, [this](const Message &message) { take(message); },
				   [this](const Error &error) { refuse(error); }}),
		  plan_(plan), attributes_{&plan.route, &plan.dedup_key, &plan.type}, pass_on_(std::move(pass_on))
	{
	}

	void read();
	void skip(const Error &error);
	void print_notes();

	Reading reading;
	std::int64_t seen = 0; /* bad ones too: what --resume-after counts */
	std::int64_t passed = 0;
	std::int64_t skipped = 0;

  private:
	void take(const Message &message);
	void refuse(const Error &error);
	std::string field_hint() const;

	const SendPlan &plan_;
	const std::array<const Attribute *, most_fields> attributes_;
	PassOn pass_on_;
	std::array<std::int64_t, most_fields> without_value_ = {}; /* by field */
	Progress progress_;
};

void
Intake::skip(const Error &error)
{
	note(std::string("skipped ") + error.what());
	if (skipped++ == 0 && !error.hint.empty())
		note(error.hint);
}

void
Intake::refuse(const Error &error)
{
	if (++seen <= plan_.resume_after)
		return;
	if (!plan_.skips_bad)
		throw Error(error);
	skip(error);
}

std::string
Intake::field_hint() const
{
	return reading.names.empty() ? "" : "There are " + listed(reading.names) + ". ";
}

void
Intake::take(const Message &message)
{
	const Stream &in = reading.in;
	const bool is_call = plan_.task || plan_.job_class;
	const auto value_of = [&](const Attribute &attribute) -> const std::string & {
		return attribute.field && !message.values[*attribute.field].empty() ? message.values[*attribute.field]
																			: attribute.fixed;
	};

	for (const Attribute *attribute : attributes_)
		if (attribute->field && value_of(*attribute).empty())
			return refuse(in.error_at(
				message.line, plan_.read.fields[*attribute->field].as_given() + ": this message has no such value",
				field_hint() + attribute->advice));
	if (is_call && !message.is_json && !is_text(message.content))
		return refuse(in.error_at(message.line, "an argument must be JSON or text in UTF-8"));
	if (message.content.size() > largest_message)
		return refuse(in.error_at(message.line, "the message is larger than " + human_size(largest_message)));
	if (++seen <= plan_.resume_after)
		return;
	if (passed++ > 0 && !plan_.dedup_key.fixed.empty())
		throw UsageError("--dedup-key is for one message, and " + in.bytes.name + " has more",
						 "All others would be its duplicates. --dedup-key-from takes a key from each.");
	for (size_t i = 0; i < message.values.size(); i++)
		without_value_[i] += message.values[i].empty();

	const std::string &type = value_of(plan_.type);

	pass_on_({message.line, is_call ? as_call(plan_, message) : std::string(message.content), value_of(plan_.route),
			  value_of(plan_.dedup_key), headers_with_type(plan_.to, type)},
			 is_call || message.is_json, type);
	if ((passed % 64 == 0 || in.bytes.size < 0) && progress_.is_due())
		progress_.show(fmt::format("read {}, {}{}", counted(passed, "message"), human_size(in.bytes.position),
								   in.bytes.size > 0 ? " of " + human_size(in.bytes.size) : ""));
}

void
Intake::read()
{
	read_messages(reading);
	if (seen < plan_.resume_after)
		throw Error(fmt::format("--resume-after {}: {} has only {}", plan_.resume_after, reading.in.bytes.name,
								counted(seen, "message")));
	for (const Attribute *attribute : attributes_)
	{
		if (!attribute->field || without_value_[*attribute->field] == 0)
			continue;

		const std::int64_t count = without_value_[*attribute->field];
		const std::string option = plan_.read.fields[*attribute->field].as_given();

		/* the name is mistyped; but once a part is committed, it is too late to refuse the rest */
		if (count == passed && plan_.commit_every == 0)
			throw Error(option + ": no message has such a value", std::string(without_blanks(field_hint())));
		reading.notes.push_back(fmt::format("{} without a value for {}: they get \"{}\"", counted(count, "message"),
											option, attribute->fixed));
	}
}

void
Intake::print_notes()
{
	for (const std::string &text : std::exchange(reading.notes, {}))
		note(text);
}

OptionalText
text_of(std::optional<std::int64_t> number)
{
	return number ? OptionalText(std::to_string(*number)) : std::nullopt;
}

void
print_result(const SendPlan &plan, const SendCounts &counts, std::int64_t skipped, std::int64_t resume_after)
{
	const std::int64_t duplicates = counts.duplicates.value_or(0);
	const std::int64_t sent = counts.accepted - (plan.to.on_duplicate == "replace" ? 0 : duplicates);
	const OptionalText id = counts.accepted == 1 ? counts.message_id : std::nullopt;
	Result row;

	if (!counts.duplicates)
		note("duplicates were dropped, if there were any; they count as sent, because the server does not tell");
	if (plan.format == RowFormat::table)
		return write_output(fmt::format("sent {} to {}{}{}{}\n", counted(sent, "message"), for_terminal(plan.to.queue),
										id ? ": " + *id : "",
										duplicates > 0 ? ", " + counted(duplicates, "duplicate") : "",
										skipped > 0 ? ", " + human_count(skipped) + " skipped" : ""));
	add_local_row(row, {{"queue", LocalType::text, plan.to.queue},
						{"sent", LocalType::bigint, text_of(sent)},
						{"duplicates", LocalType::bigint, text_of(counts.duplicates)},
						{"skipped", LocalType::bigint, text_of(skipped)},
						{"resume_after", LocalType::bigint, text_of(resume_after)},
						{"message_id", LocalType::text, id}});
	print_rows(plan.format, row);
}

std::string
as_bytea(std::string_view bytes)
{
	std::string text = "\\x";

	for (const unsigned char byte : bytes)
		(text += "0123456789abcdef"[byte >> 4]) += "0123456789abcdef"[byte & 15];
	return text;
}

Error
all_were_bad(const Stream &in)
{
	return Error("every message of " + in.bytes.name + " was skipped");
}

void
reporting_memory(const Stream &in, const std::function<void()> &work)
{
	try
	{
		work();
	}
	catch (const std::bad_alloc &)
	{
		throw in.out_of_memory();
	}
}

} // namespace

void
send_messages(const Servers &servers, Stream &in, const SendPlan &plan)
{
	Sender sender(servers, plan.to, in);
	std::int64_t uncommitted = 0;
	std::int64_t resume_after = plan.resume_after;
	std::int64_t skipped = 0; /* up to there */
	std::function<void()> commit;
	Intake intake(in, plan, [&](Outgoing message, bool is_json, const std::string &) {
		sender.add(std::move(message), is_json);
		if (++uncommitted == plan.commit_every)
			commit();
		else if (uncommitted == 1 && plan.commit_every != 0 && in.bytes.size < 0)
			in.alarm = Moment::clock::now() + hurried_patience;
	});

	commit = [&] {
		sender.commit();
		uncommitted = 0;
		resume_after = intake.seen;
		skipped = intake.skipped;
		in.alarm = Moment::max();
		intake.print_notes();
	};
	if (plan.skips_bad)
		sender.on_refused = [&](const Error &error) { intake.skip(error); };
	in.on_alarm = commit;
	if (plan.commit_every == 0)
	{
		in.alarm = Moment::clock::now() + silence;
		in.on_alarm = [&] {
			if (!in.bytes.is_ready_by(Moment::clock::now() + silence))
				note("nothing is sent before the input ends; --commit-every sends messages as they come");
		};
	}
	try
	{
		reporting_memory(in, [&] {
			intake.read();
			commit();
		});
		if (sender.committed.accepted == 0 && skipped > 0)
			throw all_were_bad(in);
		if (sender.committed.accepted == 0 && plan.to.is_new)
			sender.create_queue();
	}
	catch (Error &error)
	{
		std::string outcome = "Nothing was sent.";

		if (sender.committed.accepted > 0)
		{
			outcome = fmt::format("Sent so far: {}. To go on, give the same input with --resume-after {}.",
								  counted(sender.committed.accepted, "message"), resume_after);
			try
			{
				if (plan.format != RowFormat::table)
					print_result(plan, sender.committed, skipped, resume_after);
			}
			catch (const Error &)
			{
				/* a closed output must not hide the failure */
			}
		}
		if (!sender.split_outcome.empty())
		{
			outcome = fmt::format("Of messages {} to {} of the input, {}.", resume_after + 1, intake.seen,
								  sender.split_outcome);
			error.hint =
				plan.dedup_key.field
					? "Send them again: their dedup keys keep out those that have arrived."
					: "Send only the missing ones again. queen_cluster.node_of(queue, partition) tells the node of each.";
		}
		else if (sender.is_committing && error.status == ExitStatus::no_connection)
			outcome = fmt::format("The connection was lost during a commit, so messages {} to {} of the input were "
								  "either all sent or none of them.",
								  resume_after + 1, intake.seen);
		error.detail += (error.detail.empty() ? "" : " ") + outcome;
		throw;
	}
	try
	{
		print_result(plan, sender.committed, skipped, resume_after);
	}
	catch (Error &error)
	{
		error.detail = "The messages were sent.";
		throw;
	}
}

void
preview_messages(Stream &in, const SendPlan &plan)
{
	RowPrinter printer(plan.format, {{"line", Show::whole},
									 {"type", Show::by_type, Keep::if_used},
									 {"partition", Show::by_type, Keep::if_used},
									 {"key", Show::by_type, Keep::if_used},
									 {"dedup_key", Show::by_type, Keep::if_used},
									 {"message", Show::by_type, Keep::if_used},
									 {"payload", Show::by_type, Keep::if_used}});
	Result page;
	size_t page_size = 0;
	std::int64_t shown = 0;
	const auto print_page = [&] {
		if (page.get() != nullptr)
			printer.print(std::exchange(page, Result()));
		page_size = 0;
	};
	Intake intake(in, plan, [&](Outgoing message, bool is_json, const std::string &type) {
		const auto unless_empty = [](std::string text) { return text.empty() ? std::nullopt : OptionalText(text); };

		if (plan.format == RowFormat::table && ++shown > previewed_on_terminal)
			return print_page();
		add_local_row(page, {{"line", LocalType::bigint, text_of(message.line)},
							 {"partition", LocalType::text, unless_empty(plan.to.is_work ? "" : message.route)},
							 {"key", LocalType::text, unless_empty(plan.to.is_work ? message.route : "")},
							 {"dedup_key", LocalType::text, unless_empty(message.dedup_key)},
							 {"message", LocalType::jsonb, unless_empty(is_json ? message.content : "")},
							 {"payload", LocalType::bytea, unless_empty(is_json ? "" : as_bytea(message.content))},
							 {"type", LocalType::text, unless_empty(type)}});
		if (page_size == 0 && in.bytes.size < 0)
			in.alarm = Moment::clock::now() + hurried_patience;
		page_size += 100 + message.content.size();
		if (page_size > 1 << 18)
			print_page();
	});

	in.on_alarm = print_page;
	reporting_memory(in, [&] {
		intake.read();
		print_page();
	});
	if (intake.passed == 0 && intake.skipped > 0)
		throw all_were_bad(in);
	note("read as " + intake.reading.kind);
	if (!intake.reading.names.empty())
		note("fields: " + listed(intake.reading.names));
	intake.print_notes();
	note("would send " + counted(intake.passed, "message"));
}

} // namespace queen::cli
