/*
 * envelope.cpp: telling an envelope from a message by the names of its members. See envelope.h.
 */
#include "input/envelope.h"

#include <algorithm>

#include "input/words.h"

namespace queen::cli
{

namespace
{

constexpr std::string_view result_names = "data events features hits messages records results rows value";
constexpr std::string_view part_names =
	"addresses args arguments attachments bcc cc items lineitems lines orderitems orderlines tags to";
constexpr std::string_view identity_names =
	"id uuid order orderid ordernumber invoice invoiceid customer customerid email to subject task";
constexpr std::string_view paging_names =
	"count currentpage cursor hasmore incompleteresults limit next nextcursor nextlink nextpage nextpagetoken nexttoken "
	"odata offset page pageinfo pages pagesize pagination paging perpage prev previous previouspage skip totalcount "
	"totalitems totalpages totalresults totalrows totalsize";
constexpr std::string_view metadata_names =
	"apiversion bbox crs done etag exportedat generatedat kind links maxscore meta metadata object ok requestid "
	"scannedcount schema shards status success timedout took total url version";

/* The first name of a path, so that nextPage and next_page are the same. */
std::string
word_at(std::string_view path)
{
	std::string word = in_lower_case(path.substr(0, path.find('.')));

	std::erase_if(word, [](char byte) { return is_one_of(byte, "_-@$ "); });
	return word;
}

std::string
last_word_of(std::string_view path)
{
	return word_at(path.substr(path.rfind('.') + 1));
}

/* The member at which the path leaves the way to the root. */
std::string
word_beside(std::string_view path, std::string_view root)
{
	const std::string_view common(path.begin(), std::ranges::mismatch(path, root).in1);

	return word_at(path.substr(common.rfind('.') + 1));
}

bool
is_envelope_of(const Survey &survey, const std::string &root)
{
	const std::string name = last_word_of(root);
	/* an order has a total, a status and items, too */
	bool is_evident = is_among(name, result_names) || (survey.others.empty() && survey.arrays.size() == 1);
	/* a job may have a URL, a limit and data, too */
	bool may_be_job = false;
	bool is_page = false;

	for (const std::string &path : survey.others)
	{
		const std::string word = word_beside(path, root);

		if (!is_envelope_member(word) && !(name == "features" && is_among(word, "type name")))
			return false;
		is_evident |= is_among(word, paging_names) || is_among(last_word_of(path), paging_names);
		may_be_job |= is_among(word, "url kind");
		is_page |= is_among(word, paging_names) && !is_among(word, "count limit offset page pages skip");
	}
	return is_evident && (is_page || !may_be_job) && survey.others.size() < Survey::most_others;
}

bool
is_one_record(const Survey &survey)
{
	const auto has_any = [&](std::string_view names) {
		return std::ranges::any_of(survey.others,
								   [&](const std::string &path) { return is_among(word_at(path), names); });
	};
	const auto is_part = [](const Survey::Array &array) {
		const std::string name = last_word_of(array.path);

		return array.objects == 0 ? !is_among(name, result_names) : array.objects <= 100 && is_among(name, part_names);
	};

	return survey.is_whole && has_any(identity_names) && !has_any(paging_names) &&
		   std::ranges::all_of(survey.arrays, is_part);
}

} // namespace

bool
is_envelope_member(std::string_view name)
{
	return is_among(word_at(name), paging_names) || is_among(word_at(name), metadata_names);
}

bool
means_failure(std::string_view path, std::string_view value)
{
	const std::string name = last_word_of(path);

	if (name == "status")
		return ordinal_of(value) >= 400 || is_among(in_lower_case(value.substr(0, 5)), R"("erro "fail false)");
	return value == "false" ? is_among(name, "ok success")
							: value == "true" && is_among(name, "timedout incompleteresults");
}

std::optional<std::string>
root_of(const Survey &survey)
{
	std::vector<const Survey::Array *> candidates;

	/* an answer without results must not become a message */
	for (const Survey::Array &array : survey.arrays)
		if (const std::string name = last_word_of(array.path);
			array.objects > 0 || name == "items" || is_among(name, result_names) ||
			(survey.is_whole && survey.arrays.size() == 1 && is_envelope_of(survey, array.path)))
			candidates.push_back(&array);
	if (candidates.empty() || is_one_record(survey))
		return "";

	const Survey::Array &only = *candidates[0];

	if (candidates.size() == 1 && only.objects > 0 && !survey.reports_failure && last_word_of(only.path) != "errors" &&
		is_envelope_of(survey, only.path))
		return only.path;
	return std::nullopt;
}

} // namespace queen::cli
