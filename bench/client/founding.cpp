/*
 * founding.cpp: the load of bench/founding.sh, through the calls of version 1.0. Settings: messages, dedup (0 or 1).
 */
#include "client.h"

namespace queen::bench
{

static constexpr long batch = 100, partitions = 200, pushes_between_pops = 2000;

static std::string
json_array(const std::function<std::string()> &element)
{
	std::string text;

	for (long n = 0; n < batch; n++)
		text += (n == 0 ? "[" : ", ") + element();
	return jsonb(text + "]");
}

static long
drain(Connection &connection)
{
	for (long completed = 0;;)
	{
		const Result rows = connection.run("SELECT lease, message_id, message FROM queen.pop('q', 'g', 1000)");

		if (rows.rows() == 0)
			return completed;
		completed += get_int4(connection.run("SELECT queen.ack($1)::int", {rows.get(0, 0)}).get(0, 0), 0);
	}
}

void
run_founding()
{
	const std::string messages = json_array([] { return R"({"d": ")" + std::string(248, 'x') + "\"}"; });
	const long pushes = number("messages") / batch;
	Connection connection;
	Messages keys;
	long completed = 0;

	for (long n = 1; n <= pushes; n++)
	{
		const std::string partition = "p" + std::to_string(n % partitions);

		if (number("dedup") != 0)
			connection.run(
				"SELECT count(*) FROM queen.push_batch('q', $1, $2, dedup_keys => $3)",
				{messages, partition, json_array([&] { return '"' + std::string(keys.dedup_key()) + '"'; })});
		else
			connection.run("SELECT count(*) FROM queen.push_batch('q', $1, $2)", {messages, partition});
		if (n % pushes_between_pops == 0 || n == pushes)
			completed += drain(connection);
	}
	if (completed != pushes * batch)
		throw std::runtime_error("only " + std::to_string(completed) + " messages were completed");
}

} // namespace queen::bench
