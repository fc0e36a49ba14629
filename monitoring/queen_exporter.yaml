# queen for prometheus-postgres-exporter: --extend.query-path=queen_exporter.yaml. docs/reference/monitoring.md has the metrics, alerts, and how to run it.
#
# For a role in pg_monitor, one exporter a database with the extension. Views that are read here look at shared memory and PostgreSQL's statistics, never
# at messages, so a scrape costs the same whatever is in the queues; they are of all tenants. Label sets are bounded by
# queen.state_queues and queen.state_groups. A label that is empty is none to Prometheus: priority is of work queues, tenant of those that have one.
# Labels are UTF-8, and one that is not would lose the whole family: where the database does not know what names are in, those come escaped (\303\274).

queen_queue:
  query: |
    SELECT pg_catalog.current_database() AS datname, CASE WHEN q.tenant <> '00000000-0000-0000-0000-000000000000' THEN q.tenant::text END AS tenant,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(q.queue, 'SQL_ASCII'), 'escape') ELSE q.queue END AS queue, q.priority, q.paused::int AS paused,
      q.ready AS ready_messages, q.in_flight AS in_flight_messages, q.blocked AS blocked_messages, q.exhausted AS exhausted_messages, q.expired AS expired_messages,
      q.messages AS stored_messages, q.dead AS dead_letters, q.timers, q.oldest_ready_age AS oldest_ready_age_seconds, q.oldest_in_flight_age AS oldest_in_flight_age_seconds,
      q.added AS messages_added_total, q.added_bytes AS bytes_added_total, q.delivered AS deliveries_total, q.redelivered AS redeliveries_total,
      q.completed AS messages_completed_total, q.rejected AS rejections_total, q.dead_lettered AS messages_dead_lettered_total, q.expirations AS expirations_total,
      q.lapsed AS lapsed_messages
    FROM queen.pg_stat_queen_queues q
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - tenant: { usage: "LABEL", description: "Tenant, if it is not the one of sessions that have none" }
    - queue: { usage: "LABEL", description: "Queue" }
    - priority: { usage: "LABEL", description: "high, medium or low; none of a log" }
    - paused: { usage: "GAUGE", description: "1 when nothing is delivered: queen.pause()" }
    - ready_messages: { usage: "GAUGE", description: "Messages that wait for a consumer, even if the queue is paused; for a log, an estimate for the group that has most to do" }
    - in_flight_messages: { usage: "GAUGE", description: "Messages under a lease or receipt, or waiting for a retry" }
    - blocked_messages: { usage: "GAUGE", description: "Messages of a log behind one that waits for its retry; an estimate" }
    - exhausted_messages: { usage: "GAUGE", description: "Messages of a work queue whose deliveries are used up, and that are not dead letters yet" }
    - expired_messages: { usage: "GAUGE", description: "Messages of a work queue whose time to live is over, and that are not deleted yet" }
    - lapsed_messages: { usage: "GAUGE", description: "Ready messages that were delivered before: their lease or visibility timeout has expired, or their retry delay is over" }
    - stored_messages: { usage: "GAUGE", description: "Messages that are stored; of a log an estimate, consumed ones included" }
    - dead_letters: { usage: "GAUGE", description: "Dead letters" }
    - timers: { usage: "GAUGE", description: "Messages that wait for their time" }
    - oldest_ready_age_seconds: { usage: "GAUGE", description: "Since when the oldest ready message has been in the queue; 0 without one" }
    - oldest_in_flight_age_seconds: { usage: "GAUGE", description: "Since when the oldest message in flight has been in the queue; 0 without one" }
    - messages_added_total: { usage: "COUNTER", description: "Messages pushed or enqueued" }
    - bytes_added_total: { usage: "COUNTER", description: "What these messages took with their headers, not compressed" }
    - deliveries_total: { usage: "COUNTER", description: "Messages popped, by whatever group, or dequeued" }
    - redeliveries_total: { usage: "COUNTER", description: "Deliveries that were not the message's first" }
    - messages_completed_total: { usage: "COUNTER", description: "Messages acknowledged, also jobs discarded after an error; of a log once by each group" }
    - rejections_total: { usage: "COUNTER", description: "Deliveries that ended in a nack or retry" }
    - messages_dead_lettered_total: { usage: "COUNTER", description: "Messages that went to the dead letters" }
    - expirations_total: { usage: "COUNTER", description: "Messages of a work queue whose time to live ended; they were deleted, or became dead letters" }

queen_queue_stored:
  query: |
    SELECT pg_catalog.current_database() AS datname, CASE WHEN q.tenant <> '00000000-0000-0000-0000-000000000000' THEN q.tenant::text END AS tenant,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(q.queue, 'SQL_ASCII'), 'escape') ELSE q.queue END AS queue, q.bytes
    FROM queen.pg_stat_queen_queues q WHERE q.bytes IS NOT NULL
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - tenant: { usage: "LABEL", description: "Tenant, if it is not the one of sessions that have none" }
    - queue: { usage: "LABEL", description: "Queue" }
    - bytes: { usage: "GAUGE", description: "What the messages of a log take, compressed; an estimate" }

queen_jobs:
  query: |
    SELECT pg_catalog.current_database() AS datname, CASE WHEN q.tenant <> '00000000-0000-0000-0000-000000000000' THEN q.tenant::text END AS tenant,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(q.queue, 'SQL_ASCII'), 'escape') ELSE q.queue END AS queue, q.priority,
      q.scheduled, q.running, q.retrying, q.waiting, q.cancelled AS cancelled_total, q.cancelled_early AS cancelled_early_total, q.replaced AS replaced_total, q.discarded AS discarded_total
    FROM queen.pg_stat_queen_queues q WHERE q.scheduled IS NOT NULL
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - tenant: { usage: "LABEL", description: "Tenant, if it is not the one of sessions that have none" }
    - queue: { usage: "LABEL", description: "Queue" }
    - priority: { usage: "LABEL", description: "high, medium or low" }
    - scheduled: { usage: "GAUGE", description: "Jobs that are delayed or postponed" }
    - running: { usage: "GAUGE", description: "Jobs that consumers have" }
    - retrying: { usage: "GAUGE", description: "Jobs that have failed, and wait for their next attempt" }
    - waiting: { usage: "GAUGE", description: "Jobs that wait for other jobs, a signal or the end of a sleep" }
    - cancelled_total: { usage: "COUNTER", description: "Jobs that were cancelled" }
    - cancelled_early_total: { usage: "COUNTER", description: "Jobs that were cancelled while delayed, and so never counted as added" }
    - replaced_total: { usage: "COUNTER", description: "Jobs that gave way to a newer one with the same dedup_key" }
    - discarded_total: { usage: "COUNTER", description: "Jobs that expired and left no dead letter" }

# Applications choose their types, so each of the next five queries has a LIMIT; together they give at most 11,001 series.
queen_job_type:
  query: |
    SELECT pg_catalog.current_database() AS datname, CASE WHEN t.tenant <> '00000000-0000-0000-0000-000000000000' THEN t.tenant::text END AS tenant,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(t.queue, 'SQL_ASCII'), 'escape') ELSE t.queue END AS queue,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(t.type, 'SQL_ASCII'), 'escape') ELSE t.type END AS type,
      t.completed AS completed_total, t.failed AS failed_total, t.dead AS dead_total, t.postponed AS postponed_total
    FROM queen.stat_job_types() t ORDER BY t.completed + t.failed + t.postponed DESC, t.stats_reset, t.type LIMIT 1000
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - tenant: { usage: "LABEL", description: "Tenant, if it is not the one of sessions that have none" }
    - queue: { usage: "LABEL", description: "Queue" }
    - type: { usage: "LABEL", description: "Job type; none for jobs without one" }
    - completed_total: { usage: "COUNTER", description: "Jobs that were completed" }
    - failed_total: { usage: "COUNTER", description: "Attempts that failed, timed out or rolled back" }
    - dead_total: { usage: "COUNTER", description: "Jobs that became dead letters" }
    - postponed_total: { usage: "COUNTER", description: "Deliveries that were put off without using up an attempt" }

queen_job:
  query: |
    SELECT pg_catalog.current_database() AS datname, CASE WHEN t.tenant <> '00000000-0000-0000-0000-000000000000' THEN t.tenant::text END AS tenant,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(t.queue, 'SQL_ASCII'), 'escape') ELSE t.queue END AS queue,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(t.type, 'SQL_ASCII'), 'escape') ELSE t.type END AS type,
      pg_catalog.trim_array(t.bucket_bounds, 1) AS wait_seconds, pg_catalog.trim_array(t.wait_buckets, 1) AS wait_seconds_bucket, t.wait_total AS wait_seconds_sum,
      t.wait_buckets[pg_catalog.cardinality(t.wait_buckets)] AS wait_seconds_count,
      pg_catalog.trim_array(t.bucket_bounds, 1) AS run_seconds, pg_catalog.trim_array(t.run_buckets, 1) AS run_seconds_bucket, t.run_total AS run_seconds_sum,
      t.run_buckets[pg_catalog.cardinality(t.run_buckets)] AS run_seconds_count
    FROM (SELECT * FROM queen.stat_job_types() ORDER BY completed + failed + postponed DESC, stats_reset, type LIMIT 200) t
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - tenant: { usage: "LABEL", description: "Tenant, if it is not the one of sessions that have none" }
    - queue: { usage: "LABEL", description: "Queue" }
    - type: { usage: "LABEL", description: "Job type; none for jobs without one" }
    - wait_seconds: { usage: "HISTOGRAM", description: "Time from when a job was due until its delivery" }
    - run_seconds: { usage: "HISTOGRAM", description: "Time from a delivery until its worker reported success or failure" }

queen_counted:
  query: |
    SELECT pg_catalog.current_database() AS datname, count(*) AS job_types FROM queen.stat_job_types()
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - job_types: { usage: "GAUGE", description: "Rows of pg_stat_queen_job_types; the busiest 1,000 have counters, and 200 histograms" }

# The queues take turns, so that one with many failing types hides no other.
queen_job_type_trouble:
  query: |
    SELECT pg_catalog.current_database() AS datname, CASE WHEN t.tenant <> '00000000-0000-0000-0000-000000000000' THEN t.tenant::text END AS tenant,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(t.queue, 'SQL_ASCII'), 'escape') ELSE t.queue END AS queue,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(t.type, 'SQL_ASCII'), 'escape') ELSE t.type END AS type,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(t.cause, 'SQL_ASCII'), 'escape') ELSE t.cause END AS cause,
      t.state, greatest(EXTRACT(epoch FROM pg_catalog.clock_timestamp() - t.state_since), 0) AS seconds
    FROM (SELECT tenant, queue, type, state, state_since, CASE WHEN last_error_at >= state_since THEN last_cause END AS cause,
        pg_catalog.row_number() OVER (PARTITION BY tenant, queue ORDER BY state, state_since, type) AS turn
      FROM queen.stat_job_types(options => '{"troubled": true, "public": true}')) t
    WHERE t.turn <= 20 ORDER BY t.turn, t.state, t.state_since LIMIT 500
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - tenant: { usage: "LABEL", description: "Tenant, if it is not the one of sessions that have none" }
    - queue: { usage: "LABEL", description: "Queue" }
    - type: { usage: "LABEL", description: "Job type; none for jobs without one" }
    - state: { usage: "LABEL", description: "failing or postponed" }
    - cause: { usage: "LABEL", description: "The class of the last error, or its cause if the queue has the option expose_errors" }
    - seconds: { usage: "GAUGE", description: "For how long jobs of the type have mostly failed, or have only been postponed; absent otherwise" }

# list_problems decides. It is asked only if it may say yes, because it can wait for a lock.
queen_queue_trouble:
  query: |
    SELECT pg_catalog.current_database() AS datname, CASE WHEN t.tenant <> '00000000-0000-0000-0000-000000000000' THEN t.tenant::text END AS tenant,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(t.queue, 'SQL_ASCII'), 'escape') ELSE t.queue END AS queue,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(t.cause, 'SQL_ASCII'), 'escape') ELSE t.cause END AS cause,
      t.failures
    FROM (SELECT tenant, queue, (pg_catalog.array_agg(last_cause ORDER BY last_error_at DESC NULLS LAST))[1] AS cause,
        sum(failed_by_minute[59] + failed_by_minute[60]) AS failures, sum(completed_by_minute[59] + completed_by_minute[60]) AS completions
      FROM queen.stat_job_types(options => '{"public": true}') WHERE state <> 'failing' GROUP BY tenant, queue) t
    WHERE CASE WHEN t.failures >= t.completions + 10 THEN (t.tenant, t.queue) IN (SELECT tenant, queue FROM queen.stat_problems(max_rows => 2147483647) WHERE code = 'failing_jobs' AND subject IS NULL) END
    ORDER BY t.failures DESC LIMIT 100
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - tenant: { usage: "LABEL", description: "Tenant, if it is not the one of sessions that have none" }
    - queue: { usage: "LABEL", description: "Queue" }
    - cause: { usage: "LABEL", description: "The class of the last error, or its cause if the queue has the option expose_errors" }
    - failures: { usage: "GAUGE", description: "Failed attempts in this minute and the last, if the types that are not failing alone do so together; absent otherwise" }

# Likewise: only while jobs wait and dead letters exist, and none of queen's tables is locked.
queen_flow_trouble:
  query: |
    SELECT pg_catalog.current_database() AS datname, CASE WHEN p.tenant <> '00000000-0000-0000-0000-000000000000' THEN p.tenant::text END AS tenant,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(p.queue, 'SQL_ASCII'), 'escape') ELSE p.queue END AS queue,
      greatest(EXTRACT(epoch FROM pg_catalog.clock_timestamp() - p.since), 0) AS seconds
    FROM queen.list_problems(max_rows => 2147483647) p
    WHERE p.code = 'needs_dead_job'
      AND EXISTS (SELECT FROM queen.pg_stat_queen_queues WHERE waiting > 0)
      AND EXISTS (SELECT FROM queen.pg_stat_queen_queues WHERE dead > 0)
      AND NOT EXISTS (SELECT FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_class c ON c.oid = l.relation JOIN pg_catalog.pg_database d ON d.oid = l.database
        WHERE l.mode = 'AccessExclusiveLock' AND c.relnamespace = 'queen'::pg_catalog.regnamespace AND d.datname = pg_catalog.current_database())
    ORDER BY p.since LIMIT 100
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - tenant: { usage: "LABEL", description: "Tenant, if it is not the one of sessions that have none" }
    - queue: { usage: "LABEL", description: "Queue of the jobs that wait" }
    - seconds: { usage: "GAUGE", description: "For how long a job has waited for one that is dead; absent otherwise" }

# The row without a code tells "all is well" from a scrape that has met a lock. The codes take turns, so that none crowds out the alert of another.
queen_problem:
  query: |
    SELECT pg_catalog.current_database() AS datname, CASE WHEN p.tenant <> '00000000-0000-0000-0000-000000000000' THEN p.tenant::text END AS tenant,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(p.queue, 'SQL_ASCII'), 'escape') ELSE p.queue END AS queue,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(p.consumer_group, 'SQL_ASCII'), 'escape') ELSE p.consumer_group END AS consumer_group,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(p.subject, 'SQL_ASCII'), 'escape') ELSE p.subject END AS subject,
      p.code, p.severity, p.open
    FROM (SELECT tenant, queue, consumer_group, nullif(subject, '') AS subject, code, severity, count(*) FILTER (WHERE NOT dismissed) AS open
      FROM queen.stat_problems(max_rows => 2147483647, options => '{"with_dismissed": true}') GROUP BY 1, 2, 3, 4, 5, 6
      UNION ALL SELECT NULL, NULL, NULL, NULL, NULL, NULL, 0) p
    WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_class c ON c.oid = l.relation JOIN pg_catalog.pg_database d ON d.oid = l.database
      WHERE l.mode = 'AccessExclusiveLock' AND c.relnamespace = 'queen'::pg_catalog.regnamespace AND d.datname = pg_catalog.current_database())
    ORDER BY p.severity = 'notice' NULLS FIRST, p.open = 0,
      pg_catalog.row_number() OVER (PARTITION BY p.code, p.severity, p.open = 0 ORDER BY p.queue NULLS FIRST, p.consumer_group, p.subject, p.tenant),
      p.severity, p.code LIMIT 1001
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - tenant: { usage: "LABEL", description: "Tenant, if it is not the one of sessions that have none" }
    - queue: { usage: "LABEL", description: "Queue; none for a problem of the installation" }
    - consumer_group: { usage: "LABEL", description: "Consumer group" }
    - subject: { usage: "LABEL", description: "Job type or cron rule" }
    - code: { usage: "LABEL", description: "As in queen.stat_problems()" }
    - severity: { usage: "LABEL", description: "critical, warning or notice" }
    - open: { usage: "GAUGE", description: "Problems of queen.stat_problems(); 0 once they are dismissed, absent when they have ended. The series without a code is always 0" }

queen_demand:
  query: |
    SELECT pg_catalog.current_database() AS datname, CASE WHEN d.tenant <> '00000000-0000-0000-0000-000000000000' THEN d.tenant::text END AS tenant,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(d.queue, 'SQL_ASCII'), 'escape') ELSE d.queue END AS queue,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(d.consumer_group, 'SQL_ASCII'), 'escape') ELSE d.consumer_group END AS consumer_group,
      d.demand AS deliveries
    FROM queen.stat_demand() d
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - tenant: { usage: "LABEL", description: "Tenant, if it is not the one of sessions that have none" }
    - queue: { usage: "LABEL", description: "Queue" }
    - consumer_group: { usage: "LABEL", description: "Consumer group; none of a work queue" }
    - deliveries: { usage: "GAUGE", description: "Jobs, or partitions of a log, that run or could run within the limits; at least 1 after a delivery in the last minute" }

queen_consumer:
  query: |
    SELECT pg_catalog.current_database() AS datname, CASE WHEN q.tenant <> '00000000-0000-0000-0000-000000000000' THEN q.tenant::text END AS tenant,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(q.queue, 'SQL_ASCII'), 'escape') ELSE q.queue END AS queue,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(q.consumer_group, 'SQL_ASCII'), 'escape') ELSE q.consumer_group END AS consumer_group, q.consumers AS sessions
    FROM (
      SELECT tenant, queue, NULL AS consumer_group, consumers FROM queen.pg_stat_queen_queues WHERE priority = 'high'
      UNION ALL
      SELECT tenant, queue, consumer_group, consumers FROM queen.pg_stat_queen_groups) q
    WHERE q.consumers IS NOT NULL
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - tenant: { usage: "LABEL", description: "Tenant, if it is not the one of sessions that have none" }
    - queue: { usage: "LABEL", description: "Queue" }
    - consumer_group: { usage: "LABEL", description: "Consumer group; none of a work queue" }
    - sessions: { usage: "GAUGE", description: "Sessions that wait for messages, work on some, or have asked in the last five minutes; those of one worker count as one; at least 1 with a handler; absent if unknown" }

queen_handler:
  query: |
    SELECT pg_catalog.current_database() AS datname, CASE WHEN h.tenant <> '00000000-0000-0000-0000-000000000000' THEN h.tenant::text END AS tenant,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(h.queue, 'SQL_ASCII'), 'escape') ELSE h.queue END AS queue,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(h.consumer_group, 'SQL_ASCII'), 'escape') ELSE h.consumer_group END AS consumer_group,
      pg_catalog.cardinality(h.pids) AS processes, (h.state = 'blocked')::int AS blocked, (h.state = 'waiting')::int AS waiting, (h.state = 'off')::int AS switched_off
    FROM queen_internal.stat_handlers('{"skip_locked": true}') h
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - tenant: { usage: "LABEL", description: "Tenant, if it is not the one of sessions that have none" }
    - queue: { usage: "LABEL", description: "Queue" }
    - consumer_group: { usage: "LABEL", description: "Consumer group; none of a work queue" }
    - processes: { usage: "GAUGE", description: "Background processes of the handler; an idle one needs none" }
    - blocked: { usage: "GAUGE", description: "1 if its function, its role or a right is missing, or its process fails" }
    - waiting: { usage: "GAUGE", description: "1 if it has messages, and waits for a process" }
    - switched_off: { usage: "GAUGE", description: "1 if no handlers run in this database, as with queen.handlers = off or on a standby" }

queen_group:
  query: |
    SELECT pg_catalog.current_database() AS datname, CASE WHEN g.tenant <> '00000000-0000-0000-0000-000000000000' THEN g.tenant::text END AS tenant,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(g.queue, 'SQL_ASCII'), 'escape') ELSE g.queue END AS queue,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(g.consumer_group, 'SQL_ASCII'), 'escape') ELSE g.consumer_group END AS consumer_group,
      g.paused::int AS paused, g.ready AS ready_messages, g.in_flight AS in_flight_messages, g.blocked AS blocked_messages,
      g.oldest_ready_age AS oldest_ready_age_seconds, g.oldest_in_flight_age AS oldest_in_flight_age_seconds,
      g.delivered AS deliveries_total, g.redelivered AS redeliveries_total, g.completed AS messages_completed_total, g.rejected AS rejections_total,
      g.dead_lettered AS messages_dead_lettered_total,
      g.unused::int AS unused
    FROM queen.pg_stat_queen_groups g
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - tenant: { usage: "LABEL", description: "Tenant, if it is not the one of sessions that have none" }
    - queue: { usage: "LABEL", description: "Queue" }
    - consumer_group: { usage: "LABEL", description: "Consumer group" }
    - paused: { usage: "GAUGE", description: "1 when nothing is delivered to the group, or of its queue: queen.pause()" }
    - ready_messages: { usage: "GAUGE", description: "Messages that the group has not completed, neither in flight nor blocked; an estimate" }
    - in_flight_messages: { usage: "GAUGE", description: "Messages under a lease of the group" }
    - blocked_messages: { usage: "GAUGE", description: "Messages behind one that waits for its retry; an estimate" }
    - oldest_ready_age_seconds: { usage: "GAUGE", description: "Since when the oldest ready message has been in the log; 0 without one" }
    - oldest_in_flight_age_seconds: { usage: "GAUGE", description: "Since when the oldest message in flight has been in the log; 0 without one" }
    - deliveries_total: { usage: "COUNTER", description: "Messages popped" }
    - redeliveries_total: { usage: "COUNTER", description: "Messages popped that had been delivered before" }
    - messages_completed_total: { usage: "COUNTER", description: "Messages acknowledged" }
    - rejections_total: { usage: "COUNTER", description: "Messages nacked" }
    - messages_dead_lettered_total: { usage: "COUNTER", description: "Messages that the group has given up" }
    - unused: { usage: "GAUGE", description: "1 when the group has never completed a message" }

queen_collector:
  query: |
    SELECT pg_catalog.current_database() AS datname, coalesce(c.snapshot_age, 'infinity') AS snapshot_age_seconds, c.attempts AS collections_total, c.failures AS failures_total,
      c.total_time / 1000 AS seconds_total, c.queues, c.left_out_queues, c.left_out_groups, pg_catalog.pg_is_in_recovery()::int AS standby
    FROM queen.pg_stat_queen_collector c
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - snapshot_age_seconds: { usage: "GAUGE", description: "How old what queen_queue and queen_group show is; infinite when nothing was collected yet" }
    - collections_total: { usage: "COUNTER", description: "Collections of the state of queues, those that failed included" }
    - failures_total: { usage: "COUNTER", description: "Collections that failed" }
    - seconds_total: { usage: "COUNTER", description: "How long collections took" }
    - queues: { usage: "GAUGE", description: "Queues that are shown" }
    - left_out_queues: { usage: "GAUGE", description: "Queues for which queen.state_queues has no room" }
    - left_out_groups: { usage: "GAUGE", description: "Consumer groups for which queen.state_groups has no room" }
    - standby: { usage: "GAUGE", description: "1 on a standby, where no background worker runs and nothing is collected" }

queen_limits:
  query: |
    SELECT pg_catalog.current_database() AS datname, (queen_internal.stat_limit_overflows() > 0)::int AS overflowing
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - overflowing: { usage: "GAUGE", description: "1 if keys, leases or rates did not fit into queen.limits_size in the last five minutes" }

queen_dedup:
  query: |
    SELECT pg_catalog.current_database() AS datname, d.bytes, d.bytes_used AS used_bytes, d.overflowing::int AS overflowing FROM queen.stat_dedup() d
  master: true
  metrics:
    - datname: { usage: "LABEL", description: "Database that was asked; the figures are of the server" }
    - bytes: { usage: "GAUGE", description: "Memory for the dedup keys of log queues (queen.dedup_size)" }
    - used_bytes: { usage: "GAUGE", description: "How much of it is in use" }
    - overflowing: { usage: "GAUGE", description: "1 if keys did not fit into it in the last five minutes" }

queen_worker:
  query: |
    SELECT w.database AS datname, w.worker, (w.state = 'running')::int AS running, w.failures AS failures_in_a_row
    FROM (SELECT DISTINCT database, worker, state, failures FROM queen.pg_stat_queen_workers WHERE database = pg_catalog.current_database()) w
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - worker: { usage: "LABEL", description: "keeper or pulse" }
    - running: { usage: "GAUGE", description: "1 when the background worker runs, or will start when it is needed" }
    - failures_in_a_row: { usage: "GAUGE", description: "Ends of the background worker that were not meant; 0 when it has run for a minute" }

queen_task:
  query: |
    SELECT w.database AS datname, w.worker, w.task, w.runs AS runs_total, w.errors AS errors_total, w.total_time / 1000 AS seconds_total
    FROM queen.pg_stat_queen_workers w WHERE w.database = pg_catalog.current_database() AND w.task IS NOT NULL
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - worker: { usage: "LABEL", description: "keeper or pulse" }
    - task: { usage: "LABEL", description: "What it does" }
    - runs_total: { usage: "COUNTER", description: "Steps of the task, those that failed included; counted since the process started" }
    - errors_total: { usage: "COUNTER", description: "Steps that failed" }
    - seconds_total: { usage: "COUNTER", description: "How long steps took" }

queen_timer:
  query: |
    SELECT pg_catalog.current_database() AS datname, CASE WHEN t.tenant <> '00000000-0000-0000-0000-000000000000' THEN t.tenant::text END AS tenant,
      CASE pg_catalog.getdatabaseencoding() WHEN 'SQL_ASCII' THEN pg_catalog.encode(pg_catalog.convert_to(t.queue, 'SQL_ASCII'), 'escape') ELSE t.queue END AS queue,
      t.fired AS fired_total, t.failed AS failed_attempts_total, t.dead AS dead_lettered_total, t.dropped AS dropped_total
    FROM queen_internal.stat_timers() t
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - tenant: { usage: "LABEL", description: "Tenant, if it is not the one of sessions that have none" }
    - queue: { usage: "LABEL", description: "Queue" }
    - fired_total: { usage: "COUNTER", description: "Timers whose messages were pushed or enqueued" }
    - failed_attempts_total: { usage: "COUNTER", description: "Attempts to fire a timer that failed" }
    - dead_lettered_total: { usage: "COUNTER", description: "Timers that became dead letters" }
    - dropped_total: { usage: "COUNTER", description: "Timers and occurrences of rules that were dropped because they were overdue" }

queen_table:
  query: |
    SELECT pg_catalog.current_database() AS datname, s.table_name AS relname, s.total_bytes AS bytes, s.index_bytes, s.dead_rows, s.dead_bytes,
      coalesce(EXTRACT(epoch FROM s.last_vacuum), 0) AS last_vacuum_timestamp_seconds
    FROM queen.pg_stat_queen_storage s WHERE s.total_bytes IS NOT NULL
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - relname: { usage: "LABEL", description: "Table of queen" }
    - bytes: { usage: "GAUGE", description: "What the table takes up, with its indexes and what is stored out of line" }
    - index_bytes: { usage: "GAUGE", description: "What its indexes take up" }
    - dead_rows: { usage: "GAUGE", description: "Rows that were deleted or changed, and not removed yet; an estimate" }
    - dead_bytes: { usage: "GAUGE", description: "What these take up; an estimate" }
    - last_vacuum_timestamp_seconds: { usage: "GAUGE", description: "When it was last vacuumed; 0: never" }

queen_horizon:
  query: |
    SELECT pg_catalog.current_database() AS datname, h.horizon_kind AS holder, coalesce(h.horizon_age, 0) AS age_transactions
    FROM queen.pg_stat_queen_storage h LIMIT 1
  metrics:
    - datname: { usage: "LABEL", description: "Database" }
    - holder: { usage: "LABEL", description: "backend, prepared transaction, replication slot or standby; none when nobody holds anything" }
    - age_transactions: { usage: "GAUGE", description: "Transactions since the oldest snapshot that is held: what they deleted is kept" }

queen_counts:
  query: |
    SELECT pg_catalog.current_database() AS datname, r.failures AS drift_failures_total, r.mended AS drift_mended_total, e.evicted AS evicted_total, e.lost AS lost_total
    FROM queen.pg_stat_queen_rollup r, queen.pg_stat_queen_events e
  master: true
  metrics:
    - datname: { usage: "LABEL", description: "Database that was asked; the figures are of the server" }
    - drift_failures_total: { usage: "COUNTER", description: "Transactions that failed because a count of messages would have fallen below zero" }
    - drift_mended_total: { usage: "COUNTER", description: "Message counts that were wrong and have been corrected" }
    - evicted_total: { usage: "COUNTER", description: "Queues, groups and priorities whose event counts were given up for others" }
    - lost_total: { usage: "COUNTER", description: "Changes of event counts that were not counted" }

queen_hotlist:
  query: |
    SELECT pg_catalog.current_database() AS datname, p.candidates AS places, p.candidates_used AS places_used, p.refused_candidates AS refused_candidates_total,
      p.by_tables_full AS pops_by_tables_total, (SELECT coalesce(sum(h.reseed_repairs), 0) FROM queen_internal.stat_hotlist() h) AS repairs_total
    FROM queen.pg_stat_queen_hotlist_pool p
  master: true
  metrics:
    - datname: { usage: "LABEL", description: "Database that was asked; the figures are of the server" }
    - places: { usage: "GAUGE", description: "Places for pending partitions" }
    - places_used: { usage: "GAUGE", description: "Places that are taken" }
    - refused_candidates_total: { usage: "COUNTER", description: "Pending partitions for which there was no place" }
    - pops_by_tables_total: { usage: "COUNTER", description: "Pops that asked the tables because the hot-list was full" }
    - repairs_total: { usage: "COUNTER", description: "Pending partitions that the hot-list had lost; must stay 0" }

# These have series only on a proxy of queen_cluster, and unlike the others they ask its nodes and read its outbox. query_to_xml keeps
# other servers from parsing the names of functions that they lack.
queen_cluster_node:
  query: |
    SELECT pg_catalog.current_database() AS datname, n.node AS node_number, (n.state = 'up')::int AS up, (n.state = 'failing')::int AS refusing, n.buckets, n.moving AS moving_buckets
    FROM XMLTABLE('/table/row' PASSING pg_catalog.query_to_xml('SELECT node, state, buckets, moving FROM queen_cluster.list_nodes()', false, false, '')
      COLUMNS node text, state text, buckets bigint, moving bigint) n
    WHERE EXISTS (SELECT FROM pg_catalog.pg_extension, pg_catalog.pg_foreign_server WHERE extname = 'queen_cluster' AND srvname = extname)
  metrics:
    - datname: { usage: "LABEL", description: "Database of the proxy" }
    - node_number: { usage: "LABEL", description: "Node" }
    - up: { usage: "GAUGE", description: "1 if the proxy can use the node" }
    - refusing: { usage: "GAUGE", description: "1 if the node answers with an error: it is a standby, out of date or set up wrongly" }
    - buckets: { usage: "GAUGE", description: "Buckets that the node owns, if it is up" }
    - moving_buckets: { usage: "GAUGE", description: "Buckets that are leaving the node, if it is up" }

queen_cluster_hints:
  query: |
    SELECT pg_catalog.current_database() AS datname, h.node AS node_number, h.sent AS sent_total, h.received AS received_total, h.coalesced AS coalesced_total, h.dropped AS dropped_total
    FROM XMLTABLE('/table/row' PASSING pg_catalog.query_to_xml('SELECT * FROM queen_cluster.pg_stat_queen_hints', false, false, '')
      COLUMNS node text, sent bigint, received bigint, coalesced bigint, dropped bigint) h
    WHERE EXISTS (SELECT FROM pg_catalog.pg_extension, pg_catalog.pg_foreign_server WHERE extname = 'queen_cluster' AND srvname = extname)
  metrics:
    - datname: { usage: "LABEL", description: "Database of the proxy" }
    - node_number: { usage: "LABEL", description: "Node" }
    - sent_total: { usage: "COUNTER", description: "Hints of new messages that the node has sent to its proxies" }
    - received_total: { usage: "COUNTER", description: "Hints that this proxy has received from the node" }
    - coalesced_total: { usage: "COUNTER", description: "Hints that an earlier one made unnecessary" }
    - dropped_total: { usage: "COUNTER", description: "Hints that the node could not send" }

queen_cluster_outbox:
  query: |
    SELECT pg_catalog.current_database() AS datname, o.messages, o.failed AS failed_messages, o.age AS oldest_age_seconds
    FROM XMLTABLE('/table/row' PASSING pg_catalog.query_to_xml($$
        SELECT sum(messages) AS messages, sum(failed) AS failed, EXTRACT(epoch FROM clock_timestamp() - min(oldest_at)) AS age FROM queen_cluster.count_outbox()$$, false, false, '')
      COLUMNS messages bigint DEFAULT 0, failed bigint DEFAULT 0, age float8 DEFAULT 0) o
    WHERE EXISTS (SELECT FROM pg_catalog.pg_extension, pg_catalog.pg_foreign_server WHERE extname = 'queen_cluster' AND srvname = extname)
  metrics:
    - datname: { usage: "LABEL", description: "Database of the proxy" }
    - messages: { usage: "GAUGE", description: "Messages and jobs in the outbox of this proxy" }
    - failed_messages: { usage: "GAUGE", description: "Those of them that wait because of an error" }
    - oldest_age_seconds: { usage: "GAUGE", description: "How long the oldest has waited; 0 without one" }

queen_cluster:
  query: |
    SELECT pg_catalog.current_database() AS datname, p.code, p.problems
    FROM XMLTABLE('/table/row' PASSING pg_catalog.query_to_xml($$
        SELECT code, count(severity) AS problems FROM unnest('{map_incomplete, move_stuck, queue_differs, handler_differs, no_listener, no_forwarder, listener_refused}'::text[]) code
        LEFT JOIN queen_cluster.list_problems(max_rows => 2147483647) USING (code) GROUP BY code$$, false, false, '')
      COLUMNS code text, problems bigint) p
    WHERE EXISTS (SELECT FROM pg_catalog.pg_extension, pg_catalog.pg_foreign_server WHERE extname = 'queen_cluster' AND srvname = extname)
  metrics:
    - datname: { usage: "LABEL", description: "Database of the proxy" }
    - code: { usage: "LABEL", description: "map_incomplete, move_stuck, queue_differs, handler_differs, no_listener, no_forwarder or listener_refused" }
    - problems: { usage: "GAUGE", description: "Rows of queen_cluster.list_problems() with this code" }
