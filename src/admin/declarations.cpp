/*
 * declarations.cpp: who decides an option, the application or an admin. See declarations.h.
 *
 * Raises. Locks: the queue's row, to store defaults. Runs in backends.
 */
#include "admin/declarations.h"

#include "hotlist/xact_notes.h"
#include "server/calls/json.h"
#include "server/transactions/audit.h"
#include "timer_store/timer_wakeup.h"

namespace queen
{

namespace
{

/* Further extras of the queue's row. */
constexpr const char *configured_extra = "configured"; /* options that an admin has set since there is a declaration */
constexpr const char *declared_by_extra = "declared_by"; /* the role, by name, which survives a dump */

/* They delete messages, dead letters or history, or stop a record, beyond what a consumer can do anyway. */
constexpr const char *deleting_options[] = {"message_ttl",	"on_expiry",	  "retention",	   "completed_retention",
											"group_expiry", "dead_retention", "keep_finished", "record_producer"};

/* Each is checked against the other, so an admin that sets one decides both. */
constexpr const char *paired_options[] = {"retry_delay_base", "retry_delay_max"};

bool
is_among(const char *name, std::span<const char *const> names)
{
	return std::ranges::any_of(names, [&](const char *other) { return strcmp(name, other) == 0; });
}

Jsonb *
extra_or_empty(const QueueRow *row, const char *name)
{
	Jsonb *extra = queue_extra(row, name);

	return extra != nullptr ? extra : DatumGetJsonbP(jsonb_parse("{}"));
}

/* Returns whether that has changed it. */
bool
set_extra(QueueRow *row, const char *name, Jsonb *value)
{
	if (compareJsonbContainers(&extra_or_empty(row, name)->root, &value->root) == 0)
		return false;
	queue_set_extra(row, name, JsonbToCString(nullptr, &value->root, 0));
	return true;
}

bool
is_configured(const QueueRow *row, const char *name)
{
	return jsonb_member(queue_extra(row, configured_extra), name) != nullptr ||
		   (queue_option_is_set(row, name) && jsonb_member(queue_extra(row, declared_extra), name) == nullptr);
}

bool
is_overruled(const QueueRow *row, const char *name)
{
	if (is_among(name, paired_options))
		return is_configured(row, paired_options[0]) || is_configured(row, paired_options[1]);
	return is_configured(row, name);
}

/* Turning on a history or a record deletes nothing. */
bool
deletes(const char *name, const char *in_force)
{
	return is_among(name, deleting_options) &&
		   !(strcmp(name, "keep_finished") == 0 && strcmp(in_force, "\"off\"") == 0) &&
		   !(strcmp(name, "record_producer") == 0 && strcmp(in_force, "false") == 0);
}

/* Check the options as if no admin had set any, and return all values as queen.configure prints them. */
Jsonb *
values_of(const QueueRow *row, Jsonb *options)
{
	QueueRow alone = *row;

	std::fill(alone.nulls + queue_col_first_option, alone.nulls + queue_col_paused, true);
	alone.nulls[queue_col_more_options] = true;
	if (Jsonb *defaults = queue_extra(row, library_extra))
		queue_set_extra(&alone, library_extra, JsonbToCString(nullptr, &defaults->root, 0));
	if (JB_ROOT_IS_OBJECT(options))
		options = DatumGetJsonbP(DirectFunctionCall2(jsonb_concat, JsonbPGetDatum(extra_or_empty(row, declared_extra)),
													 JsonbPGetDatum(options)));
	queue_options_merge(&alone, options);
	return DatumGetJsonbP(queue_options_jsonb(&alone));
}

void
report_overruled(const QueueRow *row, const char *name, const char *in_force)
{
	ereport(NOTICE, (errmsg("option \"%s\" of queue \"%s\" stays %s", name, row->name, in_force),
					 errdetail("What queen.configure() or queen.create_queue() has set prevails over a declaration."),
					 errhint("To use the declared value, set the option to null with queen.configure().")));
}

void
report_denied(const QueueRow *row, const char *name, const char *in_force)
{
	ereport(WARNING,
			(errcode(ERRCODE_WARNING_PRIVILEGE_NOT_GRANTED),
			 errmsg("option \"%s\" of queue \"%s\" stays %s", name, row->name, in_force),
			 errdetail("The option can delete data, and the queue was not created by a declaration of this role."),
			 errhint("Have an admin of the queue set it.")));
}

/* The clean-up then deletes what the queue would have kept. */
void
audit_shorter_retention(const QueueRow *before, const QueueRow *after)
{
	const auto compare = [&](const char *name, int64 QueueOptions::*option) {
		const int64 was = before->options.*option;
		const int64 is = after->options.*option;

		if (is != option_off && (was == option_off || is < was))
			audit_queue(psprintf("lowered %s to %s for", name, interval_text(is)), name_from_cstring(after->name));
	};

	compare("message_ttl", &QueueOptions::message_ttl);
	compare("retention", &QueueOptions::retention);
	compare("completed_retention", &QueueOptions::completed_retention);
	compare("dead_retention", &QueueOptions::dead_retention);
	compare("group_expiry", &QueueOptions::group_expiry);
	/* here, off keeps nothing */
	if (const int64 kept = Max(after->options.keep_finished, 0); kept < before->options.keep_finished)
		audit_queue(psprintf("lowered keep_finished to %s for", interval_text(kept)), name_from_cstring(after->name));
	if (before->options.on_expiry != OnExpiry::remove && after->options.on_expiry == OnExpiry::remove)
		audit_queue("stopped keeping expired jobs of", name_from_cstring(after->name));
}

} // namespace

void
declaration_begin(QueueRow *row, Oid role)
{
	queue_set_extra(row, declared_by_extra, psprintf("{\"role\": %s}", json_string(GetUserNameFromId(role, false))));
	queue_set_extra(row, declared_extra, "{}");
}

bool
declaration_is_own(const QueueRow *row)
{
	const char *name = jsonb_cstring(queue_extra(row, declared_by_extra), "role");
	const Oid role = name != nullptr ? get_role_oid(name, true) : InvalidOid;

	return OidIsValid(role) && has_privs_of_role(GetUserId(), role);
}

bool
declaration_merge(QueueRow *row, Jsonb *options, bool may_delete, bool report)
{
	Jsonb *wanted = values_of(row, options);
	Jsonb *before = DatumGetJsonbP(queue_options_jsonb(row));
	Jsonb *declared = extra_or_empty(row, declared_extra);
	Jsonb *configured = extra_or_empty(row, configured_extra);
	Jsonb *changes = nullptr;
	bool changed = false;

	jsonb_each_member(options, [&](const char *name, const JsonbValue *given) {
		const bool is_null = given->type == jbvNull;
		const char *value = json_of(jsonb_member(wanted, name));
		const char *in_force = json_of(jsonb_member(before, name));
		const bool differs = strcmp(value, in_force) != 0;

		if (!may_delete && deletes(name, in_force))
		{
			if (report && differs)
				report_denied(row, name, in_force);
			return;
		}
		declared = is_null ? jsonb_without(declared, name) : jsonb_with(declared, name, value);
		/* once it is declared, its value no longer shows that an admin has set it */
		if (is_configured(row, name))
			configured = jsonb_with(configured, name, "true");
		if (!is_overruled(row, name))
		{
			changes = jsonb_with(changes, name, is_null ? "null" : value);
			changed |= differs;
		}
		else if (report && differs)
			report_overruled(row, name, in_force);
	});
	changed |= set_extra(row, declared_extra, declared);
	changed |= set_extra(row, configured_extra, configured);
	if (changed && changes != nullptr)
		queue_options_merge(row, changes);
	return changed;
}

void
declaration_overrule(QueueRow *row, Jsonb *options)
{
	Jsonb *declared = queue_extra(row, declared_extra);
	Jsonb *configured = extra_or_empty(row, configured_extra);
	Jsonb *changes = options;

	if (declared != nullptr && JB_ROOT_IS_OBJECT(options))
	{
		jsonb_each_member(options, [&](const char *name, const JsonbValue *given) {
			configured =
				given->type == jbvNull ? jsonb_without(configured, name) : jsonb_with(configured, name, "true");
			if (JsonbValue *value = jsonb_member(declared, name); value != nullptr && given->type == jbvNull)
				changes = jsonb_with(changes, name, json_of(value));
		});
		(void) set_extra(row, configured_extra, configured);
	}
	queue_options_merge(row, changes);
}

Jsonb *
declaration_overruled(const QueueRow *row)
{
	Jsonb *overruled = DatumGetJsonbP(jsonb_parse("{}"));

	jsonb_each_member(DatumGetJsonbP(queue_options_jsonb(row)), [&](const char *name, JsonbValue *value) {
		/* the other end of an admin's range goes with it, unless it is only a default */
		const bool is_default =
			!queue_option_is_set(row, name) && jsonb_member(queue_extra(row, declared_extra), name) == nullptr;

		if (is_overruled(row, name) && !is_default)
			overruled = jsonb_with(overruled, name, json_of(value));
	});
	return overruled;
}

bool
declaration_set_defaults(QueueRow *row, Jsonb *defaults)
{
	const bool changed = set_extra(row, library_extra, defaults);

	Assert(row->kind == QueueKind::work);
	queue_options_read(row);
	return changed;
}

void
declaration_store_defaults(Name queue, QueueRow row, Jsonb *defaults)
{
	if (defaults == nullptr || !declaration_set_defaults(&row, defaults))
		return;
	if (queue_lock(setting_tenant(), queue, &row) && row.kind == QueueKind::work &&
		declaration_set_defaults(&row, defaults))
		queue_write_options(&row);
}

const char *
declaration_source(const QueueRow *row, const char *name)
{
	if (is_configured(row, name))
		return "admin";
	return queue_option_is_set(row, name) ? "application" : nullptr;
}

void
queue_write_options(QueueRow *row)
{
	QueueRow before;
	const bool found = queue_find_by_id(row->queue_id, &before);

	queue_write_locked(row);
	/* a new queue has nothing to lose */
	if (found && !(before.own && before.created_at >= GetCurrentTransactionStartTimestamp()))
		audit_shorter_retention(&before, row);
	xact_notes_set_changed();
	xact_notes_owe_queue(own_install_id(), row->queue_id);
	/* the option may just have been turned on */
	if (row->kind == QueueKind::work && row->options.notify)
	{
		xact_notes_tell_event(gate_key(News::notify, own_install_id(), 0));
		/* this starts a pulse at the commit if there is none */
		timer_wakeup_note(GetCurrentTimestamp());
	}
}

} // namespace queen
