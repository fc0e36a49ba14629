/*
 * shell.h: commands for people to paste into a shell.
 */
#ifndef QUEEN_CLI_OUTPUT_SHELL_H
#define QUEEN_CLI_OUTPUT_SHELL_H

#include <string>
#include <vector>

namespace queen::cli
{

/* "queen NAME OPERANDS OPTIONS", quoted as need be. It is not yet safe for a terminal. */
std::string shell_command(const char *name, const std::vector<std::string> &operands,
						  const std::vector<std::string> &options = {});

} // namespace queen::cli

#endif
