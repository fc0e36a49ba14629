/*
 * completions.h: when a cursor passed its offsets, in few enough bytes to be stored with it.
 *
 * A mark says that all offsets up to its own were completed by its time. Without it, they count from the next mark, so
 * thinning the list can only delay a deletion. While the retention stays the same, it does so by about an eighth of that
 * at most. Times and durations are microseconds.
 */
#ifndef QUEEN_CORE_COMPLETIONS_H
#define QUEEN_CORE_COMPLETIONS_H

#include "core/types.h"

namespace queen::core
{

/* The stored form. All zero is an empty list, in which every completion counts as long ago. */
struct Completions
{
	std::uint8_t size;
	std::uint8_t bytes[119];
};

inline constexpr std::int64_t completions_never = INT64_MAX;

/* Accepts any bytes. Marks that cannot be decoded are ignored. */
void completions_load(Completions *list, ByteView stored) noexcept;

/* Set the retention for which later moves thin the list. It is completions_never at first. */
void completions_set_retention(Completions *list, std::int64_t retention) noexcept;

/* The cursor's last completed offset changes, in either direction. */
void completions_move(Completions *list, std::int64_t from, std::int64_t to, std::int64_t now) noexcept;

struct CompletedBy
{
	std::int64_t offset;  /* the last that was certainly completed by that time, or -1 */
	std::int64_t next_at; /* the first time for which that is greater, or completions_never */
};

/* Marks older than the retention are dropped, so ask with a recent reading of the clock. */
CompletedBy completions_by(const Completions &list, std::int64_t committed, std::int64_t time) noexcept;

} // namespace queen::core

#endif
