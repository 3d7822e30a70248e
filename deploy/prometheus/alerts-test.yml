# Tests of the alerts about failures that clients don't feel yet: promtool test rules alerts-test.yml
rule_files: [alerts.yml]
evaluation_interval: 30s

tests:
  - name: a node stalls twice a minute
    interval: 30s
    input_series:
      - {series: 'majorityd_node_stalls_total{instance="a", node="0"}', values: 0+1x20}
      # One stall is no cause for an alert.
      - {series: 'majorityd_node_stalls_total{instance="a", node="1"}', values: 0 0 1x18}
      - {series: 'majorityd_timer_lag_seconds_total{instance="a"}', values: 0x20}
    promql_expr_test:
      - expr: count by (alertname, node) (ALERTS{alertstate="firing", alertname!="MajoritydAbsent"})
        eval_time: 4m
        exp_samples: [{labels: '{alertname="MajoritydNodeStalls", node="0"}', value: 1}]

  - name: a starved daemon does not blame the nodes
    interval: 30s
    input_series:
      - {series: 'majorityd_node_stalls_total{instance="a", node="0"}', values: 0+5x20}
      - {series: 'majorityd_node_connects_total{instance="a", node="0"}', values: 1+5x20}
      - {series: 'majorityd_timer_lag_seconds_total{instance="a"}', values: 0+9x20}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname!="MajoritydAbsent"})
        eval_time: 5m
        exp_samples: [{labels: '{alertname="MajoritydStarved"}', value: 1}]

  - name: a node is connected at every scrape, and lost in between
    interval: 30s
    input_series:
      - {series: 'majorityd_node_connection{instance="a", node="0", state="unreachable"}', values: 0x20}
      - {series: 'majorityd_node_connects_total{instance="a", node="0"}', values: 1+14x20}
      # A restart.
      - {series: 'majorityd_node_connects_total{instance="a", node="1"}', values: 1 1 2x18}
      - {series: 'majorityd_timer_lag_seconds_total{instance="a"}', values: 0x20}
    promql_expr_test:
      - expr: count by (alertname, node) (ALERTS{alertstate="firing", alertname!="MajoritydAbsent"})
        eval_time: 3m
        exp_samples: [{labels: '{alertname="MajoritydNodeFlaps", node="0"}', value: 1}]

  - name: a server fills up, and another can't save
    interval: 30s
    input_series:
      - {series: 'majorityd_node_memory_used_bytes{instance="a", node="0"}', values: 85x20}
      - {series: 'majorityd_node_memory_max_bytes{instance="a", node="0"}', values: 100x20}
      - {series: 'majorityd_node_memory_used_bytes{instance="a", node="1"}', values: 85x20}
      - {series: 'majorityd_node_disk_fails{instance="a", node="1"}', values: 1x20}
    promql_expr_test:
      - expr: count by (alertname, node) (ALERTS{alertstate="firing", alertname!="MajoritydAbsent"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="MajoritydNodeMemoryFillsUp", node="0"}', value: 1}
          - {labels: '{alertname="MajoritydNodeDiskFails", node="1"}', value: 1}

  - name: an identity is at its limit
    interval: 30s
    input_series:
      - {series: 'majorityd_identity_refusals_total{instance="a", identity="ads", reason="limited"}', values: 0+90x30}
      - {series: 'majorityd_identity_refusals_total{instance="a", identity="shop", reason="limited"}', values: 0 3x29}
    promql_expr_test:
      - expr: count by (alertname, identity) (ALERTS{alertstate="firing", alertname!="MajoritydAbsent"})
        eval_time: 10m
        exp_samples: [{labels: '{alertname="MajoritydIdentityLimited", identity="ads"}', value: 1}]

  - name: a loss of the last second is only a warning
    interval: 30s
    input_series:
      - {series: 'majorityd_cluster_events_total{instance="a", kind="possible_loss"}', values: 0 0 1x18}
      - {series: 'majorityd_cluster_possible_losses_total{instance="a", extent="last_second"}', values: 0 0 1x18}
      - {series: 'majorityd_cluster_possible_losses_total{instance="a", extent="unknown"}', values: 0x20}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname!="MajoritydAbsent"})
        eval_time: 5m
        exp_samples: [{labels: '{alertname="MajoritydLastSecondMayBeLost"}', value: 1}]

  - name: any other loss is critical
    interval: 30s
    input_series:
      - {series: 'majorityd_cluster_events_total{instance="a", kind="possible_loss"}', values: 0 0 1x18}
      - {series: 'majorityd_cluster_possible_losses_total{instance="a", extent="last_second"}', values: 0x20}
      - {series: 'majorityd_cluster_possible_losses_total{instance="a", extent="unknown"}', values: 0 0 1x18}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname!="MajoritydAbsent"})
        eval_time: 5m
        exp_samples: [{labels: '{alertname="MajoritydPossibleLoss"}', value: 1}]

  - name: also after a rollback
    interval: 30s
    input_series:
      - {series: 'majorityd_cluster_events_total{instance="a", kind="possible_loss"}', values: 0x4 1x15}
      - {series: 'majorityd_cluster_possible_losses_total{instance="a", extent="unknown"}', values: 0 0 stale}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname!="MajoritydAbsent"})
        eval_time: 5m
        exp_samples: [{labels: '{alertname="MajoritydPossibleLoss"}', value: 1}]

  - name: so is each loss that an earlier daemon reports
    interval: 30s
    input_series:
      - {series: 'majorityd_cluster_events_total{instance="a", kind="possible_loss"}', values: 0 0 1x18}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname!="MajoritydAbsent"})
        eval_time: 5m
        exp_samples: [{labels: '{alertname="MajoritydPossibleLoss"}', value: 1}]

  - name: withheld queues matter unless another daemon reports them
    interval: 1m
    input_series:
      - {series: 'majorityd_queues_withheld{job="blind", instance="a"}', values: 1x20}
      - {series: 'majorityd_queues_withheld{job="covered", instance="a"}', values: 1x20}
      - {series: 'majorityd_queues_left_out{job="covered", instance="b"}', values: 0x20}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertstate="firing", alertname="MajoritydQueuesWithheld"})
        eval_time: 15m
        exp_samples: [{labels: '{job="blind"}', value: 1}]

  - name: only lasting growth of all servers predicts that they will be full
    interval: 1m
    input_series:
      - {series: 'majorityd_node_memory_used_bytes{job="backlog", node="0"}', values: 20+2x25}
      - {series: 'majorityd_node_memory_max_bytes{job="backlog", node="0"}', values: 100x25}
      - {series: 'majorityd_node_memory_used_bytes{job="backlog", node="1"}', values: 20+2x25}
      - {series: 'majorityd_node_memory_max_bytes{job="backlog", node="1"}', values: 100x25}
      - {series: 'majorityd_node_memory_used_bytes{job="slow", node="0"}', values: 30+0.5x25}
      - {series: 'majorityd_node_memory_max_bytes{job="slow", node="0"}', values: 100x25}
      - {series: 'majorityd_node_memory_used_bytes{job="slow", node="1"}', values: 30+0.5x25}
      - {series: 'majorityd_node_memory_max_bytes{job="slow", node="1"}', values: 100x25}
      - {series: 'majorityd_node_memory_used_bytes{job="burst", node="0"}', values: 20x10 60x15}
      - {series: 'majorityd_node_memory_max_bytes{job="burst", node="0"}', values: 100x25}
      - {series: 'majorityd_node_memory_used_bytes{job="burst", node="1"}', values: 20x10 60x15}
      - {series: 'majorityd_node_memory_max_bytes{job="burst", node="1"}', values: 100x25}
      - {series: 'majorityd_node_memory_used_bytes{job="join", node="0"}', values: 0+3x20}
      - {series: 'majorityd_node_memory_max_bytes{job="join", node="0"}', values: 100x25}
      - {series: 'majorityd_node_memory_used_bytes{job="join", node="1"}', values: 60x25}
      - {series: 'majorityd_node_memory_max_bytes{job="join", node="1"}', values: 100x25}
    promql_expr_test:
      - expr: count by (job) (max_over_time(ALERTS{alertstate="firing", alertname="MajoritydMemoryFullSoon"}[20m]))
        eval_time: 20m
        exp_samples: [{labels: '{job="backlog"}', value: 1}]
