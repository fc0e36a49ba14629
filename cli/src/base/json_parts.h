/*
 * json_parts.h: the members of a JSON object or array that is known to be valid.
 */
#ifndef QUEEN_CLI_INPUT_JSON_PARTS_H
#define QUEEN_CLI_INPUT_JSON_PARTS_H

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace queen::cli
{

/* It points into the document. One that is missing is empty, and reads like null. */
struct JsonPart
{
	bool is_null() const;
	bool is_true() const;
	std::int64_t integer() const;

	/* As SQL's ->>, but null is empty. */
	std::string text() const;

	std::string name;
	std::string_view json;
};

/* Only one level is parsed, so neither the depth nor the numbers of a member matter. Other values have no members. */
class JsonParts
{
  public:
	explicit JsonParts(std::string_view json);

	JsonPart operator[](std::string_view name) const;

	/* The elements of the array of that name. */
	std::vector<JsonPart> list(std::string_view name) const;

	const std::vector<JsonPart> &
	all() const
	{
		return parts_;
	}

  private:
	std::vector<JsonPart> parts_;
};

/* False also for an integer beyond 64 bits. */
bool is_json_within(std::string_view text, std::size_t depth);

} // namespace queen::cli

#endif
