/*
 * shared_memory.h: memory that all processes share, of a size fixed when the server starts; only when preloaded.
 */
#ifndef QUEEN_SERVER_MEMORY_SHARED_MEMORY_H
#define QUEEN_SERVER_MEMORY_SHARED_MEMORY_H

#include <type_traits>

#include "server/pg.h"

namespace queen
{

/*
 * One area of shared memory. All callbacks but attach may be null.
 *   lay_out          initializes it in the postmaster, also after a crash; must not raise; null fills it with zeros
 *   attach           stores its address
 *   forget_database  a database is being created, and has no sessions yet. It may reuse an oid
 *                    (CREATE DATABASE ... OID) and, from the same template, the oids of tables. Must not raise.
 *   measure          returns a size that depends on a setting, which libraries preloaded later may still change
 */
struct SharedPart
{
	const char *name;
	Size size;
	void (*lay_out)(void *memory);
	void (*attach)(void *memory);
	void (*forget_database)(Oid database);
	Size (*measure)();
};

/* For SharedPart's attach: set a pointer to the memory. */
template <auto &pointer>
void
attach_to(void *memory)
{
	pointer = static_cast<std::remove_reference_t<decltype(pointer)>>(memory);
}

/* Called by _PG_init with a static part. Without preload it does nothing, and attach is never called. */
void shared_memory_join(const SharedPart *part);

} // namespace queen

#endif
