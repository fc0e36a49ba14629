/*
 * help.h: what --help prints.
 */
#ifndef QUEEN_CLI_COMMAND_HELP_H
#define QUEEN_CLI_COMMAND_HELP_H

#include "command/command.h"

namespace queen::cli
{

std::string help_overview();
std::string help_of(const Command &command);

} // namespace queen::cli

#endif
