/*
 * queues.cpp: the list of queues, to search, sort and page through.
 */
#include "ui/figures.h"

namespace queen::cli::ui
{

namespace
{

constexpr int page_size = 50;

constexpr std::pair<const char *, const char *> orders[] = {
	{"name", "Name"}, {"rate", "Busiest"}, {"backlog", "Backlog"}, {"age", "Oldest"}, {"dead", "Dead letters"}};

Response
queues_page(Request &request)
{
	const queries::QueueSelection selection = {.search = request.text("search"),
											   .order_by = request.text("order").value_or("name"),
											   .unattended = request.text("unattended").has_value(),
											   .after = request.text("after"),
											   .max_rows = page_size + 1};
	const Url first_page = request.url.with("after", std::nullopt);
	Data data = {
		{"search", Data::exact(selection.search.value_or(""))},
		{"order", request.text("order")},
		{"in_messages", selection.search ? Data(Url("/messages", {{"search", selection.search}})) : Data()},
		{"only_unattended", selection.unattended},
		{"is_filtered", selection.search || selection.unattended || selection.after || selection.order_by != "name"},
		{"create", request.action("create-queue")}};

	for (const auto &[order, label] : orders)
		data["orders"].add(
			{{"label", label}, {"url", first_page.with("order", order)}, {"current", selection.order_by == order}});

	request.part(data["list"], [&](Data &part) {
		const Queues queues = find_queues(request.db(), selection);

		part = queue_table(request, queues, page_size);
		part["is_empty"] = queues.rows.empty();
		if (selection.after)
			part["paging"]["first"] = first_page;
		if (queues.rows.size() > page_size)
			part["paging"]["next"] = request.url.with("after", queues.rows[page_size - 1]["resume_after"].text());
		data["handicap"] = queues.handicap ? Data{{"problem", *queues.handicap}} : Data();
	});
	return Response::page("queues", "Queues", data);
}

const PageEntry queues_entry({"/queues", queues_page, "Queues", 20});

} // namespace

} // namespace queen::cli::ui
