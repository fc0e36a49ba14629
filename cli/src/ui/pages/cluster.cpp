/*
 * cluster.cpp: the page of a proxy's nodes, moves and outbox. It matters most while nodes are away.
 */
#include "output/units.h"
#include "queries/cluster_state.h"
#include "ui/figures.h"
#include "ui/findings.h"

namespace queen::cli::ui
{

namespace
{

constexpr std::int64_t all_buckets = 1024;
constexpr int outbox_rows = 50;

void
add_nodes(Data &part, Connection &db)
{
	const Result nodes = queries::cluster_nodes(db);
	std::int64_t buckets = 0;
	int up = 0;

	for (const Row node : nodes)
	{
		const bool is_up = node["state"].view() == "up";

		up += is_up ? 1 : 0;
		buckets += node["buckets"].integer();
		part["rows"].add({{"node", node["node"]},
						  {"state", node["state"]},
						  {"tone", is_up ? "ok" : "critical"},
						  {"buckets", count_of(node["buckets"])},
						  {"lag", count_of(node["lag"])},
						  {"dead", count_of(node["dead"])},
						  {"timers", count_of(node["timers"])},
						  {"connection", node["connection"]},
						  {"error", node["error"]}});
	}
	part["has_rows"] = !nodes.empty();
	part["up"] = {{"count", up}, {"of", nodes.size()}, {"tone", up == nodes.size() ? "ok" : "critical"}};
	part["served"] = {{"count", human_count(buckets)},
					  {"of", human_count(all_buckets)},
					  {"tone", buckets == all_buckets ? "ok" : "critical"}};
}

void
add_moves(Data &part, Connection &db)
{
	std::int64_t buckets = 0;

	for (const Row move : queries::cluster_moves(db))
	{
		const std::string_view step = move["step"].view();

		buckets += move["_count"].integer();
		part["has_rows"] = true;
		part["rows"].add({{"source", move["source"]},
						  {"target", move["target"]},
						  {"buckets", count_of(move["_count"])},
						  {"step", step},
						  {"is_copying", step == "copying"},
						  {"is_frozen", step == "frozen"},
						  {"active", time_of(move["active_at"])}});
	}
	part["sum"] = human_count(buckets);
}

void
add_outbox(Data &part, Connection &db)
{
	std::int64_t messages = 0;
	std::int64_t failed = 0;
	int seen = 0;

	for (const Row row : queries::cluster_outbox(db))
	{
		messages += row["messages"].integer();
		failed += row["failed"].integer();
		if (++seen <= outbox_rows)
			part["rows"].add({{"queue", row["queue"]},
							  {"tenant", row["_tenant"]},
							  {"sender", row["role"]},
							  {"messages", count_of(row["messages"])},
							  {"failed", count_of(row["failed"])},
							  {"oldest", time_of(row["oldest_at"])},
							  {"error", row["last_error"]}});
	}
	part["has_rows"] = seen > 0;
	part["is_cut"] = seen > outbox_rows;
	part["sum"] = human_count(messages);
	part["failing"] = failed > 0 ? human_count(failed) : "";
}

Response
cluster_page(Request &request)
{
	Connection &db = request.db();
	Data data;

	if (!db.is_proxy())
		throw NotFound("these pages do not show a cluster", "Start queen ui on a proxy, without --local.");
	request.part(data["nodes"], [&](Data &part) { add_nodes(part, db); });
	request.part(data["moves"], [&](Data &part) { add_moves(part, db); });
	request.part(data["outbox"], [&](Data &part) { add_outbox(part, db); });
	request.part(data["attention"], [&](Data &part) { add_findings(part, request, std::nullopt); });
	/* the page says more than they do */
	request.warnings.clear();
	return Response::page("cluster", "Cluster", data);
}

const PageEntry
	cluster_entry({.path = "/cluster", .get = cluster_page, .label = "Cluster", .position = 60, .is_for_proxy = true});

} // namespace

} // namespace queen::cli::ui
