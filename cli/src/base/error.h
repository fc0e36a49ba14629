/*
 * error.h: what the program reports to its user, and with which exit status.
 */
#ifndef QUEEN_CLI_BASE_ERROR_H
#define QUEEN_CLI_BASE_ERROR_H

#include <algorithm>
#include <stdexcept>
#include <string>

namespace queen::cli
{

/* Scripts rely on these numbers. */
enum class ExitStatus
{
	ok = 0,
	failed = 1,
	usage = 2,
	no_connection = 3,
	needs_attention = 4, /* queen status has found something */
	too_late = 5,		 /* the wait that queen signal names has already ended */
	interrupted = 130,
};

using Sqlstates = std::initializer_list<std::string_view>;

/* The texts may contain anything; the caller must escape them for display. */
class Error : public std::runtime_error
{
  public:
	explicit Error(const std::string &message, std::string advice = {}, ExitStatus exit_status = ExitStatus::failed)
		: std::runtime_error(message), hint(std::move(advice)), status(exit_status)
	{
	}

	/* Has the server raised one of these SQLSTATEs, or classes of them? */
	bool
	is(Sqlstates codes) const
	{
		return std::ranges::any_of(codes, [&](std::string_view code) { return sqlstate.starts_with(code); });
	}

	std::string detail;
	std::string hint;
	std::string sqlstate; /* empty unless the server has raised it */
	ExitStatus status;
};

/* The command line is wrong. */
class UsageError : public Error
{
  public:
	explicit UsageError(const std::string &message, std::string advice = {})
		: Error(message, std::move(advice), ExitStatus::usage)
	{
	}
};

/* There is no connection, or no longer. A statement that was under way may or may not have been committed. */
class ConnectionError : public Error
{
  public:
	explicit ConnectionError(const std::string &message) : Error(message, {}, ExitStatus::no_connection)
	{
	}
};

class Interrupted : public Error
{
  public:
	Interrupted() : Error("interrupted", {}, ExitStatus::interrupted)
	{
	}
};

} // namespace queen::cli

#endif
