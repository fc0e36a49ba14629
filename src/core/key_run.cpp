/*
 * key_run.cpp: the stored form of a run of dedup keys. See key_run.h.
 */
#include "core/key_run.h"

#include <algorithm>
#include <bit>
#include <cstring>

#include "core/assertion.h"
#include "core/bytes.h"

namespace queen::core
{

namespace
{

/* An id as a number of 128 bits. */
struct Wide
{
	std::uint64_t high;
	std::uint64_t low;

	bool
	operator<(const Wide &other) const noexcept
	{
		return high != other.high ? high < other.high : low < other.low;
	}
};

Wide
wide_of(const Uuid &id) noexcept
{
	return {load_be<std::uint64_t>(id.bytes), load_be<std::uint64_t>(id.bytes + 8)};
}

Uuid
uuid_of(Wide number) noexcept
{
	Uuid id;

	store_be(id.bytes, number.high);
	store_be(id.bytes + 8, number.low);
	return id;
}

Wide
minus(Wide a, Wide b) noexcept
{
	return {a.high - b.high - (a.low < b.low), a.low - b.low};
}

std::size_t
width_of(Wide number) noexcept
{
	const auto bits = std::size_t(number.high != 0 ? 64 + std::bit_width(number.high) : std::bit_width(number.low | 1));

	return (bits + 7) / 8;
}

} // namespace

void
run_encode(std::span<const RunKey> keys, EncodedRun *run) noexcept
{
	QUEEN_ASSERT(!keys.empty());
	Wide least = wide_of(keys[0].message_id);
	Wide greatest = least;
	std::size_t width = 1;
	std::uint8_t *at = run->blob + 1;

	for (run->count = 1; run->count < keys.size(); run->count++)
	{
		const Wide id = wide_of(keys[run->count].message_id);
		const std::size_t needed = width_of(minus(std::max(greatest, id), std::min(least, id)));

		if (1 + (run->count + 1) * (sizeof(Uuid) + needed) > run_max_bytes)
			break;
		least = std::min(least, id);
		greatest = std::max(greatest, id);
		width = needed;
	}
	run->least_id = uuid_of(least);
	run->blob[0] = std::uint8_t(width);
	for (const RunKey &key : keys.first(run->count))
	{
		const Uuid distance = uuid_of(minus(wide_of(key.message_id), least));

		std::memcpy(at, key.hash.bytes, sizeof(Uuid));
		at += sizeof(Uuid);
		for (std::size_t i = sizeof(Uuid) - width; i < sizeof(Uuid); i++)
			*at++ = distance.bytes[i];
	}
	run->size = std::size_t(at - run->blob);
}

bool
run_open(const Uuid &least_id, ByteView blob, RunView *run) noexcept
{
	if (blob.size() < 2 || blob.size() > run_max_bytes || blob[0] == 0 || blob[0] > sizeof(Uuid) ||
		(blob.size() - 1) % (sizeof(Uuid) + blob[0]) != 0)
		return false;
	*run = {least_id, blob.data() + 1, blob[0], (blob.size() - 1) / (sizeof(Uuid) + blob[0])};
	return true;
}

Uuid
RunView::hash(std::size_t i) const noexcept
{
	Uuid result;

	QUEEN_ASSERT(i < count);
	std::memcpy(result.bytes, entries + i * (sizeof(Uuid) + width), sizeof(Uuid));
	return result;
}

Uuid
RunView::message_id(std::size_t i) const noexcept
{
	const Wide least = wide_of(least_id);
	Uuid stored = {};

	QUEEN_ASSERT(i < count);
	std::memcpy(stored.bytes + sizeof(Uuid) - width, entries + i * (sizeof(Uuid) + width) + sizeof(Uuid), width);

	const Wide distance = wide_of(stored);
	const std::uint64_t low = least.low + distance.low;

	return uuid_of({least.high + distance.high + (low < least.low), low});
}

std::size_t
RunView::find(const Uuid &sought) const noexcept
{
	std::size_t i = 0;

	while (i < count && std::memcmp(entries + i * (sizeof(Uuid) + width), sought.bytes, sizeof(Uuid)) != 0)
		i++;
	return i;
}

} // namespace queen::core
