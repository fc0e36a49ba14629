/*
 * dead_selection.cpp: selecting dead letters. See dead_selection.h.
 *
 * Raises. No locks. Runs in backends, also on a standby.
 */
#include "admin/dead_selection.h"

#include "log/catalog/groups.h"
#include "message/causes.h"
#include "queue/node.h"
#include "server/calls/call_site.h"
#include "server/rights/rights.h"
#include "server/settings.h"

namespace queen
{

namespace
{

enum SelectionArgument : int
{
	arg_cause = 1,
	arg_error,
	arg_group,
	arg_partition,
	arg_key,
	arg_containing,
	arg_headers,
	arg_matching,
	arg_vars,
	arg_since,
	arg_before,
};

static_assert(arg_before + 1 == arg_after_selection);

constexpr const char *everything_hint = "To select all dead letters of the queue, pass before => 'infinity'.";

DeadSelection
selection_of_queue(FunctionCallInfo fcinfo, bool changes)
{
	const Name queue = queue_argument(fcinfo, changes ? Right::admin : Right::consumer);
	DeadSelection selection = {{.tenant = setting_tenant(), .queue = queue, .after = PG_INT64_MIN}};

	if (changes || may_see_group(fcinfo, queue, nullptr))
		return selection;
	selection.limited_call = fcinfo;
	if (!PG_ARGISNULL(arg_group))
	{
		const Name group = name_argument(fcinfo, arg_group, "consumer_group");

		check_queue_right(fcinfo, Right::consumer, queue, &group);
	}
	return selection;
}

/* A criterion for the other kind of queue would silently select nothing. */
void
check_kind(const DeadSelection *selection)
{
	QueueRow queue;

	if (!queue_find(selection->choice.tenant, selection->choice.queue, &queue))
		return;
	if (selection->choice.has_group || selection->filter.partition != nullptr)
		queue_check_kind(&queue, QueueKind::log, "A work queue has no consumer groups or partitions.");
	if (selection->filter.key != nullptr)
		queue_check_kind(&queue, QueueKind::work, "A log queue has no keys; select its dead letters by partition.");
}

void
choose_ids(DeadChoice *choice, std::span<const Datum> elements)
{
	const Size count = elements.size();
	int64 *ids = (int64 *) palloc(sizeof(int64) * count);

	std::ranges::transform(elements, ids, [](Datum id) { return DatumGetInt64(id); });
	std::sort(ids, ids + count);
	choice->has_ids = true;
	choice->id_count = (int) (std::unique(ids, ids + count) - ids);
	choice->ids = ids;
}

} // namespace

DeadSelection
dead_selection_arguments(FunctionCallInfo fcinfo, int ids_arg, bool changes)
{
	DeadSelection selection = selection_of_queue(fcinfo, changes);
	bool any = false;
	const auto given = [&](int argno, const char *what) {
		const bool result = changes ? has_filter(fcinfo, argno, what) : has_argument(fcinfo, argno);

		any |= result;
		return result;
	};

	if (given(arg_cause, "cause"))
		selection.cause = name_from_cstring(text_to_cstring(PG_GETARG_TEXT_PP(arg_cause)));
	if (selection.cause.data != nullptr && selection.cause.size == 0)
		raise_invalid(errmsg("cause must not be empty"),
					  errhint("Pass a cause that queen.list_dead_causes() has returned."));
	if (given(arg_error, "error"))
		selection.error = PG_GETARG_TEXT_PP(arg_error);
	if (changes && selection.error != nullptr && VARSIZE_ANY_EXHDR(selection.error) == 0)
		raise_invalid(errmsg("error must not be empty"), errhint("%s", everything_hint));
	selection.choice.has_group = given(arg_group, "consumer_group");
	if (selection.choice.has_group)
		selection.choice.group = name_argument(fcinfo, arg_group, "consumer_group");
	selection.filter = filter_arguments(fcinfo, {.partition = arg_partition,
												 .key = arg_key,
												 .containing = arg_containing,
												 .headers = arg_headers,
												 .matching = arg_matching,
												 .vars = arg_vars,
												 .everything_hint = changes ? everything_hint : nullptr,
												 .has_errors = true});
	if (given(arg_since, "since"))
		selection.since = PG_GETARG_TIMESTAMPTZ(arg_since);
	if (given(arg_before, "before"))
		selection.before = PG_GETARG_TIMESTAMPTZ(arg_before);
	if (given(ids_arg, "dead_ids"))
		choose_ids(&selection.choice, elements_argument(fcinfo, ids_arg, "dead_ids"));
	if (changes && !any && !selection.filter.is_given)
		raise_invalid(errmsg("no criterion for dead letters is given"), errhint("%s", everything_hint));
	check_kind(&selection);
	return selection;
}

int64
limit_argument(FunctionCallInfo fcinfo, int argno)
{
	(void) has_filter(fcinfo, argno, "max_rows");
	return max_rows_argument(fcinfo, argno);
}

Datum
dead_error(TupleTableSlot *slot)
{
	return slot_attisnull(slot, dead_col_error + 1) ? 0 : slot_datum(slot, dead_col_error);
}

bool
dead_is_visible(const DeadSelection *selection, TupleTableSlot *slot)
{
	if (selection->limited_call == nullptr)
		return true;

	char *group = slot_cstring(slot, dead_col_consumer_group);
	const bool is_visible = may_see_group(selection->limited_call, selection->choice.queue, group);

	if (group != nullptr)
		pfree(group);
	return is_visible;
}

bool
dead_is_selected(const DeadSelection *selection, TupleTableSlot *slot)
{
	constexpr PartColumns columns = {dead_col_message_id, dead_col_partition, dead_col_message, dead_col_headers,
									 dead_col_payload};
	const TimestampTz dead_at = slot_int8(slot, dead_col_dead_at);

	if (dead_at < selection->since || dead_at >= selection->before)
		return false;
	for (const Name cause : {selection->cause, selection->filter.cause})
		if (cause.data != nullptr && !error_has_cause(dead_error(slot), cause))
			return false;
	if (!error_contains(dead_error(slot), selection->error) ||
		!error_contains_in_any_case(dead_error(slot), selection->filter.error))
		return false;
	return (!selection->filter.is_in_flow || dead_flow(slot) != 0) &&
		   filter_match_slot(&selection->filter, &columns, slot);
}

void
notice_no_match(const DeadSelection *selection)
{
	/* the proxy would pass it on, although other nodes may have such letters */
	if (is_node())
		return;
	ereport(
		NOTICE,
		(errmsg("no dead letter of queue \"%s\" meets the criteria", name_to_cstring(selection->choice.queue)),
		 selection->cause.data != nullptr
			 ? errhint(
				   "Pass a cause exactly as queen.list_dead_causes() shows it, or a part of an error as error => '...'.")
			 : errhint("queen.list_dead_causes() shows which dead letters there are.")));
}

void
notice_unknown_group(const DeadChoice *choice)
{
	GroupRow group;

	if (choice->has_group && choice->queue_id != dead_of_no_queue &&
		!group_find(choice->queue_id, choice->group, &group))
		ereport(NOTICE, (errcode(ERRCODE_UNDEFINED_OBJECT),
						 errmsg("queue \"%s\" has no consumer group \"%s\"", name_to_cstring(choice->queue),
								name_to_cstring(choice->group))));
}

} // namespace queen
