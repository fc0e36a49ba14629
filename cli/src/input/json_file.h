/*
 * json_file.h: the messages in a JSON file: one after the other, in arrays, or in an array inside one object.
 */
#ifndef QUEEN_CLI_INPUT_JSON_FILE_H
#define QUEEN_CLI_INPUT_JSON_FILE_H

#include "input/sample.h"

namespace queen::cli
{

bool looks_like_json(const Sample &sample);

void read_json(Reading &reading, const Sample &sample);

/* Each line is one value. */
void read_ndjson(Reading &reading);

} // namespace queen::cli

#endif
