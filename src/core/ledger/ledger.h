/*
 * ledger.h: what is in flight, what was delivered recently, and whose turn it is. src/limits/README.md explains it.
 *
 * The tables are the truth. Where a ledger has no room for a part of it, its verdict asks the caller to read that part.
 * The caller supplies the memory and the time, and holds the ledger's lock during each call. Nothing here waits.
 */
#ifndef QUEEN_CORE_LEDGER_LEDGER_H
#define QUEEN_CORE_LEDGER_LEDGER_H

#include <algorithm>
#include <atomic>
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
inline constexpr Int last_key = Int{1} << 62;
inline constexpr int lane_count = 3;
inline constexpr int ledger_count = 32;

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
	bool held = false; /* nothing may be delivered */

	bool operator==(const Limit &) const = default;
};

/* What one key has in the place of Limits::per_key. An in_flight of 0 holds the key. */
struct Override
{
	static constexpr Int off = -1;
	static constexpr Int inherited = -2;
	Int in_flight;
	Int rate;
	Micros interval;

	bool operator==(const Override &) const = default;
};

inline constexpr Override no_override = {Override::inherited, Override::inherited, Override::inherited};

/* What the overrides of a scope may need. It can say too much. */
struct Overrides
{
	bool any;
	bool in_flight;
	bool rate;
	Micros interval; /* the longest */

	bool operator==(const Overrides &) const = default;
};

struct Limits
{
	Limit total;
	Limit per_key;
	Overrides overrides = {};

	const Limit &
	of(Int key) const noexcept
	{
		return key == no_key ? total : per_key;
	}

	bool
	count_permits() const noexcept
	{
		return total.in_flight > 0 || per_key.in_flight > 0 || overrides.in_flight;
	}

	bool
	count_rates() const noexcept
	{
		return total.rate > 0 || per_key.rate > 0 || overrides.rate;
	}

	/* For how long a delivery counts towards any rate, unless its key has an override. */
	Micros
	longest_interval() const noexcept
	{
		const Micros of_total = total.rate > 0 ? total.interval : 0;

		return per_key.rate > 0 && per_key.interval > of_total ? per_key.interval : of_total;
	}

	/* The same for any key. */
	Micros
	longest_interval_of_all() const noexcept
	{
		return std::max({longest_interval(), overrides.rate ? per_key.interval : 0, overrides.interval});
	}
};

enum class Refusal : std::uint8_t
{
	none,
	key_held,
	key_in_flight,
	key_rate,
	in_flight, /* this and the following ones apply to all keys */
	rate,
	memory,
};

/* The keys with messages of one priority. */
struct Lane
{
	bool used;		 /* a key has been reported, or a turn taken */
	bool all_closed; /* false: the whole lane is one gap, which has no entry */
	Int opened_at;	 /* the tick of the last change of that gap */
	Int cursor;		 /* the key that had the last turn */
	Int audited;	 /* the key after which the next audit starts */
	Int impatience;	 /* visits to gaps that met a limit, less the deliveries since */
};

struct ScopeId
{
	std::uint32_t database;
	std::uint32_t install_id;
	Int queue_id;
	Int group_id;

	auto operator<=>(const ScopeId &) const = default; /* NOLINT(modernize-use-nullptr): a false alarm */
};

/* What entries are for. Each use has its own share of the memory, so that none can displace another. */
enum Use : int
{
	use_permits,
	use_unstored,
	use_rates,
	use_ready,
	use_parked,
	use_gaps,
	use_sleepers,
	use_overrides,
	use_count,
};

/* A work queue, or a consumer group of a log queue. */
struct Scope
{
	Int number; /* prefix of its entries */
	Int entries[use_count];
	Micros used_at;		  /* steady */
	Micros overflowed_at; /* steady; when something last did not fit, or 0 */
	Int changed;		  /* like Ledger::changed, for no_key */

	Limits limits;
	Int version;	  /* of the limits; 0: not loaded */
	Int loading;	  /* the tick at which an unfinished load began, or 0 */
	Int loaded;		  /* the tick at which the last load ended */
	Micros loaded_at; /* steady */
	Micros awaited;	  /* wall; see await_expiry */
	Int expired;	  /* the tick at which time last freed a permit or a key */
	bool refused;	  /* since the last load */

	Int overrides_changed; /* a tick */

	Int in_flight;
	Int pins;
	Int unlisted;		  /* at most so many leases have no permit */
	Micros unlisted_from; /* wall; none of them ends before this */
	Int spills;			  /* how often a lease has lost its permit */

	Micros uncached_until[2];  /* steady; until then a rate without an entry is unknown: the scope's, and a key's */
	Micros own_uncached_until; /* the same for keys with a window of their own; only monitoring needs it */
	Int stored;				   /* how many unstored entries have got their row */
	bool store_wanted;		   /* a consumer waits for that to happen */
	Int trimmed;			   /* the key whose rate was last checked for expiry */

	Int log_id; /* whose messages the lanes describe */
	Lane lanes[lane_count];
	Micros wake_all_at; /* steady; for sleepers that have no entry */
};

/* A message or partition in flight. */
struct Permit
{
	Int key;
	Micros until;	   /* the end of the committed lease */
	Int born;		   /* a tick; older pins belong to a permit that was spilled */
	Int set_by;		   /* the tick of the pin that set until */
	Int changed;	   /* the tick of the last unpin */
	std::int32_t pins; /* by running transactions; a pinned permit does not expire */
	bool counted;	   /* false: it has expired during a load, which must not restore it */
	bool borrowed;	   /* for an unlisted lease, and only while it is pinned */
};

/* A low-water mark of one key's messages; a small version of LowMark. */
struct KeyMark
{
	Int mark;
	Int told; /* the least order reported after the tick since */
	Int since;
	Int told_at; /* the tick of the last report */
};

/* Deliveries whose row in the table is not committed, and may never be. */
struct Unstored
{
	Int messages;
	Micros at;		   /* wall */
	Micros open_until; /* steady; a refund may follow until then */
};

/* A range of keys that may have messages without being listed. */
struct Gap
{
	Int first;
	Int opened_at; /* a tick */
};

/* For each of some adjacent ranges of keys, when the first of its unlisted keys leaves its limit; 0: it has none. */
struct Sleepers
{
	static constexpr int ranges = 12;
	static constexpr Micros unit = 125'000;
	std::uint32_t due[ranges];
};

/* A key's override. The keys from first up to that one have none. */
struct Overridden
{
	Int first;
	Override own;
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
	Unstored unstored;
	Gap gap;
	Sleepers sleepers;
	Overridden overridden;
	Int count;
};

struct Pool;

/* The scopes that share one lock. */
struct Ledger
{
	Pool *pool;
	OrderedMap<ScopeId, Scope> scopes;
	OrderedMap<EntryId, EntryValue> entries;
	Int tick;	   /* orders events */
	ScopeId swept; /* where the next sweep continues */
	/* By a hash of scope and key: the tick of the last event that makes what was read from the tables incomplete. */
	Int changed[512];
};

/* All ledgers, and a lock-free stack of the entries that none of them has. */
struct Pool
{
	Ledger ledgers[ledger_count];
	Int nominal; /* entries, without the reserve */
	std::uint32_t capacity;
	std::atomic<std::uint32_t> *below;
	std::atomic<std::uint64_t> top; /* an entry's number, and above it a count of changes */
	std::atomic<std::uint32_t> touched;
	std::atomic<Int> available;
};

/* ---- scopes.cpp ---- */

/* The bytes that create needs: this many, and a fixed amount that lets even the least size serve every queue. */
std::size_t measure(std::size_t size) noexcept;
Pool *create(void *memory, std::size_t size) noexcept;

Scope *scope_find(Ledger &ledger, const ScopeId &id) noexcept;

/* Find or create a scope. Returns null if there is no room. */
Scope *scope_add(Ledger &ledger, const ScopeId &id, Now now) noexcept;

/* The same, and remove what has expired. Evicts another scope if needed; returns null if transactions hold them all. */
Scope *scope_enter(Ledger &ledger, const ScopeId &id, Now now) noexcept;

/* Remove the leases that no longer count, and wake the keys that are due. */
void expire(Ledger &ledger, Scope &scope, Now now) noexcept;

/* The time from now until expire has something to do, or never, for a consumer that will sleep so long. */
Micros await_expiry(const Ledger &ledger, Scope &scope, Now now) noexcept;

/* Visit one scope, and free some of what it no longer needs or others need more. */
void sweep(Ledger &ledger, Now now) noexcept;

/* Remove a database's scopes. No transaction may be using them. */
void forget_database(Ledger &ledger, std::uint32_t database) noexcept;

/* Call visit(id, scope) for each scope of a database. It may remove that scope. */
template <typename Visit>
void
each_scope(Ledger &ledger, std::uint32_t database, Visit visit) noexcept
{
	for (ScopeId id = {database, 0, 0, 0}; auto *node = ledger.scopes.from(id); id.group_id++)
	{
		id = node->key;
		if (id.database != database)
			break;
		visit(id, node->value);
	}
}

/* ---- verdicts.cpp ---- */

/* What the caller must do before it asks again. */
struct Question
{
	enum Kind : std::uint8_t
	{
		none,
		load,
		leases,		/* read those of the key that end after from, and call weigh_leases */
		deliveries, /* read those of the key that were made after from, and call weigh_deliveries */
		store,		/* store the scope's unstored deliveries in another transaction */
		overrides,	/* read the first one from the key on, and call weigh_override */
	} kind = none;
	Int key = no_key; /* no_key: all */
	Micros from = 0;  /* wall */
	Int tick = 0;	  /* the snapshot must be taken after this */
	Int spills = 0;
	Micros window = 0; /* of deliveries; see Charge */
};

/* What the tables have added to the ledger's own count. */
struct Evidence
{
	Question question;
	Int count;
	Micros due; /* steady; when the count may fall */
};

struct NextOverride
{
	Int key; /* above last_key: there is none */
	Override own;
};

/* A call that asks for deliveries. The arrays are indexed by whether the evidence is of a key. */
struct Asker
{
	Int owner; /* its transaction */
	Evidence leases[2];
	Evidence deliveries[2];
	Question overrides = {};
	NextOverride next_override = {}; /* its answer */
	bool changes_overrides = false;	 /* its transaction does, so it shares nothing that follows from them */
	bool ignores_rates = false;		 /* they neither refuse nor count its deliveries */
};

struct Verdict
{
	Refusal why;
	Micros due = never; /* steady; when to ask again, unless the ledger will see the reason end */
	Question question = {};

	bool
	allows() const noexcept
	{
		return why == Refusal::none && question.kind == Question::none;
	}
};

/* A transaction's change of a permit. Each one must be passed to unpin, in reverse order after a rollback. */
struct Pin
{
	Int owner; /* the transaction */
	Int id;
	Int key;
	Int tick;		/* 0: nothing was pinned */
	bool was_freed; /* by the owner, before this change */
	bool crowded;	/* call spill as soon as the row is written */
	bool anonymous; /* it is counted without a permit */
};

/* Set in the serial of a delivery that was made while only keys had a rate. A later rate of the scope ignores it. */
inline constexpr Int serial_keys_only = Int{1} << 62;

/* A delivery's entry among the unstored ones. */
struct Charge
{
	Int key;	 /* no_key unless the key has a rate */
	Int serial;	 /* identifies its row; 0: there is none */
	Int earlier; /* the serial of an entry of the same key that may be extended instead, or 0 */
	Now at;
	Micros window = 0; /* the interval of the key's rate, or 0 if it is counted as those of other keys are */
};

/* Which limit refuses one more delivery? */
Verdict check(Ledger &ledger, Scope &scope, const Asker &asker, Int key, Now now) noexcept;

/* Pin a permit for a delivery, and count up to *messages towards the rates. Lowers *messages to what is allowed. */
Verdict admit(Ledger &ledger, Scope &scope, Asker &asker, Pin &pin, Charge &charge, Int *messages, Now now) noexcept;

/* Pin a permit to extend a lease that ends at until. An expired one needs a free permit, unless the owner wrote it. */
Verdict keep(Ledger &ledger, Scope &scope, const Asker &asker, Pin &pin, Micros until, bool own, Now now) noexcept;

/* For monitoring: the state of a key, or with no_key of the scope, under a limit that may not be loaded yet. */
struct Standing
{
	Verdict verdict;
	Int in_flight;
	Int delivered;
};
Standing standing(Ledger &ledger, Scope &scope, const Limit &limit, const Asker &asker, Int key, Now now) noexcept;

/* The next key that has a permit or a recent delivery, or no_key. False if there may be such keys without an entry. */
bool next_used_key(const Ledger &ledger, const Scope &scope, Int *key, Now now) noexcept;

/* What is read from the tables. Each lease and each serial occurs once, and deliveries are sorted by serial. */
struct StoredLease
{
	Int id;
	Int key;
	Micros until;
	bool open; /* a running transaction has written or ended it */
};

struct StoredDelivery
{
	Int key;
	Int serial;
	Int messages;
	Micros at;		   /* wall */
	Micros window = 0; /* of its Charge, for writing the row */
};

struct Load
{
	Question question; /* from load_begin */
	Limits limits;
	Int version;
	std::span<const StoredLease> leases;
	std::span<const StoredDelivery> deliveries; /* only used by a scope's first load */
	bool all_deliveries;						/* false: there were more than max_deliveries */
};

/* Call before reading the tables. Loads of one scope must not overlap, but need not end. */
Question load_begin(Ledger &ledger, Scope &scope, Int version, Now now) noexcept;

/* More rows than this would not fit. */
Int max_deliveries(const Ledger &ledger) noexcept;

/* Make the permits agree with what was read, except for those that have changed meanwhile. */
void load_end(Ledger &ledger, Scope &scope, const Load &load, Now now) noexcept;

/* ---- overrides.cpp ---- */

Limit with_override(const Limit &limit, const Override &own) noexcept;

void weigh_override(Ledger &ledger, Scope &scope, Asker &asker, const Question &question,
					const NextOverride &next) noexcept;

/* Report that a change of a key's override, or with no_key of any, has become visible. */
void override_changed(Ledger &ledger, Scope &scope, Int key) noexcept;

/* ---- permits.cpp ---- */

void weigh_leases(const Ledger &ledger, const Scope &scope, Asker &asker, const Question &question,
				  std::span<const StoredLease> leases, Now now) noexcept;

/*
 * Pin a permit that the commit will free, after the row is written. Its owner may reuse it at once, since a rollback
 * undoes both changes.
 */
void release(Ledger &ledger, Scope &scope, Pin &pin, Now now) noexcept;

/* Leave it to the row to show a lease that ends at until. With 0 there is no such row, and the pin alone counts. */
void spill(Ledger &ledger, Scope &scope, Pin &pin, Micros until, Now now) noexcept;

/* Wake the keys that others have parked although the owner may reuse their permits. */
void recall(Ledger &ledger, Scope &scope, Int owner) noexcept;

/*
 * End a change. A commit sets the end of the lease; 0 frees the permit. Returns true if a refused consumer would sleep
 * past the lease's end.
 */
bool unpin(Ledger &ledger, Scope &scope, const Pin &pin, bool committed, Micros until, Now now) noexcept;

/* ---- rates.cpp ---- */

void weigh_deliveries(Ledger &ledger, Scope &scope, Asker &asker, const Question &question,
					  std::span<const StoredDelivery> rows, Now now) noexcept;

/* Must follow if admit allowed several messages, or one that was not delivered. Uncounts the undelivered ones. */
void settle(Ledger &ledger, Scope &scope, const Charge &charge, Int undelivered) noexcept;

/* Copy unstored deliveries that were made before a time of the wall clock. Returns their number. */
std::size_t list_unstored(Ledger &ledger, Scope &scope, std::span<StoredDelivery> into, Micros before,
						  Now now) noexcept;

/* A row has been committed. */
void stored(Ledger &ledger, Scope &scope, const StoredDelivery &row) noexcept;

/* ---- turns.cpp ---- */

struct Turn
{
	Int key; /* no_key: the turn of messages without a key, which comes after the last key */
	Int from;
	Int tick;
	bool only;	   /* no other key is waiting for a turn */
	Int gap_first; /* unless it is no_key, the keys from here to gap_last must be looked up first; see close_gap */
	Int gap_last;
};

/* Make the lanes describe this log. If they described another one, all their keys are unknown. */
void use_log(Ledger &ledger, Scope &scope, Int log_id) noexcept;

/* The listed key that has the turn after a key's. */
Turn next_turn(Ledger &ledger, Scope &scope, int lane, Int after) noexcept;

/*
 * A snapshot taken after next_turn shows no key from turn.gap_first to last but found, which may be no_key. Lists it,
 * and returns its turn.
 */
Turn close_gap(Ledger &ledger, Scope &scope, int lane, const Turn &turn, Int last, Int found) noexcept;

/* A scan with a snapshot taken after the turn began has left no message of the key below this order. */
void end_turn(Ledger &ledger, Scope &scope, int lane, const Turn &turn, Int left) noexcept;

/* The same while the scan goes on. Returns the key's mark, which other turns may have raised further. */
Int advance_turn(Ledger &ledger, Scope &scope, int lane, const Turn &turn, Int left) noexcept;

/* May a message of the turn's key that comes before this order have been reported since the turn began? */
bool is_turn_stale(const Ledger &ledger, const Scope &scope, int lane, const Turn &turn, Int order) noexcept;

/* Give a listed key no turns while it is at its limit, if it still is. */
void park(Ledger &ledger, Scope &scope, int lane, const Asker &asker, Int key, Now now) noexcept;

/* When time alone wakes a parked key, as it does each that waits for its rate; or never. */
Micros next_due_key(const Ledger &ledger, const Scope &scope) noexcept;

/* The least such key after this one, or no_key. If there are too many to tell, simply the next key. */
Int timed_key_after(const Ledger &ledger, const Scope &scope, Int after) noexcept;

/* Report that a message has become visible, or visible again. */
void tell(Ledger &ledger, Scope &scope, int lane, Int key, Int order) noexcept;

/* The same for a message that an audit has seen, unless its key will be looked up anyway. */
void audit(Ledger &ledger, Scope &scope, int lane, Int key, Int order) noexcept;

bool has_keys(const Ledger &ledger, const Scope &scope, int lane) noexcept;

/* Messages have changed without being reported. */
void forget_keys(Ledger &ledger, Scope &scope, int lane) noexcept;

/* The limits of keys have changed, or been turned off. */
void wake_all(Ledger &ledger, Scope &scope) noexcept;

} // namespace queen::core::ledger

#endif
