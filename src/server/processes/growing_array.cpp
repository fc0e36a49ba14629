/*
 * growing_array.cpp: a shared array that grows into dynamic shared memory. See growing_array.h.
 *
 * A dsa_area would raise while it holds its lock if /dev/shm is full, and cannot be indexed.
 *
 * Raises as the header says. Locks: those of dsm.c. Laid out in the postmaster, which never maps a segment.
 */
#include "server/processes/growing_array.h"

#include "server/calls/errors.h"
#include "server/clock.h"
#include "server/transactions/subtransaction.h"

namespace queen
{

namespace
{

int
next_extent_items(const ArrayMapping *array)
{
	return Min(array->capacity, array->shared->most - array->capacity);
}

void
keep_extent(ArrayMapping *array, dsm_segment *segment)
{
	dsm_pin_mapping(segment);
	array->starts[array->mapped++] = (char *) dsm_segment_address(segment);
	array->capacity += next_extent_items(array);
}

/*
 * Of two processes that do this at once, one succeeds for both. It keeps its mapping, because dsm_attach is not allowed
 * in single-user mode.
 */
void
create_extent(ArrayMapping *array)
{
	dsm_segment *segment = dsm_create(array->shared->item_size * (Size) next_extent_items(array), 0);
	dsm_handle none = DSM_HANDLE_INVALID;

	dsm_pin_segment(segment);
	array->shared->refused_at = 0;
	if (array->shared->handles[array->mapped].compare_exchange_strong(none, dsm_segment_handle(segment)))
		keep_extent(array, segment);
	else
	{
		dsm_unpin_segment(dsm_segment_handle(segment));
		dsm_detach(segment);
	}
}

} // namespace

char *
ArrayExtents::lay_out(char *at, Size size, int reserved_items, int most_items)
{
	Assert(reserved_items > 0 && reserved_items <= most_items);
	start = at;
	item_size = size;
	reserved = reserved_items;
	most = most_items;
	return at + size * (Size) reserved;
}

void
ArrayMapping::attach(ArrayExtents *extents)
{
	*this = {extents, extents->reserved, 1, {extents->start}};
}

void
ArrayMapping::catch_up()
{
	while (is_behind())
	{
		dsm_segment *segment = dsm_attach(shared->handles[mapped]);

		if (segment == nullptr)
			raise_wrong_state(errmsg("could not map dynamic shared memory segment"));
		keep_extent(this, segment);
	}
}

bool
ArrayMapping::grow(int64 pause)
{
	if (capacity == shared->most || !IsTransactionState() || IsInParallelMode() ||
		(!is_behind() && was_refused() && monotonic_now() - shared->refused_at < pause))
		return false;

	ErrorData *error = try_in_subtransaction([&] {
		if (!is_behind())
			create_extent(this);
		catch_up();
	});

	if (error == nullptr)
		return true;
	if (error->sqlerrcode == ERRCODE_QUERY_CANCELED)
		ReThrowError(error);
	if (shared->refused_at.exchange(monotonic_now()) == 0)
		ereport(LOG,
				(errcode(error->sqlerrcode), errmsg("could not enlarge the statistics of queen: %s", error->message)));
	FreeErrorData(error);
	return false;
}

} // namespace queen
