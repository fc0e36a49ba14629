/*
 * type_header.h: the type of a job. It is stored in a header, so timers, dead letters and exports carry it, too.
 */
#ifndef QUEEN_MESSAGE_TYPE_HEADER_H
#define QUEEN_MESSAGE_TYPE_HEADER_H

#include "server/calls/clipping.h"
#include "server/calls/errors.h"

namespace queen
{

inline constexpr const char *type_header = "queen_type";

/* Only so many bytes of a type count. */
inline constexpr int max_type_size = 200;

inline Name
type_clipped(const char *data, int size)
{
	return {data, size <= max_type_size ? size : clipped_length(data, size, max_type_size)};
}

/* Points into the headers, which may be null. Its data is null unless the header is a string that is not empty. */
inline Name
type_in_headers(Jsonb *headers)
{
	JsonbValue type;

	if (headers == nullptr || !JB_ROOT_IS_OBJECT(headers) ||
		getKeyJsonValueFromContainer(&headers->root, type_header, (int) strlen(type_header), &type) == nullptr ||
		type.type != jbvString || type.val.string.len == 0)
		return {};
	return type_clipped(type.val.string.val, type.val.string.len);
}

} // namespace queen

#endif
