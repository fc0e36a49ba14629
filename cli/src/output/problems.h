/*
 * problems.h: rows with the columns severity, message, detail and hint, as "status" and "check" report them.
 */
#ifndef QUEEN_CLI_OUTPUT_PROBLEMS_H
#define QUEEN_CLI_OUTPUT_PROBLEMS_H

#include "command/command.h"

namespace queen::cli
{

inline constexpr Option fail_on_option = {
	"fail-on", 0, "SEVERITY", "the least severity for exit status 4: critical, warning (the default), notice or never"};

/* Call it before connecting, since it checks the value. */
std::string fail_on_choice(const Arguments &arguments);

/* The worst problem comes first. */
ExitStatus exit_status_for(const std::vector<Row> &problems, const std::string &fail_on);

/* For a terminal. remark follows the message, and must be safe. commands are the next steps. */
std::string problem_paragraph(const Row &problem, const std::string &remark = {},
							  const std::vector<std::string> &commands = {});

} // namespace queen::cli

#endif
