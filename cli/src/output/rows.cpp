/*
 * rows.cpp: printing rows as a table, as NDJSON or as CSV. See rows.h.
 */
#include "output/rows.h"

#include <utility>

#include "base/text.h"
#include "output/terminal.h"
#include "output/values.h"

namespace queen::cli
{

namespace
{

constexpr size_t most_gathered = 100;
constexpr size_t most_gathered_bytes = 8 << 20;
constexpr size_t write_bytes = 1 << 20;
constexpr std::chrono::seconds longest_gathering(2);

struct Field
{
	int place;
	const char *name;
	ValueType type;
};

std::vector<Field>
fields_of(const Result &result)
{
	std::vector<Field> fields;

	for (int i = 0; i < result.columns(); i++)
		if (result.column_name(i)[0] != '_')
			fields.push_back({i, result.column_name(i), ValueType(result.column_type(i))});
	return fields;
}

void
append_ndjson(std::string &out, const Row &row, const std::vector<Field> &fields)
{
	out += '{';
	for (const Field &field : fields)
	{
		out += &field == fields.data() ? "" : ",";
		append_json_string(out, field.name);
		append_json(out += ':', row[field.place], field.type);
	}
	out += "}\n";
}

void
append_csv(std::string &out, const Row &row, const std::vector<Field> &fields)
{
	for (const Field &field : fields)
	{
		const std::string text = plain_text(row[field.place], field.type);
		const bool is_number = field.type.kind != ValueKind::text && text.starts_with('-') &&
							   text.find_first_not_of("0123456789.e+-") == std::string::npos;

		out += &field == fields.data() ? "" : ",";
		if (is_number)
			out += text;
		else if (!row[field.place].is_null())
			append_csv_field(out, text);
	}
	out += '\n';
}

} // namespace

RowFormat
row_format(const Arguments &arguments)
{
	if (!arguments.has("format"))
		return output_is_terminal() ? RowFormat::table : RowFormat::ndjson;

	const std::string name = arguments.choice("format", {"table", "ndjson", "csv"});

	return name == "table" ? RowFormat::table : name == "csv" ? RowFormat::csv : RowFormat::ndjson;
}

RowPrinter::RowPrinter(RowFormat format, std::vector<Column> columns) : format_(format), table_(std::move(columns))
{
}

std::string
RowPrinter::text(const Result &page, const std::vector<Row> &rows)
{
	const std::vector<Field> fields = fields_of(page);
	std::string out;

	count += std::ssize(rows);
	if (format_ == RowFormat::table)
		return table_.page(page, rows);
	if (format_ == RowFormat::csv && !fields.empty() && !std::exchange(has_begun_, true))
		for (const Field &field : fields)
		{
			append_csv_field(out, field.name);
			out += &field == &fields.back() ? '\n' : ',';
		}
	for (const Row &row : rows)
		(format_ == RowFormat::csv ? append_csv : append_ndjson)(out, row, fields);
	return out;
}

void
RowPrinter::print(const Result &page, const std::vector<Row> &rows)
{
	auto from = rows.begin();

	/* in pieces, since escapes can make a text six times as long */
	do
	{
		auto to = format_ == RowFormat::table ? rows.end() : from;

		for (size_t bytes = 0; to != rows.end() && bytes < write_bytes; ++to)
			for (int i = 0; i < page.columns(); i++)
				bytes += (*to)[i].view().size();

		const std::string out = text(page, {std::exchange(from, to), to});

		/* CSV has no escapes of its own */
		write_output(format_ == RowFormat::csv && output_is_terminal() ? for_terminal(out, true) : out);
	} while (from != rows.end());
}

void
RowPrinter::print(const Result &page, const std::function<bool(const Row &)> &wanted)
{
	std::vector<Row> rows;

	for (const Row row : page)
		if (!wanted || wanted(row))
			rows.push_back(row);
	print(page, rows);
}

void
RowPrinter::gather(const Result &page, const std::vector<Row> &rows)
{
	const auto now = std::chrono::steady_clock::now();

	if (format_ != RowFormat::table)
		return print(page, rows);
	if (gathered_rows_.empty())
		gathered_since_ = now;
	if (!rows.empty())
		gathered_bytes_ += PQresultMemorySize(gathered_pages_.emplace_back(page).get());
	gathered_rows_.insert(gathered_rows_.end(), rows.begin(), rows.end());
	count += std::ssize(rows);
	if (gathered_rows_.size() >= most_gathered || gathered_bytes_ > most_gathered_bytes ||
		(output_is_terminal() && now - gathered_since_ > longest_gathering))
		flush();
}

void
RowPrinter::flush()
{
	if (!gathered_rows_.empty())
		write_output(table_.page(gathered_pages_[0], gathered_rows_));
	gathered_rows_.clear();
	gathered_pages_.clear();
	gathered_bytes_ = 0;
}

void
print_rows(RowFormat format, const Result &result, std::vector<Column> columns)
{
	RowPrinter(format, std::move(columns)).print(result);
}

void
print_records(RowFormat format, const Result &result, const std::vector<Column> &columns)
{
	if (format != RowFormat::table)
		return print_rows(format, result);
	for (const Row row : result)
		write_output((row == result[0] ? "" : "\n") + expanded(result, row, columns));
}

} // namespace queen::cli
