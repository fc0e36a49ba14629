/*
 * traceparent.cpp: see traceparent.h.
 */
#include "core/traceparent.h"

namespace queen::core
{

namespace
{

constexpr bool
is_hex_digit(char c)
{
	return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'f');
}

} // namespace

bool
is_traceparent(std::string_view value) noexcept
{
	constexpr std::string_view form = "vv-tttttttttttttttttttttttttttttttt-pppppppppppppppp-ff";
	bool trace = false;
	bool parent = false;

	if (value.size() != form.size() || value.starts_with("ff"))
		return false;
	for (std::size_t i = 0; i < form.size(); i++)
	{
		if (form[i] == '-' ? value[i] != '-' : !is_hex_digit(value[i]))
			return false;
		trace |= form[i] == 't' && value[i] != '0';
		parent |= form[i] == 'p' && value[i] != '0';
	}
	return trace && parent;
}

} // namespace queen::core
