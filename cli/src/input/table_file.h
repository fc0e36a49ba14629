/*
 * table_file.h: CSV and its relatives. Each row becomes a JSON object with the names of the columns; cells stay text.
 */
#ifndef QUEEN_CLI_INPUT_TABLE_FILE_H
#define QUEEN_CLI_INPUT_TABLE_FILE_H

#include "input/layout.h"

namespace queen::cli
{

void read_table(Reading &reading, const Layout &layout);

} // namespace queen::cli

#endif
