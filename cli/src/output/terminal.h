/*
 * terminal.h: standard output for results, and standard error for notes and progress. Any thread may write.
 */
#ifndef QUEEN_CLI_OUTPUT_TERMINAL_H
#define QUEEN_CLI_OUTPUT_TERMINAL_H

#include <chrono>
#include <string>
#include <string_view>
#include <vector>

#include "base/error.h"

namespace queen::cli
{

/* A reader such as head has seen enough. The program ends without a word, and with success. */
class OutputClosed : public Error
{
  public:
	OutputClosed() : Error("", {}, ExitStatus::ok)
	{
	}
};

/* Write these very bytes, at once. Throws OutputClosed, Interrupted or Error. */
void write_output(std::string_view bytes);

/* Throws OutputClosed if the reader has gone, for commands that may have nothing to write for long. */
void check_output();

bool output_is_terminal();

/* In columns: COLUMNS, or else the terminal's; 0 if there is no limit. */
size_t output_width();

enum class Colour
{
	none,
	bold,
	faint,
	red,
	green,
	yellow,
	blue,
};

/* For standard output: unchanged in a pipe, with NO_COLOR, and on a dumb terminal. The text must be safe already. */
std::string coloured(const std::string &text, Colour colour);

/* These two take safe text, as for_terminal returns it. What is cut ends in an ellipsis. */
size_t display_width(std::string_view text);
std::string cut_to_width(std::string_view text, size_t width);

/* Safe text, on one line. */
struct GridCell
{
	std::string text;
	Colour colour = Colour::none;
};

struct GridColumn
{
	size_t least_width = 0;
	bool to_right = false;
};

inline constexpr size_t column_gap = 2;

/* The lines in columns, with colours as for coloured. Nothing is cut. */
std::string aligned(const std::vector<GridColumn> &columns, const std::vector<std::vector<GridCell>> &lines);

/* A line on standard error. The text may contain anything. */
void note(std::string_view text);

/*
 * if (progress.is_due())
 *     progress.show("sent " + counted(count, "message"));
 *
 * A terminal gets one line, which is rewritten and finally erased; anything else a line each minute. Short work shows
 * nothing.
 */
class Progress
{
  public:
	Progress();
	Progress(const Progress &) = delete;
	Progress &operator=(const Progress &) = delete;
	~Progress();

	bool is_due() const;
	void show(std::string_view text);

  private:
	bool on_terminal_;
	std::chrono::steady_clock::time_point due_;
};

} // namespace queen::cli

#endif
