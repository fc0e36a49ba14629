/*
 * own_commits.cpp: queen.check_lease, and the same check for reports. See own_commits.h.
 *
 * Raises. Locks no row. Runs in backends, at any isolation level.
 */
#include "consumer/own_commits.h"

#include "log/pop/leases.h"
#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/calls/uuids.h"
#include "server/rights/guards.h"
#include "server/server_run.h"
#include "workqueue/rows/receipts.h"
#include "workqueue/steps/step_names.h"
#include "workqueue/steps/step_rows.h"

namespace queen
{

namespace
{

const char *
committed_step_name(Jsonb *object)
{
	constexpr JsonField fields[] = {{"step", TEXTOID}, {"failure", INT4OID}};
	NullableDatum values[std::size(fields)];

	json_object_read(object, "an element of steps", fields, values);

	const auto [step, failure] = values;

	return step_name_stored({name_to_cstring(json_field_name(step, "step")),
							 json_option_count(failure, "failure", max_steps, 1), !failure.isnull});
}

/* A step whose transaction is still open belongs to this run of the server, so it is not lost. */
bool
lacks_step(const pg_uuid_t *message_id, const pg_uuid_t *receipt, std::span<Jsonb *> steps)
{
	ReceiptReader reader;
	bool lacks = false;

	receipt_reader_open(&reader, true);
	if (receipt_find(&reader, message_id, receipt))
	{
		const JobRef job = {reader.queue.queue_id, uuid_from_datum(UUIDPGetDatum(message_id))};

		lacks = !std::ranges::all_of(steps, [&](Jsonb *it) { return step_has_begun(job, committed_step_name(it)); });
	}
	receipt_reader_close(&reader);
	return lacks;
}

bool
lacks_ack(const pg_uuid_t *lease, int64 offset)
{
	HeldLease held;
	const bool lacks = lease_look(&held, lease) && held.cursor.committed < offset;

	lease_close(&held);
	return lacks;
}

/* Anybody may call check_lease, but looking takes the locks of a writer. Its result is of use only to these functions. */
void
check_may_use_lease()
{
	const Oid schema = get_namespace_oid("queen", false);
	bool may = false;

	for (const char *name : {"complete", "ack", "save_step", "begin_step", "await_step", "enqueue_children"})
	{
		CatCList *functions = SearchSysCacheList1(PROCNAMEARGSNSP, CStringGetDatum(name));

		for (int i = 0; i < functions->n_members && !may; i++)
		{
			const auto *function = (Form_pg_proc) GETSTRUCT(&functions->members[i]->tuple);

			may = function->pronamespace == schema && may_execute(function->oid);
		}
		ReleaseSysCacheList(functions);
		if (may)
			return;
	}
	aclcheck_error(ACLCHECK_NO_PRIV, OBJECT_FUNCTION, "check_lease");
}

} // namespace

const char *
server_run_text()
{
	return psprintf("%llx", (unsigned long long) server_run());
}

bool
own_commits_are_lost(const pg_uuid_t *message_id, const pg_uuid_t *lease, Jsonb *committed, bool claims_success,
					 int64 last_offset)
{
	constexpr JsonField fields[] = {
		{"server_run", TEXTOID}, {"steps", JSONBOID}, {"completed", BOOLOID}, {"acked", INT8OID}};
	NullableDatum values[std::size(fields)];

	if (committed == nullptr)
		return false;
	json_object_read(committed, "committed", fields, values);

	const auto [run, steps, completed, acked] = values;

	/* within one run, what is missing was rolled back by the handler, and would be again after each redelivery */
	if (strcmp(name_to_cstring(json_field_name(run, "server_run")), server_run_text()) == 0)
		return false;
	if (message_id == nullptr)
		return !acked.isnull && lacks_ack(lease, Min(DatumGetInt64(acked.value), last_offset));
	return (claims_success && json_option_flag(completed)) ||
		   lacks_step(message_id, lease, json_array_read(json_field_jsonb(steps), "steps"));
}

bool
own_commits_have_completion(Jsonb *committed)
{
	const JsonbValue *completed = committed != nullptr ? jsonb_member(committed, "completed") : nullptr;

	return completed != nullptr && completed->type == jbvBool && completed->val.boolean;
}

/* queen.check_lease(message_id, lease, committed, options) returns uuid */
SQL_FUNCTION(queen_check_lease)
{
	/* random in both kinds of token, unlike the last byte, which may name a node */
	constexpr int random_byte = UUID_LEN - 2;

	guard_write("queen.check_lease()");
	check_no_options(fcinfo);

	const pg_uuid_t *lease = lease_argument(fcinfo, 1);
	core::Uuid result = uuid_from_datum(UUIDPGetDatum(lease));

	if (!PG_ARGISNULL(2))
		check_may_use_lease();
	if (own_commits_are_lost(PG_ARGISNULL(0) ? nullptr : PG_GETARG_UUID_P(0), lease, json_field_jsonb(fcinfo->args[2]),
							 false))
		result.bytes[random_byte] ^= 0xff;
	return uuid_to_datum(result);
}

} // namespace queen
