/*
 * growing_array.h: an array that all processes share, of which only the beginning is reserved at server start.
 *
 * Each further extent is a segment of dynamic shared memory that doubles the capacity, and stays until the server stops.
 * Items never move, but their addresses differ between processes. They are not initialized, and the caller locks them.
 * Segments are unmapped before the callbacks of on_shmem_exit run.
 */
#ifndef QUEEN_SERVER_PROCESSES_GROWING_ARRAY_H
#define QUEEN_SERVER_PROCESSES_GROWING_ARRAY_H

#include "server/pg.h"

namespace queen
{

inline constexpr int max_extents = 32;

/* The part in shared memory. */
struct ArrayExtents
{
	char *start;
	Size item_size;
	int reserved;
	int most;
	std::atomic<int64> refused_at; /* by monotonic_now(); 0 unless growing failed since the last extent */
	std::atomic<dsm_handle> handles[max_extents]; /* the first is unused */

	/* In zeroed memory. `at` has room for reserved_items, which is at least 1. Returns the end of that. */
	char *lay_out(char *at, Size size, int reserved_items, int most_items);
};

/* A process's view of the extents. */
struct ArrayMapping
{
	ArrayExtents *shared;
	int capacity; /* the items that this process can reach */
	int mapped;
	char *starts[max_extents];

	void attach(ArrayExtents *extents);

	/* Has another process added an extent? */
	bool
	is_behind() const
	{
		return capacity < shared->most && shared->handles[mapped] != DSM_HANDLE_INVALID;
	}

	/* Map such extents. Raises for memory only. */
	void catch_up();

	/*
	 * Increase the capacity. Returns false at the maximum, where no subtransaction can start, and if the system refuses
	 * the memory, or did within the last `pause` microseconds. Raises for a cancel.
	 */
	bool grow(int64 pause = 0);

	bool
	was_refused() const
	{
		return shared != nullptr && shared->refused_at != 0;
	}
};

template <typename Item>
struct GrowingArray : ArrayMapping
{
	Item &
	operator[](int index) const
	{
		const int reserved = shared->reserved;

		Assert(index >= 0 && index < capacity);
		if (index < reserved)
			return ((Item *) starts[0])[index];

		const auto extent = std::bit_width((unsigned) (index / reserved));

		return ((Item *) starts[extent])[index - (reserved << (extent - 1))];
	}
};

} // namespace queen

#endif
