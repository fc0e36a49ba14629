/*
 * sequences.cpp: values of the extension's own sequences. See sequences.h.
 *
 * nextval() would change the session's lastval(), which cannot be restored. This code changes the same page by the same
 * rules, so both can be used side by side. It writes generic WAL records.
 *
 * Raises. Locks: the sequence to the end of the transaction, and briefly its page. Runs in backends and workers.
 */
#include "server/tables/sequences.h"

namespace queen
{

namespace
{

/* As in nextval(), one WAL record covers this many further values, which a crash skips. */
constexpr int64 logged_ahead = 32;

Form_pg_sequence_data
state_on(Page page)
{
	const HeapTupleHeader tuple = (HeapTupleHeader) PageGetItem(page, PageGetItemId(page, FirstOffsetNumber));

	return (Form_pg_sequence_data) ((char *) tuple + tuple->t_hoff);
}

void
write_ahead(Relation sequence, Buffer buffer, int64 last_value)
{
	GenericXLogState *wal = GenericXLogStart(sequence);
	/* a full image, which is nearly empty: not every change was logged, so a delta would be wrong */
	Form_pg_sequence_data state = state_on(GenericXLogRegisterBuffer(wal, buffer, GENERIC_XLOG_FULL_IMAGE));

	state->last_value = last_value;
	state->is_called = true;
	state->log_cnt = 0;
	GenericXLogFinish(wal);
}

} // namespace

int64
sequence_last(Oid sequence)
{
	Relation rel = table_open(sequence, AccessShareLock);
	const Buffer buffer = ReadBuffer(rel, 0);
	int64 value;

	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	value = state_on(BufferGetPage(buffer))->last_value;
	UnlockReleaseBuffer(buffer);
	table_close(rel, NoLock);
	return value;
}

int64
sequence_next(Oid sequence)
{
	Relation rel = table_open(sequence, RowExclusiveLock);
	HeapTuple tuple = SearchSysCache1(SEQRELID, ObjectIdGetDatum(sequence));
	FormData_pg_sequence options;
	Form_pg_sequence_data state;
	Buffer buffer;
	int64 value;
	int64 logged;

	if (!HeapTupleIsValid(tuple))
		ereport(ERROR,
				(errcode(ERRCODE_WRONG_OBJECT_TYPE), errmsg("\"%s\" is not a sequence", RelationGetRelationName(rel))));
	options = *(Form_pg_sequence) GETSTRUCT(tuple);
	ReleaseSysCache(tuple);
	/* like nextval(): a commit without a transaction id would not wait for the WAL */
	(void) GetTopTransactionId();

	buffer = ReadBuffer(rel, 0);
	LockBuffer(buffer, BUFFER_LOCK_EXCLUSIVE);
	state = state_on(BufferGetPage(buffer));
	value = state->is_called ? state->last_value + options.seqincrement : state->last_value;
	if (state->is_called && state->last_value > options.seqmax - options.seqincrement && options.seqcycle)
		value = options.seqmin;
	else if (state->is_called && state->last_value > options.seqmax - options.seqincrement)
		ereport(ERROR, (errcode(ERRCODE_SEQUENCE_GENERATOR_LIMIT_EXCEEDED),
						errmsg("sequence \"%s\" has reached its maximum value (%lld)", RelationGetRelationName(rel),
							   (long long) options.seqmax)));
	logged = state->log_cnt - 1;
	/* recovery starts at the last checkpoint, so the first change after it must be logged */
	if (logged < 0 || !state->is_called || PageGetLSN(BufferGetPage(buffer)) <= GetRedoRecPtr())
	{
		logged = Min(logged_ahead, (options.seqmax - value) / options.seqincrement);
		write_ahead(rel, buffer, value + logged * options.seqincrement);
	}
	MarkBufferDirty(buffer);
	state->last_value = value;
	state->is_called = true;
	state->log_cnt = logged;
	UnlockReleaseBuffer(buffer);
	table_close(rel, NoLock);
	return value;
}

} // namespace queen
