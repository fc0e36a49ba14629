/*
 * own_commits.h: whether this server has what a handler has committed by itself. All functions raise.
 *
 * A failover or a crash can lose such a commit and keep the lease. Whatever then went on with the lease would complete
 * messages whose work is undone.
 */
#ifndef QUEEN_CONSUMER_OWN_COMMITS_H
#define QUEEN_CONSUMER_OWN_COMMITS_H

#include "server/pg.h"

namespace queen
{

/* The field server_run of deliveries. */
const char *server_run_text();

/*
 * committed is the worker's account, which may be null; message_id is null in a log. With claims_success, a job that its
 * handler has completed must be gone. Acks count only up to last_offset. The result means nothing if the lease is no
 * longer valid.
 */
bool own_commits_are_lost(const pg_uuid_t *message_id, const pg_uuid_t *lease, Jsonb *committed, bool claims_success,
						  int64 last_offset = PG_INT64_MAX);

/* Whether the handler has completed its job in a transaction, which may or may not have committed. */
bool own_commits_have_completion(Jsonb *committed);

} // namespace queen

#endif
