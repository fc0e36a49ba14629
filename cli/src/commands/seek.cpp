/*
 * seek.cpp: queen seek, which moves a consumer group.
 */
#include "commands/steering.h"
#include "looking/listing.h"

namespace queen::cli
{

namespace
{

ExitStatus
seek(const Arguments &arguments)
{
	Steering steering(arguments);

	arguments.at_most_one_of({"beginning", "end", "time", "offset"});
	if (!arguments.has("group"))
		throw UsageError("a consumer group is needed", "Add --group. \"queen ls QUEUE --groups\" lists them.");
	steering.take({"group", "partition", "offset"});
	steering.take_as("allow-gap", "allow_gap");
	if (arguments.has("time"))
		steering.parameters["time"] = *time_option(steering.connection(), arguments, "time");
	else if (arguments.has("beginning") || arguments.has("end"))
		steering.parameters["to"] = arguments.has("end") ? "end" : "beginning";
	else if (arguments.has("offset"))
		steering.parameters.try_emplace("partition", "Default");
	else
		throw UsageError("a position is needed", "Add --beginning, --end, --time or --offset.");
	return steering.perform("seek");
}

const CommandEntry seek_entry({
	"seek",
	Section::steer,
	"QUEUE",
	1,
	1,
	"move a consumer group back or forward in a log",
	"Sets where a consumer group goes on, in all partitions or in one. Its workers lose their leases. No message is deleted, "
	"and other groups stay where they are.\n\n"
	"The command shows how many messages would be skipped or delivered again, with a sample, and asks; without a terminal, it needs --yes.",
	{
		{"group", 'g', "GROUP", "the consumer group; required"},
		{"partition", 0, "PARTITION", "only this partition"},
		{"beginning", 0, nullptr, "to the first message"},
		{"end", 0, nullptr, "past all messages"},
		{"time", 0, "TIME", "to the first message pushed at this time or later; 2h means two hours ago"},
		{"offset", 0, "OFFSET", "to this offset of the partition, or of \"Default\""},
		{"allow-gap", 0, nullptr, "move even if messages are deleted already, or would be skipped"},
		dry_run_option,
		yes_option,
		format_option,
	},
	{
		{"Replay the last two hours", "queen seek orders --group billing --time 2h"},
		{"Give up a backlog", "queen seek orders --group search --end"},
	},
	seek,
});

} // namespace

} // namespace queen::cli
