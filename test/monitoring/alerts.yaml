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
          - exp_labels: {datname: app, queue: orders, consumer_group: billing}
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
      - {series: 'queen_queue_oldest_ready_age_seconds{datname="app", queue="jobs", priority="low"}', values: '61x20'}
      - {series: 'queen_consumer_sessions{datname="app", queue="orders", consumer_group="billing"}', values: '1x4 0x15'}
      - {series: 'queen_group_oldest_ready_age_seconds{datname="app", queue="orders", consumer_group="billing"}', values: '61x20'}
      - {series: 'queen_consumer_sessions{datname="app", queue="empty"}', values: '0x20'}
      - {series: 'queen_queue_oldest_ready_age_seconds{datname="app", queue="empty", priority="low"}', values: '0x20'}
      - {series: 'queen_consumer_sessions{datname="app", queue="paused"}', values: '0x20'}
      - {series: 'queen_queue_oldest_ready_age_seconds{datname="app", queue="paused", priority="low"}', values: '61x20'}
      - {series: 'queen_queue_paused{datname="app", queue="paused", priority="low"}', values: '1x20'}
      - {series: 'queen_consumer_sessions{datname="app", queue="cron"}', values: '0x20'}
      - {series: 'queen_queue_oldest_ready_age_seconds{datname="app", queue="cron", priority="low"}', values: '61x20'}
      - {series: 'queen_queue_deliveries_total{datname="app", queue="cron", priority="high"}', values: '0+1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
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
          - {labels: '{alertname="QueenClusterIsNotExamined"}', value: 1}
