/*
 * caught_error.h: telling a full disk from other errors.
 */
#ifndef QUEEN_SERVER_TRANSACTIONS_CAUGHT_ERROR_H
#define QUEEN_SERVER_TRANSACTIONS_CAUGHT_ERROR_H

#include "server/pg.h"

namespace queen
{

/*
 * The server reports an exceeded disk quota as an internal error. Some of its messages omit the reason, and a parallel worker
 * or a procedural language passes on only the message. Never raises.
 */
inline bool
error_is_disk_full(const ErrorData *error)
{
	if (error->sqlerrcode != ERRCODE_INTERNAL_ERROR)
		return error->sqlerrcode == ERRCODE_DISK_FULL;
	return error->saved_errno == ENOSPC || error->saved_errno == EDQUOT ||
		   (error->message != nullptr && strstr(error->message, strerror(EDQUOT)) != nullptr);
}

/* CopyErrorData, but a disk quota gets the code of a full disk. */
inline ErrorData *
copy_caught_error()
{
	ErrorData *error = CopyErrorData();

	if (error_is_disk_full(error))
		error->sqlerrcode = ERRCODE_DISK_FULL;
	return error;
}

} // namespace queen

#endif
