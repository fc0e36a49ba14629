/*
 * bucket_map.cpp: the nodes of a cluster. See bucket_map.h. It compiles xxHash in, so that no library is needed for it.
 */
#include "cluster/bucket_map.h"

#define XXH_INLINE_ALL
#include <xxhash.h>

#if XXH_VERSION_NUMBER < 800
#error "queen needs xxHash 0.8.0 or later: older versions compute other buckets"
#endif

namespace queen::cli
{

int
bucket_of(std::string_view name)
{
	/* the first two bytes of the canonical form */
	return static_cast<int>(XXH3_128bits(name.data(), name.size()).high64 >> 48) % bucket_count;
}

BucketMap::BucketMap(Connection &proxy)
{
	for (const Row row : proxy.run("SELECT node, epoch, buckets, connection,"
								   " ARRAY(SELECT unnest(ARRAY[key, value]) FROM jsonb_each_text(options)) AS options"
								   " FROM queen_cluster.bucket_map()"))
	{
		const int node = static_cast<int>(row["node"].integer());
		const std::vector<OptionalText> options = row["options"].elements();
		std::map<std::string, std::string> keywords;

		for (size_t i = 0; i + 1 < options.size(); i += 2)
			keywords[options[i].value()] = options[i + 1].value_or("");
		nodes[node] = {row["epoch"].optional(), row["connection"].text(), proxy.options_for_node(keywords)};
		for (const OptionalText &bucket : row["buckets"].elements())
			owners.at(std::stoi(bucket.value())) = node;
	}
	if (nodes.empty())
		throw Error("the proxy has no nodes", "With --local, this database counts as a single server.");
}

bool
BucketMap::is_up(int node) const
{
	return nodes.contains(node) && nodes.at(node).epoch;
}

OptionalText
BucketMap::last_epoch(int node) const
{
	return nodes.contains(node) ? nodes.at(node).last_epoch : std::nullopt;
}

Statement
routed_queue(const std::string &queue, std::optional<int> node, const OptionalText &epoch)
{
	if (!node)
		return Statement().value(queue);
	return Statement("queen_cluster.routed(")
		.value(queue)
		.sql(", ")
		.value(*node)
		.sql(", ")
		.value_or_null(epoch)
		.sql(")");
}

void
check_server(Connection &connection, const std::string &queue, int node, const OptionalText &epoch)
{
	try
	{
		/* routed would also refuse a later epoch, which a node gets with new buckets; a negative one means "at least" */
		connection.run(Statement("SELECT ")
						   .append(routed_queue(queue, node))
						   .sql(", queen_node.enter(")
						   .value(node)
						   .sql(", -nullif(")
						   .value_or_null(epoch)
						   .sql("::bigint, 0), NULL, NULL)"));
	}
	catch (Error &error)
	{
		if (error.sqlstate == "55000")
			error.sqlstate = wrong_node;
		throw;
	}
}

Error
on_node(std::optional<int> node, const Error &error)
{
	if (!node || error.status == ExitStatus::interrupted)
		return error;

	Error named("node " + std::to_string(*node) + ": " + error.what(), error.hint, error.status);

	named.detail = error.detail;
	named.sqlstate = error.sqlstate;
	return named;
}

} // namespace queen::cli
