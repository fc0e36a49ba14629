/*
 * quiet.h: which nodes a consumer need not ask, because they had nothing and nothing has changed since.
 *
 * Calls through this proxy count as a change before they return, and pushes elsewhere once their hint arrives. All
 * functions raise.
 */
#ifndef QUEEN_CLUSTER_QUIET_H
#define QUEEN_CLUSTER_QUIET_H

#include "invoke.h"
#include "routines.h"
#include "shared_news.h"

namespace queen::cluster
{

/* What a call of a routine that takes messages looks at. Empty if its result says nothing about a whole queue. */
std::span<QuietStamp> quiet_stamps_of(const Routine *routine, int node, Arguments arguments);

/* False if there are none. */
bool quiet_are_noted(std::span<const QuietStamp> stamps);

/* The node may have work for some of these queues and groups, which are arrays. */
void quiet_forget(int node, NullableDatum queues, NullableDatum groups);

/* Remember the queue of a lease or receipt, whose answer may free further messages of it. */
void quiet_note_token(Datum token, int channel);

/* A call has ended, which may have made work on the node. routine is null if it could be in any queue. */
void quiet_end(const Routine *routine, int node, Arguments arguments);

/* The leases or receipts of a routine that answers. Empty if any is null. */
std::span<const pg_uuid_t> tokens_of(const Routine *routine, Arguments arguments);

int hint_channel_of(NullableDatum queue);

} // namespace queen::cluster

#endif
