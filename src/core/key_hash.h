/*
 * key_hash.h: the hash that represents a dedup_key in tables and memory.
 */
#ifndef QUEEN_CORE_KEY_HASH_H
#define QUEEN_CORE_KEY_HASH_H

#include "core/types.h"

namespace queen::core
{

/*
 * 128-bit XXH3, in big-endian order because it is stored. Collisions can be constructed, but they matter only within
 * one partition, whose producers trust each other.
 */
Uuid key_hash(ByteView key) noexcept;

} // namespace queen::core

#endif
