/*
 * function_ref.h: a callback as a parameter, like std::function_ref of C++26. It must not outlive the call.
 */
#ifndef QUEEN_SERVER_FUNCTION_REF_H
#define QUEEN_SERVER_FUNCTION_REF_H

#include "server/pg.h"

namespace queen
{

template <typename Signature>
struct FunctionRef;

template <typename Result, typename... Args>
struct FunctionRef<Result(Args...)>
{
	const void *target;
	Result (*call)(const void *target, Args... args);

	template <typename Fn>
	FunctionRef(const Fn &fn)
		: target(&fn), call([](const void *own, Args... args) -> Result { return (*(const Fn *) own)(args...); })
	{
	}

	Result
	operator()(Args... args) const
	{
		return call(target, args...);
	}
};

} // namespace queen

#endif
