/*
 * timer_file.h: the time of each database's next timer, kept across a restart or a crash.
 *
 * A worker visits every database after a start, which takes seconds if there are hundreds. The file only says where to go
 * first, so it is not synced, and may be missing or out of date. Raises for memory only. Runs in the launcher.
 */
#ifndef QUEEN_BGWORKER_TIMER_FILE_H
#define QUEEN_BGWORKER_TIMER_FILE_H

namespace queen
{

/* Enter the times into the agendas, before any worker has started. */
void timer_file_load();

/* Write the file, if a time has changed. */
void timer_file_save();

} // namespace queen

#endif
