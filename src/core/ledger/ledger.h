/*
 * ledger.h: what is in flight, what was delivered recently, and whose turn it is. src/limits/README.md explains it.
 *
 * The caller supplies the memory and the time, and holds one lock during each call. Nothing here waits.
 */
#ifndef QUEEN_CORE_LEDGER_LEDGER_H
#define QUEEN_CORE_LEDGER_LEDGER_H

#include <compare>
#include <cstddef>
#include <span>

#include "core/low_mark.h"
#include "core/ordered_map.h"

namespace queen::core::ledger
{

using Int = std::int64_t;

inline constexpr Micros never = INT64_MAX;
inline constexpr Int no_key = 0; /* keys are positive */
inline constexpr int lane_count = 3;

/* Leases end by the wall clock, as their rows say. Rates use a clock that does not jump. */
struct Now
{
	Micros wall;
	Micros steady;
};

/* A count of 0 means no limit. */
struct Limit
{
	Int in_flight;
	Int rate;
	Micros interval;
};

struct Limits
{
	Limit total;
	Limit per_key;

	bool
	count_permits() const noexcept
	{
		return total.in_flight > 0 || per_key.in_flight > 0;
	}

	bool
	count_rates() const noexcept
	{
		return total.rate > 0 || per_key.rate > 0;
	}
};

enum class Refusal : std::uint8_t
{
	none,
	key_in_flight,
	key_rate,
	in_flight, /* this and the following ones apply to all keys */
	rate,
	memory,
};

struct Usage
{
	Int in_flight;
	Int delivered; /* within the interval */
};

/* The keys with messages of one priority. */
struct Lane
{
	enum State : std::uint8_t
	{
		unknown,
		walking,
		complete,
		overflowed,
	} state;
	Int walk;	/* the tick at which the state became walking */
	Int cursor; /* the key that had the last turn */
};

struct ScopeId
{
	std::uint32_t database;
	std::uint32_t install_id;
	Int id;
	Int group_id;

	auto operator<=>(const ScopeId &) const = default; /* NOLINT(modernize-use-nullptr): a false alarm */
};

/* A work queue, or a consumer group of a log queue. */
struct Scope
{
	Int number; /* prefix of its entries */
	Int entries;
	Micros used_at; /* steady */
	Limits limits;
	Int version;	  /* of the limits; 0: not loaded */
	Int loading;	  /* the tick at which an unfinished load began, or 0 */
	Micros loaded_at; /* steady */
	Micros awaited;	  /* wall; see await_expiry */
	bool lifted;	  /* see lift_limits */
	bool too_large;	  /* the last load did not fit */
	bool refused;	  /* since the last load */
	Usage usage;
	Lane lanes[lane_count];
};

/* A message or partition in flight. */
struct Permit
{
	Int key;
	Micros until;	   /* the end of the committed lease */
	Int set_by;		   /* the tick of the pin that set it */
	Int changed;	   /* the tick of the last unpin */
	std::int32_t pins; /* by running transactions; a pinned permit does not expire */
	bool counted;	   /* false: it has expired during a load, which must not restore it */
};

/* A low-water mark of one key's messages; a small version of LowMark. */
struct KeyMark
{
	Int mark;
	Int told; /* the least order reported after the tick since */
	Int since;
	Int told_at; /* the tick of the last report */
};

struct EntryId
{
	Int prefix; /* scope and kind; see entries.h */
	Int major;
	Int minor;

	auto operator<=>(const EntryId &) const = default; /* NOLINT(modernize-use-nullptr): a false alarm */
};

union EntryValue
{
	Permit permit;
	KeyMark mark;
	Usage usage;
};

struct Ledger
{
	OrderedMap<ScopeId, Scope> scopes;
	OrderedMap<EntryId, EntryValue> entries;
	Int tick;	   /* orders events */
	ScopeId swept; /* where the next sweep continues */
};

/* ---- scopes.cpp ---- */

Ledger *create(void *memory, std::size_t size) noexcept;

Scope *scope_find(Ledger &ledger, const ScopeId &id) noexcept;

/* Find or create a scope, and remove what has expired. Returns null if there is no room. */
Scope *scope_enter(Ledger &ledger, const ScopeId &id, Now now) noexcept;

/* Remove a database's scopes. No transaction may be using them. */
void forget_database(Ledger &ledger, std::uint32_t database) noexcept;

/* ---- permits.cpp ---- */

/* A transaction's change of a permit. Each one must be passed to unpin, in reverse order after a rollback. */
struct Pin
{
	Int owner; /* the transaction */
	Int id;
	Int key;
	Int tick;		/* 0: nothing was pinned */
	bool was_freed; /* by the owner, before this change */
};

/* Which limit refuses one more delivery to this owner? */
Refusal refusal(const Ledger &ledger, Scope &scope, Int owner, Int key) noexcept;

/* Pin a permit for a delivery, and count up to *messages towards the rates. Lowers *messages to what is allowed. */
Refusal admit(Ledger &ledger, Scope &scope, Pin &pin, Int *messages, Now now) noexcept;

/* Uncount messages that were admitted at that time but not delivered. */
void refund(Ledger &ledger, Scope &scope, Int key, Int messages, Micros admitted_at) noexcept;

/* Pin a permit to extend a lease that ends at until. An expired one needs a free permit, unless the owner wrote it. */
Refusal keep(Ledger &ledger, Scope &scope, Pin &pin, Micros until, bool own, Now now) noexcept;

/* Pin a permit that the commit will free. Its owner may reuse it at once, since a rollback undoes both changes. */
void release(Ledger &ledger, Scope &scope, Pin &pin) noexcept;

/* Unpark the keys whose permits the owner may reuse; others may have parked them. */
void unpark_released(Ledger &ledger, const Scope &scope, Int owner) noexcept;

/* End a change. A commit sets the end of the lease; 0 frees the permit. */
void unpin(Ledger &ledger, Scope &scope, const Pin &pin, bool committed, Micros until) noexcept;

/* Remove the leases and deliveries that no longer count. */
void expire(Ledger &ledger, Scope &scope, Now now) noexcept;

/* The time from now until expire has something to do, or never. */
Micros next_expiry(const Ledger &ledger, const Scope &scope, Now now) noexcept;

/* The same for a consumer that will sleep so long. A lease that is committed meanwhile may end sooner. */
Micros await_expiry(const Ledger &ledger, Scope &scope, Now now) noexcept;

/* After unpin: would a refused consumer sleep past the end of this permit's lease? */
bool ends_before_awaited(const Ledger &ledger, const Scope &scope, Int id) noexcept;

/* Remove everything but pinned permits. For a scope that will deliver no more. */
void retire(Ledger &ledger, Scope &scope) noexcept;

/* For monitoring: the state of a key, or with no_key of the scope, under limits that may not be loaded yet. */
struct Standing
{
	Usage usage;
	Refusal refusal;
	Int next_key; /* that has any usage, or no_key */
};
Standing standing(const Ledger &ledger, Scope scope, const Limits &limits, Int key) noexcept;

/* What a load reads from the tables. */
struct StoredLease
{
	Int id;
	Int key;
	Micros until;
};

struct StoredDelivery
{
	Int key;
	Int messages;
	Micros at; /* wall */
};

struct Load
{
	Int tick; /* from load_begin */
	Limits limits;
	Int version;
	std::span<const StoredLease> leases;
	std::span<const StoredDelivery> deliveries; /* only used by a scope's first load */
};

/* Call before reading the tables. Loads of one scope must not overlap, but need not end. */
Int load_begin(Ledger &ledger, Scope &scope) noexcept;

/* Make the permits agree with what was read, except for those that have changed meanwhile. */
void load_end(Ledger &ledger, Scope &scope, const Load &load, Now now) noexcept;

/* Let the keys of a scope take turns whatever its limits say, until a call that has limits loads it again. */
void lift_limits(Ledger &ledger, Scope &scope) noexcept;

/* ---- turns.cpp ---- */

struct Turn
{
	Int key; /* no_key: the turn of messages without a key, which comes after the last key */
	Int from;
	Int tick;
	bool only; /* no other key is waiting for a turn */
};

/* The turn after a key's, in a complete lane. Parks the keys before it that have reached a limit. */
Turn next_turn(Ledger &ledger, Scope &scope, int lane, Int after, Int owner) noexcept;

/* A scan with a snapshot taken after next_turn has left no message of the key below this order. */
void end_turn(Ledger &ledger, Scope &scope, int lane, const Turn &turn, Int left) noexcept;

/* Report that a message has become visible, or visible again. Returns false if the lane does not keep its keys. */
bool tell(Ledger &ledger, Scope &scope, int lane, Int key, Int order) noexcept;

bool has_keys(const Ledger &ledger, const Scope &scope, int lane) noexcept;

/* A walk takes its snapshot after walk_begin, tells each key that it sees, and passes the result to walk_end. */
Int walk_begin(Ledger &ledger, Scope &scope, int lane) noexcept;
void walk_end(Scope &scope, int lane, Int walk) noexcept;

/* Messages of a database have changed without being reported. */
void forget_keys(Ledger &ledger, std::uint32_t database) noexcept;

} // namespace queen::core::ledger

#endif
