/*
 * recorder.h: writing the keeper's samples, and the figures of job types, into queen.history.
 */
#ifndef QUEEN_MONITOR_RECORDER_H
#define QUEEN_MONITOR_RECORDER_H

#include "monitor/sampler.h"

namespace queen
{

/*
 * Record a full sample, and take the types' unrecorded figures. is_first: since the server started. Waits for no lock,
 * and only logs an error, which costs that minute.
 */
void history_record(const Sample &sample, bool is_first);

} // namespace queen

#endif
