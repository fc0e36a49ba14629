/*
 * key_run.h: the stored form of a run: dedup keys that one flush took in one partition, with the ids of their messages.
 *
 * A run is its least id and a blob. The blob's first byte is a width from 1 to 16. Each key follows as the 16 bytes of
 * its hash, and then its id minus the least one, in that many bytes, most significant first.
 */
#ifndef QUEEN_CORE_KEY_RUN_H
#define QUEEN_CORE_KEY_RUN_H

#include "core/types.h"

namespace queen::core
{

struct RunKey
{
	Uuid hash;
	Uuid message_id;
};

/* Four such rows fit a page of the table, and none is toasted. */
inline constexpr std::size_t run_max_bytes = 1750;
inline constexpr std::size_t run_max_keys = (run_max_bytes - 1) / (sizeof(Uuid) + 1);

struct EncodedRun
{
	Uuid least_id;
	std::size_t count; /* of keys */
	std::size_t size;  /* of the blob */
	std::uint8_t blob[run_max_bytes];
};

/* Encode as many of the first keys as fit. There must be one. */
void run_encode(std::span<const RunKey> keys, EncodedRun *run) noexcept;

/* A stored run. It points into the blob. */
struct RunView
{
	Uuid least_id;
	const std::uint8_t *entries;
	std::size_t width;
	std::size_t count;

	Uuid hash(std::size_t i) const noexcept;
	Uuid message_id(std::size_t i) const noexcept;

	/* The position of a hash, or count. */
	std::size_t find(const Uuid &sought) const noexcept;
};

/* Returns false if the blob is not that of a run. */
bool run_open(const Uuid &least_id, ByteView blob, RunView *run) noexcept;

} // namespace queen::core

#endif
