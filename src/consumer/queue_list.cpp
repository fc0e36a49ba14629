/*
 * queue_list.cpp: the arguments that name many queues. See queue_list.h.
 *
 * Raises. Locks: those of rights.cpp. Runs in backends.
 */
#include "consumer/queue_list.h"

#include "server/rights/rights.h"
#include "server/settings.h"

namespace queen
{

namespace
{

constexpr int max_queues = 1000000;

/* The last two lists are always remembered, and earlier ones while all have no more members than this (some 40 MB). */
constexpr int max_remembered = 250000;

/* The most recently used comes first. A list is taken out while it is in use, since calls may nest in triggers. */
constinit QueueList *remembered[8] = {};

bool
is_same(const ArrayType *a, const ArrayType *b)
{
	return a == nullptr || b == nullptr ? a == b : VARSIZE(a) == VARSIZE(b) && memcmp(a, b, VARSIZE(a)) == 0;
}

QueueList *
recall(const QueueList *wanted)
{
	QueueList **place = std::find_if(std::begin(remembered), std::end(remembered), [&](const QueueList *list) {
		return list != nullptr && list->use == wanted->use && memcmp(&list->tenant, &wanted->tenant, UUID_LEN) == 0 &&
			   is_same(list->queues, wanted->queues) && is_same(list->groups, wanted->groups);
	});

	if (place == std::end(remembered))
		return nullptr;

	QueueList *list = *place;

	*std::copy(place + 1, std::end(remembered), place) = nullptr;
	MemoryContextSetParent(list->set->memory, CurrentMemoryContext);
	return list;
}

/* Replace an array by a copy in the set's memory, and return the elements of that. */
ArrayElements
keep_array(const QueueSet *set, ArrayType **array)
{
	if (*array == nullptr)
		return {};
	*array = (ArrayType *) memcpy(MemoryContextAlloc(set->memory, VARSIZE(*array)), *array, VARSIZE(*array));
	return array_elements(*array);
}

/* Flags the elements that repeat an earlier one. */
const bool *
find_repeated(const ArrayElements &queues)
{
	bool *repeated = (bool *) palloc0((Size) queues.count);
	int *order = (int *) palloc(sizeof(int) * (Size) queues.count);
	const auto name = [&](int i) {
		return queues.nulls[i] ? std::string_view()
							   : std::string_view(VARDATA_ANY(DatumGetPointer(queues.values[i])),
												  VARSIZE_ANY_EXHDR(DatumGetPointer(queues.values[i])));
	};

	for (int i = 0; i < queues.count; i++)
		order[i] = i;
	std::sort(order, order + queues.count, [&](int a, int b) { return std::pair(name(a), a) < std::pair(name(b), b); });
	for (int i = 1; i < queues.count; i++)
		repeated[order[i]] = name(order[i]) == name(order[i - 1]);
	return repeated;
}

WantedKind
wanted_kind(ListUse use, bool has_group)
{
	if (use == ListUse::worker)
		return has_group ? WantedKind::log : WantedKind::work;
	return use == ListUse::worker_of_any_kind ? WantedKind::any : WantedKind::no_worker;
}

QueueList *
create(const QueueList *wanted)
{
	QueueSet *set = queue_set_create();
	auto *list = (QueueList *) MemoryContextAlloc(set->memory, sizeof(QueueList));

	*list = *wanted;
	list->set = set;

	const ArrayElements queues = keep_array(set, &list->queues);
	const ArrayElements groups = keep_array(set, &list->groups);

	if (queues.count > max_queues)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
						errmsg("queues has %d elements, but at most %d are allowed", queues.count, max_queues)));
	if (list->groups != nullptr && groups.count != queues.count)
		raise_invalid(errmsg("queues and consumer_groups have different numbers of elements"),
					  errhint("Give the group of each queue, in the same order; null stands for \"default\"."));

	/* a repeated queue would get several shares of a dequeue */
	const bool *repeated = list->use != ListUse::dequeue ? nullptr : find_repeated(queues);

	set->members.reserve(queues.count);
	for (int i = 0; i < queues.count; i++)
	{
		const bool has_group = list->groups != nullptr && !groups.nulls[i];

		CHECK_FOR_INTERRUPTS();
		if (queues.nulls[i])
			raise_null_argument("an element of queues");
		if (repeated != nullptr && repeated[i])
			continue;
		queue_set_add(set, &list->tenant, name_from_text(DatumGetTextPP(queues.values[i]), "queue"),
					  has_group ? name_from_text(DatumGetTextPP(groups.values[i]), "consumer_group")
								: name_from_cstring("default"),
					  wanted_kind(list->use, has_group));
	}
	return list;
}

/* Returns whether the member needs a new look. */
bool
check_member(FunctionCallInfo fcinfo, const QueueList *list, SetMember *member)
{
	const Name *group = list->use == ListUse::dequeue || member->wanted == WantedKind::work ? nullptr : &member->group;
	const bool was_logs_only = member->logs_only;

	member->logs_only = !may_use_queue(fcinfo, Right::consumer, member->queue);
	if (member->wanted == WantedKind::no_worker)
	{
		if (member->logs_only)
			check_queue_right(fcinfo, Right::consumer, member->queue, group);
		/* it may be a work queue no longer; if it is, the look raises */
		return member->logs_only && member->work_log != 0;
	}

	const bool is_denied = member->logs_only && !may_use_queue(fcinfo, Right::consumer, member->queue, group);

	if (is_denied == (member->problem == MemberProblem::denied))
		return member->logs_only != was_logs_only;
	member->problem = is_denied ? MemberProblem::denied : MemberProblem::none;
	return true;
}

} // namespace

void
queue_list_check_rights(FunctionCallInfo fcinfo, QueueList *list)
{
	const bool all_queues = may_use_all_queues(fcinfo, Right::consumer);

	if (all_queues && !list->is_limited)
		return;
	list->is_limited = !all_queues;
	for (SetMember &member : list->set->members)
	{
		CHECK_FOR_INTERRUPTS();
		if (!check_member(fcinfo, list, &member))
			continue;
		member.known = Known::nothing;
		list->set->until = 0;
	}
}

QueueList *
queue_list_open(FunctionCallInfo fcinfo, ListUse use, const NullableDatum *arguments)
{
	const NullableDatum *given = arguments != nullptr ? arguments : fcinfo->args;

	if (given[0].isnull)
		raise_null_argument("queues");

	const bool has_groups = use != ListUse::dequeue && !given[1].isnull;
	const QueueList wanted = {nullptr,
							  *setting_tenant(),
							  use,
							  false,
							  DatumGetArrayTypeP(given[0].value),
							  has_groups ? DatumGetArrayTypeP(given[1].value) : nullptr};
	QueueList *list = recall(&wanted);

	if (list == nullptr)
		list = create(&wanted);
	/* they may have changed since the last call, and so may the role */
	queue_list_check_rights(fcinfo, list);
	return list;
}

void
queue_list_close(QueueList *list)
{
	int members = 0;

	MemoryContextSetParent(list->set->memory, TopMemoryContext);
	for (QueueList *&place : remembered)
	{
		std::swap(place, list);
		members += place != nullptr ? place->set->members.count : 0;
		if (place != nullptr && &place >= remembered + 2 && members > max_remembered)
		{
			MemoryContextDelete(place->set->memory);
			place = nullptr;
		}
	}
	if (list != nullptr)
		MemoryContextDelete(list->set->memory);
}

} // namespace queen
