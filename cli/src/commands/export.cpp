/*
 * export.cpp: queen export, which writes all that a queue holds.
 */
#include "base/text.h"
#include "command/command.h"
#include "output/terminal.h"
#include "transfer/output_file.h"
#include "transfer/transfer.h"

namespace queen::cli
{

namespace
{

/* JSON leaves some characters unescaped that a terminal obeys. */
void
write_to_terminal(std::string_view lines)
{
	std::string safe;

	for (size_t end = 0; !lines.empty(); lines.remove_prefix(end + 1))
	{
		end = lines.find('\n');
		append_json_value(safe, lines.substr(0, end));
		safe += '\n';
	}
	write_output(safe);
}

ExitStatus
run_export(const Arguments &arguments)
{
	const std::string &queue = arguments.operands[0];
	const std::string path = arguments.text("output").value_or("-");

	if (const OptionalText file = arguments.operand(1))
		throw UsageError("too many arguments", "To write the file \"" + *file + "\", put -o before it.");
	if (path.empty())
		throw UsageError("the name of the output file is empty");

	const auto connection = arguments.connect();

	if (connection->is_proxy())
		throw Error("cannot export from a proxy, because each node has only a part of the queue",
					"Run \"queen export --local\" on each node, while no buckets are moving.");
	if (path == "-")
	{
		export_queue(*connection, queue, output_is_terminal() ? write_to_terminal : write_output);
		return ExitStatus::ok;
	}

	OutputFile file(path);
	const std::string exported = export_queue(*connection, queue, [&](std::string_view lines) { file.write(lines); });

	file.finish();
	note("exported " + exported + " to " + path);
	return ExitStatus::ok;
}

const CommandEntry export_entry({
	.name = "export",
	.section = Section::move,
	.operands = "QUEUE",
	.least_operands = 1,
	.most_operands = 2, /* for a better error */
	.summary = "write all that a queue holds, for queen import or jq",
	.description =
		"Writes a queue's options, messages, groups and their positions, jobs, timers, cron rules and dead letters as "
		"NDJSON, as they are at one moment. It takes nothing and blocks nobody, and needs the reader privilege for the "
		"queue.\n\n"
		"The queue stays as it is. To move it, stop its producers and workers first, and drop it after the import.",
	.options = {{"output", 'o', "FILE",
				 "write this file, which appears only when it is complete; .gz, .zst, .xz and .bz2 are packed"}},
	.examples = {{"copy a queue to another database", "queen export mail | queen import -d other"},
				 {"keep it in a file", "queen export orders -o orders.ndjson.zst"},
				 {"the errors of its dead letters",
				  "queen export mail | jq -r 'select(.type == \"dead_letter\") | .error'"}},
	.run = run_export,
});

} // namespace

} // namespace queen::cli
