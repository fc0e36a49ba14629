/*
 * workers.cpp: the page of the processes and sessions that consume.
 */
#include "queries/queue_list.h"
#include "ui/worker_tables.h"

namespace queen::cli::ui
{

namespace
{

constexpr int listed_workers = 100;

Response
workers_page(Request &request)
{
	const OptionalText queue = request.text("queue");
	Data data = {{"typed_queue", Data::exact(queue.value_or(""))}, {"is_detailed", true}};

	request.part(data["list"], [&](Data &part) {
		queries::needing_right("reader", [&] { add_worker_tables(part, request, queue, listed_workers); });
	});
	return Response::page("workers", "Workers", data);
}

const PageEntry workers_entry({"/workers", workers_page, "Workers", 55});

} // namespace

} // namespace queen::cli::ui
