/*
 * delivery_tag.cpp: the stored form of a delivery's tag. See delivery_tag.h.
 *
 * Raises for memory only. No locks. Runs in backends and workers.
 */
#include "message/delivery_tag.h"

namespace queen
{

namespace
{

/* In network byte order, because a dump may go to another platform. */
struct StoredTag
{
	uint64 worker;
	uint32 take;
	uint16 unreported;
	uint8 phase;   /* DeliveryPhase in the low bits, and the timeline in the others */
	uint8 returns; /* JobReturns: six bits of uncounted, then requeued and regained */
};
static_assert(sizeof(StoredTag) == UUID_LEN);

constexpr int phase_bits = 8 - timeline_mark_bits;
static_assert((int) DeliveryPhase::given_back < 1 << phase_bits);

} // namespace

DeliveryTag
delivery_tag_read(Datum value, bool is_null, bool leased)
{
	StoredTag stored;

	if (is_null)
		return {.unreported = leased};
	memcpy(&stored, DatumGetPointer(value), sizeof(stored));
	if (!leased)
		return {.unreported = pg_ntoh16(stored.unreported)};
	return {pg_ntoh64(stored.worker), pg_ntoh32(stored.take), pg_ntoh16(stored.unreported),
			(DeliveryPhase) (stored.phase % (1 << phase_bits)), (uint8) (stored.phase >> phase_bits)};
}

JobReturns
delivery_tag_returns(Datum value, bool is_null)
{
	const uint8 stored = is_null ? 0 : DatumGetUUIDP(value)->data[offsetof(StoredTag, returns)];

	return {stored >> 2, (stored & 2) != 0, (stored & 1) != 0};
}

void
delivery_tag_store(const DeliveryTag &tag, bool leased, Datum *value, bool *is_null, JobReturns returns)
{
	*is_null =
		leased ? tag.worker == 0 && tag.unreported <= 1 && tag.phase == DeliveryPhase::taken : tag.unreported <= 0;
	*is_null &= returns.uncounted == 0;
	if (*is_null)
		return;

	auto *stored = (StoredTag *) palloc(sizeof(StoredTag));

	*stored = {pg_hton64(tag.worker), pg_hton32(tag.take),
			   pg_hton16((uint16) std::clamp<int32>(tag.unreported, 0, PG_INT16_MAX)),
			   (uint8) (tag.timeline << phase_bits | (int) tag.phase),
			   (uint8) (Min(returns.uncounted, 63) << 2 | returns.requeued << 1 | (int) returns.regained)};
	*value = PointerGetDatum(stored);
}

} // namespace queen
