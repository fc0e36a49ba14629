/*
 * key_limits.h: what queen.configure_key and list_key_limits do, for exports and imports. All functions raise.
 */
#ifndef QUEEN_ADMIN_KEY_LIMITS_H
#define QUEEN_ADMIN_KEY_LIMITS_H

#include "limits/overrides.h"

namespace queen
{

/* Merge options into those of a key, and return the limits that then apply to it. */
ledger::Override key_configure(Name queue_name, Name key, Jsonb *changes);

/* Leaves out what is inherited. */
Datum key_options_jsonb(const ledger::Override &own);

} // namespace queen

#endif
