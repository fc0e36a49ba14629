/*
 * metrics.cpp: the command "metrics".
 */
#include <cstdio>

#include "base/text.h"
#include "command/command.h"
#include "metrics/scrape.h"

namespace queen::cli
{

namespace
{

ExitStatus
run(const Arguments &arguments)
{
	const Scrape scrape = scrape_metrics(*arguments.connect());

	std::fputs(scrape.text.c_str(), stdout);
	if (!scrape.failures.empty())
		throw Error(scrape.failures.front());
	return ExitStatus::ok;
}

const CommandEntry entry({
	.name = "metrics",
	.section = Section::serve,
	.operands = "",
	.least_operands = 0,
	.most_operands = 0,
	.summary = "print or serve the metrics for Prometheus",
	.description = "Prints the metrics of the database in Prometheus' text format. Connect as a member of pg_monitor.",
	.examples = {{"once", "queen metrics"}},
	.run = run,
});

} // namespace

} // namespace queen::cli
