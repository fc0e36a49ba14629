/*
 * secret_hash.h: a hash that stands in for a name in memory.
 */
#ifndef QUEEN_CORE_SECRET_HASH_H
#define QUEEN_CORE_SECRET_HASH_H

#include "core/types.h"

namespace queen::core
{

/* Random bytes. */
struct HashSecret
{
	std::uint8_t bytes[192];
};

struct Hash128
{
	std::uint64_t low;
	std::uint64_t high;
};

/* 128-bit XXH3. Unlike those of key_hash, its collisions depend on the secret. */
Hash128 secret_hash(const HashSecret &secret, ByteView bytes) noexcept;

} // namespace queen::core

#endif
