/*
 * transfer.h: passing the lines of an export from and to the server, which alone knows what they mean.
 */
#ifndef QUEEN_CLI_TRANSFER_TRANSFER_H
#define QUEEN_CLI_TRANSFER_TRANSFER_H

#include <functional>

#include "db/connection.h"
#include "input/stream.h"

namespace queen::cli
{

/* write gets whole lines, with their ends. Returns what was exported, in words. */
std::string export_queue(Connection &connection, const std::string &queue,
						 const std::function<void(std::string_view)> &write);

struct ImportOptions
{
	OptionalText queue; /* if not the exported name */
	bool append;
	bool new_ids;
};

/* In one transaction. Returns what was imported, and where, in words. */
std::string import_queue(Connection &connection, Stream &in, const ImportOptions &options);

} // namespace queen::cli

#endif
