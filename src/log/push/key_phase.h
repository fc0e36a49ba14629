/*
 * key_phase.h: taking the dedup_keys of a flush, after its names are resolved and before its segments are written.
 *
 * Keys are taken in the order of names and hashes, so that transactions with the same keys cannot deadlock.
 */
#ifndef QUEEN_LOG_PUSH_KEY_PHASE_H
#define QUEEN_LOG_PUSH_KEY_PHASE_H

#include "log/push/dedup.h"
#include "log/push/targets.h"
#include "log/segments/row_sort.h"

namespace queen
{

struct KeyPhase
{
	SoughtKey *keys; /* null if they exceed work_mem, and are in the sort */
	Size count;
	RowSort sort;
	uint8 *duplicates; /* a bit for each frame of the buffer */
};

/* frames: in the buffer. All functions raise. */
void key_phase_open(KeyPhase *phase, uint64 frames);

/* Add a frame's key. rank: its partition's index in targets, which are in name order; frame: its number. */
void key_phase_add(KeyPhase *phase, int rank, const PushKey *key, const core::Uuid *message_id, uint64 frame);

/* Take the keys. Raises 23505 if a queue rejects duplicates, QN002 if another transaction holds a key too long. */
void key_phase_run(KeyPhase *phase, FlushTarget *targets);

/* Must the frame be skipped? False for one without a key. */
inline bool
key_phase_is_duplicate(const KeyPhase *phase, uint64 frame)
{
	return (phase->duplicates[frame / 8] >> (frame % 8)) & 1;
}

} // namespace queen

#endif
