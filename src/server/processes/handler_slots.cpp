/*
 * handler_slots.cpp: the processes that run handlers. See handler_slots.h.
 *
 * Raises for memory only. Locks: its own LWLock, briefly, after any other. Runs in every process.
 */
#include "server/processes/handler_slots.h"

#include <csignal>

#include "server/calls/clipping.h"
#include "server/clock.h"
#include "server/memory/shared_memory.h"
#include "server/object_changes.h"

namespace queen
{

namespace
{

/* The upper half of all keys. Those of the roster are hashes. */
constexpr uint64 key_mark = 0x51484E44;

struct Trouble
{
	Oid database;
	int64 handler;
	core::Micros noted_at;
	char message[256];
};

/* On a long handler, or on a hash of handlers/blame.cpp. The oldest makes way. */
struct HandlerMark
{
	Oid database;
	int64 id;
	core::Micros noted_at;
};

struct Slots
{
	LWLockPadded lock;
	Trouble troubles[64];
	HandlerMark marks[128];
	volatile TransactionId prepared_migration; /* the last one, whose commit will call no hook */
	HandlerSlot items[FLEXIBLE_ARRAY_MEMBER];
};

constinit Slots *shared_slots = nullptr;

/* A bit for each slot, modulo 64, that this transaction's commit tells of a cancellation. */
constinit uint64 cancellations = 0;

/* Whose sessions this transaction's commit makes outdated. */
enum class Outdated
{
	none,
	database,
	server,
};

constinit Outdated outdated = Outdated::none;

Size
measure_slots()
{
	return offsetof(Slots, items) + sizeof(HandlerSlot) * (Size) max_worker_processes;
}

void
lay_out_slots(void *memory)
{
	LWLockInitialize(&((Slots *) memset(memory, 0, measure_slots()))->lock.lock, LWLockNewTrancheId("queen_handlers"));
}

std::span<HandlerSlot>
slots()
{
	return {shared_slots->items, (Size) max_worker_processes};
}

/* fn must not raise. */
template <typename Fn>
void
under_lock(Fn fn)
{
	if (shared_slots == nullptr)
		return;
	LWLockAcquire(&shared_slots->lock.lock, LW_EXCLUSIVE);
	fn();
	LWLockRelease(&shared_slots->lock.lock);
}

template <typename Fn>
void
with_slot(uint64 key, Fn fn)
{
	under_lock([&] {
		if (const auto slot = std::ranges::find(slots(), key, &HandlerSlot::key); slot != slots().end())
			fn(&*slot);
	});
}

/* See handlers/watchdog.cpp. */
void
alert_watchdog(const volatile HandlerSlot *slot)
{
	if (const int pid = slot->pid; pid != 0)
		(void) kill(pid, SIGALRM);
}

void
give_order(HandlerSlot *slot, HandlerOrder order)
{
	HandlerOrder before = slot->order;

	/* at a shutdown, the process orders itself to break off, without the lock */
	if (before >= order ||
		!__atomic_compare_exchange(&slot->order, &before, &order, false, __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST))
		return;
	slot->since = monotonic_now();
	if (slot->pid != 0)
		SetLatch(&ProcGlobal->allProcs[slot->procno].procLatch);
	if (order == HandlerOrder::break_off)
		alert_watchdog(slot);
}

void
poke(HandlerSlot *slot)
{
	slot->is_poked = true;
	if (slot->pid != 0)
		SetLatch(&ProcGlobal->allProcs[slot->procno].procLatch);
}

HandlerMark *
find_mark(Oid database, int64 id)
{
	for (HandlerMark &mark : shared_slots->marks)
		if (mark.database == database && mark.id == id)
			return &mark;
	return nullptr;
}

void
set_mark(Oid database, int64 id)
{
	HandlerMark *mark = find_mark(database, id);

	if (mark == nullptr)
		mark = std::ranges::min_element(shared_slots->marks, {}, &HandlerMark::noted_at);
	*mark = {database, id, monotonic_now()};
}

const Trouble *
find_trouble(int64 handler, core::Micros max_age)
{
	for (const Trouble &trouble : shared_slots->troubles)
		if (trouble.database == MyDatabaseId && trouble.handler == handler)
			return monotonic_now() - trouble.noted_at < max_age ? &trouble : nullptr;
	return nullptr;
}

void
release(HandlerSlot *slot)
{
	Agenda *agenda = agenda_of(slot->database);

	for (HandlerSlot &other : slots())
		if (other.database == slot->database && other.is_for(slot->role, slot->tenant))
			poke(&other);
	memset((void *) slot, 0, sizeof(HandlerSlot));
	if (agenda != nullptr)
		handler_tell_attendant(agenda);
	agenda_wake_launcher();
}

void
set_trouble(const HandlerSlot *slot, const char *message)
{
	for (Trouble &trouble : shared_slots->troubles)
		if (trouble.database == slot->database && trouble.handler == slot->handler)
			trouble = {};
	if (message == nullptr)
		return;

	Trouble *oldest = std::ranges::min_element(shared_slots->troubles, {}, &Trouble::noted_at);

	*oldest = {slot->database, slot->handler, monotonic_now()};
	memcpy(oldest->message, message,
		   (Size) clipped_length(message, (int) strlen(message), sizeof(oldest->message) - 1));
}

void
at_exit(int code, Datum)
{
	Agenda *agenda = agenda_of(my_handler_slot->database);
	const bool had_batch = my_handler_slot->running_since != 0;

	disable_all_timeouts(false);
	if (code != 0 && !had_batch)
		handler_note_trouble("its process has ended with an error, which is in the server's log");
	under_lock([] { release(my_handler_slot); });
	my_handler_slot = nullptr;
	if (agenda != nullptr && (code != 0 || had_batch))
	{
		agenda->handler_has_died = true;
		agenda_request(agenda, WorkerKind::keeper);
	}
}

/* A slot may have changed hands since. Its process then repeats a call, which uses no attempt. */
void
tell_cancellations(bool committed)
{
	for (int i = 0; committed && cancellations != 0 && i < max_worker_processes; i++)
		if ((cancellations >> i % 64 & 1) != 0)
		{
			shared_slots->items[i].has_cancelled_job = true;
			alert_watchdog(&shared_slots->items[i]);
		}
	cancellations = 0;
}

/* The catalog does not show a new relation yet. */
bool
is_lasting_relation(Oid id)
{
	Relation relation = RelationIdGetRelation(id);
	const bool lasts = relation != nullptr && relation->rd_rel->relpersistence != RELPERSISTENCE_TEMP;

	if (relation != nullptr)
		RelationClose(relation);
	return lasts;
}

/* PL/pgSQL keeps the types that it has found, and a plan the objects, also if a new one now hides them. */
bool
outdates_sessions(ObjectAccessType access, Oid class_id, Oid id)
{
	switch (class_id)
	{
		case RelationRelationId:
			return access == OAT_POST_CREATE ? is_lasting_relation(id)
											 : access != OAT_TRUNCATE && get_rel_relkind(id) != '\0' &&
												   get_rel_persistence(id) != RELPERSISTENCE_TEMP;
		case TypeRelationId:
			return access != OAT_POST_CREATE &&
				   !isAnyTempNamespace(GetSysCacheOid1(TYPEOID, Anum_pg_type_typnamespace, ObjectIdGetDatum(id)));
		case NamespaceRelationId:
			return access != OAT_POST_CREATE;
		default:
			return class_id == ProcedureRelationId || class_id == OperatorRelationId || class_id == CastRelationId ||
				   class_id == ExtensionRelationId;
	}
}

/* A session also keeps its role's settings. */
void
notice_migration(ObjectAccessType access, Oid class_id, Oid object_id)
{
	if (class_id == DbRoleSettingRelationId)
		outdated = Outdated::server;
	else if (outdated == Outdated::none && outdates_sessions(access, class_id, object_id))
		outdated = Outdated::database;
}

/* Without the lock: if a slot has changed hands, its process just leaves early. */
void
end_sessions(Outdated which)
{
	for (HandlerSlot &slot : slots())
		if (slot.pid != 0 && (slot.database == MyDatabaseId || which == Outdated::server))
			give_order(&slot, HandlerOrder::leave);
}

void
prepare_transaction()
{
	if (outdated != Outdated::none && shared_slots != nullptr)
		shared_slots->prepared_migration = GetTopTransactionId();
}

void
end_transaction(bool committed)
{
	tell_cancellations(committed);
	if (committed && outdated != Outdated::none && shared_slots != nullptr)
		end_sessions(outdated);
	outdated = Outdated::none;
}

} // namespace

bool
HandlerSlot::is_for(Oid of_role, const pg_uuid_t &of_tenant) const
{
	return role == of_role && memcmp(&tenant, &of_tenant, UUID_LEN) == 0 && order == HandlerOrder::none;
}

bool
HandlerSlot::has_run_for(int64 microseconds) const
{
	const TimestampTz began_at = running_since;

	return began_at != 0 && GetCurrentTimestamp() - began_at >= microseconds;
}

void
handler_slots_init()
{
	static constinit const SharedPart part = {"queen handlers",		   0,		lay_out_slots,
											  attach_to<shared_slots>, nullptr, measure_slots};
	static constinit const TransactionParticipant participant = {.prepare = prepare_transaction,
																 .ended = end_transaction};

	shared_memory_join(&part);
	transaction_join(TransactionStage::handlers, &participant);
	object_changes_listen(notice_migration, true);
}

LocalArray<HandlerSlot>
handler_slots_read(Oid database, HandlerRequest *request)
{
	LocalArray<HandlerSlot> copies = {};

	copies.reserve(max_worker_processes);
	under_lock([&] {
		for (const HandlerSlot &slot : slots())
			if (slot.key != 0 && (slot.database == database || !OidIsValid(database)))
				copies.append(slot);
		if (const Agenda *agenda = agenda_here(); agenda != nullptr && request != nullptr)
			*request = agenda->handler_request;
	});
	return copies;
}

bool
is_handler_key(uint64 key)
{
	return key >> 32 == key_mark;
}

void
handler_request_post(HandlerRequest request)
{
	request.since = monotonic_now();
	under_lock([&] { agenda_here()->handler_request = request; });
	agenda_wake_launcher();
}

void
handler_request_withdraw(Agenda *agenda)
{
	under_lock([&] { agenda->handler_request.role = InvalidOid; });
	handler_tell_attendant(agenda);
}

HandlerRequest
handler_request_of(const Agenda *agenda)
{
	HandlerRequest request = {};

	under_lock([&] { request = agenda->handler_request; });
	return request;
}

void
handler_tell_attendant(Agenda *agenda)
{
	/* an attendant that leaves takes its number off first, and then reads the flag */
	agenda->has_handler_news = true;
	if (const int32 attendant = agenda->attendant; attendant != 0)
		SetLatch(&ProcGlobal->allProcs[attendant - 1].procLatch);
	else
		agenda_request(agenda, WorkerKind::pulse);
}

uint64
handler_slot_reserve(Agenda *agenda, bool is_spare)
{
	HandlerRequest *request = &agenda->handler_request;
	uint64 key = 0;

	with_slot(0, [&](HandlerSlot *slot) {
		if (!OidIsValid(request->role) || (is_spare && request->is_long))
			return;
		/* random, because tags outlast a restart */
		key = key_mark << 32 | pg_prng_uint32(&pg_global_prng_state);
		*slot = {agenda->database, request->role, request->tenant, request->handler, key, is_spare, 0, 0,
				 monotonic_now()};
		request->role = InvalidOid;
	});
	handler_tell_attendant(agenda);
	return key;
}

void
handler_slot_abandon(uint64 key, const char *trouble)
{
	with_slot(key, [&](HandlerSlot *slot) {
		if (slot->pid != 0)
			return;
		set_trouble(slot, trouble);
		release(slot);
	});
}

void
handler_slot_end_turn(uint64 key)
{
	with_slot(key, [](HandlerSlot *slot) { give_order(slot, HandlerOrder::leave); });
}

void
handler_slot_displace(uint64 key)
{
	with_slot(key, [](HandlerSlot *slot) {
		set_mark(slot->database, slot->handler);
		give_order(slot, HandlerOrder::break_off);
	});
}

int
handler_slots_break_off(Oid database)
{
	int remaining = 0;

	under_lock([&] {
		for (HandlerSlot &slot : slots())
			if (slot.database == database)
			{
				give_order(&slot, HandlerOrder::break_off);
				remaining++;
			}
	});
	return remaining;
}

bool
handler_slot_claim(uint64 key)
{
	with_slot(key, [](HandlerSlot *slot) {
		slot->pid = MyProcPid;
		slot->procno = my_proc_number();
		slot->since = monotonic_now();
		my_handler_slot = slot;
	});
	if (my_handler_slot != nullptr)
		on_shmem_exit(at_exit, (Datum) 0);
	return my_handler_slot != nullptr;
}

HandlerTakeUp
handler_slot_take_up(int64 handler, int32 workers)
{
	Agenda *agenda = agenda_here();
	HandlerTakeUp result = HandlerTakeUp::done;
	bool meets_request = false;

	under_lock([&] {
		int32 others = 0;

		for (const HandlerSlot &slot : slots())
			others += &slot != my_handler_slot && slot.database == MyDatabaseId && slot.is_serving(handler);
		if (find_trouble(handler, handler_retry_interval) != nullptr)
			result = HandlerTakeUp::has_trouble;
		else if (others >= workers)
			result = HandlerTakeUp::is_full;
		if (result != HandlerTakeUp::done)
			return;
		/* the view is to show no more processes than the handler may have */
		for (HandlerSlot &slot : slots())
			if (slot.database == MyDatabaseId && slot.handler == handler && slot.is_resting)
				slot.handler = 0;
		if (HandlerMark *mark = find_mark(MyDatabaseId, handler); mark != nullptr && !my_handler_slot->is_spare)
			*mark = {};
		meets_request = OidIsValid(agenda->handler_request.role) && agenda->handler_request.handler == handler &&
						!my_handler_slot->is_serving(handler);
		if (meets_request)
			agenda->handler_request.role = InvalidOid;
		my_handler_slot->handler = handler;
		my_handler_slot->is_resting = false;
	});
	if (meets_request)
		handler_tell_attendant(agenda);
	return result;
}

void
handler_slots_end_like_mine()
{
	under_lock([] {
		for (HandlerSlot &slot : slots())
			if (slot.pid != 0 && slot.database == MyDatabaseId &&
				slot.is_for(my_handler_slot->role, my_handler_slot->tenant))
				give_order(&slot, HandlerOrder::leave);
	});
}

void
handler_slots_notice_prepared()
{
	const TransactionId xid = shared_slots->prepared_migration;

	if (!TransactionIdIsValid(xid) || TransactionIdIsInProgress(xid))
		return;
	end_sessions(Outdated::server);
	shared_slots->prepared_migration = InvalidTransactionId;
}

void
handler_mark_set(uint64 hash)
{
	under_lock([&] { set_mark(MyDatabaseId, (int64) hash); });
}

core::Micros
handler_mark_time(uint64 hash)
{
	core::Micros noted_at = 0;

	under_lock([&] {
		if (const HandlerMark *mark = find_mark(MyDatabaseId, (int64) hash))
			noted_at = mark->noted_at;
	});
	return noted_at;
}

void
handler_note_trouble(const char *message)
{
	under_lock([&] { set_trouble(my_handler_slot, message); });
}

bool
handler_is_long(int64 handler)
{
	bool is_long = false;

	under_lock([&] {
		is_long =
			find_mark(MyDatabaseId, handler) != nullptr || std::ranges::any_of(slots(), [&](const HandlerSlot &slot) {
				return slot.database == MyDatabaseId && slot.handler == handler && slot.has_run_for(handler_long_call);
			});
	});
	return is_long;
}

void
handler_slot_poke(uint64 key)
{
	with_slot(key, poke);
}

const char *
handler_trouble(int64 handler, core::Micros max_age)
{
	Trouble found = {};

	under_lock([&] {
		if (const Trouble *trouble = find_trouble(handler, max_age))
			found = *trouble;
	});
	return found.noted_at != 0 ? pstrdup(found.message) : nullptr;
}

void
handler_note_cancellation(uint64 key)
{
	if (is_handler_key(key))
		with_slot(
			key, [](const HandlerSlot *slot) { cancellations |= UINT64CONST(1) << (slot - shared_slots->items) % 64; });
}

} // namespace queen
