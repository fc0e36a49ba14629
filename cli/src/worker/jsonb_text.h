/*
 * jsonb_text.h: JSON as PostgreSQL's jsonb prints it in a database with the encoding UTF8.
 */
#ifndef QUEEN_CLI_WORKER_JSONB_TEXT_H
#define QUEEN_CLI_WORKER_JSONB_TEXT_H

#include <optional>
#include <string>

namespace queen::cli
{

/* The JSON must be valid as jsonb. Returns nothing for deep nesting, an escape in a name, or a number that would change. */
std::optional<std::string> jsonb_text(const std::string &json);

} // namespace queen::cli

#endif
