/*
 * import.h: an import, which goes on over several calls of one transaction. README.md has its rules. All functions raise.
 */
#ifndef QUEEN_TRANSFER_IMPORT_H
#define QUEEN_TRANSFER_IMPORT_H

#include "core/segment.h"
#include "log/catalog/groups.h"
#include "log/catalog/partitions.h"
#include "server/memory/containers.h"
#include "server/tables/era_table.h"
#include "server/transactions/xact.h"
#include "message/entrance.h"
#include "transfer/lines.h"
#include "workqueue/put/put.h"

namespace queen
{

/* The partition of the last line of that type. */
struct ImportedPartition
{
	int64 id; /* 0: none yet */
	char name[max_name_bytes + 1];
	bool is_new; /* this import has created it, so nobody else can append to it */
	int64 next_offset;
	TimestampTz newest_at;
	bool has_messages;	 /* of the export */
	int64 first_offset;	 /* of these */
	core::Uuid first_id; /* of the messages that it had before */
};

/* A group that the queue had before the import. */
struct ExistingGroup
{
	GroupRow row;
	bool is_exported;
	TimestampTz exported_start; /* DT_NOBEGIN: the earliest message */
	bool skips;					/* imported messages, because they are older than its start */
};

struct FlowImport;

/* What lasts from the first line to the last. */
struct ImportState
{
	MemoryContext context;
	MemoryContextCallback on_end;
	SubTransactionId sub;
	int64 line_number;
	TimestampTz began; /* a later time of a log or a dead letter is stored as this one */
	int64 queue_id;	   /* 0 before the first line */
	int64 log_id;
	bool adds;		 /* to a queue that has content, whose settings stay */
	uint64 id_shift; /* 0: jobs and timers keep their ids */
	int64 positions_left_out;
	int64 keys_left_out;
	int64 key_limit_conflicts;
	LocalArray<ExistingGroup> groups;
	ImportedPartition partition;
	FlowImport *flows;
	LineCounts counts;
};

/* Messages that will be one segment. */
struct PendingSegment
{
	MemoryContext context;
	core::Frame *frames;
	uint32 count;
	int64 base;
	TimestampTz created_at;
	Size raw;
	Size content;
};

/* The tables in which an id may be in use. */
inline constexpr int id_table_count = 4;

/* One call, with what it has opened. */
struct Import
{
	ImportState *state;
	MemoryContext context;
	QueueRow queue;
	PartitionTable partitions;
	TableWriter segments;
	EraHandle cursors;
	PendingSegment segment;
	Entrance entrance;
	PutTarget jobs;
	core::Uuid greatest_unwritten; /* of the ids of jobs that may still be in the table's batch; 0: none */
	SnapshotData dirty;
	IndexScan ids[id_table_count];
};

/* Refuses to commit an import that has not got its last line. */
extern const TransactionParticipant import_participant;

/* ---- import_log.cpp ---- */

void import_log_open(Import *in);
void import_log_close(Import *in);
void import_partition(Import *in, const Line *line);
void import_message(Import *in, const Line *line);
void import_partition_end(Import *in);
void import_log_key(Import *in, Line *line);

/* The current partition, or 22023 if the line names another. */
ImportedPartition *import_partition_of(const Import *in, const Line *line, int column);

/* ---- import_groups.cpp ---- */

void import_groups_begin(Import *in);
void import_group(Import *in, const Line *line);
void import_position(Import *in, const Line *line);

/* In a new partition that is complete, make the existing groups start where the exported ones would. */
void import_group_starts(Import *in);

/* ---- import_settings.cpp ---- */

/* Put the first line's settings into the row, unless the import adds. Warns of those that differ. */
void import_settings(QueueRow *queue, const Line *line, bool adds);
void import_key_limit(const Import *in, const Line *line);

/* ---- import_flows.cpp ---- */

void import_flows_begin(Import *in);
void import_step(Import *in, const Line *line);
void import_link(const Import *in, Line *line);
void import_flows_end(const Import *in);

/* The column flow of a job or dead letter, whose line still has the exported id. */
int16 import_flow_of(const Import *in, const Line *line, int id_column);

/* A job with this id arrives. Delete the steps and links that an earlier one has left to the cleanup. */
void import_forget_steps(const Import *in, const core::Uuid &id);

/* ---- import_rows.cpp ---- */

void import_ids_open(Import *in);
void import_ids_close(Import *in);
void import_job(Import *in, Line *line);
void import_job_key(Import *in, Line *line);
void import_job_note(Import *in, Line *line);
void import_finished_job(Import *in, Line *line);
void import_attempt(Import *in, Line *line);
void import_timer(Import *in, Line *line);
void import_cron(Import *in, Line *line);
void import_dead_letter(Import *in, Line *line);

/* The id that an exported one has here. */
core::Uuid import_id(const Import *in, const core::Uuid &exported);

/* Has the queue a job, timer or dead letter with this id? */
bool import_is_unfinished(Import *in, const core::Uuid &id);

/* Insert the line as a row of its table, unless a unique key is taken. */
bool import_row(Table which, int columns, const Line *line);

/* 23505: the queue has this message. */
[[noreturn]] void raise_already_there(const Import *in, const core::Uuid &id);

} // namespace queen

#endif
