/*
 * search.cpp: queen search, for those who do not know where a message is.
 */
#include "looking/listing.h"

namespace queen::cli
{

namespace
{

ExitStatus
search(const Arguments &arguments)
{
	const auto db = arguments.connect();
	queries::MessageSelection selection = selection_of(*db, arguments, true);

	queries::add_search_or_id(*db, arguments.operand(1), selection, *search_text(arguments, arguments.operands[0]));
	print_messages(*db, arguments, arguments.operand(1), selection, true);
	return ExitStatus::ok;
}

const CommandEntry search_entry({
	"search",
	Section::look,
	"TEXT [QUEUE]",
	1,
	2,
	"find jobs and messages by their content, in all queues",
	"Searches jobs in every state, and the messages, dead letters and timers of log queues: in all queues that the "
	"role may read, or in one. It takes nothing, but reads the messages one by one.\n"
	"TEXT is words and numbers that must all occur whole among the values of a JSON message, at any depth and in any case. "
	"42 finds the number, \"order-42\" and \"gid://shop/Order/42\", but not 420 or digits in a uuid or a time. Of a job of "
	"Active Job, Celery or Django, only the arguments, the type and the id are searched. Double quotes keep words together. "
	"ann* finds words that begin so, *ann* any part of any string, and =ann only a value that is nothing else.\n"
	"TEXT may also be a JSON object or array that the message or a job's arguments must contain, "
	"a jsonpath predicate, a job's type, a message id, "
	"or its last 8 digits. Messages of bytes are found only by their id or type.",
	with_selection_options({}, true),
	{{"Where is order 4711, and what has become of it?", "queen search 4711"},
	 {"Only where it is the value of \"order\"", "queen search '{\"order\": 4711}'"},
	 {"Large payments that have failed", "queen search '$.amount > 1000' payments --state dead"}},
	search,
});

} // namespace

} // namespace queen::cli
