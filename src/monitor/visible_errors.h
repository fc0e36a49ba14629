/*
 * visible_errors.h: who sees the text of an error, which may quote its message. All functions raise.
 */
#ifndef QUEEN_MONITOR_VISIBLE_ERRORS_H
#define QUEEN_MONITOR_VISIBLE_ERRORS_H

#include "server/pg.h"

namespace queen
{

/* Has the queue the option expose_errors? False while the table of queues is locked. */
bool exposes_errors(const pg_uuid_t *tenant, const char *queue);

/* That, or may the current role read the queue? */
bool may_see_errors(const pg_uuid_t *tenant, const char *queue);

/* The error, or only its class. Null for an error that is null, or has no class. */
const char *visible_error(const pg_uuid_t *tenant, const char *queue, const char *error);

} // namespace queen

#endif
