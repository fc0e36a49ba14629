/*
 * import.cpp: queen import, which loads what queen export has written.
 */
#include <unistd.h>

#include "command/command.h"
#include "output/terminal.h"
#include "transfer/transfer.h"

namespace queen::cli
{

namespace
{

ExitStatus
run_import(const Arguments &arguments)
{
	if (arguments.operands.empty() && isatty(STDIN_FILENO) != 0)
		throw UsageError("no export is given", "Name its file, or pipe queen export into this command.");

	Stream in(arguments.operand(0).value_or("-"));
	const auto connection = arguments.connect();

	if (connection->is_proxy())
		throw Error(
			"cannot import into a cluster",
			"Import into the first node before it joins. If this proxy is not a node, --local imports into its own "
			"database, where the cluster's consumers do not look.");
	connection->on_notice = [](bool is_warning, const Error &notice) {
		note((is_warning ? "warning: " : "") + std::string(notice.what()));
		if (!notice.detail.empty())
			note(notice.detail);
	};
	note("imported " +
		 import_queue(*connection, in, {arguments.text("queue"), arguments.has("append"), arguments.has("new-ids")}));
	return ExitStatus::ok;
}

const CommandEntry import_entry({
	.name = "import",
	.section = Section::move,
	.operands = "[FILE]",
	.least_operands = 0,
	.most_operands = 1,
	.summary = "load what queen export has written",
	.description =
		"Loads an export from a file or from standard input, packed or not, and creates its queue. It is all or "
		"nothing: a damaged or truncated export changes nothing. It needs the admin privilege for the queue.\n\n"
		"Messages keep their ids, offsets and times. A job that was running will run again. A queue that has content "
		"is refused without --append, and one that has got this export before is always refused.",
	.options = {{"queue", 0, "NAME", "import under this name instead of the exported one"},
				{"append", 0, nullptr, "add to a queue that has content, and keep its options"},
				{"new-ids", 0, nullptr, "give jobs and timers new ids, if another queue of the database has theirs"}},
	.examples = {{"copy a queue to another database", "queen export mail | queen import -d other"},
				 {"restore a file under another name", "queen import orders.ndjson.zst --queue orders_of_may"}},
	.run = run_import,
});

} // namespace

} // namespace queen::cli
