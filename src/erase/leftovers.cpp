/*
 * leftovers.cpp: what an erasure could not test or erase. See leftovers.h.
 *
 * Raises. No locks. Runs in backends.
 */
#include "erase/leftovers.h"

namespace queen
{

static constexpr int max_named = 20;

struct Leftovers
{
	MemoryContext context;
	int code; /* of the first, as is the hint */
	const char *hint;
	const char *messages[max_named];
	int count;
	bool has_more;
};

Leftovers *
leftovers_create()
{
	Leftovers *leftovers = (Leftovers *) palloc0(sizeof(Leftovers));

	leftovers->context = CurrentMemoryContext;
	return leftovers;
}

void
leftover_note(Leftovers *leftovers, int code, const char *message, const char *hint)
{
	/* a step may look at a row again */
	for (int i = 0; i < leftovers->count; i++)
		if (strcmp(leftovers->messages[i], message) == 0)
			return;
	if (leftovers->count == 0)
	{
		leftovers->code = code;
		leftovers->hint = hint;
	}
	if (leftovers->count < max_named)
		leftovers->messages[leftovers->count++] = MemoryContextStrdup(leftovers->context, message);
	else
		leftovers->has_more = true;
}

void
leftovers_raise(const Leftovers *leftovers, int64 erased)
{
	StringInfoData others;

	if (leftovers->count == 0)
		return;
	initStringInfo(&others);
	for (int i = 1; i < leftovers->count; i++)
		appendStringInfo(&others, "\nAlso: %s.", leftovers->messages[i]);
	if (leftovers->has_more)
		appendStringInfoString(&others, "\nThere are more.");
	ereport(ERROR, (errcode(leftovers->code), errmsg("%s", leftovers->messages[0]),
					errdetail_plural("The call went on, and erased %lld other message.%s",
									 "The call went on, and erased %lld other messages.%s", (unsigned long) erased,
									 (long long) erased, others.data),
					errhint("%s", leftovers->hint)));
}

} // namespace queen
