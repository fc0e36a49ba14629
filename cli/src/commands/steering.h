/*
 * steering.h: what the commands that change something share: ids from a pipe, --dry-run, asking, and the outcome.
 */
#ifndef QUEEN_CLI_COMMANDS_STEERING_H
#define QUEEN_CLI_COMMANDS_STEERING_H

#include "actions/action.h"
#include "output/rows.h"

namespace queen::cli
{

inline constexpr Option dry_run_option = {"dry-run", 0, nullptr, "only print what it would touch, and its SQL"};
inline constexpr Option yes_option = {"yes", 'y', nullptr, "do not ask"};

/* One run of such a command, whose first operand is the queue. */
class Steering
{
  public:
	explicit Steering(const Arguments &arguments);

	/* Makes each option that was given a parameter of that name. An empty value is refused. A flag becomes "yes". */
	void take(std::initializer_list<const char *> options);
	void take_as(const char *option, const char *parameter);

	/* --search with --substring. */
	void take_search();

	/* The operands after the queue become the parameter "id"; "-" stands for those on standard input. */
	void take_ids(bool of_dead_letters = false);

	/* Throws if one of the options was given, since it does not go with what is named. */
	void refuse(std::initializer_list<const char *> options, const char *what) const;

	Connection &connection();

	/* Throws Error unless the action has succeeded. An empty pipe is no failure, nor with may_be_idle an empty match. */
	ExitStatus perform(const std::string &action, bool may_be_idle = false);

	ActionParameters parameters;
	const RowFormat format;

  private:
	std::string read_ids(bool of_dead_letters);
	void print_row(const std::string &action, std::optional<std::int64_t> count, const char *column,
				   const std::string &text) const;
	ExitStatus report(const std::string &action, const Outcome &outcome) const;
	bool has_person() const;
	void get_consent(const Preview &preview) const;

	const Arguments &arguments_;
	std::unique_ptr<Connection> connection_;
	bool has_piped_ids_ = false;
};

} // namespace queen::cli

#endif
