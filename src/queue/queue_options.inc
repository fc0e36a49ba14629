/*
 * queue_options.inc: the options of queues. A row here is all that a new option needs: the member of QueueOptions,
 * parsing, errors, storage, output and the table in docs/reference ("make reference") are made from it.
 *
 * OPTION(name, kind of queue, type, default, minimum, maximum, storage, meaning)
 *
 * Types are listed in queue_options.h. Some options are stored in columns of queen.queues, numbered from
 * queue_col_first_option; all later ones are in_jsonb.
 */
OPTION(visibility_timeout, work, duration, 30 * USECS_PER_SEC, min_visibility, max_visibility, 13,
	   "how long a delivered message is hidden, unless dequeue says otherwise")
OPTION(max_delivery_attempts, work, integer, 25, 1, max_attempts_limit, 14,
	   "deliveries of a message before it becomes a dead letter")
OPTION(message_ttl, work, age, option_off, min_ttl, max_ttl, 15,
	   "how long a job lives, unless enqueue says otherwise")
OPTION(on_expiry, work, expiry_end, OnExpiry::remove, 0, 1, in_jsonb,
	   "what happens to a job when its time to live ends")
OPTION(keep_finished, work, age, option_off, 0, max_retention, in_jsonb,
	   "keeps completed, cancelled, expired and replaced jobs for this long, with their results, and records each failed attempt")
OPTION(lease_time, log, duration, 30 * USECS_PER_SEC, min_lease_time, max_lease_time, 0,
	   "how long a lease lasts, unless pop says otherwise")
OPTION(max_deliveries, log, deliveries, unlimited_deliveries, 1, max_deliveries_limit, 1,
	   "deliveries of a message to a group before it becomes a dead letter. With unlimited, its partition waits until it succeeds or is skipped")
OPTION(worker_timeout, both, duration, 5 * USECS_PER_MINUTE, 0, max_visibility, in_jsonb,
	   "how long a worker that is silent, but not known to be dead, keeps its messages; at least visibility_timeout or lease_time")
OPTION(time_limit, both, age, option_off, USECS_PER_SEC / 1000, 24 * USECS_PER_DAY, in_jsonb,
	   "how long a worker lets a handler run before the attempt fails, unless the handler has a limit of its own")
OPTION(retry_delay, both, backoff, retry_exponential, 0, max_fixed_retry_delay, 2,
	   "the wait after a failed delivery; exponential starts at retry_delay_base and doubles up to retry_delay_max")
OPTION(retry_delay_base, both, duration, (of_work_queue ? 2 : 1) * USECS_PER_SEC, USECS_PER_SEC / 1000, max_message_delay, in_jsonb,
	   "the first wait of an exponential retry_delay")
OPTION(retry_delay_max, both, duration, of_work_queue ? USECS_PER_DAY : 5 * USECS_PER_MINUTE, USECS_PER_SEC / 1000, max_message_delay, in_jsonb,
	   "the longest wait of an exponential retry_delay; at most 12 h in a log queue, where the whole partition waits")
OPTION(retry_jitter, both, integer, 20, 0, 100, in_jsonb,
	   "shortens each retry_delay at random by up to this percentage, so that messages that failed together do not return together. With a fixed retry_delay, the default is 0")
OPTION(compression, log, codec, core::zstd_level_default, core::zstd_level_min, core::zstd_level_max, 3,
	   "how stored messages are compressed")
OPTION(delayed_processing, log, duration, 0, 0, 7 * USECS_PER_DAY, 4,
	   "the minimum age at which a message is delivered")
OPTION(window_buffer, log, duration, 0, 0, 7 * USECS_PER_DAY, 5,
	   "holds the messages of a partition until the first one has waited that long")
OPTION(window_batch, log, integer, setting_hotlist_window_batch, 1, 1000000, in_jsonb,
	   "the number of messages that end a window_buffer early; the default is queen.hotlist_window_batch")
OPTION(max_in_flight, both, limit, option_off, 1, 1000000000, in_jsonb,
	   "messages in flight at once; in a log queue, partitions of each group")
OPTION(max_in_flight_per_key, work, limit, option_off, 1, 1000000000, in_jsonb,
	   "messages of one key in flight at once")
OPTION(rate_limit, both, limit, option_off, 1, 1000000000, in_jsonb,
	   "messages delivered within any rate_interval; in a log queue, to each group")
OPTION(rate_interval, both, duration, USECS_PER_SEC, USECS_PER_SEC / 100, 31 * USECS_PER_DAY, in_jsonb,
	   "the interval of rate_limit")
OPTION(rate_limit_per_key, work, limit, option_off, 1, 1000000000, in_jsonb,
	   "messages of one key delivered within any rate_interval_per_key")
OPTION(rate_interval_per_key, work, duration, USECS_PER_SEC, USECS_PER_SEC / 100, 31 * USECS_PER_DAY, in_jsonb,
	   "the interval of rate_limit_per_key")
OPTION(rate_counts, work, rate_unit, RateCounts::deliveries, 0, 1, in_jsonb,
	   "what rate_limit and rate_limit_per_key count. With jobs, they neither count nor delay a job after its first delivery")
OPTION(dedup_until, work, dedup_end, DedupUntil::done, 0, 2, in_jsonb,
	   "a dedup_key rejects duplicates until its message is first delivered, until it is done, or for dedup_window")
OPTION(dedup_window, both, duration, 5 * USECS_PER_MINUTE, 0, max_dedup_window, 6,
	   "how long a dedup_key rejects duplicates; 0 disables this. A work queue uses it only if dedup_until is window")
OPTION(dedup, log, on_duplicate, OnDuplicate::drop, 0, 1, 7,
	   "what happens to a duplicate")
OPTION(retention, log, age, option_off, 0, max_retention, 8,
	   "deletes messages of that age, consumed or not")
OPTION(completed_retention, log, age, USECS_PER_DAY, 0, max_retention, 9,
	   "deletes messages this long after every group has completed them")
OPTION(group_expiry, log, age, option_off, 0, max_retention, 10,
	   "a group that has not popped or waited for that long no longer keeps messages from being deleted")
OPTION(dead_retention, both, age, option_off, 0, max_retention, 11,
	   "deletes dead letters of that age")
OPTION(record_producer, both, boolean, false, 0, 1, in_jsonb,
	   "adds the header queen_producer, with the role that sends or schedules a message; senders cannot set it")
OPTION(expose_errors, both, boolean, false, 0, 1, in_jsonb,
	   "shows the text of errors, and not only their class, to pg_monitor and in metrics")
OPTION(encrypted, both, boolean, false, 0, 1, in_jsonb,
	   "refuses messages that are not encrypted; the first encrypted message turns it on, unless you have set it")
OPTION(notify, both, boolean, false, 0, 1, 12,
	   "sends a NOTIFY on queen.notify_channel(queue) when there may be work")
