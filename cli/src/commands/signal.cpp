/*
 * signal.cpp: queen signal, which ends a job's wait.
 */
#include "commands/steering.h"
#include "looking/listing.h"

namespace queen::cli
{

namespace
{

ExitStatus
send_signal(const Arguments &arguments)
{
	const size_t name_at = arguments.has("key") || arguments.has("dedup-key") ? 1 : 2;
	const std::string &id = arguments.operands[1];
	Steering steering(arguments);

	arguments.at_most_one_of({"key", "dedup-key"});
	if (arguments.operands.size() <= name_at || arguments.operands.size() > name_at + 2)
		throw UsageError("a signal needs one job and a name",
						 "After the queue, give either an id or --key, then the name and optionally a value.");
	if (name_at == 2 && !queries::is_uuid(id) && !queries::is_short_id(id))
		throw UsageError("invalid id \"" + id + "\"", "Give the job's message_id, or its dedup key with --key.");
	steering.take({"keep"});
	steering.take_as("missing-ok", "missing_ok");
	steering.take_as("key", "dedup_key");
	steering.take_as("dedup-key", "dedup_key");
	steering.parameters["step"] = arguments.operands[name_at];
	if (const OptionalText value = arguments.operand(name_at + 1))
	{
		if (value->find_first_not_of(" \t\r\n") == std::string::npos)
			throw UsageError("\"value\" must not be empty");
		steering.parameters["value"] = *value;
	}
	if (name_at == 2)
		steering.parameters["id"] =
			queries::is_uuid(id) ? id : queries::whole_job_id(steering.connection(), arguments.operands[0], id);
	try
	{
		return steering.perform("signal");
	}
	catch (const Error &error)
	{
		if (error.sqlstate != "22P02")
			throw;
		throw UsageError("the value is not valid JSON", "A text needs double quotes, as in '\"yes\"'.");
	}
}

const CommandEntry signal_entry({
	"signal",
	Section::steer,
	"QUEUE {ID | --key KEY} NAME [JSON]",
	2,
	4,
	"send a signal to a job",
	"Ends the job's wait for the signal of this name, and passes it the value. If the job is not waiting yet, it gets the "
	"signal when it does. The value is not encrypted by a codec.\n\n"
	"The exit status is 1 if there is no such job or it has finished, and 5 if it already has this signal or its wait has "
	"timed out. With --keep, such a signal is stored for the job's next wait of this name instead.",
	{
		{"key", 0, "KEY", "in place of an id, the job that holds this dedup key"},
		{"dedup-key", 0, "KEY", "the same, as queen send calls it"},
		{"keep", 0, nullptr, "keep a signal that comes too late for the next wait"},
		{"missing-ok", 0, nullptr, "succeed if there is no such job, or it has finished"},
		dry_run_option,
		format_option,
	},
	{
		{"Approve an order", "queen signal orders --key order-17 approval"},
		{"Pass a value", "queen signal orders 01a22986-7a10-7c42-8f6e-a3d9e1c24715 approval '{\"by\": \"ann\"}'"},
	},
	send_signal,
});

} // namespace

} // namespace queen::cli
