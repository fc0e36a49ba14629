/*
 * action.cpp: the page on which any action is confirmed. GET shows what it would do, and POST does it.
 */
#include <fmt/format.h>

#include "actions/action.h"
#include "base/text.h"
#include "output/terminal.h"
#include "output/values.h"
#include "queries/search.h"
#include "ui/page.h"
#include "ui/sessions.h"

namespace queen::cli::ui
{

namespace
{

/* Nobody wants the retry of a million messages to be cancelled like a slow page. */
constexpr std::chrono::minutes action_time_limit(10);

/* Checkboxes repeat "id". Of any other repeated parameter, one value would be silently ignored. */
ActionParameters
parameters_of(const std::vector<Url::Parameter> &given)
{
	ActionParameters parameters;

	for (const auto &[name, value] : given)
	{
		if (name == "do" || name == "back")
			continue;

		const auto [entry, is_new] = parameters.try_emplace(name, value);

		if (!is_new && name != "id")
			throw UsageError("parameter \"" + name + "\" is given more than once");
		if (!is_new)
			entry->second += "," + value;
	}
	return parameters;
}

ActionParameters
typed_into(const Url &form)
{
	ActionParameters typed;

	for (auto [name, value] : form.parameters)
	{
		/* a browser sends each line break as CR LF */
		std::erase(value, '\r');
		if (name != "csrf" && name != "shown" && name != "preview")
			typed[name] = without_blanks(value);
	}
	return typed;
}

/* Those on top prevail. */
ActionParameters
merged(ActionParameters top, ActionParameters below)
{
	top.merge(below);
	return top;
}

Preview
preview_with(Request &request, const ActionParameters &typed)
{
	return preview_action(request.db(), request.required("do"), merged(typed, parameters_of(request.url.parameters)),
						  request.patience(), true);
}

void
check_mask(const Request &request, const ActionParameters &of_form = {})
{
	for (const auto &[name, value] : request.url.parameters)
		request.mask.check(name, value);
	for (const auto &[name, value] : of_form)
		request.mask.check(name, value);
}

Data
data_of(const ActionInput &input, bool has_focus)
{
	Data data = {{"name", input.name},
				 {"label", input.label},
				 {"value", Data::exact(input.value)},
				 {"help", input.help},
				 {"has_focus", has_focus},
				 {"takes_time", input.takes_time},
				 {"is_multiline", input.is_multiline || input.value.find('\n') != std::string::npos},
				 {"has_choices", !input.choices.empty()}};

	for (const std::string &choice : input.choices)
		data["choices"].add({{"choice", choice}, {"is_chosen", choice == input.value}});
	return data;
}

Response
confirmation(const Request &request, const Preview &preview, const Data &problem = {})
{
	Url shown("");

	shown.parameters.assign(preview.parameters.begin(), preview.parameters.end());

	/* one encoded field, because a browser changes the line breaks in a name */
	Data data = {{"shown", shown.target().erase(0, 1)},
				 {"verb", preview.verb},
				 {"effect", preview.effect},
				 {"touches", preview.touches},
				 {"obstacle", preview.obstacle},
				 {"destroys", preview.destroys || !preview.warnings.empty()},
				 {"asks_first", preview.asks_first},
				 {"sql", preview.statement.text().empty() ? "" : preview.statement.shown() + ";"},
				 {"has_facts", !preview.facts.empty()},
				 {"has_sample", !preview.sample.empty()},
				 {"types", preview.types},
				 {"has_inputs", !preview.inputs.empty()},
				 {"back", way_back(request.url)},
				 {"problem", problem}};

	for (const ActionFact &fact : preview.facts)
		data["facts"].add({{"label", fact.label},
						   {"value", fact.is_time ? short_time(fact.value) : fact.value},
						   {"iso", fact.is_time ? iso_time(fact.value) : ""}});
	for (const std::string &sentence : preview.warnings)
		data["warnings_of_action"].add({{"sentence", sentence}});
	for (const SampleJob &job : preview.sample)
		data["sample"].add({{"short_id", queries::short_id(job.id)},
							{"state", job.state},
							{"type", job.type},
							{"arguments", job.arguments},
							{"error", job.error}});
	/* the focus would scroll a phone past the sample */
	for (const ActionInput &input : preview.inputs)
		data["inputs"].add(
			data_of(input, (preview.asks_first || preview.sample.empty()) && &input == &preview.inputs.front()));
	return Response::page("action", preview.title, std::move(data));
}

/* The confirmation again, with all that was typed, even if that is what the action cannot be previewed with. */
Response
confirmation_after(Request &request, const ActionParameters &typed, Error error)
{
	Preview preview;
	Data ignored;

	if (!request.part(ignored, [&](Data &) { preview = preview_with(request, typed); }))
	{
		preview =
			preview_with(request, typed.contains("zone") ? ActionParameters{*typed.find("zone")} : ActionParameters());
		/* what it says of other values is not true of these */
		if (preview.asks_first)
			preview.effect.clear();
		std::erase_if(preview.facts,
					  [&](const ActionFact &fact) { return preview.asks_first || fact.label == "Delay"; });
		preview.statement = Statement();
		for (ActionInput &input : preview.inputs)
			if (typed.contains(input.name))
				input.value = typed.at(input.name);
	}
	/* the server's hints name its arguments */
	for (const ActionInput &input : preview.inputs)
		if (const std::string argument = input.name + " => true"; error.hint.find(argument) != std::string::npos)
			error.hint.replace(error.hint.rfind(argument), argument.size(), "yes for \"" + input.label + "\"");

	Response response = confirmation(request, preview, error);

	response.status = error.sqlstate == "42501" ? 403 : 422;
	return response;
}

/* Logs it, also if it fails. A request to stop lets it finish. */
Outcome
carry_out(Request &request, const std::string &name, const ActionParameters &parameters)
{
	Connection &connection = request.db();
	const std::chrono::milliseconds page_limit = connection.time_limit;
	const std::chrono::milliseconds patience = request.patience();
	const auto on_notice = connection.on_notice;
	const std::shared_ptr<void> restore(nullptr, [&](void *) {
		connection.time_limit = page_limit;
		connection.on_notice = on_notice;
	});
	std::string warnings;
	const auto log = [&](const std::string &sentence) {
		note(fmt::format("queen: role \"{}\", {} on queue \"{}\": {}", request.session->pool->names().role, name,
						 parameters.contains("queue") ? parameters.at("queue") : "", sentence));
	};

	if (page_limit.count() > 0)
		connection.time_limit = std::max<std::chrono::milliseconds>(page_limit, action_time_limit);
	connection.cancel_descriptor = -1;
	/* the page that follows is another request, so these go with the outcome */
	connection.on_notice = [&](bool is_warning, const Error &notice) {
		if (is_warning && notice.sqlstate == "01000")
			warnings += fmt::format(" Warning: {}. {} {}", notice.what(), notice.detail, notice.hint);
	};
	try
	{
		Outcome outcome = run_action(connection, name, parameters, patience);

		log(outcome.sentence);
		outcome.sentence += warnings;
		return outcome;
	}
	catch (Error &error)
	{
		if (error.status == ExitStatus::no_connection)
			error.hint = "The action may or may not have been done. Look at the queue before you repeat it.";
		log(fmt::format("error: {}", error.what()));
		throw;
	}
}

Response
action_page(Request &request)
{
	check_mask(request);
	return confirmation(request, preview_with(request, {}));
}

Response
act(Request &request)
{
	Url form;

	form.parameters = request.form;

	const ActionParameters typed = typed_into(form);
	const ActionParameters shown = parameters_of(parse_parameters(form.find("shown").value_or("")));
	const ActionParameters parameters = merged(typed, shown);

	check_mask(request, parameters);
	try
	{
		if (form.find("preview"))
			return confirmation(request, preview_with(request, typed));
		if (parameters != shown)
			if (const Preview unseen = preview_with(request, typed);
				unseen.destroys || unseen.needs_consent || !unseen.warnings.empty())
				return confirmation(request, unseen,
									Error("Nothing was changed yet.", "Check what this would do, and confirm again."));

		const Outcome outcome = carry_out(request, request.required("do"), parameters);

		if (outcome.count > 0)
			request.session->last_change =
				std::chrono::duration<double>(std::chrono::system_clock::now().time_since_epoch()).count();
		request.session->set_flash({outcome.sentence, !outcome.succeeded});
		return Response::redirect(way_back(request.url));
	}
	catch (const MoreAtStake &error)
	{
		return confirmation_after(request, merged(typed, {{"keeps_growing", "yes"}}), error);
	}
	catch (const Error &error)
	{
		if (error.status == ExitStatus::no_connection || error.status == ExitStatus::interrupted)
			throw;
		return confirmation_after(request, typed, error);
	}
}

const PageEntry action_entry({.path = "/action", .get = action_page, .post = act});

} // namespace

} // namespace queen::cli::ui
