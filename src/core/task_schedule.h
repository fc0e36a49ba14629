/*
 * task_schedule.h: schedules the tasks of a background process, with back-off after errors.
 *
 * The caller supplies the time. A schedule belongs to one process and needs no lock.
 */
#ifndef QUEEN_CORE_TASK_SCHEDULE_H
#define QUEEN_CORE_TASK_SCHEDULE_H

#include <cstdint>
#include <span>

namespace queen::core
{

/* Microseconds on a monotonic clock. */
using Micros = std::int64_t;

inline constexpr Micros never = INT64_MAX;

/* The back-off starts at a second and doubles with each consecutive failure, up to a minute. */
inline constexpr Micros min_back_off = 1'000'000;
inline constexpr Micros max_back_off = 60'000'000;

/* After this many consecutive errors in any of its tasks, a process should be replaced. */
inline constexpr std::uint32_t max_errors_in_row = 8;

/* The delay after this many consecutive failures; 0 for none. */
Micros back_off(std::uint32_t failures) noexcept;

struct ScheduledTask
{
	Micros due;
	std::uint32_t errors_in_row;
};

struct Schedule
{
	std::span<ScheduledTask> tasks;
	std::uint32_t last;			 /* the task that ran last */
	std::uint32_t errors_in_row; /* of all tasks */
};

/* Make all tasks due. The array must outlive the schedule. */
void schedule_begin(Schedule *schedule, std::span<ScheduledTask> tasks, Micros now) noexcept;

/* The next due task in round-robin order, or tasks.size() if none is due. */
std::uint32_t schedule_next(const Schedule &schedule, Micros now) noexcept;

/* When the next task is due, or `never`. */
Micros schedule_sleep_until(const Schedule &schedule) noexcept;

/* A task succeeded. It is due again at `next`, which may be `never` or in the past. */
void schedule_ran(Schedule *schedule, std::uint32_t task, Micros next, Micros now) noexcept;

/* A task failed, and backs off. */
void schedule_failed(Schedule *schedule, std::uint32_t task, Micros now) noexcept;

/* A task could not run. Retry it at `next` without counting an error. */
void schedule_deferred(Schedule *schedule, std::uint32_t task, Micros next) noexcept;

/* Make a task due now, unless it is backing off. */
void schedule_ring(Schedule *schedule, std::uint32_t task, Micros now) noexcept;

/* Have there been too many errors in a row? */
bool schedule_is_hopeless(const Schedule &schedule) noexcept;

} // namespace queen::core

#endif
