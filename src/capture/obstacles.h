/*
 * obstacles.h: why a capture cannot work. All functions raise.
 */
#ifndef QUEEN_CAPTURE_OBSTACLES_H
#define QUEEN_CAPTURE_OBSTACLES_H

#include "capture/capture.h"

namespace queen
{

/* Nothing if message is null. */
struct CaptureObstacle
{
	int sqlstate;
	const char *message;
	const char *hint;

	void raise_if_any(const Capture &capture) const;
};

/* The first is checked when the table is altered, the second by each statement that sends. */
CaptureObstacle capture_check_table(const Capture &capture);
CaptureObstacle capture_check_sender(const Capture &capture);

/* These two stop no writer, but changes may go unseen: a trigger is off, or a migration has swapped the table. */
CaptureObstacle capture_check_triggers(const Capture &capture);
CaptureObstacle capture_check_name(const Capture &capture);

/* Until the update, the library of 1.4 may come back, and must be able to read a capture that is stored. */
CaptureObstacle capture_check_catalog(const Capture &capture);

/* The first obstacle of any kind. */
CaptureObstacle capture_check(const Capture &capture);

CaptureObstacle capture_lacks_key(const Capture &capture);

/* The other tables that have a name which the captured one has had. */
LocalArray<Oid> tables_with_former_names(const Capture &capture);

/* Raise if a table that is to come under a capture, or one below it, sends to the same queue by itself. */
void capture_check_partitions(const Capture &capture, Oid table);

/* Give notice of the columns of partition_by that are not in the key. */
void capture_note_key(const Capture &capture);

} // namespace queen

#endif
