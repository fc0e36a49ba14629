/*
 * board.h: news for processes that follow many queues at once. README.md describes the protocol.
 *
 * The board counts the news of each key (gates.h), in a table of fixed size where keys may share a counter. So a reader
 * can find out what has changed since it last looked, and needs no shared memory for each key. Unless queen is preloaded
 * there is no board, and counters stay 0. Only board_join may raise; nothing takes a lock.
 */
#ifndef QUEEN_WAKEUP_BOARD_H
#define QUEEN_WAKEUP_BOARD_H

#include "server/pg.h"

namespace queen
{

/* Called once by gates_init. */
void board_init();

inline constexpr uint32 board_counters = 1 << 16;

struct Board
{
	std::atomic<uint32> readers;
	std::atomic<uint32> epoch; /* counts news for all keys */
	alignas(PG_CACHE_LINE_SIZE) std::atomic<uint64> total;
	std::atomic<uint32> last_woken; /* a process number */
	alignas(PG_CACHE_LINE_SIZE) std::atomic<uint32> counters[board_counters];
};

/* Null without preloading. */
extern Board *board;

inline uint32
board_count(uint64 key)
{
	return board == nullptr || key == 0 ? 0 : board->counters[(key >> 1) % board_counters].load();
}

/* Changes with news for all keys. Needs a board. */
uint32 board_epoch();

/* ---- posting ---- */

inline constexpr uint32 wake_everybody = PG_UINT32_MAX;

/* Does any process follow the work of queues? Issue a full fence first. Events are posted regardless. */
inline bool
board_has_readers()
{
	return board != nullptr && board->readers.load(std::memory_order_relaxed) > 0;
}

/* Count news, and wake so many of the processes that listen for it in turn. */
void board_post(uint64 key, uint32 wakes);

/* Anything may have changed. */
void board_post_all();

/* A process that reads the board must notice its own changes before it commits. This wakes no one; 0 is any key. */
bool board_is_mine();
void board_post_own(uint64 key);

/* The key for candidates of a ring. */
uint64 board_key_of_ring(uint32 ring_index);

/* ---- reading ---- */

/* Have news of work posted, from now until this process exits. */
void board_join();

/* Choose the keys to listen for, while not listening. Other keys may match too, and do so often beyond the capacity. */
void board_filter_clear();
void board_filter_add(uint64 key);
inline constexpr int board_filter_capacity = 32768;

/* Names the keys that are in the filter, for the caller that has chosen them. Clearing it sets this to 0. */
inline constinit uint64 board_filter_version = 0;

enum class Listening
{
	in_turn,   /* uses up a wake, which it must answer or pass on */
	beside,	   /* is woken in addition to those */
	attentive, /* the same, and also by news that wakes no one else */
};

/* Have this process's latch set at the next news. Read the counters afterwards, then sleep. */
void board_listen(Listening how, bool at_rings);

/* Has this process been woken since board_listen? */
bool board_told();

/* Stop listening. If this process was woken in turn, it now holds that wake. */
void board_stop();

/* The key of the wake that this process holds, or 0. */
uint64 board_held();

/* Hand a held wake to so many other processes. With 0 it is used up. */
void board_pass_on(uint32 wakes);

/* At an abort: stop listening, and pass a wake on. An attentive process listens across transactions, and goes on. */
void board_break_off();

} // namespace queen

#endif
