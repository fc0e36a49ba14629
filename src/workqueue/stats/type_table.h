/*
 * type_table.h: the figures of each queue and job type, in shared memory of a fixed size that survives a clean restart. It
 * needs preload.
 *
 * Nothing here raises or allocates, so the end of a transaction may call it.
 */
#ifndef QUEEN_WORKQUEUE_STATS_TYPE_TABLE_H
#define QUEEN_WORKQUEUE_STATS_TYPE_TABLE_H

#include "core/error_cause.h"
#include "core/error_class.h"
#include "core/job_figures.h"
#include "core/types.h"
#include "message/type_header.h"
#include "server/function_ref.h"
#include "server/memory/shared_memory.h"
#include "workqueue/stats/cause_set.h"

namespace queen
{

/* The type under which a queue's types are summed that have found no room. */
inline constexpr const char *other_types = "other";

struct TypeKey
{
	Oid database; /* 0: a free slot */
	Oid install_id;
	int64 queue_id;
	core::Uuid type_hash; /* nil: no type */

	bool operator==(const TypeKey &) const = default;
};

TypeKey type_key(Oid install_id, int64 queue_id, Name type);
uint32 type_key_hash(const TypeKey &key);

struct TypeName
{
	TypeKey key;
	pg_uuid_t tenant;
	char queue[max_name_bytes + 1];
	char type[max_type_size + 1]; /* empty: none */
};

struct TypeError
{
	char headline[256];
	char cause[core::ErrorCause::capacity + 1];
	char error_class[core::max_error_class_size + 1];
};

struct TypeStats
{
	TypeName name;
	TimestampTz since; /* 0: it was reset and not used since, and only holds figures for the history */
	core::JobFigures figures;
	TimestampTz error_at;
	TypeError error;
	CauseSet causes; /* of the present streak */
};

extern const SharedPart type_table_shared_part;

bool type_table_exists();

/* Lock the figures of a type, or those that stand in for it. A type in trouble finds room where others do not. */
TypeStats *type_table_lock(const TypeName &name, bool in_trouble, TimestampTz now);
void type_table_unlock(TypeStats *stats);

/* Copy the next type of a queue (0: any) and advance *at, which starts at 0. Returns false at the end. */
bool type_table_next(Oid install_id, int64 queue_id, uint32 *at, TypeStats *copy);

/* Call visit(stats) for each type of this database, under its lock, so it may change the figures but must not raise. */
void type_table_change(Oid install_id, FunctionRef<void(TypeStats *stats)> visit);

/* The same for one type, if it has a slot. Unlike type_table_lock, this does not count as its use. */
void type_table_change(const TypeKey &key, FunctionRef<void(TypeStats *stats)> visit);

enum class Forget
{
	errors,
	streaks,
	figures, /* all but those that the history has yet to record */
	everything,
};

/* Of one queue, or of all for 0. */
void type_table_forget(Oid install_id, int64 queue_id, Forget what);

} // namespace queen

#endif
