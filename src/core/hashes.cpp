/*
 * hashes.cpp: the one place that compiles xxHash in, so that no library is needed for it.
 */
#include "core/key_hash.h"
#include "core/secret_hash.h"
#include "core/segment_format.h"

#define XXH_INLINE_ALL
#include <xxhash.h>

/* Checksums and hashes are stored, and XXH3 gave other results while it was experimental. */
#if XXH_VERSION_NUMBER < 800
#error "queen needs xxHash 0.8.0 or later: older versions compute other checksums"
#endif

namespace queen::core
{

std::uint64_t
segment_checksum(const std::uint8_t *bytes, std::size_t length) noexcept
{
	return XXH3_64bits(bytes, length);
}

Uuid
key_hash(ByteView key) noexcept
{
	XXH128_canonical_t canonical;
	Uuid hash;

	static_assert(sizeof(canonical.digest) == sizeof(hash.bytes));
	XXH128_canonicalFromHash(&canonical, XXH3_128bits(key.data(), key.size()));
	std::memcpy(hash.bytes, canonical.digest, sizeof(hash.bytes));
	return hash;
}

Hash128
secret_hash(const HashSecret &secret, ByteView bytes) noexcept
{
	static_assert(sizeof(secret.bytes) >= XXH3_SECRET_SIZE_MIN);

	const XXH128_hash_t hash = XXH3_128bits_withSecret(bytes.data(), bytes.size(), secret.bytes, sizeof(secret.bytes));

	return {hash.low64, hash.high64};
}

} // namespace queen::core
