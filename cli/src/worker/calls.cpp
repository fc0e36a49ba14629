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

using Tasks = std::vector<Task *>;

constexpr std::chrono::minutes statement_limit(2);

Sql
schema_for(bool is_proxy)
{
	return is_proxy ? Sql("queen_cluster") : Sql("queen");
}

std::string
interval_of(Milliseconds time)
{
	return std::to_string(time.count()) + " ms";
}

/* "$1, $2": the message ids and the tokens. */
Statement
ids_and_tokens(const Tasks &tasks)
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

/*
 * Run the SELECT that make builds. Its row for each task has true, false if the delivery is lost, or "dead". One delivery
 * that is lost or locked can roll back the others, so then each is tried by itself.
 */
std::vector<Answer>
answers_to(Connection &connection, const Tasks &tasks, const std::function<Statement(const Tasks &)> &make)
{
	std::vector<Answer> answers;

	try
	{
		for (const Row row : connection.run(make(tasks).sql(" WHERE set_config('lock_timeout', '50ms', true) <> ''")))
			answers.push_back(row[0].view() == "dead" ? Answer::dead : row[0].boolean() ? Answer::done : Answer::lost);
	}
	catch (const Error &error)
	{
		if (error.sqlstate != "QN001" && error.sqlstate != "55P03")
			throw;
		if (tasks.size() == 1)
			return {error.sqlstate == "QN001" ? Answer::lost : Answer::locked};
		for (Task *task : tasks)
			answers.push_back(answers_to(connection, {task}, make).at(0));
	}
	return answers;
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
		.body = row[row["payload"].is_null() ? "message" : "payload"].text(),
		.is_json = row["payload"].is_null(),
		.token = row["token"].text(),
		.lease_time = Milliseconds(row["lease_time"].integer()),
	};

	if (!delivery.traceparent.empty())
		delivery.tracestate = if_printable(row["tracestate"].text());
	return delivery;
}

OptionalText
delay_of(const Verdict &verdict)
{
	return verdict.delay ? OptionalText(interval_of(*verdict.delay)) : std::nullopt;
}

Statement
giving_back(const Task &task)
{
	const Delivery &delivery = task.delivery;

	if (!delivery.is_job())
		return Statement("SELECT queen.release_all(ARRAY[").value(delivery.token).sql("::uuid]) > 0");
	return Statement(task.verdict.delay ? Sql("SELECT queen.postpone(") : Sql("SELECT queen.requeue("))
		.value(delivery.message_id)
		.sql(", ")
		.value(delivery.token)
		.named("delay", delay_of(task.verdict))
		.sql(")");
}

Statement
failing(const Task &task, const std::string &error)
{
	const Delivery &delivery = task.delivery;
	const bool is_last = task.verdict.kind == Verdict::hopeless;
	const Statement rest =
		Statement().value(delivery.token).named("error", error).named("delay", delay_of(task.verdict));

	if (!delivery.is_job())
		return Statement("SELECT CASE queen.nack(")
			.append(rest)
			.named("dead", is_last ? "true" : "false")
			.sql(") WHEN 'dead' THEN 'dead' ELSE 't' END");
	/* only the job's state tells whether this was its last attempt */
	return Statement(is_last ? Sql("SELECT CASE WHEN queen.fail(") : Sql("SELECT CASE WHEN queen.retry("))
		.value(delivery.message_id)
		.sql(", ")
		.append(rest)
		.sql(") THEN coalesce((SELECT state FROM queen.list_jobs(")
		.value(delivery.queue)
		.sql(", 'dead', message_ids => ARRAY[")
		.value(delivery.message_id)
		.sql("::uuid]) LIMIT 1), 't') END");
}

} // namespace

void
use_read_committed(Connection &connection)
{
	/* a pooler makes up the process id that it announces */
	connection.run(Statement("SELECT set_config('default_transaction_isolation', 'read committed', false)"
							 " WHERE pg_backend_pid() = ")
					   .value(PQbackendPID(connection.get())));
}

void
prepare_for_work(Connection &connection)
{
	/* a request to stop must not cancel a verdict */
	connection.cancel_descriptor = -1;
	connection.time_limit = statement_limit;
	use_read_committed(connection);
}

Statement
subscribing(bool on_proxy, const std::string &queue, const std::string &group)
{
	return Statement("SELECT ")
		.sql(schema_for(on_proxy))
		.sql(".subscribe(")
		.value(queue)
		.sql(", ")
		.value(group)
		.sql(")");
}

QueueKind
kind_of_queue(Connection &connection, const std::string &queue)
{
	try
	{
		const Result found = connection.run(Statement("SELECT kind FROM ")
												.sql(schema_for(connection.is_proxy()))
												.sql(".describe_queues(")
												.value(queue)
												.sql(")"));

		return found.empty() ? QueueKind::unknown : found.value().view() == "log" ? QueueKind::log : QueueKind::work;
	}
	catch (const Error &error)
	{
		/* a right that is limited to a consumer group does not cover this call, and is of use only for a log */
		if (error.sqlstate != "42501")
			throw;
		return QueueKind::log;
	}
}

std::vector<std::string>
wait_for_messages(Connection &connection, const std::vector<std::string> &queues, const std::string &group,
				  Milliseconds timeout)
{
	const Result result = connection.run(Statement("CALL ")
											 .sql(schema_for(connection.is_proxy()))
											 .sql(".wait_any(")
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
take_messages(Connection &connection, QueueKind kind, const Statement &queue, const std::string &group, size_t most)
{
	const Statement source = Statement(queue).named("consumer_group", group);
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
			.append(queue)
			.named("max_messages", std::to_string(most))
			.sql("))");
	/* in the text format a payload would have twice its size, so the format is binary and all else is cast to text */
	call.sql(" SELECT queue, message_id::text, queen.idempotency_key(message_id, headers)::text, attempt::text, key,"
			 " consumer_group, partition, msg_offset::text, message::text, payload, token::text,"
			 " coalesce(headers::text, '{}') AS headers,"
			 " CASE WHEN length(headers ->> 'traceparent') <= 512 THEN headers ->> 'traceparent' END AS traceparent,"
			 " CASE WHEN length(headers ->> 'tracestate') <= 512 THEN headers ->> 'tracestate' END AS tracestate,"
			 " greatest(1000, (1000 * extract(epoch FROM until - clock_timestamp()))::int)::text AS lease_time"
			 " FROM taken");
	for (const Row row : connection.run(call, Format::binary))
		deliveries.push_back(delivery_of(row));
	return deliveries;
}

bool
has_messages(Connection &connection, QueueKind kind, const Statement &queue, const std::string &group)
{
	Statement call("SELECT EXISTS (SELECT FROM ");

	if (kind == QueueKind::log)
		call.sql("queen.lag(").append(queue).named("consumer_group", group).sql(") WHERE lag > 0)");
	else
		call.sql("queen.count_messages(").append(queue).sql(") WHERE ready + in_flight > 0)");
	try
	{
		return kind != QueueKind::unknown && connection.run(call).value().boolean();
	}
	catch (const Error &error)
	{
		/* it has been dropped */
		if (error.sqlstate != "42704" && error.sqlstate != "42809")
			throw;
		return false;
	}
}

std::vector<Answer>
extend_leases(Connection &connection, const Tasks &tasks)
{
	return answers_to(connection, tasks, [](const Tasks &some) {
		std::vector<std::string> times(some.size());

		std::transform(some.begin(), some.end(), times.begin(),
					   [](const Task *task) { return interval_of(task->delivery.lease_time); });
		return Statement(some.at(0)->delivery.is_job()
							 ? Sql("SELECT queen.change_visibility(id, token, span) IS NOT NULL")
							 : Sql("SELECT queen.extend_all(ARRAY[token], span) <> '{}'"))
			.sql(" FROM unnest(")
			.append(ids_and_tokens(some))
			.sql(", ")
			.array(times)
			.sql("::interval[]) held(id, token, span)");
	});
}

std::vector<Answer>
complete_messages(Connection &connection, const Tasks &tasks)
{
	return answers_to(connection, tasks, [](const Tasks &some) {
		const Statement held = ids_and_tokens(some);

		if (some.at(0)->delivery.is_job())
			return Statement("SELECT queen.acknowledge_batch(").append(held).sql(")");
		return Statement("SELECT queen.ack(token) >= 0 FROM unnest(").append(held).sql(") held(id, token)");
	});
}

Answer
record_failure(Connection &connection, Task &task)
{
	const char *encoding = PQparameterStatus(connection.get(), "server_encoding");
	std::string error = for_terminal(task.verdict.error, true);

	/* another encoding may lack some of its characters */
	if (encoding == nullptr || std::strcmp(encoding, "UTF8") != 0)
		std::replace_if(
			error.begin(), error.end(), [](char byte) { return (byte & 0x80) != 0; }, '?');

	const auto make = [&](const Tasks &) {
		return task.verdict.is_attempt() ? failing(task, error) : giving_back(task);
	};

	return answers_to(connection, {&task}, make).at(0);
}

} // namespace queen::cli
