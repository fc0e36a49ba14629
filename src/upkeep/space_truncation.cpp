/*
 * space_truncation.cpp: cutting the empty end off a heap. See space_truncation.h.
 *
 * VACUUM would cut off at once all that it has checked when a caller arrives. The file system takes about a second for each
 * gigabyte, and the caller waits for that.
 *
 * Raises. Locks: the heap, conditionally. Runs in the compactor.
 */
#include "upkeep/space_truncation.h"

#include "upkeep/space_usage.h"

namespace queen
{

namespace
{

/* A dead line pointer counts too, because indexes still point to it. */
bool
is_in_use(Relation heap, BlockNumber block, BufferAccessStrategy strategy)
{
	const Buffer buffer = ReadBufferExtended(heap, MAIN_FORKNUM, block, RBM_NORMAL, strategy);
	Page page = BufferGetPage(buffer);
	bool in_use = false;

	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	for (OffsetNumber at = PageGetMaxOffsetNumber(page); at >= FirstOffsetNumber && !in_use; at--)
		in_use = ItemIdIsUsed(PageGetItemId(page, at));
	UnlockReleaseBuffer(buffer);
	return in_use;
}

/* The empty blocks at the end, up to a piece. They are read forwards, so that the kernel reads ahead. */
BlockNumber
count_empty_blocks(Relation heap)
{
	/* each truncation searches all of shared_buffers, so smaller pieces would gain nothing on a large server */
	const auto piece = (BlockNumber) Max(1024, NBuffers / 1024);
	const BlockNumber end = RelationGetNumberOfBlocks(heap);
	BufferAccessStrategy strategy = GetAccessStrategy(BAS_BULKREAD);
	BlockNumber empty = 0;

	for (BlockNumber block = end - Min(piece, end); block < end; block++)
		empty = is_in_use(heap, block, strategy) ? 0 : empty + 1;
	FreeAccessStrategy(strategy);
	return empty;
}

/* "snapshot too old" is detected by the pages that a scan reads, so VACUUM does not truncate either. */
bool
snapshots_grow_old()
{
	const char *threshold = GetConfigOption("old_snapshot_threshold", true, false);

	return threshold != nullptr && pg_strtoint32(threshold) >= 0;
}

ShrinkStep
truncate_piece(Relation heap, Truncation *truncation)
{
	const BlockNumber size = RelationGetNumberOfBlocks(heap);

	/* first without the lock, so that nobody waits for the disk */
	if (snapshots_grow_old() || (size != truncation->read_ahead_at && count_empty_blocks(heap) == 0))
		return ShrinkStep::done;
	truncation->read_ahead_at = size;
	if (!ConditionalLockRelation(heap, AccessExclusiveLock))
		return ShrinkStep::no_lock;

	const BlockNumber empty = count_empty_blocks(heap);

	if (empty == 0)
		return ShrinkStep::done;
	RelationTruncate(heap, RelationGetNumberOfBlocks(heap) - empty);
	return ShrinkStep::more;
}

} // namespace

ShrinkStep
truncation_step(Truncation *truncation)
{
	Relation heap = try_open_to_measure(truncation->heap);

	if (heap == nullptr)
		return ShrinkStep::no_lock;

	const ShrinkStep step = truncate_piece(heap, truncation);

	relation_close(heap, NoLock);
	return step;
}

} // namespace queen
