/*
 * handler_turns.h: how many of the background processes run handlers, and which of those makes way.
 *
 * src/handlers/README.md gives the rules. The caller supplies the time and the facts, carries out one move, and asks again.
 */
#ifndef QUEEN_CORE_HANDLER_TURNS_H
#define QUEEN_CORE_HANDLER_TURNS_H

#include "core/turns.h"

namespace queen::core
{

struct HandlerProcess
{
	Activity activity; /* busy, resting or leaving */
	Micros since;	   /* when it began to work, or was asked to leave */
	bool has_sibling;  /* its handlers have another process */
};

enum class HandlerNeed
{
	none,
	further, /* a handler that has a process could use one more */
	first,
};

struct HandlerMove
{
	bool starts;  /* the need is to be met as soon as a process of the budget is free */
	int stops;	  /* the index of a process, or -1 */
	Micros again; /* when to ask again, unless a fact changes first */
};

/* The most processes that handlers may have. room is as in turns_next; a negative setting means no limit of its own. */
int handler_turns_limit(int room, int setting) noexcept;

HandlerMove handler_turns_next(std::span<const HandlerProcess> processes, HandlerNeed need,
							   std::span<const TurnDatabase> databases, int room, int setting, Micros now) noexcept;

} // namespace queen::core

#endif
