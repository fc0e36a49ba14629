/*
 * calls.cpp: the worker's SQL. See calls.h.
 */
#include "worker/calls.h"

#include <cstring>

#include "base/text.h"

namespace queen::cli
{

namespace
{

constexpr const char *lease_is_lost = "QN001";

std::string
interval_of(Milliseconds time)
{
	return std::to_string(time.count()) + " ms";
}

/* "$1, $2": the message ids and the tokens. */
Statement
ids_and_tokens(const std::vector<Task *> &tasks)
{
	std::vector<std::string> ids;
	std::vector<std::string> tokens;

	for (const Task *task : tasks)
	{
		ids.push_back(task->delivery.message_id);
		tokens.push_back(task->delivery.token);
	}
	return Statement().array(ids).sql("::uuid[], ").array(tokens).sql("::uuid[]");
}

std::vector<bool>
booleans_of(const Result &result)
{
	std::vector<bool> values;

	for (const Row row : result)
		values.push_back(row[0].boolean());
	return values;
}

/* Senders can set any header, and these go on into variables and HTTP headers. */
std::string
if_printable(std::string text)
{
	return std::all_of(text.begin(), text.end(), [](char byte) { return byte >= ' ' && byte <= '~'; }) ? text : "";
}

Delivery
delivery_of(const Row &row)
{
	Delivery delivery = {
		.queue = row["queue"].text(),
		.message_id = row["message_id"].text(),
		.idempotency_key = row["idempotency_key"].text(),
		.attempt = row["attempt"].text(),
		.key = row["key"].text(),
		.group = row["consumer_group"].text(),
		.partition = row["partition"].text(),
		.offset = row["msg_offset"].text(),
		.headers = row["headers"].text(),
		.traceparent = if_printable(row["traceparent"].text()),
		.body = row["payload"].is_null() ? row["message"].text() : row["payload"].bytes(),
		.is_json = row["payload"].is_null(),
		.token = row["token"].text(),
		.lease_time = Milliseconds(row["lease_time"].integer()),
	};

	if (!delivery.traceparent.empty())
		delivery.tracestate = if_printable(row["tracestate"].text());
	return delivery;
}

const char *
record_for_job(Connection &connection, const Task &task, const std::string &error)
{
	const Verdict &verdict = task.verdict;
	const Statement job = Statement().value(task.delivery.message_id).sql(", ").value(task.delivery.token);
	const OptionalText delay = verdict.delay ? OptionalText(interval_of(*verdict.delay)) : std::nullopt;
	Statement call;

	if (!verdict.is_attempt())
	{
		call.sql(delay ? Sql("SELECT queen.postpone(") : Sql("SELECT queen.requeue(")).append(job);
		return connection.run(call.named("delay", delay).sql(")")).value().boolean() ? "returned" : nullptr;
	}
	call.sql(verdict.kind == Verdict::failed ? Sql("queen.retry(") : Sql("queen.fail(")).append(job);

	/* only the job's state tells whether this was its last attempt */
	const Result state = connection.run(Statement("SELECT CASE WHEN ")
											.append(call.named("delay", delay).named("error", error))
											.sql(") THEN EXISTS (SELECT FROM queen.get_job(")
											.value(task.delivery.queue)
											.sql(", ")
											.value(task.delivery.message_id)
											.sql(") WHERE state = 'dead') END"));

	return state.value().is_null() ? nullptr : state.value().boolean() ? "dead" : "failed";
}

const char *
record_for_log(Connection &connection, const Task &task, const std::string &error)
{
	const Verdict &verdict = task.verdict;

	if (!verdict.is_attempt())
	{
		const Statement call = Statement("SELECT queen.release_all(ARRAY[").value(task.delivery.token).sql("::uuid])");

		return connection.run(call).value().integer() > 0 ? "returned" : nullptr;
	}

	Statement call = Statement("SELECT queen.nack(").value(task.delivery.token).named("error", error);

	if (verdict.delay)
		call.named("delay", interval_of(*verdict.delay));
	call.sql(verdict.kind == Verdict::hopeless ? Sql(", dead => true)") : Sql(")"));
	return connection.run(call).value().view() == "dead" ? "dead" : "failed";
}

} // namespace

QueueKind
kind_of_queue(Connection &connection, const std::string &queue)
{
	const Result found = connection.run(Statement("SELECT kind FROM queen.describe_queues(").value(queue).sql(")"));

	return found.empty() ? QueueKind::unknown : found.value().view() == "log" ? QueueKind::log : QueueKind::work;
}

std::vector<std::string>
wait_for_messages(Connection &connection, const std::vector<std::string> &queues, const std::string &group,
				  Milliseconds timeout)
{
	const Result result = connection.run(Statement("CALL queen.wait_any(")
											 .array(queues)
											 .sql(", ")
											 .array(std::vector(queues.size(), group))
											 .named("timeout", interval_of(timeout))
											 .sql(")"));
	std::vector<std::string> ready;

	for (const OptionalText &queue : result.value().elements())
		ready.push_back(queue.value_or(""));
	return ready;
}

std::vector<Delivery>
take_messages(Connection &connection, QueueKind kind, const std::string &queue, const std::string &group, size_t most)
{
	const Statement source = Statement().value(queue).named("consumer_group", group);
	Statement call;
	std::vector<Delivery> deliveries;

	/*
	 * One pop may lease several messages of a partition, which could only wait for each other. So pop is repeated until
	 * it finds nothing; max_messages is always 1, and refers to n so that the call is made anew.
	 */
	if (kind == QueueKind::log)
		call.sql("WITH RECURSIVE pops AS (SELECT 1 AS n, * FROM queen.pop(")
			.append(source)
			.sql(") UNION ALL SELECT n + 1, next.* FROM pops, queen.pop(")
			.append(source)
			.sql(", max_messages => least(n, 1)) next WHERE n < ")
			.value(std::to_string(most))
			.sql("), taken AS (SELECT *, lease AS token, lease_until AS until, NULL AS key FROM pops)");
	else
		call.sql("WITH taken AS (SELECT *, receipt AS token, visible_until AS until, NULL AS consumer_group,"
				 " NULL AS partition, NULL AS msg_offset, left(headers ->> 'queen_key', 255) AS key"
				 " FROM queen.dequeue(")
			.value(queue)
			.named("max_messages", std::to_string(most))
			.sql("))");
	call.sql(" SELECT queue, message_id, queen.idempotency_key(message_id, headers), attempt, key, consumer_group,"
			 " partition, msg_offset, message, payload, coalesce(headers, '{}') AS headers, token,"
			 " CASE WHEN length(headers ->> 'traceparent') <= 512 THEN headers ->> 'traceparent' END AS traceparent,"
			 " CASE WHEN length(headers ->> 'tracestate') <= 512 THEN headers ->> 'tracestate' END AS tracestate,"
			 " greatest(1000, (1000 * extract(epoch FROM until - clock_timestamp()))::int) AS lease_time FROM taken");
	for (const Row row : connection.run(call))
		deliveries.push_back(delivery_of(row));
	return deliveries;
}

bool
has_messages(Connection &connection, QueueKind kind, const std::string &queue, const std::string &group)
{
	Statement call("SELECT EXISTS (SELECT FROM ");

	if (kind == QueueKind::log)
		call.sql("queen.lag(").value(queue).named("consumer_group", group).sql(") WHERE lag > 0)");
	else
		call.sql("queen.count_messages(").value(queue).sql(") WHERE ready + in_flight > 0)");
	return kind != QueueKind::unknown && connection.run(call).value().boolean();
}

std::vector<bool>
extend_leases(Connection &connection, const std::vector<Task *> &tasks)
{
	std::vector<std::string> times(tasks.size());

	std::transform(tasks.begin(), tasks.end(), times.begin(),
				   [](const Task *task) { return interval_of(task->delivery.lease_time); });
	return booleans_of(connection.run(Statement(tasks.at(0)->delivery.is_job()
													? Sql("SELECT queen.change_visibility(id, token, span) IS NOT NULL")
													: Sql("SELECT queen.extend_all(ARRAY[token], span) <> '{}'"))
										  .sql(" FROM unnest(")
										  .append(ids_and_tokens(tasks))
										  .sql(", ")
										  .array(times)
										  .sql("::interval[]) held(id, token, span)")));
}

std::vector<bool>
complete_messages(Connection &connection, const std::vector<Task *> &tasks)
{
	const Statement held = ids_and_tokens(tasks);

	if (tasks.at(0)->delivery.is_job())
		return booleans_of(connection.run(Statement("SELECT queen.acknowledge_batch(").append(held).sql(")")));
	try
	{
		return booleans_of(connection.run(
			Statement("SELECT queen.ack(token) >= 0 FROM unnest(").append(held).sql(") held(id, token)")));
	}
	catch (const Error &error)
	{
		if (error.sqlstate != lease_is_lost)
			throw;
	}

	/* a lost lease has rolled back the others, too */
	std::vector<bool> completed(tasks.size());

	for (size_t i = 0; tasks.size() > 1 && i < tasks.size(); i++)
		completed[i] = complete_messages(connection, {tasks[i]})[0];
	return completed;
}

const char *
record_failure(Connection &connection, const Task &task)
{
	const char *encoding = PQparameterStatus(connection.get(), "server_encoding");
	std::string error = for_terminal(task.verdict.error, true);

	/* another encoding may lack some of its characters */
	if (encoding == nullptr || std::strcmp(encoding, "UTF8") != 0)
		std::replace_if(error.begin(), error.end(), [](char byte) { return (byte & 0x80) != 0; }, '?');
	try
	{
		return task.delivery.is_job() ? record_for_job(connection, task, error) : record_for_log(connection, task, error);
	}
	catch (const Error &refusal)
	{
		if (refusal.sqlstate != lease_is_lost)
			throw;
		return nullptr;
	}
}

} // namespace queen::cli
