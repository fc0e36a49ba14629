/*
 * wire.h: values packed into one text, which is all that PL/Proxy has to carry for a frequent call.
 *
 *   -          null
 *   =          the same as in the row before
 *   N:BYTES;   N bytes: times and intervals as numbers, all else as its type writes it
 *   N#CHARS    N binary bytes, each 24 of them as 32 characters: bytea, uuid, and jsonb in rows
 *   N[         an array of the N values that follow
 *
 * No setting changes the form. Any role can send a request, so a reader checks all that it reads,
 * except the JSON in rows, which come from a node. All functions raise.
 */
#ifndef QUEEN_CLUSTER_WIRE_H
#define QUEEN_CLUSTER_WIRE_H

#include <bit>

#include "server/pg.h"

namespace queen::cluster
{

void wire_put(StringInfo out, Oid type, NullableDatum value);
void wire_put_integer(StringInfo out, int64 value);

/* Null stays null. */
void wire_put_string(StringInfo out, const char *value);

/* A buffer that wire_end turns into a text without a copy. */
void wire_begin(StringInfo out);
Datum wire_end(StringInfo out);

struct WireReader
{
	char *next;
	char *end;
};

/* Reads a copy of the text. */
WireReader wire_open(Datum packed);
NullableDatum wire_get(WireReader *in, Oid type);
int64 wire_get_integer(WireReader *in);
char *wire_get_string(WireReader *in);

/* The row that was written or read last. Rows of a pop repeat most of their columns. */
struct WireRow
{
	TupleDesc columns;
	Datum *values;
	bool *nulls;
	MemoryContext context;
	bool has_binary_jsonb; /* for a reader with the same wire_byte_order */
};

inline constexpr int wire_byte_order = (int) std::endian::native;

WireRow wire_row(TupleDesc columns);
void wire_put_row(StringInfo out, WireRow *last, const Datum *values, const bool *nulls);

/* Reads the columns from first on. A value is valid while the memory context lives, or else if it is repeated. */
void wire_get_row(WireReader *in, WireRow *row, int first);

} // namespace queen::cluster

#endif
