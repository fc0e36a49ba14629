/*
 * audit.cpp: lines in the server's log for what destroys messages. See audit.h.
 *
 * They are written just before the commit: a preview that is rolled back leaves none, and a crash cannot lose the line
 * of a transaction that has committed.
 *
 * Raises. No locks. Runs in backends.
 */
#include "server/transactions/audit.h"

#include "server/calls/json.h"
#include "server/calls/uuids.h"
#include "server/memory/containers.h"
#include "server/settings.h"
#include "server/transactions/xact.h"

namespace queen
{

namespace
{

struct AuditLine
{
	const char *text;
	int64 count;
	SubTransactionId subtransaction;
};

/* In TopTransactionContext. */
constinit LocalArray<AuditLine> lines = {};

void
write_lines()
{
	for (int i = 0; i < lines.count; i++)
	{
		AuditLine line = lines.items[i];

		while (i + 1 < lines.count && strcmp(lines.items[i + 1].text, line.text) == 0)
			line.count += lines.items[++i].count;
		/* the statement may hold messages, or the criteria of an erasure */
		ereport(LOG_SERVER_ONLY, (errmsg("queen: %s%s", line.text,
										 line.count > 0 ? psprintf(", count %lld", (long long) line.count) : ""),
								  errhidestmt(true), errhidecontext(true)));
	}
	lines = {};
}

/* Subtransactions that began later are its children. */
void
forget_since(SubTransactionId aborted)
{
	while (lines.count > 0 && lines.items[lines.count - 1].subtransaction >= aborted)
		lines.count--;
}

constexpr TransactionParticipant audit_participant = {write_lines, write_lines, [](bool) { lines = {}; },
													  nullptr,	   nullptr,		forget_since};

const char *
role_name(Oid role)
{
	const char *name = GetUserNameFromId(role, true);

	return name != nullptr ? json_string(name) : psprintf("%u", role);
}

void
add_line(const char *action, const pg_uuid_t *tenant, int64 count)
{
	constexpr pg_uuid_t default_tenant = {};
	StringInfoData text;

	initStringInfo(&text);
	/* not the owner of a SECURITY DEFINER function, but its caller */
	appendStringInfo(&text, "role %s %s in database %s", role_name(GetOuterUserId()), action,
					 json_string(get_database_name(MyDatabaseId)));
	if (tenant != nullptr && memcmp(tenant, &default_tenant, UUID_LEN) != 0)
		appendStringInfo(&text, ", tenant %s", uuid_text(tenant));
	if (GetAuthenticatedUserId() != GetOuterUserId())
		appendStringInfo(&text, ", logged in as %s", role_name(GetAuthenticatedUserId()));

	const MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
	const char *last = lines.count > 0 ? lines.items[lines.count - 1].text : "";

	transaction_join(TransactionStage::audit, &audit_participant);
	lines.append({strcmp(last, text.data) == 0 ? last : pstrdup(text.data), count, GetCurrentSubTransactionId()});
	MemoryContextSwitchTo(caller);
	pfree(text.data);
	if (transaction_flushing())
		write_lines();
}

} // namespace

void
audit_queue(const char *action, Name queue, int64 count)
{
	add_line(psprintf("%s queue %s", action, json_string(name_to_cstring(queue))), setting_tenant(), count);
}

void
audit_database(const char *action)
{
	add_line(action, nullptr, 0);
}

} // namespace queen
