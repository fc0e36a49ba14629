/*
 * sides.cpp: how each side of bench/speed.sh adds and consumes. Settings: side, batch, keys, clients, seconds.
 *
 * Prints the number of messages, and the seconds that they took. Consumers stop early if none is left.
 */
#include <atomic>
#include <cstdio>

#include "client.h"

namespace queen::bench
{

namespace
{

struct Client
{
	long batch = number("batch");
	long keys = number("keys");
	std::string most = std::to_string(batch);
	Connection connection;
	Messages messages;
	long calls = 0;
	Array leases{Type::uuid}, ids{Type::uuid}, receipts{Type::uuid}; /* what the next call acknowledges */
	Array pgmq_ids{Type::int8};

	std::string
	key()
	{
		return std::to_string(1 + messages.draw(keys));
	}

	Array
	mixed_keys()
	{
		Array array(Type::text);

		for (long n = 0; n < batch; n++)
			array.add(key());
		return array;
	}

	Array
	array(Type type)
	{
		Array array(type);

		for (long n = 0; n < batch; n++)
			array.add(messages.next());
		return array;
	}
};

struct Side
{
	void (*add)(Client &);
	std::size_t (*consume)(Client &); /* returns how many it has received */
};

std::size_t
pop_many(Client &client, const std::string &column, long partitions = 1)
{
	const Result result =
		client.connection.run("SELECT lease, message_ids, " + column + " FROM queen.pop_many('q', max_messages => " +
								  client.most + ", max_partitions => " + std::to_string(partitions) + ", ack => $1)",
							  {client.leases});
	std::size_t count = 0;

	client.leases.clear();
	for (int row = 0; row < result.rows(); row++)
	{
		client.leases.add(result.get(row, 0));
		count += get_int4(result.get(row, 2), Array::length_at);
	}
	return count;
}

void
add_bytes(Client &client)
{
	client.connection.run("SELECT queen.push_many('q', payloads => $1, partition => $2)",
						  {client.array(Type::bytea), client.key()});
}

std::size_t
consume_bytes(Client &client)
{
	return pop_many(client, "payloads");
}

void
add_log(Client &client)
{
	if (client.batch == 1)
		client.connection.run("SELECT queen.push('q', $1, $2)", {jsonb(client.messages.next()), client.key()});
	else
		client.connection.run("SELECT queen.push_many('q', $1, partition => $2)",
							  {client.array(Type::text), client.key()});
}

std::size_t
consume_log(Client &client)
{
	return pop_many(client, "messages");
}

void
add_mixed_log(Client &client)
{
	client.connection.run("SELECT queen.push_many('q', $1, $2)", {client.array(Type::text), client.mixed_keys()});
}

std::size_t
consume_mixed_log(Client &client)
{
	return pop_many(client, "messages", client.batch);
}

void
add_work(Client &client)
{
	if (client.batch == 1)
		client.connection.run("SELECT queen.enqueue('q', $1)", {jsonb(client.messages.next())});
	else if (client.keys == 0)
		client.connection.run("SELECT queen.enqueue_array('q', $1)", {client.array(Type::text)});
	else
		client.connection.run("SELECT queen.enqueue_array('q', $1, key => $2)",
							  {client.array(Type::text), client.key()});
}

void
add_mixed(Client &client)
{
	client.connection.run("SELECT queen.enqueue_array('q', $1, keys => $2)",
						  {client.array(Type::text), client.mixed_keys()});
}

std::size_t
consume_work(Client &client)
{
	const Result result = client.connection.run("SELECT message_id, receipt, message FROM queen.dequeue_many('q', " +
													client.most + ", message_ids => $1, receipts => $2)",
												{client.ids, client.receipts});

	client.ids.clear();
	client.receipts.clear();
	for (int row = 0; row < result.rows(); row++)
	{
		client.ids.add(result.get(row, 0));
		client.receipts.add(result.get(row, 1));
	}
	return client.ids.size();
}

constexpr const char *pgmq_delete = "SELECT count(*) FROM pgmq.delete('q', $1::bigint[])";

void
add_pgmq(Client &client)
{
	if (client.batch == 1)
		client.connection.run("SELECT pgmq.send('q', $1::jsonb)", {jsonb(client.messages.next())});
	else
		client.connection.run("SELECT array_agg(id) FROM pgmq.send_batch('q', $1::jsonb[]) id",
							  {client.array(Type::jsonb)});
}

std::size_t
consume_pgmq(Client &client)
{
	const Result result = client.connection.run("SELECT msg_id, message FROM pgmq.read('q', 30, " + client.most +
													") WHERE (" + pgmq_delete + ") >= 0",
												{client.pgmq_ids});

	client.pgmq_ids.clear();
	for (int row = 0; row < result.rows(); row++)
		client.pgmq_ids.add(result.get(row, 0));
	return client.pgmq_ids.size();
}

void
add_pgq(Client &client)
{
	client.connection.run("INSERT INTO pgq.event_1_0 (ev_time, ev_data) SELECT now(), unnest($1::text[]) "
						  "WHERE (SELECT pgq.current_event_table('q')) = 'pgq.event_1_0'",
						  {client.array(Type::text)});
	if (++client.calls % 5 == 0)
		client.connection.run("SELECT pgq.force_tick('q'), pgq.ticker('q')");
}

std::size_t
consume_pgq(Client &client)
{
	for (;;)
	{
		const Result next = client.connection.run("SELECT pgq.next_batch('q', 'c')");
		const std::string_view tick = next.get(0, 0);

		if (tick.empty())
			return 0;

		const int events = client.connection.run("SELECT ev_id, ev_data FROM pgq.get_batch_events($1)", {tick}).rows();

		client.connection.run("SELECT pgq.finish_batch($1)", {tick});
		if (events > 0)
			return events;
	}
}

void
add_copy(Client &client)
{
	std::string data("PGCOPY\n\377\r\n\0\0\0\0\0\0\0\0\0", 19);

	for (long n = 0; n < client.batch; n++)
	{
		const std::string_view message = client.messages.next();

		data.append("\0\1", 2);
		put_int4(data, message.size());
		data += message;
	}
	client.connection.copy_in("COPY bytes FROM STDIN (FORMAT binary)", data + "\377\377");
}

std::size_t
consume_copy(Client &client)
{
	return client.connection.copy_out("COPY bytes TO STDOUT (FORMAT binary)");
}

const std::map<std::string, Side> sides = {
	{"bytes", {add_bytes, consume_bytes}}, {"log", {add_log, consume_log}},
	{"work", {add_work, consume_work}},	   {"mixed", {add_mixed, consume_work}},
	{"pgmq", {add_pgmq, consume_pgmq}},	   {"pgq", {add_pgq, consume_pgq}},
	{"copy", {add_copy, consume_copy}},	   {"mixed_log", {add_mixed_log, consume_mixed_log}},
};

} // namespace

void
run_side(bool adds)
{
	const Side side = sides.at(setting("side"));
	const Clock::time_point start = Clock::now(), end = start + std::chrono::seconds(number("seconds"));
	std::atomic<std::size_t> total = 0;

	in_threads(number("clients"), [&](long) {
		Client client;

		for (std::size_t count = 1; count > 0 && Clock::now() < end; total += count)
		{
			if (adds)
				side.add(client);
			count = adds ? client.batch : side.consume(client);
		}
		if (client.leases.size() > 0)
			client.connection.run("SELECT queen.ack_all($1)", {client.leases});
		if (client.ids.size() > 0)
			client.connection.run("SELECT queen.complete_batch($1, $2)", {client.ids, client.receipts});
		if (client.pgmq_ids.size() > 0)
			client.connection.run(pgmq_delete, {client.pgmq_ids});
	});
	std::printf("%zu %.3f\n", total.load(), std::chrono::duration<double>(Clock::now() - start).count());
}

} // namespace queen::bench
