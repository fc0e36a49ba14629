# promtool test rules: exactly which alerts fire in each state, and from which minute, with the thresholds as they are shipped.
rule_files: [../../monitoring/queen_alerts.yaml]
evaluation_interval: 1m
tests:
  - name: everything is at its limit, and old failures are over
    interval: 1m
    input_series:
      - {series: 'queen_group_oldest_ready_age_seconds{datname="app", queue="orders", consumer_group="billing"}', values: '600x60'}
      - {series: 'queen_group_messages_completed_total{datname="app", queue="orders", consumer_group="billing"}', values: '0+1x60'}
      - {series: 'queen_queue_oldest_ready_age_seconds{datname="app", queue="jobs", priority="high"}', values: '600x60'}
      - {series: 'queen_queue_messages_completed_total{datname="app", queue="jobs", priority="high"}', values: '0+1x60'}
      - {series: 'queen_group_unused{datname="app", queue="orders", consumer_group="biling"}', values: '1x60'}
      - {series: 'queen_group_oldest_ready_age_seconds{datname="app", queue="orders", consumer_group="biling"}', values: '600x60'}
      - {series: 'queen_queue_lapsed_messages{datname="app", queue="jobs", priority="high"}', values: '100x60'}
      - {series: 'queen_horizon_age_transactions{datname="app", holder="backend"}', values: '1000000x60'}
      - {series: 'queen_collector_snapshot_age_seconds{datname="app"}', values: '120x60'}
      - {series: 'queen_worker_running{datname="app", worker="keeper"}', values: '1x60'}
      - {series: 'queen_collector_queues{datname="app"}', values: '1x60'}
      - {series: 'queen_collector_left_out_queues{datname="app"}', values: '0x60'}
      - {series: 'queen_queue_messages_dead_lettered_total{datname="app", queue="orders"}', values: '3x60'}
      - {series: 'queen_queue_expirations_total{datname="app", queue="jobs", priority="high"}', values: '3x60'}
      - {series: 'queen_timer_failed_attempts_total{datname="app", queue="orders"}', values: '3x60'}
      - {series: 'queen_counts_drift_failures_total{datname="app"}', values: '3x60'}
      - {series: 'queen_hotlist_repairs_total{datname="app"}', values: '3x60'}
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples: []

  - name: the consumers of a group fall behind, and die after ten minutes
    interval: 1m
    input_series:
      - {series: 'queen_group_oldest_ready_age_seconds{datname="app", queue="orders", consumer_group="billing"}', values: '0+60x60'}
      - {series: 'queen_group_messages_completed_total{datname="app", queue="orders", consumer_group="billing"}', values: '0+50x10 500x50'}
      - {series: 'queen_group_unused{datname="app", queue="orders", consumer_group="billing"}', values: '0x60'}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m, exp_samples: []}
      - expr: *firing
        eval_time: 21m
        exp_samples:
          - {labels: '{alertname="QueenConsumersAreBehind"}', value: 1}
      - expr: *firing
        eval_time: 38m
        exp_samples:
          - {labels: '{alertname="QueenConsumersAreBehind"}', value: 1}
      - expr: *firing
        eval_time: 41m
        exp_samples:
          - {labels: '{alertname="QueenConsumersAreBehind"}', value: 1}
          - {labels: '{alertname="QueenNothingIsCompleted"}', value: 1}
    alert_rule_test:
      - alertname: QueenNothingIsCompleted
        eval_time: 41m
        exp_alerts:
          - exp_labels: {datname: app, queue: orders, consumer_group: billing, severity: critical}
            exp_annotations:
              summary: Queue orders has messages for group billing, and none was completed for half an hour
              description: Consumers are gone or stuck. pg_stat_queen_blocked names transactions that hold them up.

  - name: the same for a work queue
    interval: 1m
    input_series:
      - {series: 'queen_queue_oldest_ready_age_seconds{datname="app", queue="jobs", priority="high"}', values: '0+60x60'}
      - {series: 'queen_queue_messages_completed_total{datname="app", queue="jobs", priority="high"}', values: '0+50x10 500x50'}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m, exp_samples: []}
      - expr: *firing
        eval_time: 21m
        exp_samples:
          - {labels: '{alertname="QueenConsumersAreBehind"}', value: 1}
      - expr: *firing
        eval_time: 38m
        exp_samples:
          - {labels: '{alertname="QueenConsumersAreBehind"}', value: 1}
      - expr: *firing
        eval_time: 41m
        exp_samples:
          - {labels: '{alertname="QueenConsumersAreBehind"}', value: 1}
          - {labels: '{alertname="QueenNothingIsCompleted"}', value: 1}

  - name: a paused queue is nobody's fault
    interval: 1m
    input_series:
      - {series: 'queen_group_oldest_ready_age_seconds{datname="app", queue="orders", consumer_group="billing"}', values: '0+60x60'}
      - {series: 'queen_group_messages_completed_total{datname="app", queue="orders", consumer_group="billing"}', values: '500x60'}
      - {series: 'queen_group_paused{datname="app", queue="orders", consumer_group="billing"}', values: '1x60'}
      - {series: 'queen_queue_oldest_ready_age_seconds{datname="app", queue="jobs", priority="high"}', values: '0+60x60'}
      - {series: 'queen_queue_messages_completed_total{datname="app", queue="jobs", priority="high"}', values: '500x60'}
      - {series: 'queen_queue_paused{datname="app", queue="jobs", priority="high"}', values: '1x60'}
    promql_expr_test:
      - {expr: *firing, eval_time: 60m, exp_samples: []}

  - name: a group that a typing error made is not taken for dead consumers
    interval: 1m
    input_series:
      - {series: 'queen_group_unused{datname="app", queue="orders", consumer_group="biling"}', values: '1x60'}
      - {series: 'queen_group_oldest_ready_age_seconds{datname="app", queue="orders", consumer_group="biling"}', values: '0+60x60'}
      - {series: 'queen_group_messages_completed_total{datname="app", queue="orders", consumer_group="biling"}', values: '0x60'}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m, exp_samples: []}
      - expr: *firing
        eval_time: 21m
        exp_samples:
          - {labels: '{alertname="QueenGroupIsUnused"}', value: 1}
      - expr: *firing
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="QueenGroupIsUnused"}', value: 1}

  - name: a poisoned partition, until its message becomes a dead letter
    interval: 1m
    input_series:
      - {series: 'queen_group_blocked_messages{datname="app", queue="orders", consumer_group="billing"}', values: '0x10 9x8 0 9x8 0 9x8 0x30'}
      - {series: 'queen_queue_messages_dead_lettered_total{datname="app", queue="orders"}', values: '0x39 1x30'}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m, exp_samples: []}
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="QueenPartitionIsBlocked"}', value: 1}
      - expr: *firing
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="QueenMessagesDie"}', value: 1}
      - {expr: *firing, eval_time: 60m, exp_samples: []}

  - name: a message fails now and then
    interval: 1m
    input_series:
      - {series: 'queen_group_blocked_messages{datname="app", queue="orders", consumer_group="billing"}', values: '0 0 9 0 0 9 0 0 9 0 0 9 0 0 9 0 0 9 0 0 9'}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m, exp_samples: []}

  - name: a pinned horizon
    interval: 1m
    input_series:
      - {series: 'queen_horizon_age_transactions{datname="app", holder="backend"}', values: '1000001x60'}
    promql_expr_test:
      - {expr: *firing, eval_time: 29m, exp_samples: []}
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="QueenHorizonIsHeld"}', value: 1}

  - name: consumers take longer than their leases
    interval: 1m
    input_series:
      - {series: 'queen_queue_lapsed_messages{datname="app", queue="jobs", priority="high"}', values: '101x60'}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="QueenConsumersLoseMessages"}', value: 1}

  - name: a background worker has stopped
    interval: 1m
    input_series:
      - {series: 'queen_worker_running{datname="app", worker="keeper"}', values: '0x60'}
      - {series: 'queen_collector_snapshot_age_seconds{datname="app"}', values: '121x60'}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="QueenStateIsOld"}', value: 1}
          - {labels: '{alertname="QueenWorkerIsAbsent"}', value: 1}

  - name: handlers do not run; others take turns, or are on a standby
    interval: 1m
    input_series:
      - {series: 'queen_handler_blocked{datname="app", queue="broken"}', values: '1x9 0x9'}
      - {series: 'queen_handler_switched_off{datname="quiet", queue="a"}', values: '1x9 0x9'}
      - {series: 'queen_handler_switched_off{datname="quiet", queue="b"}', values: '1x9 0x9'}
      - {series: 'queen_handler_waiting{datname="app", queue="log", consumer_group="starved"}', values: '1x9 0x9'}
      - {series: 'queen_handler_waiting{datname="app", queue="log", consumer_group="served"}', values: '1x19'}
      - {series: 'queen_group_deliveries_total{datname="app", queue="log", consumer_group="served"}', values: '0+1x19'}
      - {series: 'queen_queue_deliveries_total{datname="app", queue="log"}', values: '0+1x19'}
      - {series: 'queen_handler_waiting{datname="app", queue="jobs"}', values: '1x19'}
      - {series: 'queen_queue_deliveries_total{datname="app", queue="jobs", priority="low"}', values: '0+1x19'}
      - {series: 'queen_collector_standby{instance="standby", datname="app"}', values: '1x19'}
      - {series: 'queen_handler_blocked{instance="standby", datname="app", queue="broken"}', values: '1x19'}
      - {series: 'queen_handler_switched_off{instance="standby", datname="app", queue="jobs"}', values: '1x19'}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="QueenHandlerIsBlocked"}', value: 1}
          - {labels: '{alertname="QueenHandlerGetsNoProcess"}', value: 1}
          - {labels: '{alertname="QueenHandlersAreOff"}', value: 1}
      - {expr: *firing, eval_time: 10m, exp_samples: []}

  - name: a flow waits for a dead job until that is retried, and one scrape meets a lock
    interval: 1m
    input_series:
      - {series: 'queen_flow_trouble_seconds{datname="app", queue="reports"}', values: '0+60x29 stale 1860+60x9 stale'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: []}
      - {expr: *firing, eval_time: 11m, exp_samples: [{labels: '{alertname="QueenFlowIsHeldUp"}', value: 1}]}
      - {expr: *firing, eval_time: 30m, exp_samples: [{labels: '{alertname="QueenFlowIsHeldUp"}', value: 1}]}
      - {expr: *firing, eval_time: 43m, exp_samples: []}

  - name: keys do not fit into memory
    interval: 1m
    input_series:
      - {series: 'queen_limits_overflowing{datname="app"}', values: '1x60'}
      - {series: 'queen_dedup_overflowing{datname="app"}', values: '1x60'}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="QueenLimitsOverflow"}', value: 1}
          - {labels: '{alertname="QueenDedupKeysOverflow"}', value: 1}

  - name: a database has no background workers
    interval: 1m
    input_series:
      - {series: 'queen_collector_queues{datname="app"}', values: '1x60'}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="QueenWorkerIsAbsent"}', value: 1}

  - name: a standby has no workers and collects nothing, which is wrong only after its promotion
    interval: 1m
    input_series:
      - {series: 'queen_collector_standby{instance="standby", datname="app"}', values: '1x29 0x30'}
      - {series: 'queen_collector_queues{instance="standby", datname="app"}', values: '0x60'}
      - {series: 'queen_collector_snapshot_age_seconds{instance="standby", datname="app"}', values: '1e9x60'}
    promql_expr_test:
      - {expr: *firing, eval_time: 34m, exp_samples: []}
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="QueenStateIsOld"}', value: 1}
          - {labels: '{alertname="QueenWorkerIsAbsent"}', value: 1}

  - name: a standby does not excuse its primary
    interval: 1m
    input_series:
      - {series: 'queen_collector_standby{instance="standby", datname="app"}', values: '1x60'}
      - {series: 'queen_collector_standby{instance="primary", datname="app"}', values: '0x60'}
      - {series: 'queen_worker_running{instance="primary", datname="app", worker="keeper"}', values: '0x60'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="QueenWorkerIsAbsent"}', value: 1}

  - name: a work queue and a group lose their consumers; other queues are empty, paused, or served by short connections
    interval: 1m
    input_series:
      - {series: 'queen_consumer_sessions{datname="app", queue="jobs"}', values: '1x4 0x15'}
      - {series: 'queen_queue_oldest_ready_age_seconds{datname="app", queue="jobs", priority="low"}', values: '61+60x20'}
      - {series: 'queen_consumer_sessions{datname="app", queue="orders", consumer_group="billing"}', values: '1x4 0x15'}
      - {series: 'queen_group_oldest_ready_age_seconds{datname="app", queue="orders", consumer_group="billing"}', values: '61+60x20'}
      - {series: 'queen_consumer_sessions{datname="app", queue="empty"}', values: '0x20'}
      - {series: 'queen_queue_oldest_ready_age_seconds{datname="app", queue="empty", priority="low"}', values: '0x20'}
      - {series: 'queen_consumer_sessions{datname="app", queue="paused"}', values: '0x20'}
      - {series: 'queen_queue_oldest_ready_age_seconds{datname="app", queue="paused", priority="low"}', values: '61+60x20'}
      - {series: 'queen_queue_paused{datname="app", queue="paused", priority="low"}', values: '1x20'}
      - {series: 'queen_consumer_sessions{datname="app", queue="cron"}', values: '0x20'}
      - {series: 'queen_queue_oldest_ready_age_seconds{datname="app", queue="cron", priority="low"}', values: '61+60x20'}
      - {series: 'queen_queue_deliveries_total{datname="app", queue="cron", priority="high"}', values: '0+1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 8m, exp_samples: []}
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="QueenHasNoConsumer"}', value: 2}

  - name: a job expires
    interval: 1m
    input_series:
      - {series: 'queen_queue_expirations_total{datname="app", queue="jobs", priority="high"}', values: '0x9 1x50'}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="QueenJobsExpire"}', value: 1}
      - {expr: *firing, eval_time: 30m, exp_samples: []}

  - name: what alerts the first time it happens
    interval: 1m
    input_series:
      - {series: 'queen_timer_failed_attempts_total{datname="app", queue="orders"}', values: '0x9 1x50'}
      - {series: 'queen_collector_left_out_groups{datname="app"}', values: '0x9 1x50'}
      - {series: 'queen_counts_drift_failures_total{datname="app"}', values: '0x9 1x50'}
      - {series: 'queen_hotlist_repairs_total{datname="app"}', values: '0x9 1x50'}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="QueenCountsDrift"}', value: 1}
          - {labels: '{alertname="QueenHotlistRepaired"}', value: 1}
          - {labels: '{alertname="QueenIsLeftOut"}', value: 1}
          - {labels: '{alertname="QueenTimersFail"}', value: 1}

  - name: everything fails in a cluster after ten minutes
    interval: 1m
    input_series:
      - {series: 'queen_cluster_node_up{datname="app", node_number="0"}', values: '1x60'}
      - {series: 'queen_cluster_node_up{datname="app", node_number="1"}', values: '1x9 0x50'}
      - {series: 'queen_cluster_node_refusing{datname="app", node_number="1"}', values: '0x60'}
      - {series: 'queen_cluster_node_up{datname="app", node_number="2"}', values: '1x9 0x50'}
      - {series: 'queen_cluster_node_refusing{datname="app", node_number="2"}', values: '0x9 1x50'}
      - {series: 'queen_cluster_problems{datname="app", code="map_incomplete"}', values: '0x9 1x50'}
      - {series: 'queen_cluster_problems{datname="app", code="move_stuck"}', values: '0x9 1x50'}
      - {series: 'queen_cluster_problems{datname="app", code="queue_differs"}', values: '0x9 1x50'}
      - {series: 'queen_cluster_problems{datname="app", code="handler_differs"}', values: '0x9 1x50'}
      - {series: 'queen_cluster_problems{datname="app", code="no_listener"}', values: '0x9 1x50'}
      - {series: 'queen_cluster_problems{datname="app", code="no_forwarder"}', values: '0x9 1x50'}
      - {series: 'queen_cluster_problems{datname="app", code="listener_refused"}', values: '0x9 1x50'}
      - {series: 'queen_cluster_outbox_messages{datname="app"}', values: '1x60'}
      - {series: 'queen_cluster_outbox_failed_messages{datname="app"}', values: '0x9 1x50'}
      - {series: 'queen_cluster_outbox_oldest_age_seconds{datname="app"}', values: '60x9 61x50'}
      - {series: 'queen_cluster_outbox_messages{datname="other"}', values: '1x60'}
      - {series: 'queen_cluster_outbox_failed_messages{datname="other"}', values: '0x60'}
      - {series: 'queen_cluster_outbox_oldest_age_seconds{datname="other"}', values: '60x9 61x50'}
      - {series: 'queen_cluster_problems{datname="other", code="move_stuck"}', values: '0x9 stale'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: []}
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="QueenNodeIsAway"}', value: 1}
          - {labels: '{alertname="QueenNodeRefuses"}', value: 1}
          - {labels: '{alertname="QueenMapIsIncomplete"}', value: 1}
          - {labels: '{alertname="QueenMoveIsStuck"}', value: 1}
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="QueenNodeIsAway"}', value: 1}
          - {labels: '{alertname="QueenNodeRefuses"}', value: 1}
          - {labels: '{alertname="QueenMapIsIncomplete"}', value: 1}
          - {labels: '{alertname="QueenMoveIsStuck"}', value: 1}
          - {labels: '{alertname="QueenOutboxFails"}', value: 1}
          - {labels: '{alertname="QueenOutboxIsSlow"}', value: 1}
          - {labels: '{alertname="QueenProxyWorkerIsAbsent"}', value: 2}
          - {labels: '{alertname="QueenListenerIsRefused"}', value: 1}
          - {labels: '{alertname="QueenQueuesDiffer"}', value: 1}
          - {labels: '{alertname="QueenHandlersDiffer"}', value: 1}
          - {labels: '{alertname="QueenClusterIsNotExamined"}', value: 1}

  - name: a type fails with changing causes, which is one alert, and none for its queue
    interval: 1m
    input_series:
      - {series: 'queen_job_type_trouble_seconds{queue="jobs", type="<b>\"}{{.}}", state="failing", cause="no stock"}', values: '_ 15+60x2 stale'}
      - {series: 'queen_job_type_trouble_seconds{queue="jobs", type="<b>\"}{{.}}", state="failing", cause="no card"}', values: '_ _ _ _ 195+60x2 stale'}
      - {series: 'queen_queue_rejections_total{queue="jobs", priority="medium"}', values: '0+100x6 600x9'}
      - {series: 'queen_queue_messages_completed_total{queue="jobs", priority="medium"}', values: '0x16'}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: [{labels: '{alertname="QueenJobsFail"}', value: 1}]}
      - {expr: *firing, eval_time: 7m, exp_samples: []}
      - {expr: 'count(count_over_time(ALERTS{alertstate="firing"}[1h]))', eval_time: 15m, exp_samples: [{labels: '{}', value: 1}]}
    alert_rule_test:
      - alertname: QueenJobsFail
        eval_time: 4m
        exp_alerts:
          - exp_labels: {queue: jobs, type: '<b>"}{{.}}', severity: warning}
            exp_annotations:
              summary: 'Jobs of type <b>"}{{.}} fail in queue jobs: no card'
              description: A fifth of the attempts fail, or more. queen.list_job_causes() groups their errors.

  - name: a work queue and a group fail for ten minutes, and only the group's counters decide
    interval: 1m
    input_series:
      - {series: 'queen_queue_rejections_total{queue="jobs", priority="medium"}', values: '0+100x10 1000x9'}
      - {series: 'queen_queue_messages_completed_total{queue="jobs", priority="medium"}', values: '0+10x20'}
      - {series: 'queen_group_rejections_total{queue="orders", consumer_group="billing"}', values: '0+100x10 1000x9'}
      - {series: 'queen_group_messages_completed_total{queue="orders", consumer_group="billing"}', values: '0x20'}
      - {series: 'queen_queue_rejections_total{queue="mail", priority="medium"}', values: '0+100x20'}
      - {series: 'queen_queue_messages_completed_total{queue="mail", priority="medium"}', values: '0+10000x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 2m, exp_samples: [{labels: '{alertname="QueenMostAttemptsFail"}', value: 1}]}
      - {expr: *firing, eval_time: 12m, exp_samples: []}

  - name: the failures of a queue are spread over its types
    interval: 1m
    input_series:
      - {series: 'queen_queue_trouble_failures{queue="jobs", cause="no stock"}', values: '12x5'}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: [{labels: '{alertname="QueenMostAttemptsFail"}', value: 1}]}
    alert_rule_test:
      - alertname: QueenMostAttemptsFail
        eval_time: 1m
        exp_alerts:
          - exp_labels: {queue: jobs, severity: warning}
            exp_annotations:
              summary: 'Most attempts fail in queue jobs: no stock'
              description: queen.list_job_causes() groups the errors of jobs, and pg_stat_queen_blocked has those of a log.

  - name: jobs without a type are only postponed, without a reason
    interval: 1m
    input_series:
      - {series: 'queen_job_type_trouble_seconds{queue="jobs", state="postponed"}', values: '0+60x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: []}
      - {expr: *firing, eval_time: 11m, exp_samples: [{labels: '{alertname="QueenJobsAreOnlyPostponed"}', value: 1}]}
    alert_rule_test:
      - alertname: QueenJobsAreOnlyPostponed
        eval_time: 11m
        exp_alerts:
          - exp_labels: {queue: jobs, severity: warning}
            exp_annotations:
              summary: 'Jobs are only ever postponed in queue jobs'
              description: None has succeeded for 11m 0s. Postponing uses up no attempt, so they never become dead letters.

  - name: a target never answers, stops answering, loses its database, or vanishes; one is not queen's, and one has moved
    interval: 1m
    input_series:
      - {series: 'up{job="queen", instance="a"}', values: '0x9'}
      - {series: 'up{job="db", instance="b"}', values: '1 0x8'}
      - {series: 'queen_scrape_failed_queries{job="db", instance="b"}', values: '0 stale'}
      - {series: 'up{job="db", instance="c"}', values: '1x9'}
      - {series: 'queen_collector_queues{job="db", instance="c"}', values: '1 stale'}
      - {series: 'queen_collector_queues{job="pods", instance="d"}', values: '1 stale'}
      - {series: 'up{job="web", instance="e"}', values: '0x9'}
      - {series: 'queen_collector_queues{job="db", instance="f"}', values: '1 stale'}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - {expr: *firing, eval_time: 3m, exp_samples: [{labels: '{alertname="QueenMetricsAreMissing"}', value: 4}]}

  - name: queries fail
    interval: 1m
    input_series:
      - {series: 'queen_scrape_failed_queries{instance="a"}', values: '3x9'}
      - {series: 'pg_exporter_last_scrape_error{instance="b"}', values: '1x9'}
      - {series: 'queen_collector_queues{instance="b"}', values: '1x9'}
      - {series: 'pg_exporter_last_scrape_error{instance="c"}', values: '1x9'}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - {expr: *firing, eval_time: 2m, exp_samples: [{labels: '{alertname="QueenMetricsAreIncomplete"}', value: 2}]}

  - name: a new queue begins with its failures, but those that a new Prometheus finds are old
    interval: 1m
    input_series:
      - {series: 'queen_collector_queues', values: '1x60'}
      - {series: 'queen_worker_running', values: '1x60'}
      - {series: 'queen_queue_messages_dead_lettered_total{queue="old"}', values: '50x60'}
      - {series: 'queen_queue_messages_dead_lettered_total{queue="new"}', values: '_x30 50x30'}
      - {series: 'queen_queue_expirations_total{queue="new"}', values: '_x30 50x30'}
      - {series: 'queen_timer_failed_attempts_total{queue="new"}', values: '_x30 50x30'}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - {expr: *firing, eval_time: 30m, exp_samples: [{labels: '{alertname="QueenMessagesDie"}', value: 1}, {labels: '{alertname="QueenJobsExpire"}', value: 1}, {labels: '{alertname="QueenTimersFail"}', value: 1}]}
      - {expr: *firing, eval_time: 46m, exp_samples: []}

  # From here on, the server lists its problems. An alert that has fired twice has had two times of beginning.
  - name: a worker dies, and one scrape meets a lock; its backlog and its cron rule add no alert
    interval: 1m
    input_series:
      - &listed {series: 'queen_problem_open', values: '0x90'}
      - {series: 'queen_problem_open{queue="jobs", code="no_consumer", severity="critical"}', values: '_ 1x9 stale 1x39 stale'}
      - {series: 'queen_problem_open{queue="jobs", code="cron_runs_skipped", severity="warning", subject="refresh"}', values: '_ _ 1x49 stale'}
      - {series: 'queen_consumer_sessions{queue="jobs"}', values: '0x51 1x9'}
      - {series: 'queen_queue_oldest_ready_age_seconds{queue="jobs", priority="medium"}', values: '0+60x51 0x9'}
      - {series: 'queen_queue_messages_completed_total{queue="jobs", priority="medium"}', values: '0x51 9x9'}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: [{labels: '{alertname="QueenHasNoConsumer"}', value: 1}]}
      - {expr: *firing, eval_time: 54m, exp_samples: []}
      - expr: &times_fired sum by (alertname) (1 + changes((ALERTS_FOR_STATE and ignoring (alertstate) ALERTS{alertstate="firing"})[90m:1m]))
        eval_time: 60m
        exp_samples: [{labels: '{alertname="QueenHasNoConsumer"}', value: 1}]

  - name: an event consumer always fails, ever more rarely, which is one alert
    interval: 1m
    input_series:
      - *listed
      - {series: 'queen_problem_open{queue="orders", consumer_group="billing", code="blocked_partitions", severity="warning"}', values: '_x3 1x47 stale'}
      - {series: 'queen_group_rejections_total{queue="orders", consumer_group="billing"}', values: '0 60 100 120x3 140x7 160x45'}
      - {series: 'queen_group_messages_completed_total{queue="orders", consumer_group="billing"}', values: '0x50 900x9'}
      - {series: 'queen_group_blocked_messages{queue="orders", consumer_group="billing"}', values: '9x50 0x9'}
      - {series: 'queen_group_oldest_ready_age_seconds{queue="orders", consumer_group="billing"}', values: '0+60x50 0x9'}
    promql_expr_test:
      - {expr: *firing, eval_time: 53m, exp_samples: []}
      - {expr: *times_fired, eval_time: 60m, exp_samples: [{labels: '{alertname="QueenPartitionIsBlocked"}', value: 1}]}

  - name: a blocked partition does not hide that the others are behind
    interval: 1m
    input_series:
      - *listed
      - {series: 'queen_problem_open{queue="orders", consumer_group="billing", code="blocked_partitions", severity="warning"}', values: '1x20'}
      - {series: 'queen_problem_open{queue="orders", consumer_group="billing", code="old_backlog", severity="warning"}', values: '1x20'}
      - {series: 'queen_group_oldest_ready_age_seconds{queue="orders", consumer_group="billing"}', values: '900x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 12m, exp_samples: [{labels: '{alertname="QueenPartitionIsBlocked"}', value: 1}, {labels: '{alertname="QueenConsumersAreBehind"}', value: 1}]}

  - name: most attempts of a group fail, although no partition is stuck
    interval: 1m
    input_series:
      - *listed
      - {series: 'queen_group_rejections_total{queue="orders", consumer_group="billing"}', values: '0+100x20'}
      - {series: 'queen_group_messages_completed_total{queue="orders", consumer_group="billing"}', values: '0+50x20'}
    promql_expr_test:
      - {expr: *times_fired, eval_time: 20m, exp_samples: [{labels: '{alertname="QueenMostAttemptsFail"}', value: 1}]}

  - name: attempts fail at random, the server says so now and then, and some jobs fail five times
    interval: 1m
    input_series:
      - *listed
      - {series: 'queen_job_type_failed_total{queue="jobs", type="mail"}', values: '0+16x10 165 170 186+16x17 458x29'}
      - {series: 'queen_job_type_completed_total{queue="jobs", type="mail"}', values: '0+37x60'}
      - {series: 'queen_job_type_trouble_seconds{queue="jobs", type="mail", state="failing"}', values: '_x5 15 stale _x9 15 stale'}
      - {series: 'queen_problem_open{queue="jobs", code="jobs_keep_failing", severity="warning"}', values: '_x6 1x30 stale'}
    promql_expr_test:
      - {expr: *firing, eval_time: 3m, exp_samples: [{labels: '{alertname="QueenJobsFail"}', value: 1}]}
      - {expr: *firing, eval_time: 33m, exp_samples: []}
      - {expr: *times_fired, eval_time: 60m, exp_samples: [{labels: '{alertname="QueenJobsFail"}', value: 1}]}

  - name: no alert for 1 % of retries of jobs or events, the jobs of a killed worker, or notices
    interval: 1m
    input_series:
      - *listed
      - {series: 'queen_job_type_failed_total{queue="busy"}', values: '0+100x30'}
      - {series: 'queen_job_type_completed_total{queue="busy"}', values: '0+10000x30'}
      - {series: 'queen_group_blocked_messages{queue="orders", consumer_group="billing"}', values: '9x30'}
      - {series: 'queen_job_type_failed_total{queue="killed"}', values: '0x9 100x20'}
      - {series: 'queen_job_type_completed_total{queue="killed"}', values: '0+37x30'}
      - {series: 'queen_problem_open{queue="jobs", code="long_running", severity="notice"}', values: '1x30'}
      - {series: 'queen_problem_open{queue="jobs", code="cron_runs_skipped", severity="notice", subject="refresh"}', values: '1x30'}
      - {series: 'queen_problem_open{queue="jobs", code="slow_jobs", severity="notice", subject="mail"}', values: '1x30'}
    promql_expr_test:
      - {expr: *times_fired, eval_time: 30m, exp_samples: []}

  - name: a hung job holds up a flow; another makes a rule skip its runs, and is one alert even after an hour
    interval: 1m
    input_series:
      - {series: 'queen_problem_open{queue="flow", code="long_running", severity="warning"}', values: '1x70 stale'}
      - {series: 'queen_problem_open{queue="reports", code="cron_runs_skipped", severity="warning", subject="refresh"}', values: '1x70 stale'}
      - {series: 'queen_problem_open{queue="reports", code="long_running", severity="warning"}', values: '_x60 1x11 stale'}
    promql_expr_test:
      - {expr: *firing, eval_time: 74m, exp_samples: []}
      - {expr: *times_fired, eval_time: 80m, exp_samples: [{labels: '{alertname="QueenWorkHangs"}', value: 1}, {labels: '{alertname="QueenCronRunsAreSkipped"}', value: 1}]}
    alert_rule_test:
      - alertname: QueenCronRunsAreSkipped
        eval_time: 1m
        exp_alerts:
          - exp_labels: {queue: reports, subject: refresh, severity: warning}
            exp_annotations:
              summary: Cron rule refresh of queue reports skips its runs
              description: An earlier run has not finished. queen status names its job.

  - name: alerts end when their problems are dismissed, although the causes remain
    interval: 1m
    input_series:
      - *listed
      - {series: 'queen_problem_open{queue="a", code="cron_run_failed", severity="warning", subject="nightly"}', values: '1x20 0x20'}
      - {series: 'queen_problem_open{queue="b", code="jobs_keep_failing", severity="warning"}', values: '1x20 0x20'}
      - {series: 'queen_problem_open{queue="c", code="failing_jobs", severity="warning", subject="mail"}', values: '1x20 0x20'}
      - {series: 'queen_job_type_trouble_seconds{queue="c", type="mail", state="failing"}', values: '15+60x40'}
      - {series: 'queen_problem_open{queue="d", code="old_backlog", severity="warning"}', values: '1x20 0x20'}
      - {series: 'queen_queue_oldest_ready_age_seconds{queue="d", priority="low"}', values: '900x40'}
      - {series: 'queen_problem_open{queue="e", code="new_dead_letters", severity="warning"}', values: '_x16 1x4 stale'}
      - {series: 'queen_queue_messages_dead_lettered_total{queue="e", priority="low"}', values: '0x15 1x25'}
      - {series: 'queen_queue_dead_letters{queue="e", priority="low"}', values: '0x15 1x25'}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="QueenCronRunFailed"}', value: 1}
          - {labels: '{alertname="QueenJobsKeepFailing"}', value: 1}
          - {labels: '{alertname="QueenJobsFail"}', value: 1}
          - {labels: '{alertname="QueenConsumersAreBehind"}', value: 1}
          - {labels: '{alertname="QueenMessagesDie"}', value: 1}
      - {expr: *firing, eval_time: 24m, exp_samples: []}

  - name: the dismissal of one type leaves the alert of another
    interval: 1m
    input_series:
      - *listed
      - {series: 'queen_problem_open{queue="c", code="failing_jobs", severity="warning", subject="mail"}', values: '0x20'}
      - {series: 'queen_problem_open{queue="c", code="failing_jobs", severity="warning", subject="sms"}', values: '1x20'}
      - {series: 'queen_job_type_trouble_seconds{queue="c", type="mail", state="failing"}', values: '15+60x20'}
      - {series: 'queen_job_type_trouble_seconds{queue="c", type="sms", state="failing"}', values: '15+60x20'}
    promql_expr_test:
      - expr: count by (type) (ALERTS{alertname="QueenJobsFail"})
        eval_time: 10m
        exp_samples: [{labels: '{type="sms"}', value: 1}]

  - name: what waits forever, or was lost, has an alert until it is dismissed; a short pause has none
    interval: 1m
    input_series:
      - *listed
      - {series: 'queen_problem_open{queue="a", code="many_dead_letters", severity="warning"}', values: '1x20 0x20'}
      - {series: 'queen_problem_open{queue="b", code="paused", severity="warning"}', values: '1x20 0x20'}
      - {series: 'queen_problem_open{queue="e", code="postponed_jobs", severity="warning"}', values: '1x20 0x20'}
      - {series: 'queen_problem_open{queue="f", code="restarted_jobs", severity="warning"}', values: '1x20 0x20'}
      - {series: 'queen_problem_open{queue="c", code="paused", severity="notice"}', values: '1x40'}
      - {series: 'queen_problem_open{queue="d", consumer_group="billing", code="unread_deleted", severity="warning"}', values: '1x20 0x20'}
      - {series: 'queen_problem_open{queue="g", code="unread_signals", severity="warning"}', values: '1x20 0x20'}
      - {series: 'queen_problem_open{queue="h", consumer_group="copy", code="capture_gap", severity="critical"}', values: '1x20 0x20'}
      - {series: 'queen_problem_open{queue="i", code="capture_resend", severity="notice"}', values: '1x40'}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="QueenDeadLettersPileUp"}', value: 1}
          - {labels: '{alertname="QueenJobsKeepWaiting"}', value: 1}
          - {labels: '{alertname="QueenJobsKeepRestarting"}', value: 1}
          - {labels: '{alertname="QueenPausedWorkPilesUp"}', value: 1}
          - {labels: '{alertname="QueenUnreadEventsWereDeleted"}', value: 1}
          - {labels: '{alertname="QueenSignalsWereNotRead"}', value: 1}
          - {labels: '{alertname="QueenCopyIsWrong"}', value: 1}
      - {expr: *firing, eval_time: 24m, exp_samples: []}

  - name: a dismissed type does not silence the problem of its queue, as an open one does
    interval: 1m
    input_series:
      - *listed
      - {series: 'queen_job_type_trouble_seconds{queue="a", type="mail", state="failing", cause="full"}', values: '15+60x20'}
      - {series: 'queen_problem_open{queue="a", subject="mail", code="failing_jobs", severity="warning"}', values: '0x20'}
      - {series: 'queen_queue_trouble_failures{queue="a"}', values: '12x20'}
      - {series: 'queen_job_type_trouble_seconds{queue="b", type="poll", state="postponed"}', values: '700+60x20'}
      - {series: 'queen_problem_open{queue="b", subject="poll", code="postponed_jobs", severity="warning"}', values: '0x20'}
      - {series: 'queen_problem_open{queue="b", code="postponed_jobs", severity="warning"}', values: '1x20'}
      - {series: 'queen_job_type_trouble_seconds{queue="c", type="mail", state="failing"}', values: '15+60x20'}
      - {series: 'queen_queue_trouble_failures{queue="c"}', values: '12x20'}
    promql_expr_test:
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing"})
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="QueenMostAttemptsFail", queue="a"}', value: 1}
          - {labels: '{alertname="QueenJobsKeepWaiting", queue="b"}', value: 1}
          - {labels: '{alertname="QueenJobsFail", queue="c"}', value: 1}
