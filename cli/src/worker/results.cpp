/*
 * results.cpp: the results of jobs. See results.h.
 */
#include "worker/results.h"

#include <fmt/format.h>

#include "base/text.h"
#include "base/json_parts.h"
#include "worker/signature.h"

namespace queen::cli
{

namespace
{

constexpr size_t deepest_result = 1000;

bool
is_sealed(std::string_view json)
{
	return json.starts_with('{') && !JsonParts(json)["queen_codec"].is_null();
}

} // namespace

std::string_view
answer_in(std::string_view output)
{
	const std::string_view text = without_blanks(output);
	const size_t end_of_logs = text.rfind('\n');

	/* beyond that size, the beginning may be missing */
	if (end_of_logs == std::string_view::npos ||
		(output.size() <= longest_result && is_json_within(text, deepest_result)))
		return output;
	return text.substr(end_of_logs + 1);
}

Verdict
without_result(const Delivery &delivery, std::string_view fault)
{
	if (!delivery.is_needed)
		return {Verdict::completed};
	return {
		Verdict::hopeless,
		fmt::format("other jobs need its result, but its answer {}; if they need none, pass --results none", fault)};
}

Verdict
completed_with(const Delivery &delivery, std::string_view answer, bool is_whole)
{
	const std::string_view text = without_blanks(answer);

	if (!delivery.wants_result || (text.empty() && is_whole))
		return {Verdict::completed};
	if (answer.size() > longest_result)
		return without_result(delivery, "is longer than 1 MB");
	if (!is_whole)
		return without_result(delivery, "was cut off");
	if (!is_json_within(text, deepest_result))
		return without_result(delivery, "is not JSON");
	/* the sender keeps the contents of this job from the server */
	if (delivery.is_json && is_sealed(delivery.body) && !is_sealed(text))
		return without_result(delivery, "is not encrypted, unlike its message");
	return {.kind = Verdict::completed, .result = std::string(text)};
}

std::string
with_needs(const Delivery &delivery)
{
	const std::string needs = delivery.needs.empty() ? "{}" : delivery.needs;

	return delivery.is_json ? fmt::format(R"({{"message": {}, "needs": {}}})", delivery.body, needs)
							: fmt::format(R"({{"payload": "{}", "needs": {}}})", base64_of(delivery.body), needs);
}

} // namespace queen::cli
