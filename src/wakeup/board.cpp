/*
 * board.cpp: news for processes that follow many queues at once. See board.h.
 *
 * Raises only at server start and in board_join. Locks: databases_lock, to listen at rings. Runs in every process.
 *
 * A poster counts its news and then looks for listeners; a reader becomes a listener and then reads the counters. All of
 * that is sequentially consistent, so at least one of them sees the other.
 */
#include "wakeup/board.h"

#include "server/memory/shared_memory.h"
#include "wakeup/gates_memory.h"

namespace queen
{

constinit Board *board = nullptr;

namespace
{

/* A listener's state is one of these or, once it has been woken in turn, the key of that wake, which is odd. */
constexpr uint64 state_deaf = 0;
constexpr uint64 state_listening = 2;
constexpr uint64 state_attentive = 4;
constexpr uint64 state_told = 6;

constexpr uint32 filter_bits = 1 << 17;

/* A process. The Bloom filter of its keys changes only while it does not listen. */
struct BoardListener
{
	alignas(PG_CACHE_LINE_SIZE) std::atomic<uint64> state;
	std::atomic<uint64> filter[filter_bits / 64];
};

/* Two bitmaps of the processes that listen: in turn, and beside those. */
constinit std::atomic<uint64> *bitmaps[2] = {};
constinit BoardListener *listeners = nullptr;

constinit struct
{
	bool is_reader;
	bool leaves_at_exit;
	std::atomic<uint64> *bitmap; /* while it listens */
	Listening how;
	bool at_rings;
	uint32 database_slot;
	uint64 held;
	uint32 epoch; /* counts news for all keys that concerns no other process */
} own_board = {};

uint32
bitmap_words()
{
	return ((uint32) MaxBackends + 63) / 64;
}

Size
bitmap_size()
{
	return CACHELINEALIGN(bitmap_words() * sizeof(uint64));
}

Size
measure_board()
{
	return PG_CACHE_LINE_SIZE + sizeof(Board) + 2 * bitmap_size() + sizeof(BoardListener) * (Size) MaxBackends;
}

void
attach_board(void *start)
{
	char *at = (char *) CACHELINEALIGN(start) + sizeof(Board);

	board = (Board *) CACHELINEALIGN(start);
	bitmaps[0] = (std::atomic<uint64> *) at;
	bitmaps[1] = (std::atomic<uint64> *) (at + bitmap_size());
	listeners = (BoardListener *) (at + 2 * bitmap_size());
}

/* Listeners initialize themselves, so that the pages of the other processes stay untouched. */
void
lay_out_board(void *start)
{
	memset((void *) CACHELINEALIGN(start), 0, sizeof(Board) + 2 * bitmap_size());
}

/* Returns whether test(word, bit) holds for each of the key's bits. They are independent of its counter. */
template <typename Test>
bool
all_filter_bits(BoardListener *listener, uint64 key, Test test)
{
	for (int shift = 16; shift <= 46; shift += 15)
	{
		const uint64 bit = (key >> shift) % filter_bits;

		if (!test(listener->filter[bit / 64], UINT64CONST(1) << (bit % 64)))
			return false;
	}
	return true;
}

/* Wake a process if it listens for the key (0: any), and leave it in the state told. */
bool
wake_listener(uint32 number, uint64 key, bool attentive_only, uint64 told)
{
	BoardListener *listener = &listeners[number];
	uint64 state = listener->state.load();
	const auto is_set = [](const std::atomic<uint64> &word, uint64 bit) {
		return (word.load(std::memory_order_relaxed) & bit) != 0;
	};

	if (state != state_attentive && (state != state_listening || attentive_only))
		return false;
	if ((key != 0 && !all_filter_bits(listener, key, is_set)) || !listener->state.compare_exchange_strong(state, told))
		return false;
	wake_process((int) number);
	return true;
}

/* Call visit(number) for the processes in a bitmap, in a circle that begins at first, until it returns false. */
template <typename Visit>
void
each_listener(const std::atomic<uint64> *bitmap, uint32 first, Visit visit)
{
	const uint32 words = bitmap_words();
	const uint64 from_first = ~UINT64CONST(0) << (first % 64);

	for (uint32 i = 0; i <= words; i++)
	{
		const uint32 word = (first / 64 + i) % words;
		const uint64 part = i == 0 ? from_first : i == words ? ~from_first : ~UINT64CONST(0);

		for (uint64 bits = bitmap[word].load() & part; bits != 0; bits &= bits - 1)
			if (!visit(word * 64 + (uint32) std::countr_zero(bits)))
				return;
	}
}

void
wake_in_turn(uint64 key, uint32 wakes)
{
	/* if all are woken, there is no one left to pass a wake to */
	const uint64 told = wakes == wake_everybody ? state_told : key;

	if (wakes == 0)
		return;
	each_listener(bitmaps[0], board->last_woken.load(std::memory_order_relaxed) + 1, [&](uint32 number) {
		if (!wake_listener(number, key, false, told))
			return true;
		board->last_woken.store(number, std::memory_order_relaxed);
		return --wakes > 0;
	});
}

void
announce(uint64 key, uint32 wakes)
{
	board->total.fetch_add(1);
	wake_in_turn(key, wakes);
	each_listener(bitmaps[1], 0, [&](uint32 number) {
		(void) wake_listener(number, key, wakes == 0, state_told);
		return true;
	});
}

} // namespace

static void
leave_board(int, Datum)
{
	board_stop();
	board_pass_on(1);
	if (own_board.is_reader)
		board->readers.fetch_sub(1);
	own_board.is_reader = false;
}

static void
leave_at_exit()
{
	if (!own_board.leaves_at_exit)
		before_shmem_exit(leave_board, 0);
	own_board.leaves_at_exit = true;
}

void
board_init()
{
	static constinit SharedPart part = {"queen board", 0, lay_out_board, attach_board, nullptr, measure_board};

	shared_memory_join(&part);
}

uint32
board_epoch()
{
	return board->epoch.load() + own_board.epoch;
}

void
board_post(uint64 key, uint32 wakes)
{
	Assert(key % 2 == 1);
	if (board == nullptr)
		return;
	board->counters[(key >> 1) % board_counters].fetch_add(1);
	announce(key, wakes);
}

void
board_post_all()
{
	if (board == nullptr)
		return;
	board->epoch.fetch_add(1);
	announce(0, wake_everybody);
}

bool
board_is_mine()
{
	return own_board.is_reader;
}

void
board_post_own(uint64 key)
{
	Assert(own_board.is_reader);
	if (key == 0)
	{
		own_board.epoch++;
		return;
	}
	board->counters[(key >> 1) % board_counters].fetch_add(1);
	board->total.fetch_add(1);
}

uint64
board_key_of_ring(uint32 ring_index)
{
	/* not by gate_key, since any database's process may make a ring's candidates ready */
	return hash_bytes_uint32_extended(ring_index, 0) | 1;
}

void
board_join()
{
	if (board == nullptr || own_board.is_reader)
		return;
	leave_at_exit();
	own_board.is_reader = true;
	board->readers.fetch_add(1);
}

void
board_filter_clear()
{
	Assert(own_board.bitmap == nullptr);
	board_filter_version = 0;
	if (board == nullptr)
		return;
	leave_at_exit();
	for (std::atomic<uint64> &word : listeners[my_proc_number()].filter)
		word.store(0, std::memory_order_relaxed);
}

void
board_filter_add(uint64 key)
{
	Assert(own_board.bitmap == nullptr);
	if (board != nullptr && key != 0)
		(void) all_filter_bits(&listeners[my_proc_number()], key, [](std::atomic<uint64> &word, uint64 bit) {
			word.store(word.load(std::memory_order_relaxed) | bit, std::memory_order_relaxed);
			return true;
		});
}

void
board_listen(Listening how, bool at_rings)
{
	const int number = my_proc_number();

	if (board == nullptr)
		return;
	Assert(own_board.bitmap == nullptr && own_board.held == 0 && own_board.leaves_at_exit);
	own_board.bitmap = bitmaps[how == Listening::in_turn ? 0 : 1];
	listeners[number].state.store(how == Listening::attentive ? state_attentive : state_listening);
	own_board.bitmap[number / 64].fetch_or(UINT64CONST(1) << (number % 64));
	own_board.how = how;
	own_board.at_rings = at_rings;
	if (!at_rings)
		return;
	/* so that the pulse makes parked candidates ready */
	own_board.database_slot = database_slot_enter(true);
	gates_parked();
}

bool
board_told()
{
	if (own_board.bitmap == nullptr)
		return false;

	const uint64 state = listeners[my_proc_number()].state.load();

	return state != state_listening && state != state_attentive;
}

void
board_stop()
{
	if (own_board.bitmap == nullptr)
		return;

	const int number = my_proc_number();
	const uint64 state = listeners[number].state.exchange(state_deaf);

	own_board.bitmap[number / 64].fetch_and(~(UINT64CONST(1) << (number % 64)));
	own_board.bitmap = nullptr;
	own_board.held = state % 2 == 1 ? state : 0;
	if (own_board.at_rings)
		database_slot_leave(own_board.database_slot, true);
}

uint64
board_held()
{
	return own_board.held;
}

void
board_pass_on(uint32 wakes)
{
	if (own_board.held != 0)
		wake_in_turn(own_board.held, wakes);
	own_board.held = 0;
}

void
board_break_off()
{
	if (own_board.how != Listening::attentive)
		board_stop();
	board_pass_on(1);
}

} // namespace queen
