/*
 * publications.h: publications of the extension's tables that can stop a subscriber, or keep changes from it.
 */
#ifndef QUEEN_ADMIN_PUBLICATIONS_H
#define QUEEN_ADMIN_PUBLICATIONS_H

#include "server/memory/containers.h"

namespace queen
{

struct PublicationHazard
{
	const char *publication;
	const char *predicate; /* of a sentence about it */
	const char *detail;
	const char *hint;
	bool loses_changes; /* otherwise it has the tables without naming them */
	bool has_idle_slot; /* a subscriber of this database is not connected */
};

/* Those of one publication, or of all if it is null. Raises. */
LocalArray<PublicationHazard> publication_hazards(const char *publication);

} // namespace queen

#endif
