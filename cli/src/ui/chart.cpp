/*
 * chart.cpp: values over time as SVG. See chart.h.
 *
 * The marks lie in an inner SVG that is stretched to the width of the page: x counts steps, and y runs from 0 at the top to
 * 100. The labels are placed in the outer one by percentages, so that their text keeps its size.
 */
#include "ui/chart.h"

#include <fmt/format.h>

#include <algorithm>
#include <cmath>
#include <ctime>

#include "output/units.h"

namespace queen::cli::ui
{

namespace
{

constexpr int most_grid_lines = 4;
constexpr int most_time_labels = 6;
constexpr std::int64_t hour = 3600;
constexpr std::int64_t day = 86400;
constexpr std::int64_t round_durations[] = {1,	 2,	  5,	10,	  15,	30,	   60,	  120,	 300,
											600, 900, 1800, 3600, 7200, 10800, 21600, 43200, day};

/* The smallest of 1, 2, 5, 10, 20 and so on that is at least so large. */
std::int64_t
round_number(double least)
{
	for (std::int64_t power = 1;; power *= 10)
		for (const int digit : {1, 2, 5})
			if (static_cast<double>(digit * power) >= least)
				return digit * power;
}

std::int64_t
round_duration(double least)
{
	const auto *found = std::ranges::lower_bound(round_durations, std::llround(std::ceil(least)));

	return found != std::end(round_durations) ? *found : day * round_number(least / day);
}

bool
is_known(const std::optional<double> &sample)
{
	return sample.has_value();
}

std::string
utc(std::int64_t seconds, const char *format)
{
	const std::time_t time = seconds;
	std::tm parts{};
	char text[40];

	return {text, std::strftime(text, sizeof text, format, gmtime_r(&time, &parts))};
}

/* A line through each run of known samples among those from first to before end; is_closed: the area below it. */
std::string
outline(const Samples &samples, size_t first, size_t end, double top, bool is_closed)
{
	std::string path;

	for (size_t at = first; at < end; at++)
	{
		if (!samples[at])
			continue;

		const double y = 100 - *samples[at] / top * 100;

		/* "h0" makes a dot of a sample that has no neighbours. */
		if (at == first || !samples[at - 1])
			path += is_closed ? fmt::format("M{}.5 100V{:.1f}", at, y) : fmt::format("M{}.5 {:.1f}h0", at, y);
		else
			path += fmt::format("L{}.5 {:.1f}", at, y);
		if (is_closed && (at + 1 == end || !samples[at + 1]))
			path += "V100z";
	}
	return path;
}

/* Raises the stacks by the bars. */
std::string
bars(const Samples &samples, size_t first, size_t end, double top, std::vector<double> &stacks)
{
	std::string path;

	for (size_t at = first; at < end; at++)
	{
		if (samples[at].value_or(0) <= 0)
			continue;

		/* One failure among thousands of messages must still show. */
		const double height = std::max(*samples[at] / top * 100, 0.8);

		path += fmt::format("M{}.14 {:.1f}h.72v-{:.1f}h-.72z", at, 100 - stacks[at], height);
		stacks[at] += height;
	}
	return path;
}

std::string
path_element(const char *classes, const std::string &path)
{
	return path.empty() ? "" : fmt::format(R"(<path class="{}" d="{}"/>)", classes, path);
}

size_t
steps_of(const Chart &chart)
{
	return chart.series[0].samples.size();
}

Chart
without_overlaps(Chart chart)
{
	for (size_t i = 1; i < chart.series.size(); i++)
		for (size_t at = 0; chart.series[i].is_part && at < steps_of(chart); at++)
			if (std::optional<double> &whole = chart.series[i - 1].samples[at])
				whole = std::max(0.0, *whole - chart.series[i].samples[at].value_or(0));
	return chart;
}

double
peak_of(const Chart &chart)
{
	double peak = 0;

	for (size_t at = 0; at < steps_of(chart); at++)
	{
		double stack = 0;

		for (const Series &series : chart.series)
		{
			stack += series.mark == Mark::bars ? series.samples[at].value_or(0) : 0;
			peak = std::max({peak, stack, series.samples[at].value_or(0)});
		}
	}
	return peak;
}

std::string
marks(const Chart &chart, double top)
{
	const size_t steps = steps_of(chart);
	const size_t whole = chart.is_growing ? steps - 1 : steps;
	std::vector<double> stacks(steps);
	std::string unknown;
	std::string svg;

	for (size_t at = 0; at < steps; at++)
		if (!chart.series[0].samples[at] && !chart.is_sparse)
			unknown += fmt::format("M{} 0h1v100h-1z", at);

	for (const Series &series : chart.series)
	{
		svg += fmt::format(R"(<g class="{}">)", series.tone);
		if (series.mark == Mark::bars)
		{
			svg += path_element("bars", bars(series.samples, 0, whole, top, stacks));
			svg += path_element("bars growing", bars(series.samples, whole, steps, top, stacks));
		}
		else
		{
			if (series.mark == Mark::area)
				svg += path_element("area", outline(series.samples, 0, whole, top, true));
			svg += path_element("line", outline(series.samples, 0, whole, top, false));
		}
		svg += "</g>";
	}
	return fmt::format(R"(<svg class="marks" viewBox="0 0 {} 100" preserveAspectRatio="none">{}{}</svg>)", steps,
					   path_element("unknown", unknown), svg);
}

std::string
value_axis(const Chart &chart, double spacing, double top)
{
	std::string svg;

	for (int line = 0; line * spacing <= top; line++)
	{
		const double value = line * spacing;

		svg += fmt::format(
			R"(<line x2="100%" y1="{0:.1f}%" y2="{0:.1f}%"/><text class="value" x="-8" y="{0:.1f}%">{1}</text>)",
			100 - value / top * 100, chart.is_duration && line > 0 ? human_duration(value) : human_number(value));
	}
	return svg;
}

std::string
time_axis(const Chart &chart)
{
	const std::int64_t span = chart.step * static_cast<std::int64_t>(steps_of(chart));
	const std::int64_t spacing = std::max(chart.step, round_duration(static_cast<double>(span) / most_time_labels));
	std::string svg;

	for (std::int64_t time = (chart.start + spacing - 1) / spacing * spacing; time < chart.start + span;
		 time += spacing)
		svg += fmt::format(R"(<text class="time" x="{:.1f}%" y="100%" dy="18"{}>{}</text>)",
						   100.0 * (static_cast<double>(time - chart.start) + 0.5 * static_cast<double>(chart.step)) /
							   static_cast<double>(span),
						   spacing < day ? fmt::format(R"( data-time="{}")", time) : "",
						   utc(time, spacing < day ? "%H:%M UTC" : "%b %d"));
	return svg;
}

/* Names a long gap at the start, which would otherwise look like a time without messages. */
std::string
gap_label(const Chart &chart)
{
	const Samples &samples = chart.series[0].samples;
	const auto gap = std::ranges::find_if(samples, is_known) - samples.begin();
	const double percent = 100.0 * static_cast<double>(gap) / static_cast<double>(samples.size());

	return percent < 25 || chart.is_sparse
			   ? ""
			   : fmt::format(R"(<text class="gap" x="{:.1f}%" y="46%">no data</text>)", percent / 2);
}

std::string
shown(const Chart &chart, const std::optional<double> &sample)
{
	if (!sample)
		return chart.is_sparse ? "none" : "unknown";
	if (chart.is_duration)
		return human_duration(*sample);
	return *sample < 100 ? human_number(*sample) : human_count(std::llround(*sample));
}

/* The script shows times in the visitor's zone. Days are those of UTC. */
std::string
step_label(std::int64_t time, std::int64_t step)
{
	if (step >= day)
		return utc(time, "%Y-%m-%d");
	return fmt::format(R"(<span data-time="{}"{}>{}</span>)", time, step >= hour ? " data-dated" : "",
					   utc(time, step >= hour ? "%Y-%m-%d %H:%M UTC" : "%H:%M UTC"));
}

/* The script takes its tooltips from here. */
std::string
table(const Chart &chart)
{
	std::string html = "<thead><tr><th>Time</th>";

	for (const Series &series : chart.series)
		html += fmt::format(R"(<th class="{}">{}</th>)", series.tone, series.name);
	html += "</tr></thead><tbody>";
	for (size_t at = steps_of(chart); at-- > 0;)
	{
		const std::int64_t time = chart.start + chart.step * static_cast<std::int64_t>(at);

		html += fmt::format("<tr><td>{}{}</td>", step_label(time, chart.step),
							chart.is_growing && at + 1 == steps_of(chart) ? ", so far" : "");
		for (const Series &series : chart.series)
			html += "<td>" + shown(chart, series.samples[at]) + "</td>";
		html += "</tr>";
	}
	return html + "</tbody>";
}

} // namespace

std::string
chart_html(const Chart &chart)
{
	const Chart drawn = without_overlaps(chart);
	const double unit = chart.is_sparse && peak_of(drawn) < 1 ? 0.001 : 1;
	const double peak = std::max(peak_of(drawn), unit);
	const double spacing = unit * static_cast<double>((chart.is_duration && unit == 1 ? round_duration : round_number)(
									  peak / unit / most_grid_lines));
	const double top = std::ceil(peak / spacing) * spacing;
	std::string legend;

	if (chart.series.size() > 1)
		for (const Series &series : chart.series)
			legend += fmt::format(R"(<span class="key {}{}">{}</span>)", series.tone,
								  series.mark == Mark::bars ? "" : " thin", series.name);

	return fmt::format(
		R"(<figure class="chart"><figcaption><h3>{0}</h3>{1}</figcaption>)"
		R"(<div class="plot"><svg role="img" aria-label="Chart: {0}. A table of the values follows.">{2}{3}{4}</svg></div>)"
		R"(<details><summary>Values</summary><div class="table" tabindex="0"><table>{5}</table></div></details></figure>)",
		chart.title, legend, value_axis(chart, spacing, top), time_axis(chart) + gap_label(chart), marks(drawn, top),
		table(chart));
}

std::string
small_bars_html(const std::vector<Series> &series)
{
	const Chart chart = {.series = series};

	return fmt::format(R"(<svg class="sparkline" aria-hidden="true"><line x2="100%" y1="100%" y2="100%"/>{}</svg>)",
					   marks(chart, std::max(peak_of(chart), 1.0)));
}

std::string
sparkline_html(const Samples &samples)
{
	if (std::ranges::count_if(samples, is_known) < 2)
		return "";

	const double peak = **std::ranges::max_element(samples);
	const double top = std::max(peak, 1.0);

	return fmt::format(
		R"(<svg class="sparkline added" viewBox="0 0 {} 100" preserveAspectRatio="none" role="img" aria-label="peak {}">{}{}</svg>)",
		samples.size(), human_number(peak), path_element("area", outline(samples, 0, samples.size(), top, true)),
		path_element("line", outline(samples, 0, samples.size(), top, false)));
}

} // namespace queen::cli::ui
