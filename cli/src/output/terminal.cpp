/*
 * terminal.cpp: standard output and standard error. See terminal.h.
 */
#include "output/terminal.h"

#include <libsmartcols/libsmartcols.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include <clocale>
#include <cstdio>
#include <cstring>
#include <cwchar>
#include <memory>
#include <mutex>
#include <utility>

#include "base/signals.h"
#include "base/text.h"

namespace queen::cli
{

namespace
{

using Clock = std::chrono::steady_clock;
using namespace std::chrono_literals;

std::mutex progress_mutex;
bool progress_is_shown = false;

std::string_view
variable(const char *name)
{
	const char *value = std::getenv(name);

	return value != nullptr ? value : "";
}

bool
takes_escapes(int descriptor)
{
	return isatty(descriptor) != 0 && variable("TERM") != "dumb";
}

size_t
width_of_terminal(int descriptor)
{
	winsize size = {};

	return ioctl(descriptor, TIOCGWINSZ, &size) == 0 ? size.ws_col : 0;
}

/* Replace the line of progress, if there is one. */
void
write_error(const std::string &text, bool is_progress = false)
{
	const std::lock_guard lock(progress_mutex);

	std::fputs(((std::exchange(progress_is_shown, is_progress) ? "\r\033[K" : "") + text).c_str(), stderr);
}

/* The output is UTF-8 whatever the user's locale is. */
const locale_t utf8_locale = newlocale(LC_CTYPE_MASK, "C.UTF-8", nullptr);

size_t
width_of(char32_t character)
{
	if (character < 0x7f)
		return 1;

	const locale_t before = uselocale(utf8_locale);
	const int width = wcwidth(static_cast<wchar_t>(character));

	uselocale(before);
	return width < 0 ? 1 : width;
}

/* Null if there is none, or none is wanted. */
const char *
code_of(Colour colour)
{
	static constexpr const char *codes[] = {nullptr,	"\033[1m",	"\033[2m", "\033[31m",
											"\033[32m", "\033[33m", "\033[34m"};
	static const bool wanted = takes_escapes(STDOUT_FILENO) && variable("NO_COLOR").empty();

	return wanted ? codes[static_cast<int>(colour)] : nullptr;
}

} // namespace

void
write_output(std::string_view bytes)
{
	if (output_is_terminal())
		write_error("");
	std::fflush(stdout);
	while (!bytes.empty())
	{
		const ssize_t written = write(STDOUT_FILENO, bytes.data(), bytes.size());
		pollfd room = {STDOUT_FILENO, POLLOUT, 0};

		if (written >= 0)
			bytes.remove_prefix(written);
		else if (errno == EPIPE)
			throw OutputClosed();
		else if (errno == EAGAIN)
			poll(&room, 1, -1);
		else if (errno != EINTR)
			throw Error(std::string("could not write to standard output: ") + std::strerror(errno));
		if (!bytes.empty())
			check_for_stop();
	}
}

void
check_output()
{
	pollfd output = {STDOUT_FILENO, 0, 0};

	if (poll(&output, 1, 0) > 0)
		throw OutputClosed();
}

bool
output_is_terminal()
{
	static const bool is_terminal = isatty(STDOUT_FILENO) != 0;

	return is_terminal;
}

size_t
output_width()
{
	const long columns = std::strtol(variable("COLUMNS").data(), nullptr, 10);

	return columns > 0 ? columns : width_of_terminal(STDOUT_FILENO);
}

std::string
coloured(const std::string &text, Colour colour)
{
	return code_of(colour) == nullptr || text.empty() ? text : code_of(colour) + text + "\033[0m";
}

std::string
aligned(const std::vector<GridColumn> &columns, const std::vector<std::vector<GridCell>> &lines)
{
	const std::unique_ptr<libscols_table, decltype(&scols_unref_table)> table(scols_new_table(), scols_unref_table);
	char *text = nullptr;
	int failure = 0;

	if (columns.empty() || lines.empty())
		return "";
	/* the library would cut without a mark, and escape our escapes */
	scols_table_set_termforce(table.get(), SCOLS_TERMFORCE_NEVER);
	for (const auto enable : {scols_table_enable_noencoding, scols_table_enable_noheadings, scols_table_enable_minout,
							  scols_table_enable_colors})
		enable(table.get(), 1);
	scols_table_set_column_separator(table.get(), std::string(column_gap, ' ').c_str());
	for (const GridColumn &column : columns)
		scols_table_new_column(table.get(), "", static_cast<double>(column.least_width),
							   column.to_right ? SCOLS_FL_RIGHT : 0);
	for (const std::vector<GridCell> &cells : lines)
	{
		libscols_line *line = scols_table_new_line(table.get(), nullptr);

		for (size_t i = 0; i < cells.size(); i++)
			failure |= scols_line_set_data(line, i, cells[i].text.c_str()) |
					   scols_cell_set_color(scols_line_get_cell(line, i), code_of(cells[i].colour));
	}

	const locale_t before = uselocale(utf8_locale);

	failure |= scols_print_table_to_string(table.get(), &text);
	uselocale(before);

	const std::unique_ptr<char, decltype(&std::free)> owner(text, std::free);

	return failure == 0 ? std::string(text) + '\n' : throw std::bad_alloc();
}

size_t
display_width(std::string_view text)
{
	size_t width = 0;

	while (!text.empty())
		width += width_of(take_character(text));
	return width;
}

std::string
cut_to_width(std::string_view text, size_t width)
{
	std::string_view rest = text;
	size_t kept = 0;

	for (size_t used = 0; !rest.empty();)
	{
		used += width_of(take_character(rest));
		if (used > width)
			return std::string(text.substr(0, kept)) + "…";
		if (used < width)
			kept = text.size() - rest.size();
	}
	return std::string(text);
}

void
note(std::string_view text)
{
	write_error(for_terminal(text) + "\n");
}

Progress::Progress() : on_terminal_(takes_escapes(STDERR_FILENO)), due_(Clock::now() + (on_terminal_ ? 500ms : 1min))
{
}

Progress::~Progress()
{
	write_error("");
}

bool
Progress::is_due() const
{
	return Clock::now() >= due_;
}

void
Progress::show(std::string_view text)
{
	const size_t width = width_of_terminal(STDERR_FILENO);

	due_ = Clock::now() + (on_terminal_ ? 200ms : 1min);
	/* a line that wraps could not be erased */
	if (on_terminal_)
		write_error(cut_to_width(for_terminal(text), (width > 1 ? width : 80) - 1), true);
	else
		note(text);
}

} // namespace queen::cli
