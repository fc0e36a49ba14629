/*
 * messages.h: selecting jobs and messages, in every state and in both kinds of queue.
 */
#ifndef QUEEN_CLI_QUERIES_MESSAGES_H
#define QUEEN_CLI_QUERIES_MESSAGES_H

#include "db/pager.h"
#include "queries/job_types.h"
#include "queries/queue_list.h"
#include "queries/search.h"

namespace queen::cli::queries
{

/* Those of a job in the order of its life, and retained: the state of every message in a log. */
inline constexpr const char *message_states[] = {"scheduled", "ready",	   "running", "retrying", "waiting", "dead",
												 "completed", "cancelled", "expired", "replaced", "retained"};

/* A state or priority as it was typed, in lower case and without the spaces around it. */
std::string keyword_of(std::string_view typed);

/* What is set must all be met. Most members are the arguments of queen.list_jobs. */
struct MessageSelection
{
	std::vector<std::string> states;
	std::vector<std::string> ids; /* or one short id */
	OptionalText key;
	OptionalText partition;
	OptionalText priority;
	OptionalText error;
	OptionalText containing;
	OptionalText headers;
	OptionalText matching;
	OptionalText since; /* these two are times, not durations */
	OptionalText before;
	bool oldest_first = false;
	OptionalText type;
	OptionalText cause;
	bool any_case = false; /* of the error. Only pages set it, so that a script selects no more than it says */
	OptionalText as_of;
	bool is_in_flow = false;

	/* Separated by commas. Throws UsageError. */
	void add_states(std::string_view list);

	/* What people type into a search box: JSON to be contained, a jsonpath, or words and numbers that must all occur. */
	void add_search(const Connection &db, std::string_view text);

	bool has_state(std::string_view state) const;

	/* ", containing => …", and so on for headers, matching, type, cause, error and a short id. */
	Statement content_arguments() const;

	bool has_short_id() const;
};

/* Takes containing, headers, matching, search, type, error and any_case. */
MessageSelection content_selection(const Connection &db, const std::map<std::string, std::string> &parameters);

enum class Source
{
	jobs,
	log,
	log_dead,
	log_timers,
};

/* One list that the server can page through. */
struct Part
{
	std::string queue;
	Source source;
};

/* Where the queue can have selected messages. */
std::vector<Part> parts_of(const QueueName &queue, const MessageSelection &selection);

enum class Shape
{
	native, /* the columns of queen.job or of queen.list_messages, type and arguments; otherwise like common */
	common, /* the same columns for every source */
	brief,	/* like common, but with _arguments, _why and _progress in place of what can be large */
};

struct MessagePage
{
	Result result;
	std::vector<Row> rows;
	OptionalText after;			/* where to go on, even if there are no rows; null at the end */
	bool stopped_early = false; /* the page is not full, and yet not the last */
};

inline constexpr int most_examined = 2'000'000;

/* With a pager, its memory is bounded: it may return fewer rows, although there are more. */
MessagePage read_messages(Connection &db, const Part &part, const MessageSelection &selection, Shape shape,
						  const OptionalText &after, int max_rows, int max_examined, Pager *pager = nullptr);

/* Rows of state and count. A part of a log is counted no further than to limit. */
Result count_messages(Connection &db, const Part &part, const MessageSelection &selection, int limit);

/* Is it an error that a search of many parts passes over: a right is lacking, or the queue has just been dropped? */
bool is_out_of_reach(const Error &error);

struct FoundMessage
{
	Part part;
	Result result; /* in the native shape */
	Row row;
};

/* By its id or short id, in the given queue or in any. The partition only makes it faster. */
std::optional<FoundMessage> find_message(Connection &db, const OptionalText &queue, const std::string &id,
										 const OptionalText &partition = {});

/* The id of the one job that has this short id. Throws if there is none, or several. */
std::string whole_job_id(Connection &db, const std::string &queue, const std::string &id);

/* Nothing if the log does not have that message. */
OptionalText id_at_offset(Connection &db, const std::string &queue, const std::string &partition, std::int64_t offset);

/* Like add_search, except that the id of a message selects that message. */
void add_search_or_id(Connection &db, const OptionalText &queue, MessageSelection &selection, std::string_view text);

/* Rows of attempt, outcome, error, started_at, ended_at, duration, pid, application_name and role_name. */
Result attempts_of(Connection &db, const Row &job);

/*
 * Where each group stands with a message of a log: rows of consumer_group, state, ahead, attempts, error, retry_at and
 * dead_id. The state is done, dead, retrying, blocked, paused, leased or waiting. Needs the admin right.
 */
Result standings_of(Connection &db, const Row &message);

} // namespace queen::cli::queries

#endif
