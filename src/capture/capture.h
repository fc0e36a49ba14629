/*
 * capture.h: a capture's declaration, which is stored in the arguments of its trigger.
 *
 * All functions raise, and allocate in the current memory context. Only those that write take locks.
 */
#ifndef QUEEN_CAPTURE_CAPTURE_H
#define QUEEN_CAPTURE_CAPTURE_H

#include "queue/queues.h"
#include "server/calls/errors.h"
#include "server/memory/containers.h"

namespace queen
{

using Names = LocalArray<const char *>;

inline bool
names_have(const Names &names, const char *name)
{
	return std::ranges::any_of(names, [&](const char *other) { return strcmp(other, name) == 0; });
}

inline bool
is_same_text(const char *a, const char *b)
{
	return a == nullptr || b == nullptr ? a == b : strcmp(a, b) == 0;
}

/* Read an option that is a string or an array of some. Append one that has any to a JSON object. */
Names names_option(NullableDatum option, const char *name);
void append_names(StringInfo out, const char *option, const Names &names);

/* A column is also sent under a name that it has had. */
struct ColumnAlias
{
	const char *old_name;
	const char *name;
};

struct Capture
{
	Oid source;	 /* the table on which it was declared */
	Oid trigger; /* that table's; invalid until it is stored */
	const char *trigger_name;
	char firing; /* pg_trigger.tgenabled */
	const char *queue;
	pg_uuid_t tenant;
	Names operations; /* empty: all */
	Names columns;	  /* likewise */
	Names key;		  /* empty: the primary key */
	Names partition_by;
	int32 partitions;
	bool old;
	bool truncate_event;
	const char *where; /* see condition.h; null: all rows */
	const char *actor; /* a setting, or null */
	LocalArray<ColumnAlias> renamed;
	Names former_names; /* of the table, each after that of its schema */
	Oid table;			/* on which it was found: the source, or a partition of it */

	bool
	has(const char *operation) const
	{
		return operations.count == 0 || names_have(operations, operation);
	}

	bool is_into(const pg_uuid_t *of_tenant, const char *name) const;
};

/* The function queen.capture(); invalid if this database has none. */
Oid capture_function();

/* Read a user's options into a capture. If they lack partition_by or partitions, it keeps its own. */
void capture_read_options(Capture *capture, Jsonb *options);
const char *capture_options_text(const Capture &capture);

/* As declare_capture takes them. */
const char *capture_listed_options(Capture capture);

/* The captures that apply to a table, including those of the tables of which it is a partition. */
LocalArray<Capture> captures_of(Oid table);

/* Those, and the ones that were declared on tables below it, to which a change of columns descends. */
LocalArray<Capture> captures_affected(Oid table);

/* Those that were declared on any table, which may be dropped meanwhile; with_clones adds each partition. */
LocalArray<Capture> captures_all(bool with_clones = false);

/* Those that were declared into a queue. */
LocalArray<Capture> captures_into(const QueueRow *queue);

/* They send to the partitions whose names are the numbers below this. */
int32 partitions_captured_into(const QueueRow *queue);

/* The capture of a trigger, or of its clone on a partition. Empty for any other trigger. */
Capture capture_of_trigger(Oid trigger, Snapshot snapshot = nullptr);

/* Find the current tenant's capture that was declared on a table. */
bool capture_find(Oid table, Name queue, Capture *capture);

/* Create or replace its trigger. The caller has locked the table against writes. */
void capture_store(const Capture &capture);

/* PostgreSQL does not clone triggers on TRUNCATE, so give one to each captured table below this one, and to no other. */
void capture_settle_truncate_triggers(Oid table);

/* The triggers of queen.capture() on one table. */
struct TableTriggers
{
	bool is_captured;
	Oid on_truncate;
	const char *truncate_name = "";
	bool fires_on_truncate;
	Names enabled;
	Names disabled;
};

TableTriggers triggers_on(Oid table);

/* Will all of its triggers fire? */
bool capture_is_enabled(const Capture &capture);

/* The table itself, or those of its partitions at any level that hold rows. */
LocalArray<Oid> leaves_of(Oid table, LOCKMODE mode = NoLock);

/* Wait for the table's writers and walks, and keep new ones out. */
void capture_lock_senders(const Capture &capture);

/* With its schema, and quoted. */
const char *table_name(Oid table);

bool has_stored_column(Oid table, const char *name);
Oid table_owner(Oid table);
void check_table_owner(Oid table);

/* Run fn, which may call code of the table's owner, with no more than that role's rights. */
template <typename Fn>
void
as_owner_of(Oid table, Fn fn)
{
	const int level = NewGUCNestLevel();
	Oid user;
	int context;

	GetUserIdAndSecContext(&user, &context);
	SetUserIdAndSecContext(table_owner(table), context | SECURITY_RESTRICTED_OPERATION);
	fn();
	AtEOXact_GUC(false, level);
	SetUserIdAndSecContext(user, context);
}

/* The first argument: a table that the current role owns. */
Oid source_argument(FunctionCallInfo fcinfo);

} // namespace queen

#endif
