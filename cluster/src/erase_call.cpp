/*
 * erase_call.cpp: CALL queen.erase on a node. PL/Proxy can send only SELECT, within which nothing can commit.
 *
 * Raises. Waits for the node for as long as it answers the listener. Runs in backends.
 */
#include "node_link.h"
#include "node_list.h"
#include "version_check.h"

namespace queen::cluster
{

namespace
{

constexpr int erase_arguments = 8;

void
wait_for_input(PGconn *connection)
{
	(void) WaitLatchOrSocket(MyLatch, WL_LATCH_SET | WL_EXIT_ON_PM_DEATH | WL_SOCKET_READABLE, PQsocket(connection), 0,
							 PG_WAIT_EXTENSION);
	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
}

/* Returns the first value of the result, or null. */
const char *
execute(PGconn *connection, int node, const char *statement, std::span<const char *const> parameters)
{
	bool is_alive = PQsendQueryParams(connection, statement, (int) parameters.size(), nullptr, parameters.data(),
									  nullptr, nullptr, 0) != 0;
	const char *value = nullptr;

	while (is_alive)
	{
		if (PQisBusy(connection) != 0)
		{
			wait_for_input(connection);
			is_alive = PQconsumeInput(connection) != 0;
			continue;
		}

		PGresult *result = PQgetResult(connection);

		if (result == nullptr)
			return value;

		const char *state = PQresultErrorField(result, PG_DIAG_SQLSTATE);
		ErrorData *error = nullptr;

		is_alive = PQresultStatus(result) == PGRES_TUPLES_OK;
		if (state != nullptr)
			error = make_error(MAKE_SQLSTATE(state[0], state[1], state[2], state[3], state[4]),
							   PQresultErrorField(result, PG_DIAG_MESSAGE_PRIMARY),
							   PQresultErrorField(result, PG_DIAG_MESSAGE_DETAIL),
							   PQresultErrorField(result, PG_DIAG_MESSAGE_HINT));
		else if (PQntuples(result) > 0)
			value = pstrdup(PQgetvalue(result, 0, 0));
		PQclear(result);
		if (error != nullptr)
			raise_error(error);
	}
	ereport(ERROR, (errcode(ERRCODE_CONNECTION_FAILURE), errmsg("lost the connection to node %d", node),
					errdetail_internal("%s", pchomp(PQerrorMessage(connection)))));
	pg_unreachable();
}

} // namespace

extern "C"
{
static void
queen_cluster_pass_notice(void *arg, const PGresult *notice)
{
	const char *hint = PQresultErrorField(notice, PG_DIAG_MESSAGE_HINT);

	/* an interrupt must not jump out of libpq */
	HOLD_INTERRUPTS();
	ereport(NOTICE, (errmsg_internal("%s", PQresultErrorField(notice, PG_DIAG_MESSAGE_PRIMARY)),
					 hint != nullptr ? errhint("%s", hint) : 0));
	RESUME_INTERRUPTS();
}
}

/* queen_proxy.erase_on(node, tenant, the arguments of queen.erase, all as text) returns bigint */
SQL_FUNCTION(queen_cluster_erase_on)
{
	const int node = node_argument(fcinfo);
	const char *texts[1 + erase_arguments];
	int64 erased = 0;

	check_version();
	guard_change("erase");
	for (int i = 0; i < (int) lengthof(texts); i++)
		texts[i] = PG_ARGISNULL(i + 1) ? nullptr : text_to_cstring(PG_GETARG_TEXT_PP(i + 1));
	if (ErrorData *refusal = node_prepare(node, false))
		raise_error(refusal);

	const Watched outcome = try_watched(node, 0, [&] {
		Connector *connector = route_connect(node);
		PGconn *connection = connector->connection;

		(void) PQsetNoticeReceiver(connection, queen_cluster_pass_notice, nullptr);
		erased = pg_strtoint64(
			execute(connection, node, "CALL queen_node.erase($1, $2, $3, $4, $5, $6, $7, $8, $9, NULL)", texts));
		connector_free(connector);
	});

	if (outcome.error != nullptr)
		raise_error(outcome.is_expired ? node_expiry(node) : outcome.error);
	PG_RETURN_INT64(erased);
}

} // namespace queen::cluster
