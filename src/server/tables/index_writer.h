/*
 * index_writer.h: the index entries of the rows that a TableWriter writes.
 *
 * The executor opens and locks every index of a table for each statement, and compiles their predicates. That would be a
 * large part of a single enqueue, and use up the backend's fast-path locks. So the session remembers a table's *plain*
 * indexes, and index_insert() is called for them. A partial one is opened only when a row satisfies its predicate. All
 * of the extension's indexes are plain; the executor maintains any others that users have added.
 *
 * All of these raise.
 */
#ifndef QUEEN_SERVER_TABLES_INDEX_WRITER_H
#define QUEEN_SERVER_TABLES_INDEX_WRITER_H

#include "server/tables/table_access.h"

namespace queen
{

/* Create the writer's EState and ResultRelInfo, unless it has them. */
void writer_need_executor(TableWriter *writer);

/* Open the indexes in which every row has an entry. Does nothing the second time. */
void index_writer_open(TableWriter *writer, bool speculative = false);

/* For a writer of a single row, which then locks only one index at a time. */
void index_writer_open_briefly(TableWriter *writer);
void index_writer_close(TableWriter *writer);

/* After an insertion, or an update of the version at tid. Return the deferred constraints that must be checked again. */
List *index_writer_insert(TableWriter *writer, TupleTableSlot *slot);
List *index_writer_update(TableWriter *writer, ItemPointer tid, TU_UpdateIndexes which);

/*
 * From now on, let new entries of the indexes that have this bigint column wait, and insert them in its order, which
 * saves cache misses if its values are scattered. For an index with several such columns, the last call counts.
 * table_writer_flush ends their wait; no subtransaction may end before.
 */
void index_writer_sort(TableWriter *writer, AttrNumber column);
void index_writer_flush(TableWriter *writer);

/* After the insertion of a row that has the primary key of the one deleted at tid. The table must not be altered. */
void index_writer_move(TableWriter *writer, TupleTableSlot *slot, ItemPointer tid);

/* After a speculative insertion. Sets *conflict if one of the extension's unique keys is taken. */
List *index_writer_insert_speculative(TableWriter *writer, bool *conflict);

/* Raise if a trigger has changed such a key in the writer's slot. */
void refuse_changed_key(const TableWriter *writer, const Datum *values, const bool *nulls);

} // namespace queen

#endif
