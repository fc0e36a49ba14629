/*
 * bucket.h: the unit in which partitions are assigned to the nodes of a cluster.
 */
#ifndef QUEEN_CORE_BUCKET_H
#define QUEEN_CORE_BUCKET_H

#include "core/key_hash.h"

namespace queen::core
{

inline constexpr int bucket_count = 1024;

/* Stored data is placed by this function, so its results must never change. */
inline int
bucket_of(ByteView key) noexcept
{
	const Uuid hash = key_hash(key);

	return (hash.bytes[0] << 8 | hash.bytes[1]) % bucket_count;
}

/* Nodes announce work on a fixed number of channels, which queues share. */
inline constexpr int hint_channels = 256;
inline constexpr std::uint64_t first_hint_channel = 0x6d65736800000000;

} // namespace queen::core

#endif
