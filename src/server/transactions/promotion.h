/*
 * promotion.h: whether a promotion may have lost commits since some earlier moment. Raises for memory and cancels.
 */
#ifndef QUEEN_SERVER_TRANSACTIONS_PROMOTION_H
#define QUEEN_SERVER_TRANSACTIONS_PROMOTION_H

#include "server/pg.h"

namespace queen
{

/* A mark stands for a timeline, in so many bits. It is stored. */
inline constexpr int timeline_mark_bits = 5;

/* The mark of this moment; 0 if commits wait for a synchronous standby, so that no promotion loses them. */
uint8 timeline_mark();

/* Has a standby been promoted since, without having replayed its primary's shutdown? */
bool promotion_may_have_lost(uint8 mark);

} // namespace queen

#endif
