/*
 * output_settings.h: fixing the settings on which the text of values depends. All functions raise, and take no locks.
 */
#ifndef QUEEN_CAPTURE_OUTPUT_SETTINGS_H
#define QUEEN_CAPTURE_OUTPUT_SETTINGS_H

#include "server/pg.h"

namespace queen
{

/* One bit for each setting. */
inline constexpr uint32 setting_of_money = 1;
inline constexpr uint32 setting_of_arrays = 2;
inline constexpr uint32 settings_of_input = 7; /* these two and xmloption: all that reading the output depends on */

/* Those that the output of a base type and its parts reads. */
uint32 output_settings_of(Oid type);

/* Returns the level to restore. */
int output_settings_fix(uint32 settings = PG_UINT32_MAX, const char *lc_monetary = "C");
void output_settings_restore(int level);

} // namespace queen

#endif
