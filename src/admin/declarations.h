/*
 * declarations.h: the options that an application has declared for a queue. README.md has the rules. All functions raise.
 */
#ifndef QUEEN_ADMIN_DECLARATIONS_H
#define QUEEN_ADMIN_DECLARATIONS_H

#include "queue/queues.h"

namespace queen
{

/* Note in a new queue's row that it belongs to this role. */
void declaration_begin(QueueRow *row, Oid role);

/* Has the current role the privileges of that one? */
bool declaration_is_own(const QueueRow *row);

/*
 * Merge declared options into a copy of a queue's row. Returns whether it must be written. With report, says which
 * options were left alone. may_delete allows the options that delete data.
 */
bool declaration_merge(QueueRow *row, Jsonb *options, bool may_delete, bool report);

/* Merge an admin's options into the row. They prevail over declared ones, and a null restores the declared value. */
void declaration_overrule(QueueRow *row, Jsonb *options);

/* The options that are an admin's, with their values. */
Jsonb *declaration_overruled(const QueueRow *row);

/* Put a library's defaults, in their stored form, into a work queue's row. Returns whether that has changed it. */
bool declaration_set_defaults(QueueRow *row, Jsonb *defaults);

/* The same for the stored row, whose lock it awaits only if they are new. defaults may be null. */
void declaration_store_defaults(Name queue, QueueRow row, Jsonb *defaults);

/* Who has set an option: "admin", "application", or null for neither. */
const char *declaration_source(const QueueRow *row, const char *name);

/* Write a locked row whose options have changed, and tell those who wait. */
void queue_write_options(QueueRow *row);

} // namespace queen

#endif
