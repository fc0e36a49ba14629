/*
 * worker_deliveries.h: the deliveries of a call of the workers' protocol, for both kinds of queue.
 *
 * docs/reference/writing-a-worker.md has their fields. All functions raise.
 */
#ifndef QUEEN_MESSAGE_WORKER_DELIVERIES_H
#define QUEEN_MESSAGE_WORKER_DELIVERIES_H

#include "message/delivery_tag.h"
#include "message/updated_at.h"
#include "queue/queues.h"
#include "server/calls/json_writer.h"

namespace queen
{

/* The worker for which a call takes or extends leases. */
struct Lessee
{
	uint64 key;				/* in the roster; 0: anonymous */
	uint32 take;			/* its number for this call */
	bool is_watched;		/* a keeper would cut its leases if it died */
	int64 lease_time;		/* 0: as the queue says */
	const char *server_run; /* for its deliveries, unless it is null */
	uint8 timeline;			/* for their tags */
	TimestampTz called_at;	/* the times in its answers count from then; 0: from the answer */
};

/* A heartbeat also learns of a cancellation, so even a long lease gets one this often. */
inline constexpr int64 max_heartbeat_interval = 5 * USECS_PER_SEC;

/* Most crashes come early, and a job of hours must not keep its worker from all others. */
inline constexpr int64 alone_time = 30 * USECS_PER_SEC;

/* How long a lease outlasts a worker that is known to be gone. */
inline int64
short_lease_time(const QueueRow *queue)
{
	return queue->kind == QueueKind::work ? queue->options.visibility_timeout : queue->options.lease_time;
}

/* The next heartbeat must be in time to restore a lease that was cut by mistake. */
inline int64
heartbeat_interval(const QueueRow *queue)
{
	return Min(short_lease_time(queue) / 3, max_heartbeat_interval);
}

inline int64
lessee_lease_time(const Lessee *lessee, const QueueRow *queue)
{
	if (lessee->lease_time != 0)
		return lessee->lease_time;
	return Max(short_lease_time(queue), lessee->is_watched ? queue->options.worker_timeout : 0);
}

enum class DeliveryEnd
{
	complete,
	retry,	  /* the attempt has failed */
	fail,	  /* and no other is to follow */
	requeue,  /* the delivery is undone */
	postpone, /* the same, and the job waits for the delay */
	/* only in the workers' protocol: */
	interrupt, /* requeue a job that has started, or fail it if it may start only once */
	replace,   /* the attempt has failed, and the worker sends another job in its place */
	extend,	   /* the delivery goes on */
};

inline constexpr int64 delay_of_queue = -1;

/* What has become of a delivery that a worker has reported on. */
enum class ReportStatus
{
	lost,
	locked,
	invalid,
	cancelled,
	held, /* this and the following ones: the report has taken effect */
	done,
	retrying,
	dead,
};

struct ReportAnswer
{
	ReportStatus status;
	int64 time; /* held: the length of the lease; retrying: the delay */
	int64 queue_id;
	int64 held_queue_id; /* these two are set for a lease that goes on */
	int64 held_group_id;
	int64 interval; /* of its heartbeats */
	bool is_void;	/* the outcome was not applied: see delivery_is_void */
};

struct WorkerDeliveries
{
	const Lessee *lessee;
	JsonWriter *out;
	bool inlines;		 /* messages and headers are written as JSON, and not as strings that contain it */
	bool has_bare_types; /* "type" stands for the headers of a job that has no others */
	bool normalizes;	 /* JSON is written as jsonb prints it */
	int64 count;
	int64 log_messages;
	bool has_lone_retry; /* of a log's message, after which the call takes no more */
	bool has_last_attempt;
	uint64 updated_at;	   /* 0 until a delivery needs it */
	FunctionCallInfo rows; /* without out, jobs go there, as from queen.dequeue */
	Size row_bytes;		   /* the content of those, or of the rows of a log */
	bool is_shared;		   /* by a handler's calls, which count their deliveries themselves */
	int64 pace;			   /* the least time between two takes at a trickle */
	int64 heartbeat;	   /* the shortest interval that one of them needs */
	bool has_urgent;	   /* something waits for the outcome of one */
	bool has_suspect;	   /* one comes after a crash */
};

/* The document, or a handler's array, is one value, of which the server and the driver each hold several copies. */
inline bool
worker_deliveries_are_full(const WorkerDeliveries *deliveries)
{
	return deliveries != nullptr &&
		   (deliveries->out != nullptr ? (Size) deliveries->out->text.len : deliveries->row_bytes) > 64 << 20;
}

/* Note a new delivery, and return its tag. deliveries is null for queen.dequeue and queen.pop. */
inline DeliveryTag
new_delivery_tag(WorkerDeliveries *deliveries, int32 crashes, int32 attempt, int32 max_attempts)
{
	if (deliveries == nullptr)
		return {.unreported = crashes + 1};
	deliveries->has_last_attempt |= attempt >= max_attempts;
	/* work that may start only once is not repeated on a mere suspicion */
	return {deliveries->lessee->key, deliveries->lessee->take, crashes + 1, DeliveryPhase::taken,
			max_attempts > 1 ? deliveries->lessee->timeline : (uint8) 0};
}

/* For the field before_update. first_id is the message's idempotency key. */
inline bool
worker_delivery_is_before_update(WorkerDeliveries *deliveries, const core::Uuid &first_id)
{
	if (deliveries->updated_at == 0)
		deliveries->updated_at = updated_at_millis();
	return core::uuid7_millis(first_id) < deliveries->updated_at;
}

/*
 * Begin a delivery's object with the fields that both kinds have. The caller adds the others, and closes it. is_urgent:
 * other messages may wait for its outcome.
 */
void worker_delivery_begin(WorkerDeliveries *deliveries, const QueueRow *queue, const void *lease, int32 attempt,
						   int32 max_attempts, int32 crashes, bool is_urgent);

/* Add a message or headers, as JSON text. */
void worker_delivery_json(WorkerDeliveries *deliveries, const char *key, std::string_view json);

/* Add a time, as microseconds since 1970. */
void worker_delivery_time(WorkerDeliveries *deliveries, const char *key, TimestampTz time);

} // namespace queen

#endif
