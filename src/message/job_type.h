/*
 * job_type.h: setting a job's type, and finding that of a job of Active Job, Celery or Django that lacks the header.
 *
 * All functions raise. No locks. A type has null data if there is none, and points into the arguments or into the
 * current memory context.
 */
#ifndef QUEEN_MESSAGE_JOB_TYPE_H
#define QUEEN_MESSAGE_JOB_TYPE_H

#include "core/types.h"
#include "message/type_header.h"

namespace queen
{

/* An argument or field of type text, which may be null, but not empty (22023). */
Name type_argument(NullableDatum given);

/* The headers, which may be null, with the type if there is one. */
Jsonb *headers_with_type(Jsonb *headers, Name type);

/* False if either is missing. */
inline bool
is_same_type(Name a, Name b)
{
	return a.size > 0 && a.size == b.size && memcmp(a.data, b.data, (Size) a.size) == 0;
}

/* The type in stored headers that are short and hold nothing else, as most do. It is found without unpacking them. */
Name type_as_sole_header(Datum headers);

/* The same for headers as compact JSON text, without parsing it. */
Name type_as_sole_header(core::ByteView json);

/* The message is a jsonb, which may be toasted or 0. */
Name type_in_message(Datum message);

/* The libraries store a job as the bytes of its JSON if jsonb would change it. */
Name type_in_bytes(core::ByteView payload);

/* The same for a bytea, which may be toasted or 0. Reads only its start. */
Name type_in_payload(Datum payload);

} // namespace queen

#endif
