/*
 * ring_news.h: what a waiting consumer can learn of its ring without reading the tables. Never raises.
 */
#ifndef QUEEN_HOTLIST_RING_NEWS_H
#define QUEEN_HOTLIST_RING_NEWS_H

#include "wakeup/waiting.h"

namespace queen
{

/* Also keeps the ring from being evicted and, if there is no pulse, makes due candidates ready. */
RingNews ring_news(core::hotlist::RingRef ring);

} // namespace queen

#endif
