/*
 * sizes.h: the settings that size shared memory. Those that are not set follow from shared_buffers.
 */
#ifndef QUEEN_SERVER_SIZES_H
#define QUEEN_SERVER_SIZES_H

#include "server/pg.h"

namespace queen
{

/* Define them; called once by settings_init. Their variables, in settings.h, never hold -1. */
void sizes_init(GucContext context);

/* `small` up to 128 MB of shared_buffers, `large` from 1 GB on, and a straight line in between. */
int size_for_server(int small, int large);

/*
 * How much of a setting's value to reserve when the server starts. That is less than the value for statistics whose
 * size is not set: they keep their capacity on a small server, and find the rest when they need it.
 */
int size_reserved(const int *setting);

} // namespace queen

#endif
