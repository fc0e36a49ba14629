/*
 * source_limits.cpp: see source_limits.h.
 *
 * Raises for an invalid option. No locks. Runs in backends.
 */
#include "consumer/source_limits.h"

#include "log/pop/dispatch.h"
#include "server/calls/json_fields.h"
#include "server/calls/json_writer.h"
#include "workqueue/take/take.h"

namespace queen
{

namespace
{

/* A member without a group has this one, as in queue_list.cpp. */
constexpr std::string_view unnamed_group = "default";

std::pair<std::string_view, std::string_view>
source_of(const SourceLimit &limit)
{
	return {limit.queue, limit.group};
}

SourceLimit *
find_limit(SourceLimits *limits, std::string_view queue, std::string_view group)
{
	SourceLimit *found = std::ranges::lower_bound(limits->named, std::pair(queue, group), {}, source_of);

	return found != limits->named.end() && source_of(*found) == std::pair(queue, group) ? found : &limits->others;
}

} // namespace

void
SourceLimits::read(Jsonb *given, int64 batch_size)
{
	constexpr JsonField fields[] = {{"queue", TEXTOID},	   {"group", TEXTOID},		{"slots", INT4OID},
									{"per_slot", INT4OID}, {"batch_size", INT4OID}, {"messages_per_slot", INT4OID}};

	others = {{}, {}, PG_INT64_MAX, 1, batch_size, batch_size};
	for (Jsonb *element : json_array_read(given, "limits"))
	{
		NullableDatum values[lengthof(fields)];
		const auto &[queue, group, slots, per_slot, own_size, messages] = values;

		json_object_read(element, "an element of limits", fields, values);
		(void) json_field_name(queue, "queue");

		const int32 size = json_option_count(own_size, "batch_size", max_pop_messages, (int32) batch_size);

		named.append({varlena_bytes(queue.value), group.isnull ? unnamed_group : varlena_bytes(group.value),
					  slots.isnull ? PG_INT64_MAX : Max(DatumGetInt32(slots.value), 0),
					  json_option_count(per_slot, "per_slot", max_dequeue_messages, 1), size,
					  json_option_count(messages, "messages_per_slot", max_pop_messages, size)});
	}
	std::ranges::sort(named, {}, source_of);
}

SourceLimit *
SourceLimits::of(const SetMember *member)
{
	return find_limit(this, name_view(member->queue), name_view(member->group));
}

bool
SourceLimits::leave_out_full(NullableDatum *queues, NullableDatum *groups)
{
	int kept = 0;
	int first = 1;

	if (queues->isnull || std::ranges::count(named, 0, &SourceLimit::slots) == 0)
		return false;
	const ArrayElements names = array_elements(DatumGetArrayTypeP(queues->value));
	const ArrayElements of_group = groups->isnull ? ArrayElements{} : array_elements(DatumGetArrayTypeP(groups->value));

	/* queue_list_open refuses these */
	if ((!groups->isnull && of_group.count != names.count) ||
		std::count(names.nulls, names.nulls + names.count, true) > 0)
		return false;
	for (int i = 0; i < names.count; i++)
	{
		const bool has_group = !groups->isnull && !of_group.nulls[i];

		if (find_limit(this, varlena_bytes(names.values[i]),
					   has_group ? varlena_bytes(of_group.values[i]) : unnamed_group)
				->slots == 0)
			continue;
		if (!groups->isnull)
		{
			of_group.values[kept] = of_group.values[i];
			of_group.nulls[kept] = of_group.nulls[i];
		}
		names.values[kept++] = names.values[i];
	}
	queues->value = PointerGetDatum(construct_array(names.values, kept, TEXTOID, -1, false, TYPALIGN_INT));
	if (!groups->isnull)
		groups->value = PointerGetDatum(
			construct_md_array(of_group.values, of_group.nulls, 1, &kept, &first, TEXTOID, -1, false, TYPALIGN_INT));
	return true;
}

} // namespace queen
