/*
 * entrance.cpp: the checks that every job passes. See entrance.h.
 *
 * Raises. No locks. Runs in backends and in the pulse.
 */
#include "message/entrance.h"

#include "message/encryption.h"
#include "message/result_fields.h"
#include "server/calls/json.h"

namespace queen
{

Entrance
entrance_of_call(FunctionCallInfo fcinfo, Right right)
{
	return {GetUserId(), queue_argument(fcinfo, right)};
}

Entrance
entrance_of_role(Oid role, const char *function, Name queue, Right right)
{
	if (!role_may_call(role, function, right, queue))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied for queue \"%s\"", name_to_cstring(queue)),
						errhint("Call queen.grant_%s() for role \"%s\".", right == Right::admin ? "admin" : "producer",
								GetUserNameFromId(role, false))));
	return {role, queue};
}

bool
entrance_is_blind(const Entrance &entrance)
{
	return !superuser_arg(entrance.role) && !role_may_call(entrance.role, "list_jobs", Right::consumer, entrance.name);
}

Jsonb *
job_admit(const Entrance &entrance, const JobDraft &draft)
{
	const StoredValue content = stored_value(draft.content, draft.form);
	Jsonb *headers = draft.headers;

	/* first, because changing the headers unpacks them */
	message_check_printable(content, stored_value(headers));
	if (draft.origin == JobOrigin::stored)
		return headers;
	if (const JsonbValue *writes = jsonb_member(headers, results_header))
	{
		const char *flaw = results_header_flaw(writes);

		if (flaw != nullptr && draft.origin == JobOrigin::sent)
			raise_invalid(errmsg("invalid header %s: %s", results_header, flaw),
						  errhint("For example: [{\"queue\": \"results\", \"id\": \"report-7\"}]."));
		if (flaw != nullptr || !results_header_is_allowed(writes, entrance.role))
			headers = jsonb_without(headers, results_header);
	}
	if (draft.origin == JobOrigin::sent)
	{
		if (const QueueRow *queue = entrance.queue; queue != nullptr && !draft.may_be_plain &&
													encryption_check(entrance.name, queue->options.encrypted, content))
			(void) encryption_begin(&queue->tenant, entrance.name);

		/* a duplicate tells a blind producer the earlier job's id only if that job names it */
		const bool is_signed = (entrance.queue != nullptr && entrance.queue->options.record_producer) ||
							   (draft.has_dedup_key && entrance_is_blind(entrance));

		headers = headers_build(headers, draft.own, is_signed ? entrance.role : InvalidOid);
	}
	if (headers != draft.headers)
		message_check_printable(content, stored_value(headers));
	return headers;
}

} // namespace queen
