/*
 * capture.h: a capture's declaration, which is stored in the arguments of its trigger.
 *
 * All functions raise, and allocate in the current memory context. Only those that write take locks.
 */
#ifndef QUEEN_CAPTURE_CAPTURE_H
#define QUEEN_CAPTURE_CAPTURE_H

#include <algorithm>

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

/* Read an option that is a string or an array of some. Append one that has any to a JSON object. */
Names names_option(NullableDatum option, const char *name);
void append_names(StringInfo out, const char *option, const Names &names);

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
	Names partition_by;
	int32 partitions;
	bool old;
	bool truncate_event;
	Oid table; /* on which it was found: the source, or a partition of it */

	bool
	has(const char *operation) const
	{
		return operations.count == 0 || names_have(operations, operation);
	}

	/* Does it send to this queue of the current tenant? */
	bool is_into(Name name) const;
};

/* The function queen.capture(); invalid if this database has none. */
Oid capture_function();

/* Read options into a capture. If they lack partition_by or partitions, it keeps its own. */
void capture_read_options(Capture *capture, Jsonb *options);
const char *capture_options_text(const Capture &capture);

/* The captures that apply to a table, including those of the tables of which it is a partition. */
LocalArray<Capture> captures_of(Oid table);

/* Those, and the ones that were declared on tables below it, to which a change of columns descends. */
LocalArray<Capture> captures_affected(Oid table);

/* Those that were declared on any table, which may be dropped meanwhile; with_clones adds each partition. */
LocalArray<Capture> captures_all(bool with_clones = false);

/* The capture of a trigger, or of its clone on a partition. Empty for any other trigger. */
Capture capture_of_trigger(Oid trigger, Snapshot snapshot = nullptr);

/* Find the current tenant's capture that was declared on a table. */
bool capture_find(Oid table, Name queue, Capture *capture);

/* Create or replace its trigger. The caller has locked the table against writes. */
void capture_store(const Capture &capture);

/* PostgreSQL does not clone triggers on TRUNCATE, so give one to each captured table below this one, and to no other. */
void capture_settle_truncate_triggers(Oid table);

/* Will all of its triggers fire? */
bool capture_is_enabled(const Capture &capture);
inline constexpr const char *capture_is_disabled = "one of its triggers is disabled or missing";

/* Why a capture cannot work; nothing if message is null. */
struct CaptureObstacle
{
	int sqlstate;
	const char *message;
	const char *hint;

	void raise_if_any(const Capture &capture) const;
};

/* The first is checked when the table is altered, the second by each statement that sends. */
CaptureObstacle capture_check_table(const Capture &capture);
CaptureObstacle capture_check_sender(const Capture &capture);

/* Raise if a table that is to come under a capture, or one below it, sends to the same queue by itself. */
void capture_check_partitions(const Capture &capture, Oid table);

/* Give notice of the columns of partition_by that are not in the primary key. */
void capture_note_key(const Capture &capture);

/* The table itself, or those of its partitions at any level that hold rows. */
LocalArray<Oid> leaves_of(Oid table, LOCKMODE mode = NoLock);

/* The columns of a table's primary key, and its index. Empty unless it is an ordinary one. */
Names primary_key_of(Oid table, Oid *index = nullptr);

Oid table_owner(Oid table);
void check_table_owner(Oid table);

/* The first argument: a table that the current role owns. */
Oid source_argument(FunctionCallInfo fcinfo);

} // namespace queen

#endif
