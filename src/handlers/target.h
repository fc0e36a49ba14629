/*
 * target.h: what a handler's names stand for at present, and whether it may run. All functions raise.
 */
#ifndef QUEEN_HANDLERS_TARGET_H
#define QUEEN_HANDLERS_TARGET_H

#include "handlers/handler_rows.h"
#include "log/catalog/groups.h"
#include "queue/queues.h"

namespace queen
{

enum class HandlerInput
{
	none,
	json,
	delivery,
	message,
};

struct HandlerSignature
{
	const char *argument; /* as it is stored */
	HandlerInput input;
	bool is_array;
};

/* Why a handler cannot run. The message is null if it can. */
struct Obstacle
{
	int sqlstate;
	const char *message;
	const char *hint;
};

struct HandlerTarget
{
	Oid role;
	Oid function;
	TransactionId function_xmin; /* changes when it is replaced */
	const HandlerSignature *signature;
	bool has_queue;
	bool is_paused;
	QueueRow queue;
	GroupRow group;
};

/* The type of the argument, or of its elements. */
Oid handler_input_type(HandlerInput input);

/* Set the row's schema, function, argument and owner. Raises 42P13 unless a handler can have such a function. */
const HandlerSignature *handler_set_function(HandlerRow *row, Oid function);

/* Such as public.book(jsonb). */
const char *handler_function_text(const HandlerRow *row);

inline constexpr int64 default_handler_timeout = 5 * USECS_PER_MINUTE;

/* Do its calls take long, by its declaration or by experience? Such a handler does not get the spare process. */
bool handler_takes_long(const HandlerRow *row);

/*
 * Check role, rights and function; then also queue and group. A role's tenant is not cached by the server, so a process
 * need not check it for each message.
 */
Obstacle handler_check_rights(const HandlerRow *row, HandlerTarget *target, bool checks_tenant = true);
Obstacle handler_resolve(const HandlerRow *row, HandlerTarget *target, bool checks_tenant = true);

void raise_if_obstacle(const Obstacle &obstacle);

} // namespace queen

#endif
