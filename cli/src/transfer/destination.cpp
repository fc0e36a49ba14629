/*
 * destination.cpp: the queue that "queen send" sends to. See destination.h.
 */
#include "transfer/destination.h"

#include <arpa/inet.h>

#include <algorithm>

#include "base/text.h"
#include "cluster/bucket_map.h"

namespace queen::cli
{

namespace
{

using Batch = std::span<const Outgoing>;
using Part = std::string Outgoing::*;

constexpr Oid bytea_oid = 17;
constexpr Oid text_oid = 25;

bool
any_has(Batch batch, Part part)
{
	return std::any_of(batch.begin(), batch.end(), [&](const Outgoing &one) { return !(one.*part).empty(); });
}

/* In the binary format, which neither side has to escape. Only the content can be empty and not null. */
std::string
array_of(Batch batch, Part part, Oid type)
{
	std::string array;
	const auto add = [&](size_t number) {
		const std::uint32_t swapped = htonl(static_cast<std::uint32_t>(number));

		array.append(reinterpret_cast<const char *>(&swapped), sizeof(swapped));
	};
	size_t size = 0;

	for (const Outgoing &one : batch)
		size += sizeof(std::uint32_t) + (one.*part).size();
	array.reserve(5 * sizeof(std::uint32_t) + size);
	for (const size_t word : {size_t{1}, size_t{1}, size_t{type}, batch.size(), size_t{1}})
		add(word);
	for (const Outgoing &one : batch)
	{
		add((one.*part).empty() && part != &Outgoing::content ? UINT32_MAX : (one.*part).size());
		array += one.*part;
	}
	return array;
}

void
add_options(Statement &statement, const Destination &to, bool has_keys)
{
	statement.named("delay", to.delay)
		.named("deliver_at", to.deliver_at)
		.named("priority", to.priority)
		.named("ttl", to.ttl)
		.named("on_duplicate", to.on_duplicate)
		.named("dedup_window", has_keys ? to.dedup_window : std::nullopt);
	if (to.max_attempts != 0)
		statement.named("max_attempts", to.max_attempts);
}

/* A call for each message, which has every option. */
Statement
single_calls(const Destination &to, Batch batch, bool is_json)
{
	const bool has_routes = any_has(batch, &Outgoing::route);
	const bool has_headers = any_has(batch, &Outgoing::headers);
	const bool has_keys = any_has(batch, &Outgoing::dedup_key);
	Statement statement(has_keys ? Sql("SELECT NULL, ") : Sql("SELECT 0, "));

	statement.sql(batch.size() == 1 ? Sql("(queen.") : Sql("count(queen."))
		.sql(to.is_work ? Sql("enqueue") : Sql("push"))
		.sql(is_json ? Sql("(") : Sql("_bytes("))
		.append(routed_queue(to.queue, to.node, to.epoch))
		.sql(is_json ? Sql(", content::jsonb") : Sql(", content"));
	add_options(statement, to, has_keys);
	if (has_routes)
		statement.sql(to.is_work ? Sql(", key => route") : Sql(", partition => route"));
	if (has_keys)
		statement.sql(", dedup_key => dedup_key");
	if (has_headers)
		statement.sql(", headers => headers::jsonb");
	/* in the select list, unnest stores no copy of its rows */
	statement.sql(")) FROM (SELECT unnest(")
		.binary(array_of(batch, &Outgoing::content, is_json ? text_oid : bytea_oid))
		.sql(is_json ? Sql("::text[]) AS content") : Sql("::bytea[]) AS content"));
	if (has_routes)
		statement.sql(", unnest(").binary(array_of(batch, &Outgoing::route, text_oid)).sql("::text[]) AS route");
	if (has_keys)
		statement.sql(", unnest(")
			.binary(array_of(batch, &Outgoing::dedup_key, text_oid))
			.sql("::text[]) AS dedup_key");
	if (has_headers)
		statement.sql(", unnest(").binary(array_of(batch, &Outgoing::headers, text_oid)).sql("::text[]) AS headers");
	statement.sql(") batch");
	return statement;
}

/* The fastest way, because JSON stays text. */
Statement
array_call(const Destination &to, Batch batch, bool is_json)
{
	const bool has_keys = any_has(batch, &Outgoing::dedup_key);
	const std::string &route = batch.front().route;
	Statement statement(has_keys ? Sql("SELECT NULL, ") : Sql("SELECT 0, "));

	statement.sql(to.is_work ? Sql("(queen.enqueue_array(") : Sql("(queen.push_many("))
		.append(routed_queue(to.queue, to.node, to.epoch))
		.sql(is_json ? Sql(", messages => ") : Sql(", payloads => "))
		.binary(array_of(batch, &Outgoing::content, is_json ? text_oid : bytea_oid));
	add_options(statement, to, has_keys);
	if (any_has(batch, &Outgoing::headers))
		statement.sql(", headers => ").binary(array_of(batch, &Outgoing::headers, text_oid));
	if (std::any_of(batch.begin(), batch.end(), [&](const Outgoing &one) { return one.route != route; }))
		statement.sql(to.is_work ? Sql(", keys => ") : Sql(", partitions => "))
			.binary(array_of(batch, &Outgoing::route, text_oid));
	else if (!route.empty())
		statement.sql(to.is_work ? Sql(", key => ") : Sql(", partition => ")).binary(route);
	if (has_keys)
		statement.sql(", dedup_keys => ").binary(array_of(batch, &Outgoing::dedup_key, text_oid));
	statement.sql("))[1]");
	return statement;
}

void
add_field(std::string &job, const char *name, const std::string &text)
{
	job.append(",\"").append(name).append("\":");
	append_json_string(job, text);
}

/* Only enqueue_many tells which jobs are duplicates. */
Statement
many_jobs(const Destination &to, Batch batch, bool is_json)
{
	const std::pair<const char *, const OptionalText &> options[] = {
		{"delay", to.delay}, {"deliver_at", to.deliver_at},		{"priority", to.priority},
		{"ttl", to.ttl},	 {"on_duplicate", to.on_duplicate}, {"dedup_window", to.dedup_window}};
	std::string common;
	std::string jobs = "[";

	for (const auto &[name, value] : options)
		if (value)
			add_field(common, name, *value);
	if (to.max_attempts != 0)
		common += ",\"max_attempts\":" + std::to_string(to.max_attempts);
	for (const Outgoing &one : batch)
	{
		if (is_json)
			jobs.append("{\"message\":").append(one.content);
		else
		{
			jobs += "{\"payload\":\"\\\\x";
			for (const unsigned char byte : one.content)
				(jobs += "0123456789abcdef"[byte >> 4]) += "0123456789abcdef"[byte & 15];
			jobs += '"';
		}
		if (!one.route.empty())
			add_field(jobs, "key", one.route);
		if (!one.dedup_key.empty())
			add_field(jobs, "dedup_key", one.dedup_key);
		if (!one.headers.empty())
			jobs.append(",\"headers\":").append(one.headers);
		jobs.append(common).append("},");
	}
	jobs.back() = ']';

	Statement statement(batch.size() == 1 ? Sql("SELECT duplicate::int, message_id")
										  : Sql("SELECT count(*) FILTER (WHERE duplicate), NULL"));

	statement.sql(" FROM queen.enqueue_many(")
		.append(routed_queue(to.queue, to.node, to.epoch))
		.sql(", ")
		.value(std::move(jobs))
		.sql(")");
	return statement;
}

} // namespace

/* A producer may call nothing that describes a queue. But an empty batch fails in a way that tells. */
OptionalText
kind_for_sending(Connection &connection, const std::string &queue)
{
	const Transaction never_committed(connection);

	connection.run(Statement("SELECT set_config('queen.auto_create', 'off', true), set_config('queen_send.queue', ")
					   .value(queue)
					   .sql(", true)"));
	/* caught in the server, whose log would otherwise get an error for every run */
	connection.run(R"(DO $$
		BEGIN
			PERFORM queen.enqueue_batch(current_setting('queen_send.queue'), '[]');
			PERFORM set_config('queen_send.kind', 'work', true);
		EXCEPTION
			WHEN wrong_object_type THEN PERFORM set_config('queen_send.kind', 'log', true);
			WHEN undefined_object THEN PERFORM set_config('queen_send.kind', '', true);
		END $$)");
	return connection.run("SELECT nullif(current_setting('queen_send.kind'), '')").value().optional();
}

std::string
headers_with_type(const Destination &to, std::string_view type)
{
	if (type.empty())
		return to.headers.value_or("");

	std::string headers = R"({"queen_type": )";

	append_json_string(headers, type);
	return headers + (!to.headers || *to.headers == "{}" ? "}" : ", " + to.headers->substr(1));
}

Statement
create_statement(const Destination &to, Sql schema)
{
	/* a producer may declare a queue, but not call create_queue */
	return Statement("SELECT ")
		.sql(schema)
		.sql(to.needs_creating ? Sql(".create_queue(") : Sql(".declare_queue("))
		.value(to.queue)
		.sql(to.is_work ? Sql(", 'work')") : Sql(", 'log')"));
}

Statement
send_statement(const Destination &to, Batch batch, bool is_json)
{
	/* push_many has no delays */
	if (!to.is_work && (to.delay || to.deliver_at))
		return single_calls(to, batch, is_json);
	/* the errors of enqueue_many also name a bad option */
	if (!to.is_work || (!any_has(batch, &Outgoing::dedup_key) && batch.front().line != trial_line))
		return array_call(to, batch, is_json);
	/* in JSON, large bytes would exceed what a jsonb can hold; a batch ends with its first large message */
	if (!is_json && batch.back().content.size() > 1 << 20)
		return single_calls(to, batch, is_json);
	return many_jobs(to, batch, is_json);
}

} // namespace queen::cli
