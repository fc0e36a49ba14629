/*
 * roster.h: the workers that use the protocol, in shared memory. README.md says what each part is for.
 *
 * It only helps: an entry may be evicted, and all are lost in a restart, which at worst makes a lease last its full time.
 * Without preloading there is none, and these functions do nothing. They raise for memory only.
 */
#ifndef QUEEN_CONSUMER_ROSTER_H
#define QUEEN_CONSUMER_ROSTER_H

#include "server/calls/errors.h"
#include "server/function_ref.h"
#include "server/memory/containers.h"

namespace queen
{

/* A worker only goes forward through these. */
enum class WorkerStage : uint8
{
	working,
	stopping, /* it takes nothing more */
	stopped,
};

enum class WorkerCallKind : uint8
{
	other,
	start, /* its first declaration */
	wait,
	witness_alive, /* these two come from its witness, and not from itself */
	witness_gone,
};

/* A Bloom filter of the names of queues. */
struct QueueFilter
{
	uint8 bits[128];

	void add(Name queue);
	bool may_have(Name queue) const;
};

/* What a worker has declared. Text is cut to fit. */
struct WorkerProfile
{
	char name[NAMEDATALEN];
	char host[NAMEDATALEN];
	char library[32];
	char version[32];
	char queues[2 * (max_name_bytes + 1)]; /* the first few, each with its terminator, and then an empty one */
	int32 queue_count;
	int32 pid;
	int32 slots;
	TimestampTz started_at;
	bool has_defaults[2]; /* by QueueKind */
	uint64 cron_owner;	  /* hashes; 0: it looks after no cron rules */
	uint64 cron_release;
	TimestampTz released_at; /* when that set of rules first appeared */
	QueueFilter cron_queues;
};

/* What pace.cpp keeps between a worker's calls. Zeros are safe, since all heartbeats are then due. */
struct PaceTimes
{
	TimestampTz beat_at;	   /* when its leases are next extended */
	int64 interval;			   /* between those heartbeats */
	uint64 locked;			   /* the reports that met a lock, as in Holding */
	TimestampTz retry_at;	   /* when those are tried again */
	TimestampTz rest_until;	   /* behind a pooler, its next call takes nothing before */
	TimestampTz alone_until;   /* a delivery runs alone, or waits to */
	TimestampTz careful_until; /* a take has failed lately */
	TimestampTz taken_at;
	uint32 lone_takes; /* in a row, that had one delivery each and came as fast as the pace allows */
	uint32 vain_looks; /* since the last delivery, that found a queue ready */
};

/* A time of 0 means never. */
struct RosterEntry
{
	uint64 key; /* from the id, the role and the tenant, so that nobody can speak for another's worker; 0: free */
	Oid database;
	Oid install_id;
	Oid role;
	pg_uuid_t id;
	pg_uuid_t tenant;
	WorkerStage stage;
	bool pooled;
	bool uses_logs;
	bool woken;		/* its wait is to end, or its next one */
	bool is_broken; /* there has been no call since broke_at */
	bool has_spoken;
	bool is_punctual;	   /* it is pooled, and no handler can keep it from calling every few seconds */
	int32 session_pids[4]; /* of those that have served it, the latest first */
	int32 waiter;		   /* the number of the process that waits for it, plus one */
	uint64 route;		   /* the same for workers that may share a pooler or proxy; 0: there is none */
	TimestampTz pooler;	   /* stands for its pooler: see note_pooler */
	TimestampTz first_call;
	TimestampTz last_call;
	TimestampTz witnessed_at;
	TimestampTz broke_at;
	TimestampTz reachable_since; /* its first call, or its return */
	TimestampTz absent_since;	 /* before that return */
	TimestampTz relinked_at;	 /* the last call on those of its pooler's sessions that have ended */
	TimestampTz wait_ended_at;
	TimestampTz served_at;	/* when a wait has last followed another promptly */
	TimestampTz back_at;	/* it has come from before a restart or failover, and may have forgotten leases */
	TimestampTz checked_at; /* for stalled calls */
	TimestampTz stalled_at;
	TimestampTz declared_at;
	TimestampTz declare_at; /* when it is asked to declare again */
	TimestampTz gone_at;
	uint32 unanswered[8]; /* takes whose deliveries have not reached it, the latest first */
	TimestampTz sweep_at; /* when the keeper next looks at its leases */
	int32 sweeps;		  /* since the last reason for one */
	WorkerProfile profile;
	PaceTimes times;

	/* A worker calls at least every half minute. */
	bool
	is_alive(TimestampTz now) const
	{
		return gone_at == 0 && !is_broken && (waiter != 0 || last_call > now - USECS_PER_MINUTE);
	}

	/* A witness calls each second. One that lags behind the worker has failed, so its silence would mean nothing. */
	bool
	has_witness() const
	{
		return witnessed_at > last_call - 5 * USECS_PER_SEC;
	}

	bool
	silence_counts() const
	{
		return is_punctual || has_witness();
	}

	TimestampTz
	last_sign() const
	{
		return Max(last_call, witnessed_at);
	}
};

/* An open session, as of its last call for a worker. */
struct RosterSession
{
	uint64 key; /* 0: there is none */
	uint64 route;
	bool is_direct;
	bool is_waiting; /* a wait has many transactions */
	LocalTransactionId transaction;
	int32 pid;
	TimestampTz called_at;
	TimestampTz pooler;
	TimestampTz pooled_at; /* its first call through that */

	/* A death may end all the sessions that have served the worker, so those of its time count too. */
	bool
	is_of_pooler_of(const RosterEntry &worker) const
	{
		return std::ranges::count(worker.session_pids, pid) > 0 ||
			   (pooler != 0 && pooler == worker.pooler && pooled_at < worker.last_call);
	}
};

/* What a worker says about itself in any call. */
struct WorkerNews
{
	const pg_uuid_t *id;
	WorkerCallKind kind;
	int32 backend_pid; /* as its driver knows it; 0: not given */
	WorkerStage stage;
	bool wake;
	LocalArray<uint32> unanswered;
	bool is_paced; /* the call states all that it holds */
	bool may_block;
	bool is_mere_wake; /* it has no reports */
};

/* Called once by _PG_init. */
void roster_init();

/*
 * Note a call, and return a copy of the worker's entry; without a roster, only key and stage are set. If this session's socket
 * now breaks, the worker may be gone. *is_new says whether the entry had to be made. Ends those of its other sessions whose
 * call it has given up.
 */
RosterEntry roster_enter(const WorkerNews *news, bool *is_new);

/* Call change(entry) under the roster's lock, if there is such an entry. It must not raise. */
void roster_change(uint64 key, FunctionRef<void(RosterEntry *entry)> change);

/* This session waits for the worker of the last roster_enter. An earlier wait for that worker ends. These never raise. */
void roster_wait_begin();
bool roster_wait_is_called_off();
void roster_wait_end();

/* DISCARD ALL: a pooler that passes for a direct connection has taken this session from its client. Never raises. */
void roster_note_reset();

/* The call goes on in a new transaction. */
void roster_note_transaction();

/* Copies of the entries of this database's installation, and of the sessions of all databases. */
LocalArray<RosterEntry> roster_read();
LocalArray<RosterSession> roster_read_sessions();

/* Has the keeper of any database been given something to do since the last call in this process? Never raises. */
bool roster_take_news();

} // namespace queen

#endif
