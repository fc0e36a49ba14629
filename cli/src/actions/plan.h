/*
 * plan.h: what the definitions of the actions share.
 *
 * A definition is a function that fills in a Plan from its parameters. It runs for the preview and again for the
 * change, so the two cannot differ. What only a person needs to know, it looks up only for the preview.
 */
#ifndef QUEEN_CLI_ACTIONS_PLAN_H
#define QUEEN_CLI_ACTIONS_PLAN_H

#include "actions/action.h"

namespace queen::cli
{

struct Plan : Preview
{
	Plan(Connection &to, std::string name, ActionParameters given,
		 std::optional<std::chrono::milliseconds> time_to_look);

	/* These refuse an empty value: a filter from an unset variable would select everything. */
	OptionalText optional(const std::string &name) const;
	std::string required(const std::string &name) const;
	std::optional<std::int64_t> number(const std::string &name) const;
	bool flag(const std::string &name) const;

	/* Those of the parameter "id". */
	std::vector<std::string> ids() const;

	/* Offers the input. Returns the parameter or else the input's value, unless that is blank. */
	OptionalText ask(ActionInput input);
	OptionalText ask_delay();

	/* The server's text of a duration. Throws UsageError with this hint, which names the value by its label. */
	std::string read_duration(const std::string &typed, const std::string &label, const char *hint) const;

	/* Offers a choice of no or yes. Returns ", name => true" for yes, and otherwise nothing. */
	Statement ask_flag(Sql name, const char *label, const char *help);

	/* Nothing if it takes too long, or if this is no preview. */
	std::optional<Result> look(const Statement &query, Sqlstates expected = {"57014"}) const;

	/* Also nothing if the server lacks the space, or finds damage: that is when people need to delete. */
	std::optional<Result> glance(const Statement &query) const;

	/*
	 * Fills in sample and types; call it after touch. rows(n) is a query for the first n that would be touched, with the
	 * columns message_id, state, message, payload, headers and error.
	 */
	void take_sample(const std::function<Statement(std::int64_t)> &rows);

	/* These two take criteria of queen.count_jobs, each after a comma. So many scheduled jobs do not count. */
	void touch_jobs(const Statement &criteria, const Statement &spared = Statement("0"));
	void sample_jobs(const Statement &criteria);

	/* Adds a warning about so many things, or an unknown number, and makes that figure a stake. */
	void warn(const std::string &stake, std::optional<std::int64_t> figure, std::string sentence);

	/* For a stake that grows by the second on a busy queue: a person accepts a tenth more than is shown, or with "keeps_growing" any. */
	std::optional<std::int64_t> with_margin(std::optional<std::int64_t> figure);

	/* Call these after touch. touched is "FROM …" with a message_id; criteria are those of touch_jobs; ids may be empty. */
	void warn_of_flows(const Statement &touched, bool cancels);
	void warn_of_rules(const Statement &criteria, const std::vector<std::string> &ids, bool cancels);

	/* Adds a fact, unless the value is null. */
	void tell(const char *label, const Cell &value);
	/* The same without its stack trace, which would push the question off the screen. */
	void tell_error(const char *label, const Cell &error);
	void tell_filter(std::string name, const std::string &value);

	void touch(std::int64_t number, const char *noun);
	/* The same for the result of a look. */
	void touch_counted(const std::optional<Result> &number, const char *noun);

	/* "log" or "work"; empty if there is no such queue yet. */
	std::string kind() const;

	/* "FROM …" with all jobs that meet criteria of queen.count_jobs. */
	Statement from_jobs(const Statement &criteria) const;

	/* "SELECT queen.FUNCTION('queue'" */
	Statement call(Sql function) const;

	Connection &connection;
	const std::string action;
	const bool is_preview;
	std::string queue;

	/* What the person accepts, by name; nothing if it could not be counted. */
	std::map<std::string, std::optional<std::int64_t>> stakes;

	/* Reads the result of the statement. An outcome that has changed nothing is rolled back, except on a cluster. */
	std::function<Outcome(const Result &)> judge;

  private:
	std::chrono::milliseconds patience_;
};

/* "FROM …" with these as message_id. */
Statement from_ids(const std::vector<std::string> &ids);

OptionalText priority_of(const Plan &plan);

std::string in_quotes(const std::string &name);

/* "now", "in 10 minutes" */
std::string when_text(const OptionalText &delay);

Outcome changed(std::int64_t count, std::string sentence);
Outcome unchanged(const std::string &reason);

/* job_actions.cpp */
void plan_cancel_job(Plan &plan);
void plan_cancel_jobs(Plan &plan);
void plan_run_job(Plan &plan);
void plan_run_jobs(Plan &plan);
void plan_signal(Plan &plan);

/* dead_actions.cpp */
void plan_retry_dead(Plan &plan);
void plan_discard_dead(Plan &plan);
void plan_correct(Plan &plan);

/* queue_actions.cpp */
void plan_skip(Plan &plan);
void plan_retry_blocked(Plan &plan);
void plan_pause_or_resume(Plan &plan);

/* option_actions.cpp */
void plan_configure(Plan &plan);
void plan_create_queue(Plan &plan);
void plan_limit(Plan &plan);

/* problem_actions.cpp */
void plan_dismiss_or_restore(Plan &plan);

/* sweeping_actions.cpp */
void plan_seek(Plan &plan);
void plan_move_group(Plan &plan);
void plan_purge(Plan &plan);
void plan_drop(Plan &plan);

/* timer_actions.cpp */
void plan_run_timer(Plan &plan);
void plan_cancel_timer(Plan &plan);
void plan_run_cron(Plan &plan);
void plan_pause_or_resume_cron(Plan &plan);
void plan_remove_cron(Plan &plan);

/* Shows what the queue deletes because this option gets shorter. options: all of them after the change. */
void look_at_shortening(Plan &plan, const std::string &option, const std::map<std::string, std::string> &options);

/* The outcome of queen.run_job for these jobs, whose answers are the last column. */
Outcome judge_run_jobs(const Result &verdicts, const std::vector<std::string> &ids, const OptionalText &delay,
					   std::int64_t waits = 0);

/* Running a waiting job ends its wait. Says so in the effect, asks for consent, and returns the number of such jobs. */
std::int64_t warn_of_waits(Plan &plan, const std::vector<std::string> &ids);

/* Shows a job, or says why it cannot be run. Returns its row, if there is one. */
Result look_at_job_to_run(Plan &plan, const std::string &id);

} // namespace queen::cli

#endif
