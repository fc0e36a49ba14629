# Alerts for Prometheus on the metrics of queen_exporter.yaml: name this file in rule_files of prometheus.yml. docs/reference/monitoring.md has the metrics.
# The label severity is critical or warning. An alert about a problem of a queue also ends with queen.dismiss_problem().
groups:
  # The summaries look the cause up. As a label, it would end the alert and begin another whenever the error changes.
  - name: queen_failures
    interval: 15s
    rules:
      # The problems that need a hand: 0 if dismissed. They are kept for two minutes, so that a relapse or a missed scrape begins no second alert.
      # The server has already waited, so their alerts need no "for". Where the series without a code is missing, as while a table is locked, other metrics decide.
      - record: queen:problems
        expr: max without (severity) (last_over_time(queen_problem_open{severity!="notice"}[2m]))

      # Backlogs that have an alert for their cause, or were dismissed. A blocked partition does not excuse the lag of the others.
      - record: queen:explained_backlogs
        expr: |
          max without (code) (
            (queen:problems{code=~"no_consumer|blocked_partitions"} unless ignoring (code) queen:problems{code=~"old_backlog|stalled"})
            or queen:problems{code=~"old_backlog|stalled|at_limit"} == 0)

      # Counters add the types of which a fifth of the attempts fail, at both ends of three minutes: a killed worker fails its jobs at once.
      # The alert then lasts until that share is below a twentieth, so that chance does not end it.
      - alert: QueenJobsFail
        expr: |
          (
            max without (state, cause) (queen_job_type_trouble_seconds{state="failing"})
            or (increase(queen_job_type_failed_total[3m]) >= 20 > increase(queen_job_type_completed_total[3m]) / 4
              and increase(queen_job_type_failed_total[1m]) >= 3 and increase(queen_job_type_failed_total[1m] offset 2m) >= 3)
            or (increase(queen_job_type_failed_total[2m]) > increase(queen_job_type_completed_total[2m]) / 19
              and ignoring (alertname, alertstate, severity) ALERTS{alertname="QueenJobsFail"})
          ) unless ignoring (code, subject) label_replace(queen:problems{code="failing_jobs"} == 0, "type", "$1", "subject", "(.*)")
        labels: {severity: warning}
        annotations:
          summary: >-
            Jobs{{ with $labels.type }} of type {{ . }}{{ end }} fail in queue {{ $labels.queue }}
            {{- range printf "topk(1, queen_job_type_trouble_seconds{instance=%q, datname=%q, tenant=%q, queue=%q, type=%q})"
            $labels.instance $labels.datname $labels.tenant $labels.queue $labels.type | query }}{{ with .Labels.cause }}: {{ . }}{{ end }}{{ end }}
          description: "A fifth of the attempts fail, or more. queen.list_job_causes() groups their errors."

      # For failures that are spread over many types. Counters decide only in logs, where the server does not.
      # A group gets two more minutes, in which a consumer that always fails blocks its partitions, and has that alert.
      - alert: QueenMostAttemptsFail
        expr: |
          (
            max without (cause) (queen_queue_trouble_failures)
            or (increase(queen_group_rejections_total[2m]) - increase(queen_group_messages_completed_total[2m]) >= 10
              unless ((increase(queen_group_rejections_total[2m] offset 2m) - increase(queen_group_messages_completed_total[2m] offset 2m) < 10
                or queen_group_rejections_total unless queen_group_rejections_total offset 3m) and on (instance, datname) queen:problems{code=""}))
          ) unless ignoring (type, state, cause) (last_over_time(queen_job_type_trouble_seconds{state="failing"}[3m])
            unless ignoring (code, subject, state, cause) label_replace(queen:problems{code="failing_jobs"} == 0, "type", "$1", "subject", "(.*)"))
          unless ignoring (code) queen:problems{code="blocked_partitions"}
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: >-
            Most attempts{{ with $labels.consumer_group }} of group {{ . }}{{ end }} fail in queue {{ $labels.queue }}
            {{- range printf "topk(1, queen_queue_trouble_failures{instance=%q, datname=%q, tenant=%q, queue=%q})"
            $labels.instance $labels.datname $labels.tenant $labels.queue | query }}{{ with .Labels.cause }}: {{ . }}{{ end }}{{ end }}
          description: "queen.list_job_causes() groups the errors of jobs, and pg_stat_queen_blocked has those of a log."

      - alert: QueenJobsAreOnlyPostponed
        expr: |
          max without (state, cause) (queen_job_type_trouble_seconds{state="postponed"}) > 600
          unless ignoring (code, subject) label_replace(queen:problems{code="postponed_jobs"} == 0, "type", "$1", "subject", "(.*)")
        labels: {severity: warning}
        annotations:
          summary: >-
            Jobs{{ with $labels.type }} of type {{ . }}{{ end }} are only ever postponed in queue {{ $labels.queue }}
            {{- range printf "topk(1, queen_job_type_trouble_seconds{instance=%q, datname=%q, tenant=%q, queue=%q, type=%q})"
            $labels.instance $labels.datname $labels.tenant $labels.queue $labels.type | query }}{{ with .Labels.cause }}: {{ . }}{{ end }}{{ end }}
          description: "None has succeeded for {{ humanizeDuration $value }}. Postponing uses up no attempt, so they never become dead letters."

      # For single jobs among others that succeed. One that waits its turn once raises no alert.
      - alert: QueenJobsKeepWaiting
        expr: |
          max without (code) (queen:problems{code="postponed_jobs"}) > 0
          unless on (instance, datname, tenant, queue) (queen_job_type_trouble_seconds{state="postponed"}
            unless ignoring (code, subject, state, cause) label_replace(queen:problems{code="postponed_jobs"} == 0, "type", "$1", "subject", "(.*)"))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Some jobs of queue {{ $labels.queue }} keep being postponed"
          description: "queen status names one, with the reason."

      # After a repair, the jobs of a type that has failed get 15 minutes for their next attempt.
      - alert: QueenJobsKeepFailing
        expr: max without (code) (queen:problems{code="jobs_keep_failing"}) > 0 unless on (instance, datname, tenant, queue) ALERTS{alertname=~"QueenJobsFail|QueenMostAttemptsFail"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Some jobs of queue {{ $labels.queue }} have failed five times or more"
          description: "queen status names one, with its error."

      - alert: QueenJobsKeepRestarting
        expr: max without (code) (queen:problems{code="restarted_jobs"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "Deployments keep restarting a job of queue {{ $labels.queue }}"
          description: "queen status names it. Raise the workers' stop timeout, or divide the job into steps."

      # Without the server's word: three quarters of the time, because nothing counts as blocked during a retry.
      - alert: QueenPartitionIsBlocked
        expr: |
          max without (code) (queen:problems{code="blocked_partitions"}) > 0
          or (quantile_over_time(0.25, queen_group_blocked_messages[10m]) > 0 and quantile_over_time(0.25, queen_group_blocked_messages[10m] offset 5m) > 0
            unless on (instance, datname) queen:problems{code=""})
        labels: {severity: warning}
        annotations:
          summary: "Failing messages hold up group {{ $labels.consumer_group }} of queue {{ $labels.queue }}"
          description: "queen.list_blocked() shows the errors. Fix their cause and call queen.retry_blocked(), or pass over a message with queen.skip()."

      # deliveries show consumers that connect for each call
      - alert: QueenHasNoConsumer
        expr: |
          max without (code) (queen:problems{code="no_consumer"}) > 0
          or (max_over_time(queen_consumer_sessions[5m]) == 0
            and (
              (max without (priority) (queen_queue_oldest_ready_age_seconds{priority!=""} unless queen_queue_paused == 1) > 360
                unless max without (priority) (rate(queen_queue_deliveries_total[10m])) > 0)
              or (queen_group_oldest_ready_age_seconds > 360 unless queen_group_paused == 1 unless queen_group_unused == 1 unless rate(queen_group_deliveries_total[10m]) > 0))
            unless on (instance, datname) queen:problems{code=""})
        labels: {severity: critical}
        annotations:
          summary: "Queue {{ $labels.queue }} has messages{{ with $labels.consumer_group }} for group {{ . }}{{ end }}, and no consumer"
          description: "Its workers are not running, are frozen, or ask for another name. pg_stat_queen_consumers shows those that are connected."

      - alert: QueenCronRunFailed
        expr: max without (code) (queen:problems{code="cron_run_failed"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "The last run of cron rule {{ $labels.subject }} in queue {{ $labels.queue }} has failed"
          description: "queen status has its error. Run it again, or call queen.dismiss_problem()."

      - alert: QueenCronRunsAreSkipped
        expr: |
          max without (code) (queen:problems{code="cron_runs_skipped"}) > 0
          unless ignoring (code, subject) last_over_time(queen:problems{code="no_consumer"}[1m])
        labels: {severity: warning}
        annotations:
          summary: "Cron rule {{ $labels.subject }} of queue {{ $labels.queue }} skips its runs"
          description: "An earlier run has not finished. queen status names its job."

      - alert: QueenDeadLettersPileUp
        expr: max without (code) (queen:problems{code="many_dead_letters"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.queue }} has a thousand dead letters or more"
          description: "Fix their cause and call queen.retry_dead(), or call queen.delete_dead()."

      - alert: QueenPausedWorkPilesUp
        expr: max without (code) (queen:problems{code="paused"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "Messages{{ with $labels.consumer_group }} for group {{ . }}{{ end }} have waited for a day in paused queue {{ $labels.queue }}"
          description: "Call queen.resume(), or queen.dismiss_problem() if the pause is meant to last."

      - alert: QueenUnreadEventsWereDeleted
        expr: max without (code) (queen:problems{code="unread_deleted"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "Retention has deleted events of queue {{ $labels.queue }} that group {{ $labels.consumer_group }} had not completed"
          description: "Repair what the group keeps, raise the option retention, and call queen.dismiss_problem()."

      - alert: QueenSignalsWereNotRead
        expr: max without (code) (queen:problems{code="unread_signals"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "Jobs of queue {{ $labels.queue }} have ended without reading their signals"
          description: "queen.list_problems() names them. Send again what still matters, and call queen.dismiss_problem()."

      - alert: QueenCopyIsWrong
        expr: max without (code) (queen:problems{code=~"capture_.*"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "Copies of a table that is captured into queue {{ $labels.queue }} may be wrong"
          description: "queen.list_problems() says why, and whether they need queen.rebuild()."

      - alert: QueenWorkHangs
        expr: |
          max without (code) (queen:problems{code="long_running"}) > 0
          unless ignoring (code, subject) last_over_time(queen:problems{code="cron_runs_skipped"}[1m])
        labels: {severity: warning}
        annotations:
          summary: "Work{{ with $labels.consumer_group }} of group {{ . }}{{ end }} in queue {{ $labels.queue }} runs far longer than usual"
          description: "queen status names it. If its worker is alive, restart that, or cancel the job."

  - name: queen_scrapes
    rules:
      # A target is known by the name of its job, or by its metrics of the last day. The last line finds a job that has lost all its targets.
      - alert: QueenMetricsAreMissing
        expr: |
          up{job=~".*queen.*"} == 0
          or (up and on (job, instance) (last_over_time(queen_collector_queues[1d]) or last_over_time(queen_scrape_failed_queries[1d]))
            unless on (job, instance) queen_collector_queues)
          or (count by (job) (last_over_time(queen_collector_queues[1d])) unless on (job) (up or queen_collector_queues))
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No metrics of queen arrive from {{ or $labels.instance $labels.job }}, so its other alerts are silent"
          description: "The exporter or its database is down, its role is refused, or queen is not preloaded. The exporter's log has the error."

      - alert: QueenMetricsAreIncomplete
        expr: queen_scrape_failed_queries > 0 or (pg_exporter_last_scrape_error == 1 and on (job, instance) queen_collector_queues)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Queries of {{ $labels.instance }} fail, so some alerts of queen are silent"
          description: "The scraping role needs pg_monitor. The exporter's log has the error."

  - name: queen
    rules:
      - alert: QueenConsumersAreBehind
        expr: |
          (
            (queen_queue_oldest_ready_age_seconds{priority!=""} > 600 unless queen_queue_paused == 1)
            or (queen_group_oldest_ready_age_seconds > 600 unless queen_group_paused == 1 unless queen_group_unused == 1)
          ) unless ignoring (priority) queen:explained_backlogs
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Messages of queue {{ $labels.queue }}{{ with $labels.consumer_group }} for group {{ . }}{{ end }} have waited for more than ten minutes"
          description: "There are too few consumers, they fail, or the queue is at a limit (pg_stat_queen_limits). Raise the threshold for queues with the option delayed_processing."

      - alert: QueenNothingIsCompleted
        expr: |
          (
            (queen_queue_oldest_ready_age_seconds{priority!=""} > 0 and rate(queen_queue_messages_completed_total[15m]) == 0 unless queen_queue_paused == 1)
            or (queen_group_oldest_ready_age_seconds > 0 and rate(queen_group_messages_completed_total[15m]) == 0 unless queen_group_paused == 1 unless queen_group_unused == 1)
          ) unless ignoring (priority) queen:explained_backlogs
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "Queue {{ $labels.queue }} has messages{{ with $labels.consumer_group }} for group {{ . }}{{ end }}, and none was completed for half an hour"
          description: "Consumers are gone or stuck. pg_stat_queen_blocked names transactions that hold them up."

      - alert: QueenHandlerIsBlocked
        expr: queen_handler_blocked == 1 unless on (instance, datname) queen_collector_standby == 1 unless ignoring (code) queen:problems{code="handler_blocked"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The handler of queue {{ $labels.queue }}{{ with $labels.consumer_group }} for group {{ . }}{{ end }} cannot run"
          description: "Its messages wait, and use no attempts. queen status says what to repair."

      # deliveries show a handler that gets its turns between the scrapes
      - alert: QueenHandlerGetsNoProcess
        expr: |
          queen_handler_waiting == 1
          unless max without (priority) (rate(queen_queue_deliveries_total[5m])) > 0 unless rate(queen_group_deliveries_total[5m]) > 0
          unless ignoring (code) queen:problems{code="handler_waiting"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The handler of queue {{ $labels.queue }}{{ with $labels.consumer_group }} for group {{ . }}{{ end }} gets no process"
          description: "Look for long calls in pg_stat_queen_handlers. Raise max_worker_processes, or queen.max_workers and queen.max_handler_workers if they are set."

      - alert: QueenHandlersAreOff
        expr: sum without (tenant, queue, consumer_group) (queen_handler_switched_off) > 0 unless queen_collector_standby == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Handlers do not run in database {{ $labels.datname }}"
          description: "queen.handlers is off, or the settings leave them no process. queen status says which."

      - alert: QueenConsumersLoseMessages
        expr: queen_queue_lapsed_messages > 100 unless ignoring (priority, consumer_group, code) queen:problems{code="lapsed_messages"} == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} messages of queue {{ $labels.queue }} wait for another delivery"
          description: "Their consumers died, or took longer than the lease or visibility timeout."

      # increase() misses the value that a new queue's series begins with. That counts here, unless the whole target is new.
      # Letters that are stored, and that the server does not call new, were dismissed.
      - alert: QueenMessagesDie
        expr: |
          (
            increase(queen_queue_messages_dead_lettered_total[15m]) > 0
            or (queen_queue_messages_dead_lettered_total > 0 unless last_over_time(queen_queue_messages_dead_lettered_total[1h] offset 15m)
              unless on (instance, datname) (queen_collector_queues unless queen_collector_queues offset 15m))
          ) unless on (instance, datname, tenant, queue) (
            queen_queue_dead_letters > 0 and on (instance, datname) queen:problems{code=""} unless ignoring (priority, code) queen:problems{code="new_dead_letters"} > 0)
        labels: {severity: warning}
        annotations:
          summary: "Messages of queue {{ $labels.queue }} became dead letters"
          description: "queen.search_dead() has them with their errors."

      # Unlike QueenMessagesDie, it lasts as long as the flow is stuck. A scrape lacks the metric while a table is locked.
      - alert: QueenFlowIsHeldUp
        expr: last_over_time(queen_flow_trouble_seconds[2m]) > 600
        labels: {severity: warning}
        annotations:
          summary: "Jobs of queue {{ $labels.queue }} wait for a dead job"
          description: "They go on only when that job is retried. queen status names it."

      - alert: QueenJobsExpire
        expr: |
          (
            increase(queen_queue_expirations_total[15m]) > 0
            or (queen_queue_expirations_total > 0 unless last_over_time(queen_queue_expirations_total[1h] offset 15m)
              unless on (instance, datname) (queen_collector_queues unless queen_collector_queues offset 15m))
          ) unless ignoring (priority, code) queen:problems{code="expired_jobs"} == 0
        labels: {severity: warning}
        annotations:
          summary: "Jobs of queue {{ $labels.queue }} reached the end of their time to live before they were done"
          description: "Consumers are gone or too slow, or the queue is paused. queen.search_dead() has those that were kept: see the option on_expiry."

      - alert: QueenGroupIsUnused
        expr: |
          queen_group_unused == 1 and queen_group_oldest_ready_age_seconds > 600 unless queen_group_paused == 1
          unless queen:explained_backlogs unless ignoring (code) queen:problems{code="unused_group"} == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Consumer group {{ $labels.consumer_group }} of queue {{ $labels.queue }} has never completed a message"
          description: "Its name is a typing error, its consumers have never worked, or nobody needs it. It keeps messages from being deleted until queen.unsubscribe()."

      - alert: QueenTimersFail
        expr: |
          (
            increase(queen_timer_failed_attempts_total[15m]) > 0
            or (queen_timer_failed_attempts_total > 0 unless last_over_time(queen_timer_failed_attempts_total[1h] offset 15m)
              unless on (instance, datname) (queen_collector_queues unless queen_collector_queues offset 15m))
          ) unless ignoring (code) queen:problems{code="failing_timers"} == 0
        labels: {severity: warning}
        annotations:
          summary: "Timers of queue {{ $labels.queue }} could not be delivered"
          description: "queen.list_timers() has last_error."

      - alert: QueenWorkerIsAbsent
        expr: |
          (queen_worker_running == 0 or (queen_collector_queues unless on (instance, datname) queen_worker_running))
          unless on (instance, datname) queen_collector_standby == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Background workers of queen do not run in database {{ $labels.datname }}"
          description: "Timers wait, and nothing is cleaned up. queen.status() says why."

      - alert: QueenStateIsOld
        expr: queen_collector_snapshot_age_seconds > 120 unless queen_collector_standby == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The state of the queues in database {{ $labels.datname }} is {{ $value }} seconds old"
          description: "pg_stat_queen_collector has last_error."

      - alert: QueenIsLeftOut
        expr: queen_collector_left_out_queues > 0 or queen_collector_left_out_groups > 0
        labels: {severity: warning}
        annotations:
          summary: "Some queues or consumer groups of database {{ $labels.datname }} are not shown"
          description: "Raise queen.state_queues or queen.state_groups, and restart the server."

      - alert: QueenLimitsOverflow
        expr: queen_limits_overflowing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Keys or limits of database {{ $labels.datname }} do not fit into memory"
          description: "Limits still hold, but deliveries take longer. Raise queen.limits_size, and restart the server."

      - alert: QueenDedupKeysOverflow
        expr: queen_dedup_overflowing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Dedup keys of log queues do not fit into memory"
          description: "Duplicates are still rejected, but pushes take longer. Shorten dedup_window, or raise queen.dedup_size and restart the server."

      - alert: QueenHorizonIsHeld
        expr: queen_horizon_age_transactions > 1e6
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.holder }} keeps deleted rows from being removed"
          description: "pg_stat_queen_storage names it."

      - alert: QueenCountsDrift
        expr: increase(queen_counts_drift_failures_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Message counts were wrong"
          description: "Somebody changes queen's tables, or disables their triggers."

      - alert: QueenHotlistRepaired
        expr: increase(queen_hotlist_repairs_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The hot-list had lost partitions"
          description: "This is a defect of queen, and nothing was lost. Please report it with the server's log."

  - name: queen_cluster
    rules:
      - alert: QueenNodeIsAway
        expr: queen_cluster_node_up == 0 unless queen_cluster_node_refusing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.node_number }} of proxy {{ $labels.datname }} does not answer"
          description: "It is down, hung or locked, or does not let the scraping role in. Its partitions and jobs are not available. queen status has the error."

      - alert: QueenNodeRefuses
        expr: queen_cluster_node_refusing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.node_number }} of proxy {{ $labels.datname }} refuses calls"
          description: "It is a standby, out of date or set up wrongly. queen status has the error, and says what to do."

      - alert: QueenMapIsIncomplete
        expr: queen_cluster_problems{code="map_incomplete"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Buckets have no owner among the nodes of proxy {{ $labels.datname }}, or two"
          description: "The proxy lacks a node (queen_cluster.add_node), or one was restored from an old backup (queen_cluster.repair_node)."

      - alert: QueenMoveIsStuck
        expr: queen_cluster_problems{code="move_stuck"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A move of buckets has stopped in the cluster of proxy {{ $labels.datname }}"
          description: "Their deliveries and pushes may wait. Bring back both nodes, and run CALL queen_cluster.rebalance()."

      - alert: QueenOutboxFails
        expr: queen_cluster_outbox_failed_messages > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} messages in the outbox of proxy {{ $labels.datname }} cannot be forwarded"
          description: "queen status --outbox has their queues and errors."

      - alert: QueenOutboxIsSlow
        expr: queen_cluster_outbox_oldest_age_seconds > 60 unless queen_cluster_outbox_failed_messages > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Messages have waited for {{ $value }} seconds in the outbox of proxy {{ $labels.datname }}"
          description: "The forwarder does not run, or does not keep up."

      - alert: QueenProxyWorkerIsAbsent
        expr: queen_cluster_problems{code=~"no_listener|no_forwarder"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A background worker of proxy {{ $labels.datname }} does not run: {{ $labels.code }}"
          description: "Preload queen_cluster, name the database in queen_cluster.databases, and check max_worker_processes."

      - alert: QueenListenerIsRefused
        expr: queen_cluster_problems{code="listener_refused"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A node refuses the listener of proxy {{ $labels.datname }}"
          description: "Check the user mapping of the extension's owner, and pg_hba.conf on the node. queen_cluster.list_problems() has the reason."

      - alert: QueenQueuesDiffer
        expr: queen_cluster_problems{code="queue_differs"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} queues are not the same on all nodes of proxy {{ $labels.datname }}"
          description: "One was paused or resumed while a node was away, or has two kinds. queen status names them."

      - alert: QueenHandlersDiffer
        expr: queen_cluster_problems{code="handler_differs"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} handlers are not the same on all nodes of proxy {{ $labels.datname }}"
          description: "queen status names them. Repeat queen_cluster.declare_handler() or drop_handler()."

      - alert: QueenClusterIsNotExamined
        expr: queen_cluster_outbox_messages unless ignoring (code) queen_cluster_problems
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The problems of the cluster of proxy {{ $labels.datname }} cannot be read"
          description: "Other alerts for it may be silent. The scraping role needs pg_monitor on all nodes; the exporter's log has the error."
