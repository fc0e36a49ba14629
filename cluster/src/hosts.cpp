/*
 * hosts.cpp: see hosts.h. No locks. Runs in backends and workers.
 */
#include "hosts.h"

#include <libpq-fe.h>

namespace queen::cluster
{

namespace
{

const char *
value_of(const PQconninfoOption *options, const char *keyword)
{
	for (; options != nullptr && options->keyword != nullptr; options++)
		if (strcmp(options->keyword, keyword) == 0 && options->val != nullptr)
			return pstrdup(options->val);
	return "";
}

List *
split(const char *values)
{
	List *parts = NIL;

	for (char *rest = values[0] != '\0' ? pstrdup(values) : nullptr; rest != nullptr;)
		parts = lappend(parts, strsep(&rest, ","));
	return parts;
}

/* A single port serves all hosts. */
const char *
part_of(const List *parts, int index)
{
	return parts == NIL ? "" : (const char *) list_nth(parts, Min(index, list_length(parts) - 1));
}

/* libpq applies defaults only when it connects, so let it begin, and fail before it uses the network. */
PQconninfoOption *
completed_options(const char *connection)
{
	PGconn *attempt = PQconnectStart(psprintf("%s password=none sslmode=invalid", connection));
	PQconninfoOption *options = PQconninfo(attempt);

	PQfinish(attempt);
	return options;
}

} // namespace

Hosts
hosts_of(const char *connection)
{
	PQconninfoOption *options = completed_options(connection);
	const Host all = {value_of(options, "host"), value_of(options, "hostaddr"), value_of(options, "port")};
	const int seconds = (int) strtol(value_of(options, "connect_timeout"), nullptr, 10);
	const bool is_balanced = strcmp(value_of(options, "load_balance_hosts"), "random") == 0;

	PQconninfoFree(options);

	const List *names = split(all.name);
	const List *addresses = split(all.address);
	const List *ports = split(all.port);
	const int count = Max(list_length(addresses != NIL ? addresses : names), 1);
	Hosts hosts = {(Host *) palloc(sizeof(Host) * (Size) count), 1, seconds > 0 ? (int64) Max(seconds, 2) * 1000 : 0,
				   is_balanced};

	/* lists that do not match are passed on whole, for libpq to report */
	hosts.items[0] = all;
	if ((names != NIL && list_length(names) != count) || (list_length(ports) > 1 && list_length(ports) != count))
		return hosts;
	hosts.count = count;
	for (int i = 0; i < count; i++)
	{
		Host *host = &hosts.items[i];

		*host = {part_of(names, i), part_of(addresses, i), part_of(ports, i)};
		host->needs_lookup = host->address[0] == '\0' && needs_lookup(host->name);
	}
	return hosts;
}

void
append_keyword(StringInfo connection, const char *keyword, const char *value)
{
	appendStringInfo(connection, " %s='", keyword);
	for (; *value != '\0'; value++)
	{
		if (*value == '\'' || *value == '\\')
			appendStringInfoChar(connection, '\\');
		appendStringInfoChar(connection, *value);
	}
	appendStringInfoChar(connection, '\'');
}

/* queen_proxy.options_of(connection) returns text; strict. The value of the keyword options, also from a service file. */
SQL_FUNCTION(queen_cluster_options_of)
{
	PQconninfoOption *options = completed_options(text_to_cstring(PG_GETARG_TEXT_PP(0)));
	const char *value = value_of(options, "options");

	PQconninfoFree(options);
	PG_RETURN_TEXT_P(cstring_to_text(value));
}

} // namespace queen::cluster
