/*
 * json_scan.h: whether JSON text is plain, so that it can be stored without a conversion to jsonb.
 *
 * src/message/README.md defines plain. The scan may miss a plain text, but never passes one that jsonb refuses or that
 * has a name twice in an object. It does not check the encoding, in which no byte of a longer character may be ASCII.
 */
#ifndef QUEEN_CORE_JSON_SCAN_H
#define QUEEN_CORE_JSON_SCAN_H

#include "core/types.h"

namespace queen::core
{

struct JsonScan
{
	bool is_plain;		  /* otherwise the other fields mean nothing */
	bool has_white_space; /* outside its strings */
	bool has_wide_escape; /* of a character beyond ASCII */
};

JsonScan json_scan(ByteView json) noexcept;

/* These two copy a plain text, and return the length of the copy, which is never longer. */
std::size_t json_drop_white_space(ByteView json, std::uint8_t *to) noexcept;

/* Writes the characters in UTF-8. */
std::size_t json_resolve_wide_escapes(ByteView json, std::uint8_t *to) noexcept;

} // namespace queen::core

#endif
