/*
 * completions.cpp: when a cursor passed its offsets. See completions.h.
 *
 * The stored form, in which integers of a fixed size are big-endian, and the others have seven bits to a byte:
 *
 *	4 bytes		the retention in seconds
 *	8 bytes		the newest mark's time in milliseconds, if there is a mark
 *	variable	its offset
 *	variable	for each older mark, by how much its time and its offset are less than those of the previous one
 */
#include "core/completions.h"

#include <algorithm>

#include "core/bytes.h"

namespace queen::core
{

namespace
{

using std::int64_t;
using std::uint32_t;
using std::uint64_t;
using std::uint8_t;

constexpr uint8_t header_size = 4;
constexpr uint8_t time_size = 8;
constexpr int max_number_size = 9;
constexpr int max_marks = 20;
constexpr uint32_t unlimited = UINT32_MAX;
constexpr int64_t marks_per_retention = 8;

/* In milliseconds, like all times of marks. */
constexpr int64_t day = 86'400'000;
constexpr int64_t long_ago = 4000 * day; /* more than any retention */
constexpr int64_t max_time = INT64_MAX / 4000;

struct Mark
{
	int64_t offset;
	int64_t at;
};

/* Newest first. */
struct Marks
{
	Mark items[max_marks + 1];
	int count = 0;

	void
	remove(int index) noexcept
	{
		std::copy(items + index + 1, items + count, items + index);
		count--;
	}

	void
	prepend(Mark mark) noexcept
	{
		std::copy_backward(items, items + count, items + count + 1);
		items[0] = mark;
		count++;
	}
};

bool
read_number(const uint8_t *&from, const uint8_t *end, int64_t *number) noexcept
{
	*number = 0;
	for (int i = 0; i < max_number_size && from < end; i++)
	{
		*number |= int64_t{*from & 127} << (7 * i);
		if (*from++ < 128)
			return true;
	}
	return false;
}

void
write_number(uint8_t *&to, int64_t number) noexcept
{
	for (; number >= 128; number >>= 7)
		*to++ = static_cast<uint8_t>(number | 128);
	*to++ = static_cast<uint8_t>(number);
}

void
decode(const Completions &list, Marks *marks) noexcept
{
	const uint8_t *from = list.bytes + header_size + time_size;
	const uint8_t *end = list.bytes + list.size;
	Mark mark = {0, static_cast<int64_t>(load_be<uint64_t>(list.bytes + header_size))};
	Mark less = {};

	if (!read_number(from, end, &mark.offset) || mark.at < -max_time || mark.at > max_time)
		return;
	do
	{
		mark = {mark.offset - less.offset, mark.at - less.at};
		marks->items[marks->count++] = mark;
	} while (marks->count < max_marks && read_number(from, end, &less.at) && read_number(from, end, &less.offset) &&
			 less.offset <= mark.offset && less.at <= mark.at + max_time);
}

/* Returns false if the marks do not fit. */
bool
encode(const Marks &marks, Completions *list) noexcept
{
	uint8_t buffer[time_size + max_marks * 2 * max_number_size];
	uint8_t *to = buffer;

	if (marks.count > max_marks)
		return false;
	if (marks.count > 0)
	{
		store_be(to, static_cast<uint64_t>(marks.items[0].at));
		to += time_size;
		write_number(to, marks.items[0].offset);
	}
	for (int i = 1; i < marks.count; i++)
	{
		write_number(to, marks.items[i - 1].at - marks.items[i].at);
		write_number(to, marks.items[i - 1].offset - marks.items[i].offset);
	}
	if (to > buffer + sizeof(list->bytes) - header_size)
		return false;
	list->size = static_cast<uint8_t>(std::copy(buffer, to, list->bytes + header_size) - list->bytes);
	return true;
}

/* The inner mark that leaves the smallest gap for its age. So the rest serve any retention that may be set later. */
int
least_needed(const Marks &marks) noexcept
{
	const Mark *items = marks.items;
	const auto gap = [items](int i) {
		return static_cast<double>(items[i - 1].at - items[i + 1].at) /
			   static_cast<double>(items[0].at - items[i + 1].at + 1);
	};
	int least = 1;

	for (int i = 2; i < marks.count - 1; i++)
		if (gap(i) < gap(least))
			least = i;
	return least;
}

void
move_forward(Marks *marks, int64_t from, Mark to, uint32_t seconds) noexcept
{
	const int64_t retention = int64_t{seconds} * 1000;
	const int64_t spacing = (seconds == unlimited ? day : retention) / marks_per_retention;

	/* the group has started after these, or completed them before there were marks */
	if (marks->count == 0 && from >= 0)
		marks->prepend({from, to.at - long_ago});
	/* the same millisecond, or the clock was set back */
	while (marks->count > 0 && (marks->items[0].at >= to.at || marks->items[0].offset >= to.offset))
		marks->remove(0);
	if (marks->count > 1 && to.at - marks->items[1].at <= spacing)
		marks->items[0] = to;
	else
		marks->prepend(to);
	while (marks->count > 1 && marks->items[marks->count - 2].at < to.at - retention)
		marks->count--;
}

void
move_back(Marks *marks, int64_t to) noexcept
{
	if (to < 0)
		marks->count = 0;
	while (marks->count > 1 && marks->items[1].offset >= to)
		marks->remove(0);
	if (marks->count > 0)
		marks->items[0].offset = to;
}

} // namespace

void
completions_load(Completions *list, ByteView stored) noexcept
{
	list->size = static_cast<uint8_t>(std::min(stored.size(), sizeof(list->bytes)));
	std::copy_n(stored.data(), list->size, list->bytes);
}

void
completions_set_retention(Completions *list, int64_t retention) noexcept
{
	const int64_t seconds = retention / 1'000'000 + (retention % 1'000'000 > 0);

	store_be(list->bytes, static_cast<uint32_t>(std::min(seconds, int64_t{unlimited})));
	list->size = std::max(list->size, header_size);
}

void
completions_move(Completions *list, int64_t from, int64_t to, int64_t now) noexcept
{
	Marks marks;

	if (to == from)
		return;
	if (list->size < header_size)
		completions_set_retention(list, completions_never);
	decode(*list, &marks);
	if (to > from && to >= 0)
		move_forward(&marks, from, {to, now / 1000 + (now % 1000 > 0)}, load_be<uint32_t>(list->bytes));
	else
		move_back(&marks, to);
	while (!encode(marks, list))
		marks.remove(least_needed(marks));
}

CompletedBy
completions_by(const Completions &list, int64_t committed, int64_t time) noexcept
{
	CompletedBy by = {committed, completions_never};
	Marks marks;

	decode(list, &marks);
	for (int i = 0; i < marks.count && marks.items[i].at * 1000 > time; i++)
		by = {i + 1 < marks.count ? std::min(marks.items[i + 1].offset, committed) : -1, marks.items[i].at * 1000};
	return by;
}

} // namespace queen::core
