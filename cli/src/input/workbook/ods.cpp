/*
 * ods.cpp: LibreOffice's workbooks (OpenDocument), which have all sheets in one document. See sheets.h.
 */
#include <algorithm>
#include <set>

#include "input/words.h"
#include "input/workbook/sheets.h"
#include "input/workbook/values.h"

namespace queen::cli
{

namespace
{

/* Of a duration such as PT36H05M00.5S */
std::optional<double>
seconds_of(std::string_view duration)
{
	constexpr std::pair<char, int> units[] = {{'D', 86400}, {'H', 3600}, {'M', 60}, {'S', 1}};
	const int sign = duration.starts_with('-') ? -1 : 1;
	double seconds = 0;

	for (const auto &[letter, factor] : units)
	{
		duration.remove_prefix(std::min(duration.find_first_not_of("-PT"), duration.size()));

		const size_t end = duration.find(letter);

		if (const auto count = parse_number(duration.substr(0, end)); count && end != std::string_view::npos)
		{
			seconds += *count * factor;
			duration.remove_prefix(end + 1);
		}
	}
	return duration.empty() && seconds < 1e12 ? std::optional(sign * seconds) : std::nullopt;
}

/* As 00123 and 0.001-23 do for 123. */
bool
shows_padded(std::string shown, std::string_view number)
{
	if (shown.find_first_of(".,/") != std::string::npos && shown.rfind('-') > shown.find_last_of(digits))
		return false;
	std::erase_if(shown, [](char byte) { return !is_one_of(byte, digits); });
	return shown.ends_with(number) && shown.find_first_not_of('0') >= shown.size() - number.size();
}

/* Under a conditional format, a date is stored as a plain number. Only its text tells, by naming that very day. */
std::optional<std::string>
shown_date(std::string_view shown, double days)
{
	/* from 1927 to 2173 */
	if (days < 10'000 || days >= 100'000)
		return std::nullopt;

	std::multiset<double> parts;
	std::string all_digits;

	for (size_t at = 0; (at = shown.find_first_of(digits, at)) != std::string_view::npos;)
	{
		const std::string_view part = shown.substr(at, shown.find_first_not_of(digits, at) - at);

		parts.insert(parse_number(part).value_or(-1));
		all_digits += part;
		at += part.size();
	}
	if (parts.size() < 2 || all_digits.starts_with(std::to_string(static_cast<int>(days))))
		return std::nullopt;

	const std::string date =
		date_text(days, {.has_date = true, .has_time = shown.find(':') != std::string_view::npos}, false).value_or("");
	const auto take = [&](size_t at, size_t size) { return !parts.extract(std::stod(date.substr(at, size))).empty(); };
	const bool has_name = std::ranges::count_if(shown, [](unsigned char byte) { return byte >= 'A'; }) >= 3;

	return (take(0, 4) || take(2, 2)) && take(8, 2) && (take(5, 2) || has_name) ? std::optional(date) : std::nullopt;
}

struct OdsCell
{
	SheetCell finish() const;

	std::string type;
	std::string value;
	std::string shown;
	bool has_formula = false;
	bool is_error = false;
	int paragraphs = 0;
};

SheetCell
OdsCell::finish() const
{
	if (is_error)
		return {shown, CellFlaw::error};
	if (has_formula && paragraphs == 0 && value.empty() && type != "string")
		return {"", CellFlaw::not_calculated};
	if (value.empty())
		return {shown};
	if (type == "boolean")
		return {is_among(value, "0 false") ? "FALSE" : "TRUE"};
	if (type == "date")
	{
		const bool shows_time = shown.find(':') != std::string::npos;
		const bool is_midnight = value.size() == 10 || value.ends_with("T00:00:00");

		/* day 0, as from a formula that refers to an empty cell */
		if (is_midnight && value.starts_with("1899-12-30"))
			return {"0", CellFlaw::no_date};
		return {is_midnight ? value.substr(0, 10) + (shows_time ? "T00:00:00" : "") : value};
	}
	if (type == "string")
		return {value};

	const std::optional<double> number = type == "time" ? seconds_of(value) : parse_number(value);

	if (!number)
		return {value, CellFlaw::error};
	/* a timestamp that shows only its time of day is stored as a duration since day 0 */
	if (type == "time")
		return {date_text(*number / 86400, {.has_time = true, .is_duration = shown.find(':') > 2}, false)
					.value_or(time_text(*number))};
	if (const auto date = type == "float" ? shown_date(shown, *number) : std::nullopt)
		return {*date};

	const std::string text = number_text(value, *number, {});
	const size_t first_digit = shown.find_first_of(digits);
	const bool has_mask = type == "float" && first_digit != std::string::npos &&
						  ((shown[first_digit] == '0' && (*number != 0 || shown.find("00") != std::string::npos)) ||
						   shown.find('-') != std::string::npos) &&
						  shows_padded(shown, text);

	return {has_mask ? shown : text, has_lost_digits(value, *number) ? CellFlaw::lost_digits : CellFlaw::none};
}

/* One pass over the document. It lists the sheets, and passes on the rows of the wanted one. */
class OdsPass
{
  public:
	OdsPass(const Package &package, std::optional<size_t> wanted, Workbook::OnRow on_row)
		: package_(package), wanted_(wanted), on_row_(std::move(on_row)), row_(package)
	{
	}

	std::vector<Sheet> run();

  private:
	void begin(const XmlElement &element);
	void begin_in_cell(const XmlElement &element);
	void begin_cell(const XmlElement &element);
	void end(std::string_view name);
	size_t count_in(std::string_view attribute) const;

	const Package &package_;
	const std::optional<size_t> wanted_;
	const Workbook::OnRow on_row_;
	std::vector<Sheet> sheets_;
	std::string style_;
	std::set<std::string, std::less<>> hiding_styles_;
	SheetRow row_;
	std::optional<OdsCell> cell_;
	size_t column_ = 0;
	size_t row_repeats_ = 1;
	size_t cell_repeats_ = 1;
	bool is_in_paragraph_ = false;
	int skipped_depth_ = 0;
};

size_t
OdsPass::count_in(std::string_view attribute) const
{
	return attribute.empty() ? 1 : package_.number(attribute, most_sheet_rows);
}

void
OdsPass::begin_cell(const XmlElement &element)
{
	OdsCell &cell = cell_.emplace();

	/* LibreOffice adds a second value-type, in its own namespace */
	for (const char **at = element.attributes; *at != nullptr; at += 2)
		cell.is_error |= std::string_view(*at).ends_with(":value-type") && std::string_view(at[1]) == "error";
	cell.type = element["value-type"];
	cell.value = element[is_among(cell.type, "string boolean date time") ? cell.type + "-value" : "value"];
	cell.has_formula = !element["formula"].empty();
	row_.has_totals |= sums_its_column(element["formula"], column_);
	cell_repeats_ = count_in(element["number-columns-repeated"]);
}

void
OdsPass::begin_in_cell(const XmlElement &element)
{
	if (element.name == "p")
	{
		is_in_paragraph_ = true;
		row_.append(cell_->shown, cell_->paragraphs++ > 0 ? "\n" : "");
	}
	/* comments and drawings have text of their own */
	else if (!is_in_paragraph_ || is_among(element.name, "annotation frame ruby-text table-cell table-row"))
		skipped_depth_ = 1;
	else if (element.name == "s")
		row_.append(cell_->shown, std::string(count_in(element["c"]), ' '));
	else if (element.name == "tab" || element.name == "line-break")
		row_.append(cell_->shown, element.name == "tab" ? "\t" : "\n");
}

void
OdsPass::begin(const XmlElement &element)
{
	const std::string_view name = element.name;

	if (skipped_depth_ > 0)
		skipped_depth_++;
	else if (cell_)
		begin_in_cell(element);
	else if (name.ends_with("table-cell"))
		begin_cell(element);
	else if (name == "table-row" && !sheets_.empty() &&
			 (wanted_ ? wanted_ == sheets_.size() - 1 : sheets_.back().is_empty))
	{
		row_.begin(row_.number, is_among(element["visibility"], "collapse filter"));
		row_repeats_ = count_in(element["number-rows-repeated"]);
		column_ = 0;
	}
	else if (name == "table")
	{
		sheets_.push_back({std::string(element["name"]), hiding_styles_.contains(element["style-name"])});
		row_.number = 1;
	}
	else if (name == "style")
		style_ = element["name"];
	else if (name == "table-properties" && element["display"] == "false")
		hiding_styles_.insert(style_);
	else if (is_among(name, "table-row shapes tracked-changes dde-links text presentation drawing"))
		skipped_depth_ = 1;
}

void
OdsPass::end(std::string_view name)
{
	if (skipped_depth_ > 0)
		skipped_depth_--;
	else if (is_in_paragraph_)
		is_in_paragraph_ = name != "p";
	else if (cell_)
	{
		const SheetCell cell = cell_->finish();

		for (size_t i = 0; i < cell_repeats_ && (!cell.text.empty() || cell.flaw != CellFlaw::none); i++)
			row_.set(column_ + i, cell);
		column_ += cell_repeats_;
		cell_.reset();
	}
	else if (name == "table-row")
	{
		const std::int64_t next = row_.number + static_cast<std::int64_t>(row_repeats_);

		sheets_.back().is_empty &= row_.cells.empty();
		for (; wanted_ && !row_.cells.empty() && row_.number < next; row_.number++)
			on_row_(row_);
		row_.number = next;
	}
}

std::vector<Sheet>
OdsPass::run()
{
	const auto text = [&](std::string_view more) {
		if (is_in_paragraph_ && skipped_depth_ == 0)
			row_.append(cell_->shown, more);
	};

	package_.parse("content.xml", {std::bind_front(&OdsPass::begin, this), std::bind_front(&OdsPass::end, this), text});
	return sheets_;
}

class Ods final : public Workbook
{
  public:
	explicit Ods(const Package &package) : package_(package)
	{
		sheets = OdsPass(package, std::nullopt, nullptr).run();
	}

	void
	read(size_t sheet, const OnRow &on_row) const override
	{
		OdsPass(package_, sheet, on_row).run();
	}

  private:
	const Package &package_;
};

} // namespace

std::unique_ptr<Workbook>
open_ods(const Package &package)
{
	const auto refuse_encrypted = [&](const XmlElement &element) {
		if (element.name == "encryption-data")
			throw Error(package.name + " is an encrypted workbook", "Save a copy without a password.");
	};

	if (package.has("META-INF/manifest.xml"))
		package.parse("META-INF/manifest.xml", {refuse_encrypted});
	return package.has("content.xml") ? std::make_unique<Ods>(package) : nullptr;
}

} // namespace queen::cli
