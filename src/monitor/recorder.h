/*
 * recorder.h: writing the keeper's samples, and the figures of job types, into queen.history.
 */
#ifndef QUEEN_MONITOR_RECORDER_H
#define QUEEN_MONITOR_RECORDER_H

#include "monitor/sampler.h"

namespace queen
{

/* Not if it is turned off, on a subscriber, or on a full disk. */
bool history_is_kept();

/*
 * Record a sample of all series, with the types' unrecorded figures. `since` is that of the Watch; with 0, those are only
 * discarded. is_first: since the server started. Waits for no lock, and only logs an error. Returns false if the minute
 * is lost.
 */
bool history_record(Sample sample, TimestampTz since, bool is_first);

} // namespace queen

#endif
