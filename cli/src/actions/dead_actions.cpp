/*
 * dead_actions.cpp: retrying, correcting and discarding dead letters.
 */
#include <fmt/format.h>

#include <algorithm>
#include <set>

#include "actions/plan.h"
#include "base/json_parts.h"
#include "input/words.h"
#include "output/units.h"
#include "queries/job_types.h"
#include "queries/dead_letters.h"

namespace queen::cli
{

namespace
{

using namespace queries;

constexpr const char *letter = "dead letter";
constexpr const char *no_match = "No dead letter matches.";
constexpr std::int64_t max_ids = 100000;
constexpr std::int64_t quickly_counted = 50000;
constexpr size_t longest_editable = 256 * 1024;

struct Letters
{
	std::vector<std::string> dead_ids;
	std::vector<std::string> message_ids;
	std::int64_t missing = 0; /* ids that were given in vain */
};

void
tell_letter(Plan &plan, const Row &row)
{
	plan.tell("Message id", row["message_id"]);
	plan.tell("Group", row["consumer_group"]);
	plan.tell("Partition", row["partition"]);
	plan.tell_error("Error", row["error"]);
}

std::string
no_such_letter(const Plan &plan, const std::string &id)
{
	return fmt::format("Queue {} has no dead letter {}.", in_quotes(plan.queue), id);
}

Letters
find_letters(Plan &plan)
{
	const std::vector<std::string> ids = plan.ids();

	if (!DeadSelection(plan.queue, plan.parameters).filters.empty() || plan.flag("all") || plan.optional("max_rows"))
		throw UsageError("dead letters are selected either by their ids or by filters");
	if (std::ssize(ids) > max_ids)
		throw UsageError("too many ids: " + std::to_string(ids.size()), "Select more than 100,000 by a filter.");

	const Result rows =
		plan.connection.run("SELECT dead_id, message_id$1 $2",
							ids.size() == 1 ? Sql(", consumer_group, partition, error, message, payload") : Sql(""),
							dead_letters_by_id(plan.queue, ids));
	std::set<std::string_view> found;
	Letters letters;

	for (const Row row : rows)
	{
		letters.dead_ids.push_back(row["dead_id"].text());
		letters.message_ids.push_back(row["message_id"].text());
		found.insert({row["dead_id"].view(), row["message_id"].view()});
	}
	if (ids.size() > 1)
		letters.missing = std::ranges::count_if(ids, [&](const std::string &id) { return !found.contains(id); });
	if (rows.empty())
		plan.obstacle = ids.size() == 1 ? no_such_letter(plan, ids[0]) : "None of these ids is that of a dead letter.";
	if (ids.size() == 1 && rows.size() == 1)
	{
		tell_letter(plan, rows[0]);
		plan.tell("Message", rows[0]["message"]);
		plan.tell("Payload", rows[0]["payload"]);
	}
	plan.touch(rows.size(), letter);
	if (rows.size() > 1)
		plan.take_sample([&](std::int64_t max_rows) {
			return Statement(
				"SELECT *, 'dead' AS state $1",
				dead_letters_by_id(plan.queue, {letters.dead_ids.begin(), letters.dead_ids.begin() + max_rows}));
		});
	return letters;
}

/* Counts the letters, and keeps the action to them: later ones are left out, and so are any beyond their number. */
void
count_and_bound(Plan &plan)
{
	const std::string before = plan.optional("before").value_or("infinity");

	plan.parameters["before"] =
		plan.connection.run("SELECT to_json(least(clock_timestamp(), $1)) #>> '{}'", before).value().text();

	const DeadSelection selection(plan.queue, plan.parameters);
	const std::optional<std::int64_t> most = plan.number("max_rows");
	const auto count_up_to = [&](std::int64_t examined) {
		return plan.look(Statement("SELECT sum(count), bool_or(count IS NULL) FROM ($1) c",
								   selection.causes(plan.connection, 1, examined)));
	};
	std::optional<Result> found = count_up_to(INT32_MAX);

	if (!found)
		found = count_up_to(quickly_counted);

	const std::int64_t seen = found ? found->value().integer() : 0;

	if ((!found || (*found)[0][1].boolean()) && seen < most.value_or(INT64_MAX))
	{
		plan.touches = seen > 0 ? "at least " + counted(seen, letter) : "an unknown number of dead letters";
		return;
	}
	plan.touch(std::min(seen, most.value_or(INT32_MAX)), letter);
	if (plan.count == 0)
		plan.obstacle = no_match;
	else
		plan.parameters["max_rows"] = std::to_string(*plan.count);
}

/* The arguments of queen.retry_dead or queen.delete_dead. */
Statement
select_letters(Plan &plan)
{
	const DeadSelection given(plan.queue, plan.parameters);

	for (const auto &[name, value] : given.filters)
		plan.tell_filter(name, value);
	if (!plan.flag("all") && given.filters.empty())
		throw UsageError("no dead letters are selected",
						 "Give their ids or a filter, or select all of them explicitly.");
	if (plan.is_preview)
		count_and_bound(plan);
	else
		plan.parameters.try_emplace("before", "infinity");

	const DeadSelection selection(plan.queue, plan.parameters);
	const std::optional<std::int64_t> most = plan.number("max_rows");

	plan.take_sample([&](std::int64_t max_rows) {
		return Statement("SELECT *, 'dead' AS state $1", selection.page(plan.connection, {}, max_rows));
	});
	return most ? selection.arguments(plan.connection).named("max_rows", *most) : selection.arguments(plan.connection);
}

/* A job that somebody has retried meanwhile is left alone. */
Statement
run_dead_jobs(const Plan &plan, const std::vector<std::string> &ids, const OptionalText &delay)
{
	Statement run = Statement("SELECT queen.run_job(queue, message_id, delay => $1) FROM ", delay);

	if (ids.size() == 1)
		run.sql("queen.get_job($1, $2", plan.queue, ids[0]);
	else
		run.sql("unnest($1::uuid[]) id, queen.get_job($2, id", ids, plan.queue);
	return run.sql(") WHERE state = 'dead'");
}

/* The result is a number of letters, or an answer of queen.run_job for each. */
std::int64_t
count_in(const Result &result)
{
	std::int64_t count = 0;

	if (result.column_name(0) != std::string_view("run_job"))
		return result.value().integer();
	for (const Row verdict : result)
		count +=
			verdict[0].view() == "ready" || verdict[0].view() == "scheduled" || verdict[0].view() == "waiting" ? 1 : 0;
	return count;
}

void
judge_by_count(Plan &plan, const char *done, const std::string &ending, const Letters &letters)
{
	plan.judge = [=, wanted = std::ssize(letters.dead_ids) + letters.missing](const Result &result) {
		const std::int64_t count = count_in(result);
		const std::string sentence = fmt::format("{} {}{}.", done, counted(count, letter), ending);

		if (count == 0)
			return unchanged(no_match);
		if (count < wanted)
			return Outcome{false, fmt::format("{} Of the ids, {} had none.", sentence, wanted - count), count};
		return changed(count, sentence);
	};
}

/*
 * Extends a finished plan. jobs: a FROM clause with the message_id of each dead job. The failures go before the first job
 * is retried; if there are none, the name is probably wrong, and the jobs would only die again.
 */
void
forget_first(Plan &plan, Sql conjunction, const Statement &jobs)
{
	const std::string step = plan.required("forget");

	plan.effect += fmt::format(" Step {} runs again, since its saved failures are deleted. The other steps stay done, "
							   "even those that made up for its failure.",
							   in_quotes(step));
	plan.statement.sql(conjunction)
		.sql(" 0 < (SELECT sum(queen.forget_failure($1, message_id, $2)) $3 WHERE message_id IS NOT NULL)", plan.queue,
			 step, jobs);
	plan.judge = [step, judge = plan.judge](const Result &result) {
		return result.empty() ? unchanged("No such dead job has a saved failure of step " + in_quotes(step) + ".")
							  : judge(result);
	};
}

struct Content
{
	bool is_bytes;
	std::string text;
};

/* Offers the old content for editing, and returns the new one unless it is blank. */
std::optional<Content>
ask_content(Plan &plan, const Row &old)
{
	if (plan.parameters.count("message") + plan.parameters.count("payload") + plan.parameters.count("merge") > 1)
		throw UsageError("only one of \"message\", \"payload\" and \"merge\" can be given");
	if (const OptionalText fields = plan.optional("merge"))
	{
		/* for anything but two objects, || would make an array */
		if (!old["message"].view().starts_with('{') ||
			plan.connection.run("SELECT jsonb_typeof($1::jsonb)", *fields).value().view() != "object")
			throw UsageError("only a JSON object can be merged, and only into a message that is one",
							 "Give the whole message instead.");
		plan.parameters.erase("merge");
		plan.parameters["message"] =
			plan.connection.run("SELECT $1::jsonb || $2::jsonb", old["message"].text(), *fields).value().text();
	}

	const bool is_bytes =
		plan.parameters.contains("payload") || (!plan.parameters.contains("message") && old["message"].is_null());
	const Cell content = old[is_bytes ? "payload" : "message"];
	ActionInput input = is_bytes ? ActionInput{"payload", "Payload", "", "Bytes in hexadecimal, after \\x.", true}
								 : ActionInput{"message", "Message", "", "JSON. It replaces the whole message.", true};

	if (content.view().size() > longest_editable)
		input.help += " The present one is too large to be edited here.";
	else if (plan.is_preview && !content.is_null())
		input.value =
			is_bytes ? content.text() : plan.connection.run("SELECT jsonb_pretty($1)", content.text()).value().text();

	const OptionalText text = plan.ask(input);

	if (!text)
		return std::nullopt;
	try
	{
		/* on one line, so that the SQL is legible */
		return Content{is_bytes, is_bytes ? *text : plan.connection.run("SELECT $1::jsonb", *text).value().text()};
	}
	catch (const Error &error)
	{
		/* a preview that failed would lose what the person has typed */
		if (!plan.is_preview || !error.sqlstate.starts_with("22"))
			throw;
		return Content{false, *text};
	}
}

/* A framework ignores fields that it does not know. Returns the fields to merge, with those among the keyword arguments. */
std::string
with_keywords_in_place(Connection &db, const std::string &old, const std::string &given)
{
	std::string json = db.run("SELECT $1::jsonb", given).value().text();
	const JsonParts message(old);
	const JsonParts fields(json);
	const bool is_active_job = !message["job_class"].is_null() && message["arguments"].json.starts_with('[');
	const bool is_task = !message["task"].is_null() && !(message["args"].is_null() && message["kwargs"].is_null());

	if (!json.starts_with('{') || is_active_job == is_task)
		return json;

	const char *place = is_task ? "kwargs" : "arguments";
	const std::vector<JsonPart> arguments = message.list("arguments");
	const JsonPart last = is_task || arguments.empty() ? message["kwargs"] : arguments.back();
	const JsonParts keywords(last.json);
	std::vector<std::string> moved;
	std::vector<std::string> kept;

	for (const JsonPart &field : fields.all())
	{
		const JsonParts before(keywords[field.name].json);
		const bool is_keyword = !keywords[field.name].json.empty() && field.name != place;
		const bool is_field = !message[field.name].json.empty();
		const bool loses_class = !field.json.starts_with('{') && !field.is_null() &&
								 !(before["_aj_globalid"].is_null() && before["_aj_serialized"].is_null());

		if (!is_keyword &&
			(is_field || is_among(field.name, is_task ? "args kwargs task_id canvas body priority run_after key_order"
													  : "job_id queue_name priority locale timezone")))
			kept.push_back(field.name);
		else if (is_field || loses_class || !fields[place].json.empty() ||
				 !(is_keyword || (is_task && last.json.starts_with('{'))))
			throw UsageError(
				"cannot merge " + in_quotes(field.name) + " into the arguments of this job",
				fmt::format("Give {} as a whole, or the whole message. \"queen show ID --format ndjson\" prints it.",
							is_task ? R"("args" or "kwargs")" : R"("arguments")"));
		else
			moved.push_back(field.name);
	}
	if (moved.empty())
		return json;
	return db
		.run("SELECT jsonb_set(m, path, (m #> path) || (f - kept)) || (f - moved) "
			 "FROM (VALUES ($1::jsonb, $2::jsonb, $3::text[], $4::text[], $5::text[])) v (m, f, path, kept, moved)",
			 old, json, is_task ? "{kwargs}" : "{arguments,-1}", kept, moved)
		.value()
		.text();
}

std::string
shown_arguments(Connection &db, const std::string &message)
{
	const Result shown =
		db.run("SELECT $1 FROM (VALUES ($2::jsonb, NULL::bytea, NULL::jsonb)) v (message, payload, headers)",
			   queries::brief_content(db), message);

	return shown[0]["_arguments"].text();
}

void
correct_job(Plan &plan, std::string id)
{
	plan.title = "Correct and retry a job of queue " + in_quotes(plan.queue);
	plan.effect = "The job keeps its id, and a dead one gets fresh attempts. Its old message is not kept.";
	if (is_dead_id(id))
	{
		const Result found = plan.connection.run("SELECT message_id $1", dead_letters_by_id(plan.queue, {id}));

		if (found.empty())
		{
			plan.obstacle = no_such_letter(plan, id);
			return;
		}
		id = found.value().text();
	}

	const Result job = look_at_job_to_run(plan, id);

	if (!plan.obstacle.empty())
		return;
	std::erase_if(plan.facts,
				  [](const ActionFact &fact) { return fact.label == "Message" || fact.label == "Payload"; });

	const std::int64_t waits = warn_of_waits(plan, {id});
	const OptionalText fields = plan.optional("merge");
	const std::string old = job[0]["message"].text();

	if (fields)
		plan.parameters["merge"] = with_keywords_in_place(plan.connection, old, *fields);

	const std::optional<Content> content = ask_content(plan, job[0]);
	const OptionalText delay = plan.ask_delay();

	if (!content)
		return;
	if (fields)
	{
		plan.facts.push_back({"Old arguments", shown_arguments(plan.connection, old)});
		plan.facts.push_back({"New arguments", shown_arguments(plan.connection, content->text)});
	}
	plan.statement =
		Statement("SELECT queen.run_job($1, $2, $3 => $4, delay => $5, priority => $6)", plan.queue, id,
				  content->is_bytes ? Sql("payload") : Sql("message"), content->text, delay, priority_of(plan));
	plan.judge = [id, delay, waits](const Result &verdicts) {
		Outcome outcome = judge_run_jobs(verdicts, {id}, delay, waits);

		if (outcome.succeeded)
			outcome.sentence +=
				" It has the corrected message. Unless queen work runs it, its idempotency key is the same, so a service that has seen it may refuse or ignore the correction.";
		return outcome;
	};
	plan.warn_of_rules(Statement(), {id}, false);
	if (plan.parameters.contains("forget"))
		forget_first(plan, " WHERE", from_ids({id}));
}

void
refuse_for_log(const Plan &plan, const char *parameter)
{
	if (plan.parameters.contains(parameter))
		throw UsageError(in_quotes(parameter) + " is only for the jobs of a work queue");
}

Statement
ask_out_of_order(Plan &plan)
{
	return plan.ask_flag(
		"out_of_order", "Even behind newer messages",
		"That is in the same partition, or with the same dedup key. A newer state may be overwritten.");
}

/* What queen.retry_dead refuses, a correction must not do either. */
void
refuse_behind_newer(const Plan &plan, const Row &dead)
{
	if (plan.is_preview || dead["msg_offset"].is_null() ||
		plan.connection
			.run("SELECT FROM queen.list_partitions($1, 1, prefix => $2) WHERE partition = $2 AND end_offset > $3",
				 plan.queue, dead["partition"].text(), dead["msg_offset"].integer())
			.empty())
		return;
	throw Error("the corrected message would arrive after newer ones of partition " +
					in_quotes(dead["partition"].text()),
				"If their order does not matter, pass out_of_order => true.");
}

/* Through a proxy the two commit separately, and a push that fails must not cost the dead letter. */
void
push_then_delete(Plan &plan, const Statement &push, const Statement &deletion)
{
	plan.connection.require_all_nodes("correcting a message of a log");
	plan.statement = Statement("SELECT id, $1 FROM $2 id", deletion, push);
	plan.judge = [](const Result &result) {
		const std::string sent = "The corrected message was sent with the id " + result.value().text() + ".";

		if (result[0][1].integer() > 0)
			return changed(1, sent);
		return Outcome{false, sent + " Its dead letter was retried, discarded or moved meanwhile.", 1};
	};
}

void
correct_log_message(Plan &plan, const std::string &id)
{
	const Result found = plan.connection.run("SELECT * $1", dead_letters_by_id(plan.queue, {id}));

	refuse_for_log(plan, "delay");
	refuse_for_log(plan, "priority");
	refuse_for_log(plan, "forget");
	plan.title = "Correct and retry a dead letter of queue " + in_quotes(plan.queue);
	plan.effect = "The corrected message is added at the end of its partition with a new id, and every group gets it, "
				  "even one that has completed the old one. The dead letter is deleted. This cannot be undone.";
	plan.touch(found.size(), letter);
	if (found.empty())
	{
		plan.obstacle = no_such_letter(plan, id);
		return;
	}
	tell_letter(plan, found[0]);

	const std::optional<Content> content = ask_content(plan, found[0]);
	const bool keeps_order = ask_out_of_order(plan).text().empty();
	std::vector<std::string> dead_ids;

	if (!content)
		return;
	if (keeps_order)
		refuse_behind_newer(plan, found[0]);
	/* a message that failed in several groups has a letter for each */
	for (const Row row : found)
		dead_ids.push_back(row["dead_id"].text());

	const Statement push("queen.$1($2, $3, partition => $4, headers => $5)",
						 content->is_bytes ? Sql("push_bytes") : Sql("push"), plan.queue, content->text,
						 found[0]["partition"].optional(), found[0]["headers"].optional());
	const Statement deletion = Statement("queen.delete_dead($1, dead_ids => $2)", plan.queue, dead_ids);

	if (plan.connection.spans_cluster())
		return push_then_delete(plan, push, deletion);
	plan.statement = Statement("SELECT $1 WHERE $2 > 0", push, deletion);
	plan.judge = [gone = no_such_letter(plan, id)](const Result &pushed) {
		return pushed.empty() ? unchanged(gone)
							  : changed(1, "The corrected message was sent with the id " + pushed.value().text() + ".");
	};
}

} // namespace

void
plan_retry_dead(Plan &plan)
{
	const bool is_work = plan.kind() == "work";
	const bool by_id = plan.parameters.contains("id");
	const OptionalText delay = is_work ? plan.ask_delay() : std::nullopt;
	const Statement order = is_work && by_id ? Statement() : ask_out_of_order(plan);

	if (!is_work)
		for (const char *parameter : {"delay", "forget"})
			refuse_for_log(plan, parameter);
	plan.title = "Retry dead letters of queue " + in_quotes(plan.queue);
	plan.verb = "Retry";
	if (is_work)
		plan.effect = "The jobs keep their ids and get fresh attempts.";
	else
		plan.effect =
			"The messages are added at the end of their partitions with new ids, only for the groups in which "
			"they failed. If there are newer ones, only a seek back to them keeps the order.";
	plan.effect += " One that fails again becomes a dead letter again.";

	const Letters letters = by_id ? find_letters(plan) : Letters();

	if (by_id && is_work)
		plan.statement = run_dead_jobs(plan, letters.message_ids, delay);
	else if (by_id)
		plan.statement = plan.call("retry_dead").sql(", dead_ids => $1$2)", letters.dead_ids, order);
	else
		plan.statement = Statement("SELECT queen.retry_dead($1, delay => $2$3)", select_letters(plan), delay, order);
	judge_by_count(plan, delay ? "Scheduled" : "Retried", delay ? " for a retry " + when_text(delay) : "", letters);
	if (plan.parameters.contains("forget") && by_id)
		forget_first(plan, " AND", from_ids(letters.message_ids));
	else if (plan.parameters.contains("forget"))
		forget_first(plan, " WHERE",
					 Statement("FROM queen.search_dead($1, max_rows => $2, max_examined => $3)",
							   DeadSelection(plan.queue, plan.parameters).arguments(plan.connection),
							   plan.number("max_rows").value_or(INT32_MAX), INT32_MAX));
}

void
plan_discard_dead(Plan &plan)
{
	const bool by_id = plan.parameters.contains("id");

	plan.title = "Discard dead letters of queue " + in_quotes(plan.queue);
	plan.verb = "Discard";
	plan.effect = "The dead letters are deleted with their messages. This cannot be undone.";
	plan.destroys = true;
	plan.needs_consent = !by_id;

	const Letters letters = by_id ? find_letters(plan) : Letters();

	if (by_id)
		plan.statement = plan.call("delete_dead").sql(", dead_ids => ").array(letters.dead_ids).sql(")");
	else
		plan.statement = Statement("SELECT queen.delete_dead($1)", select_letters(plan));
	if (plan.is_preview && plan.kind() == "work")
	{
		DeadSelection needed(plan.queue, plan.parameters);

		needed.filters["in_flow"] = "yes";
		plan.warn_of_flows(by_id ? from_ids(letters.message_ids) : needed.page(plan.connection, {}, INT32_MAX), false);
	}
	judge_by_count(plan, "Discarded", "", letters);
}

void
plan_correct(Plan &plan)
{
	const std::vector<std::string> ids = plan.ids();

	if (ids.size() > 1)
		throw UsageError("only one message can be corrected at a time");
	plan.verb = "Correct and retry";
	if (plan.kind() == "work")
		correct_job(plan, ids[0]);
	else
		correct_log_message(plan, ids[0]);
}

} // namespace queen::cli
