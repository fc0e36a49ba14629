/*
 * table_file.h: the rows of CSV and its relatives, which it passes on to a table.
 */
#ifndef QUEEN_CLI_INPUT_TABLE_FILE_H
#define QUEEN_CLI_INPUT_TABLE_FILE_H

#include "input/layout.h"

namespace queen::cli
{

void read_table(Reading &reading, const Layout &layout, bool is_encoding_known);

} // namespace queen::cli

#endif
