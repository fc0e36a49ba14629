/*
 * chart.h: values over time as SVG, which fills any width and needs no script.
 *
 * Only literals and numbers go in, so the results are safe as HTML.
 */
#ifndef QUEEN_CLI_UI_CHART_H
#define QUEEN_CLI_UI_CHART_H

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

namespace queen::cli::ui
{

/* One for each step. An unknown one leaves a gap. */
using Samples = std::vector<std::optional<double>>;

enum class Mark
{
	bars, /* stacked on the bars of earlier series */
	line,
	area,
};

struct Series
{
	const char *name;
	const char *tone; /* a class of the stylesheet */
	Mark mark;
	Samples samples;
	bool is_part = false; /* of the bars before, which are drawn that much shorter */
};

struct Chart
{
	const char *title;
	std::int64_t start = 0; /* of the first step, in seconds since the epoch */
	std::int64_t step = 0;	/* in seconds */
	std::vector<Series> series;
	bool is_duration = false; /* the samples are seconds */
	bool is_growing = false;  /* the last step is still being counted */
	bool is_sparse = false;	  /* a step without a sample had nothing to measure, and is not unknown */
};

/* A figure with a legend, axes, and the same values as a table. All series have the same number of samples, at least one. */
std::string chart_html(const Chart &chart);

/* The bars of these series, without axes. */
std::string small_bars_html(const std::vector<Series> &series);

/* Empty if fewer than two samples are known. */
std::string sparkline_html(const Samples &samples);

} // namespace queen::cli::ui

#endif
