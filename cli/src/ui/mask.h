/*
 * mask.h: keeps the arguments of jobs and the contents of messages from the browser.
 *
 * Results are masked as they arrive from the server, by the names of their columns, so no page ever has the values.
 */
#ifndef QUEEN_CLI_UI_MASK_H
#define QUEEN_CLI_UI_MASK_H

#include "db/connection.h"

namespace queen::cli::ui
{

class Mask
{
  public:
	Mask() = default;

	/* "all", "errors", or parts of the names of fields, separated by commas. Throws UsageError. */
	explicit Mask(std::string_view what);

	bool is_on() const;

	/* Is this cause masked, or would it be? Such a one cannot select jobs. */
	bool hides_cause(std::string_view cause) const;

	/* Changes the result in place. It may run a statement on the connection. */
	void apply(Connection &db, const Result &result) const;

	/* Throws Refusal for a parameter of a page or an action whose effect would betray what is masked. */
	void check(const std::string &parameter, const std::string &value) const;

  private:
	std::string masked_fields(std::string_view json) const;
	bool is_secret(const std::string &field, std::string_view value) const;

	bool is_total_ = false;
	bool hides_errors_ = false;
	std::vector<std::string> names_; /* in lower case */
};

} // namespace queen::cli::ui

#endif
