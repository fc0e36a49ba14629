/*
 * workbook_file.h: one sheet of a workbook, read as its CSV would be.
 */
#ifndef QUEEN_CLI_INPUT_WORKBOOK_WORKBOOK_FILE_H
#define QUEEN_CLI_INPUT_WORKBOOK_WORKBOOK_FILE_H

#include "input/messages.h"

namespace queen::cli
{

/* By the first bytes, so also for other zip archives, and for workbooks that cannot be read. */
bool may_be_workbook(std::string_view start);

void read_workbook(Reading &reading);

} // namespace queen::cli

#endif
