/*
 * keys.h: the unique index by which a capture knows its rows. All functions raise, and take no locks.
 */
#ifndef QUEEN_CAPTURE_KEYS_H
#define QUEEN_CAPTURE_KEYS_H

#include "capture/capture.h"

namespace queen
{

/* The columns of option key, or else of the primary key. Empty if that is missing, or no ordinary one. */
Names key_of(const Capture &capture);

/* A suitable index on those columns, other than the listed ones; invalid if there is none. */
Oid key_index_of(const Capture &capture, const List *except = NIL);

/* For a table without a primary key: the columns of its replica identity, or of its only suitable index. */
Names key_to_stand_in(Oid table);

/* May equal values of a column differ in the text by which row_key_hash chooses a partition? */
bool has_several_spellings(Oid table, const char *column);

inline bool
is_integer_type(Oid type)
{
	return type == INT2OID || type == INT4OID || type == INT8OID;
}

inline bool
is_text_type(Oid type)
{
	return type == TEXTOID || type == VARCHAROID;
}

/* Call visit(type, field) for what the values of a base type consist of. field names an attribute, or is null. */
template <typename Visit>
void
each_part_of_type(Oid type, Visit visit)
{
	for (const Oid inner : {get_element_type(type), get_range_subtype(type), get_multirange_range(type)})
		if (OidIsValid(inner))
			visit(getBaseType(inner), (const char *) nullptr);
	if (!type_is_rowtype(type))
		return;

	TupleDesc fields = lookup_rowtype_tupdesc_copy(type, -1);

	for (int i = 0; i < fields->natts; i++)
		if (const auto *field = TupleDescAttr(fields, i); !field->attisdropped)
			visit(getBaseType(field->atttypid), (const char *) NameStr(field->attname));
}

} // namespace queen

#endif
