/*
 * xlsx.cpp: Excel's workbooks (Office Open XML). See sheets.h.
 */
#include <fmt/format.h>

#include <deque>
#include <utility>

#include "input/json_parts.h"
#include "input/words.h"
#include "input/workbook/sheets.h"
#include "input/workbook/values.h"

namespace queen::cli
{

namespace
{

/* Cells refer to strings and styles by number, so these parts stay in memory. The limits are on their XML. */
constexpr std::int64_t largest_strings = 512 << 20;
constexpr std::int64_t largest_other_part = 64 << 20;

struct Relation
{
	std::string type; /* the last word of its URI */
	std::string part;
};

using Relations = std::map<std::string, Relation, std::less<>>;

void
parse_up_to(std::int64_t limit, const Package &package, const std::string &part, const XmlHandlers &handlers)
{
	if (package.size_of(part) > limit)
		throw Error(
			fmt::format("{} is too large: its part \"{}\" has more than {} MB", package.name, part, limit >> 20),
			"Save the sheet as CSV (UTF-8), which may have any size.");
	package.parse(part, handlers);
}

/* By id. The part "" is the package itself. */
Relations
relations_of(const Package &package, const std::string &part)
{
	const std::string folder = part.substr(0, part.rfind('/') + 1);
	Relations relations;
	const auto add = [&](const XmlElement &element) {
		const std::string type(element["Type"]);
		const std::string target(element["Target"]);

		relations[std::string(element["Id"])] = {type.substr(type.rfind('/') + 1),
												 target.starts_with('/') ? target : folder + target};
	};

	parse_up_to(largest_other_part, package, folder + "_rels/" + part.substr(folder.size()) + ".rels", {add});
	return relations;
}

std::string
part_of_type(const Relations &relations, std::string_view type)
{
	for (const auto &[id, relation] : relations)
		if (relation.type == type)
			return relation.part;
	return "";
}

/* What XML cannot hold is written as _x000D_, in UTF-16 like the escapes of JSON. */
std::string
unescaped(std::string_view text)
{
	const auto begins_with_escape = [&] {
		return text.starts_with("_x") && text.find_first_not_of("0123456789abcdefABCDEF", 2) == 6 && text[6] == '_';
	};
	std::string plain;

	while (!text.empty())
	{
		const char *const first = text.begin();
		std::string json;

		for (; begins_with_escape(); text.remove_prefix(7))
			json.append("\\u").append(text.substr(2, 4));
		try
		{
			if (!json.empty())
				plain += JsonPart{"", '"' + json + '"'}.text();
		}
		catch (const std::exception &)
		{
			/* half of a surrogate pair */
			plain.append(first, text.begin());
		}

		const std::string_view literal = text.substr(0, text.find("_x", 1));

		plain += literal;
		text.remove_prefix(literal.size());
	}
	return plain;
}

/* Is the parser in the text of a value? Phonetic readings are not part of it. */
struct TextPosition
{
	void
	pass(std::string_view name, bool is_begin)
	{
		if (name == "rPh")
			is_phonetic = is_begin;
		is_inside = is_begin && !is_phonetic && (name == "t" || name == "v");
	}

	bool is_inside = false;
	bool is_phonetic = false;
};

struct StoredCell
{
	std::string type;
	size_t style = 0;
	std::string value;
	bool has_value = false;
	bool has_formula = false;
	std::string formula = {};
};

/* From 0, of a reference such as AB12. */
size_t
column_of_reference(std::string_view reference)
{
	size_t column = 0;

	for (const char letter : reference.substr(0, 4))
		if (letter >= 'A')
			column = 26 * column + (letter & 31);
	return column - 1;
}

class Xlsx final : public Workbook
{
  public:
	Xlsx(const Package &package, const std::string &main_part);
	void read(size_t sheet, const OnRow &on_row) const override;

  private:
	void read_styles(const std::string &part);
	void read_strings(const std::string &part);
	SheetCell cell_of(const StoredCell &stored) const;
	SheetCell numeric_cell(std::string_view stored, const NumberFormat &format) const;

	const Package &package_;
	std::vector<std::string> sheet_parts_;
	bool counts_from_1904_ = false;
	bool needs_calculating_ = false;
	std::map<size_t, NumberFormat> formats_; /* by id */
	std::vector<const NumberFormat *> styles_;
	std::string strings_;
	std::deque<std::uint32_t> string_bounds_ = {0};
};

Xlsx::Xlsx(const Package &package, const std::string &main_part) : package_(package)
{
	const Relations relations = relations_of(package, main_part);
	const auto begin = [&](const XmlElement &element) {
		counts_from_1904_ |= element.name == "workbookPr" && element.is_set("date1904");
		needs_calculating_ |= element.name == "calcPr" && element.is_set("fullCalcOnLoad");
		if (element.name != "sheet" || element["id"].empty())
			return;

		const auto found = relations.find(element["id"]);

		if (found == relations.end())
			throw package.damage(fmt::format("The sheet \"{}\" is missing.", element["name"]));
		sheets.push_back({unescaped(element["name"]), is_among(element["state"], "hidden veryHidden")});
		sheet_parts_.push_back(found->second.part);
	};

	parse_up_to(largest_other_part, package, main_part, {begin});
	/* if a cell needs a part that is missing, that cell fails */
	if (const std::string part = part_of_type(relations, "styles"); package.has(part))
		read_styles(part);
	if (const std::string part = part_of_type(relations, "sharedStrings"); package.has(part))
		read_strings(part);
	for (size_t i = 0; i < sheets.size(); i++)
		read(i, [&](const SheetRow &) {
			sheets[i].is_empty = false;
			throw StopParsing();
		});
}

void
Xlsx::read_styles(const std::string &part)
{
	std::string list; /* named styles and conditional formats have the same elements */
	const auto begin = [&](const XmlElement &element) {
		const size_t id = ordinal_of(element["numFmtId"]);

		if (is_among(element.name, "numFmts cellXfs cellStyleXfs dxfs"))
			list = element.name;
		else if (list == "numFmts" && element.name == "numFmt")
			formats_[id] = NumberFormat::parse(element["formatCode"]);
		else if (list == "cellXfs" && element.name == "xf")
			styles_.push_back(&formats_.try_emplace(id, NumberFormat::built_in(id)).first->second);
	};

	parse_up_to(largest_other_part, package_, part, {begin});
}

void
Xlsx::read_strings(const std::string &part)
{
	TextPosition position;
	const auto begin = [&](const XmlElement &element) { position.pass(element.name, true); };
	const auto end = [&](std::string_view name) {
		position.pass(name, false);
		if (name == "si")
			string_bounds_.push_back(static_cast<std::uint32_t>(strings_.size()));
	};
	const auto text = [&](std::string_view more) {
		if (position.is_inside)
			strings_ += more;
	};

	/* growing would need twice the memory */
	if (package_.size_of(part) <= largest_strings)
		strings_.reserve(package_.size_of(part));
	parse_up_to(largest_strings, package_, part, {begin, end, text});
}

SheetCell
Xlsx::numeric_cell(std::string_view stored, const NumberFormat &format) const
{
	const std::optional<double> number = parse_number(stored);

	if (!number)
		return {std::string(stored), CellFlaw::error};
	if (!format.has_date && !format.has_time)
		return {number_text(stored, *number, format),
				has_lost_digits(stored, *number) ? CellFlaw::lost_digits : CellFlaw::none};
	if (std::optional<std::string> date = date_text(*number, format, counts_from_1904_))
		return {std::move(*date)};
	return {number_text(stored, *number, {}), CellFlaw::no_date};
}

SheetCell
Xlsx::cell_of(const StoredCell &stored) const
{
	static const NumberFormat general;
	const std::string_view type = stored.type;
	const std::string_view value = trimmed(stored.value);
	const bool is_text = type == "str" || type == "inlineStr";

	/* libraries that write workbooks cannot calculate, and leave nothing or 0 */
	if (stored.has_formula &&
		(is_text ? !stored.has_value : value.empty() || (needs_calculating_ && value == "0" && type != "b")))
		return {std::string(value), CellFlaw::not_calculated};
	if (is_text)
		return {unescaped(stored.value)};
	if (value.empty())
		return {};
	if (type == "s")
	{
		const size_t index = package_.number(value, UINT32_MAX);

		if (index + 1 >= string_bounds_.size())
			throw package_.damage(fmt::format("The shared string {} is missing.", index));
		return {unescaped({strings_.data() + string_bounds_[index], strings_.data() + string_bounds_[index + 1]})};
	}
	if (type == "b")
		return {is_among(value, "0 false") ? "FALSE" : "TRUE"};
	if (type == "e")
		return {std::string(value), CellFlaw::error};
	if (stored.style > 0 && stored.style >= styles_.size())
		throw package_.damage(
			fmt::format("The style {} is missing, so dates cannot be told from numbers.", stored.style));

	const NumberFormat &format = styles_.empty() ? general : *styles_[stored.style];

	if (type != "d")
		return numeric_cell(value, format);

	const bool is_day =
		!format.has_time && value.find('T') == 10 && value.find_first_not_of("0:.Z", 11) == std::string_view::npos;

	return {std::string(is_day ? value.substr(0, 10) : value)};
}

void
Xlsx::read(size_t sheet, const OnRow &on_row) const
{
	SheetRow row(package_);
	StoredCell stored;
	TextPosition position;
	size_t column = 0;
	bool is_in_data = false;
	bool is_in_formula = false;
	const auto begin = [&](const XmlElement &element) {
		is_in_data |= element.name == "sheetData";
		if (!is_in_data)
			return;
		position.pass(element.name, true);
		stored.has_value |= position.is_inside;
		is_in_formula = element.name == "f";
		stored.has_formula |= is_in_formula;
		if (element.name == "c")
		{
			stored = {std::string(element["t"]), ordinal_of(element["s"])};
			if (const std::string_view reference = element["r"]; !reference.empty())
				column = column_of_reference(reference);
		}
		/* some writers give the text in both ways */
		else if (element.name == "is" || element.name == "v")
			stored.value.clear();
		else if (element.name == "row")
		{
			const std::int64_t number = element["r"].empty()
											? row.number + 1
											: static_cast<std::int64_t>(package_.number(element["r"], most_sheet_rows));

			if (number <= row.number)
				throw package_.damage(fmt::format("Row {} follows row {}.", number, row.number));
			row.begin(number, element.is_set("hidden"));
			column = 0;
		}
	};
	const auto end = [&](std::string_view name) {
		is_in_data &= name != "sheetData";
		position.pass(name, false);
		if (std::exchange(is_in_formula, false))
			row.has_totals |= sums_its_column(stored.formula, column);
		if (is_in_data && name == "c")
			row.set(column++, cell_of(stored));
		else if (is_in_data && name == "row" && !row.cells.empty())
			on_row(row);
	};
	const auto text = [&](std::string_view more) {
		if (position.is_inside || is_in_formula)
			row.append(is_in_formula ? stored.formula : stored.value, more);
	};

	package_.parse(sheet_parts_[sheet], {begin, end, text});
}

} // namespace

std::unique_ptr<Workbook>
open_xlsx(const Package &package)
{
	const std::string part =
		package.has("_rels/.rels") ? part_of_type(relations_of(package, ""), "officeDocument") : "xl/workbook.xml";

	if (part.ends_with(".bin"))
		throw Error(package.name + " is a binary Excel workbook (xlsb)",
					"Save it as xlsx, or the sheet as CSV (UTF-8).");
	return package.has(part) ? std::make_unique<Xlsx>(package, part) : nullptr;
}

} // namespace queen::cli
