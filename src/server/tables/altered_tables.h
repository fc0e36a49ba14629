/*
 * altered_tables.h: triggers, foreign keys, checks and columns that users have added to the extension's tables.
 *
 * We write rows without the executor, which would handle these, so this module calls the executor's functions for them.
 * An unaltered table costs one comparison (table_is_altered). The extension's own triggers are for SQL writes, and do
 * not fire.
 *
 * AFTER triggers are deferred to the commit, so that they never run in the middle of our code. The exception is the
 * deletion of dead letters, which a foreign key must be able to refuse during the call.
 */
#ifndef QUEEN_SERVER_TABLES_ALTERED_TABLES_H
#define QUEEN_SERVER_TABLES_ALTERED_TABLES_H

#include "server/pg.h"
#include "server/tables/relations.h"
#include "server/transactions/xact.h"

namespace queen
{

/* The state of a writer of an altered table. */
struct AlteredTable
{
	Relation table;
	EState *estate;
	ResultRelInfo *rri;
	int columns;		  /* the library's; the rest was added */
	ExprState **defaults; /* of the rest, null where there is none */
	TupleTableSlot *old;
};

/* Removes the extension's triggers from rri. Raises 0A000 for a trigger that cannot be run. */
AlteredTable *altered_open(Relation table, EState *estate, ResultRelInfo *rri, int columns);
void altered_close(AlteredTable *altered);

/*
 * Call these around a change of a row that is new or locked by this transaction. The "before" functions handle
 * defaults, triggers, generated columns and checks. If a trigger suppresses the change, they return false for dead
 * letters and raise for other tables. recheck is the result of ExecInsertIndexTuples.
 */
bool altered_before_insert(AlteredTable *altered, TupleTableSlot *slot);
void altered_after_insert(AlteredTable *altered, TupleTableSlot *slot, List *recheck);
bool altered_before_update(AlteredTable *altered, ItemPointer tid, TupleTableSlot *slot);
void altered_after_update(AlteredTable *altered, ItemPointer tid, TupleTableSlot *slot, List *recheck);
bool altered_before_delete(AlteredTable *altered, ItemPointer tid);
void altered_after_delete(AlteredTable *altered, ItemPointer tid);

/* At PRE_COMMIT or PRE_PREPARE, fire the triggers that a flush queued; the server has fired the others. Raises. */
void altered_fire(bool prepare);

extern const TransactionParticipant altered_tables_participant;

} // namespace queen

#endif
