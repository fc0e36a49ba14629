/*
 * action.h: the changes that a person can ask for, each defined once for the commands and the pages.
 *
 * An action is found by its name and takes texts. Both functions must be called outside a transaction. They throw
 * UsageError for an unknown action, and for a parameter that is unknown, missing or invalid.
 */
#ifndef QUEEN_CLI_ACTIONS_ACTION_H
#define QUEEN_CLI_ACTIONS_ACTION_H

#include <map>

#include "queries/queue_list.h"

namespace queen::cli
{

using ActionParameters = std::map<std::string, std::string>;

/* A parameter that the person may fill in before confirming. */
struct ActionInput
{
	std::string name;
	std::string label;
	std::string value;
	std::string help;
	bool is_multiline = false;
	std::vector<std::string> choices; /* if any, the only valid values */
	bool takes_time = false;		  /* it is read in the parameter "zone" */
};

/* Something about what the action is aimed at, such as a job's state or its message. */
struct ActionFact
{
	std::string label;
	std::string value;
	bool is_time = false;
};

/* One of the jobs or messages that an action on many would touch. What it lacks is empty. */
struct SampleJob
{
	std::string id;
	std::string state;
	std::string type;
	std::string arguments; /* their beginning */
	std::string error;
};

struct Preview
{
	std::string title;	 /* "Retry dead letters of queue "mail"" */
	std::string verb;	 /* for the button: "Retry" */
	std::string effect;	 /* sentences: what will happen, and whether it can be undone */
	std::string touches; /* "12 dead letters", "at least 2,000,000 dead letters"; empty if it touches no message */
	std::optional<std::int64_t> count; /* only if it is known exactly */
	std::string obstacle;			   /* a sentence, if the action would change nothing; it is then not offered */
	bool destroys = false;			   /* something is lost for good */
	bool needs_consent = false;		   /* a command asks first: its arguments do not tell how much is at stake */
	bool is_bulk = false;			   /* a command shows the preview even if it does not ask */
	std::vector<SampleJob> sample;	   /* a few, of as many types as possible */
	std::string types;				   /* "40 InvoiceJob, 2 without a type"; empty if none has one */
	std::vector<std::string> warnings; /* sentences: what else it does, such as to flows and cron rules */
	std::vector<ActionFact> facts;
	std::vector<ActionInput> inputs;
	bool asks_first = false; /* the inputs decide what it does, so a page has them above the rest */

	/* For run_action: those given, the inputs' values, and the bounds that keep it to what is shown here. */
	ActionParameters parameters;

	/* What run_action runs for these parameters. Empty while there is an obstacle, or an input must be filled in. */
	Statement statement;
};

struct Outcome
{
	bool succeeded = false; /* all that was asked for has happened */
	std::string sentence;
	std::int64_t count = 0;					/* of the things that were changed */
	std::string sql;						/* as it was run; empty if nothing was */
	bool is_partial = false;				/* a node that it may concern was left out */
	ExitStatus status = ExitStatus::failed; /* of a command, unless it has succeeded */
};

/* Turns an outcome into a failure if the connection has left out a node. */
Outcome minding_nodes(const Connection &connection, Outcome outcome);

/*
 * Only reads. It gives up counting after the time of patience.
 *
 * If a person is to confirm it, its parameters bind run_action to what it shows: "as_of" leaves out what comes later, or
 * "shown_ids" names it, and "stakes" has the figures that no argument can bound.
 */
Preview preview_action(Connection &connection, const std::string &name, ActionParameters parameters,
					   std::chrono::milliseconds patience, bool is_confirmed);

/* With "stakes" it first looks again, and throws MoreAtStake if a figure has grown. */
Outcome run_action(Connection &connection, const std::string &name, const ActionParameters &parameters,
				   std::chrono::milliseconds patience);

class MoreAtStake : public Error
{
  public:
	MoreAtStake() : Error("Nothing was changed, because this would now do more than was shown.", "Check it again.")
	{
	}
};

/* For queen.has_right, since a role may have only a part of a right. */
const char *function_for_action(const std::string &name, bool by_id);

/* The ids of a list, which commas or spaces separate; each is there once, in lower case. Throws if there is none. */
std::vector<std::string> ids_in(std::string_view list);

using queries::needing_right;

} // namespace queen::cli

#endif
