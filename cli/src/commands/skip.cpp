/*
 * skip.cpp: queen skip, for the message that holds up a partition.
 */
#include "commands/steering.h"
#include "output/shell.h"

namespace queen::cli
{

namespace
{

ExitStatus
skip(const Arguments &arguments)
{
	Steering steering(arguments);

	steering.parameters.insert({{"group", "default"}, {"partition", "Default"}});
	steering.take({"group", "partition", "offset"});
	try
	{
		return steering.perform("skip");
	}
	catch (Error &error)
	{
		/* the server would advise creating the group "default" */
		if ((!arguments.has("group") || !arguments.has("partition")) && error.status == ExitStatus::failed &&
			(error.sqlstate == "42704" || error.hint.empty()))
			error.hint =
				"Name the group and the partition with --group and --partition. The blocked ones are shown by: " +
				shell_command("show", {arguments.operands[0]});
		throw;
	}
}

const CommandEntry skip_entry({
	"skip",
	Section::steer,
	"QUEUE",
	1,
	1,
	"set aside the message that holds up a partition",
	"Makes the next message of a consumer group in a partition a dead letter, so that the partition continues at once.\n\n"
	"The command is safe to repeat. With --offset, it skips that message or none. Without it, it asks before it skips "
	"a message that is not waiting for a retry. The exit status is 1 if nothing was skipped.",
	{
		{"group", 'g', "GROUP", "the consumer group, if not \"default\""},
		{"partition", 0, "PARTITION", "the partition, if not \"Default\""},
		{"offset", 0, "OFFSET", "skip the next message only if it has this offset"},
		dry_run_option,
		yes_option,
		format_option,
	},
	{
		{"Skip a message that keeps failing", "queen skip orders --group billing --partition customer-7"},
		{"Skip one that kills its worker", "queen skip orders --group billing --partition customer-7 --offset 41"},
	},
	skip,
});

} // namespace

} // namespace queen::cli
