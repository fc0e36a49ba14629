/*
 * paging.h: the bounds of one call of a listing function, and the position at which the next call goes on.
 *
 *     ListPage page = page_arguments(fcinfo, arg_max_rows, arg_max_examined);
 *
 *     while (!page.is_full() && (there is another message))
 *     {
 *         if (!page.may_examine())
 *             return page_stop_early(fcinfo, &page, (the position of the last message that was examined));
 *         if (it is selected)
 *             put_row(…), page.rows++;
 *     }
 *
 * All functions raise. No locks.
 */
#ifndef QUEEN_MESSAGE_PAGING_H
#define QUEEN_MESSAGE_PAGING_H

#include "server/pg.h"

namespace queen
{

struct ListPage
{
	int64 max_rows;
	int64 max_examined;
	int64 rows;
	int64 examined;
	int64 selection = 0; /* from selection_hash, if the caller needs it */

	bool
	is_full() const
	{
		return rows >= max_rows;
	}

	/* Count a message that is about to be examined. Returns false if the call must stop instead; never at the first. */
	bool
	may_examine()
	{
		CHECK_FOR_INTERRUPTS();
		if (examined >= max_examined)
			return false;
		examined++;
		return true;
	}
};

/* Only a caller who pages expects a call to stop early, so a list without a limit of rows examines everything. */
ListPage page_of(int64 max_rows);

/* Both arguments are of type integer, and null or at least 1 (22023). */
ListPage page_arguments(FunctionCallInfo fcinfo, int max_rows_argno, int max_examined_argno);

/* End the result with a row that has only the column resume_after, and say how to go on. Returns a null datum. */
Datum page_stop_early(FunctionCallInfo fcinfo, const ListPage *page, const char *resume_after,
					  const char *passed_as = "argument");

/*
 * A value of resume_after, in the current memory context: a letter that tells lists and their orders apart, numbers,
 * and perhaps a name.
 */
char *position_text(char kind, std::initializer_list<int64> numbers, const char *name = nullptr);

/*
 * Read the argument "after", which must be of this kind and have as many numbers (22023), and a name exactly if one is
 * asked for. Returns false if it is null. Callers can write any numbers, so these may select only among what they may see.
 */
bool position_argument(FunctionCallInfo fcinfo, int argno, char kind, std::span<int64> numbers,
					   const char **name = nullptr);

/*
 * A number to put into positions, so that those of another list can be refused. It is made of the first count arguments,
 * which must be of types of variable length: the queue, and those on which the meaning of a position depends.
 */
int64 selection_hash(FunctionCallInfo fcinfo, int count);

/* The error of position_argument, for a position whose numbers make no sense. */
[[noreturn]] void raise_bad_position(FunctionCallInfo fcinfo, int argno);

} // namespace queen

#endif
