# Tests of the alerts about failures that clients don't feel yet: promtool test rules alerts-test.yml
rule_files: [alerts.yml]
evaluation_interval: 30s

tests:
  - name: servers that don't sync are no lost quorum
    interval: 30s
    input_series:
      - {series: 'majorityd_cluster_serves{instance="a"}', values: 0x20}
      - {series: 'majorityd_cluster_not_durable{instance="a"}', values: 1x20}
      - {series: 'majorityd_cluster_serves{instance="b"}', values: 0x20}
      - {series: 'majorityd_cluster_not_durable{instance="b"}', values: 0x20}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing", alertname!="MajoritydAbsent"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="MajoritydNotDurable", instance="a"}', value: 1}
          - {labels: '{alertname="MajoritydNoQuorum", instance="b"}', value: 1}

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

  - name: unavailable servers don't silence the memory forecast
    interval: 1m
    input_series:
      # One server is down.
      - {series: 'majorityd_node_memory_used_bytes{job="down", node="0"}', values: 20+2x25}
      - {series: 'majorityd_node_memory_max_bytes{job="down", node="0"}', values: 100x25}
      - {series: 'majorityd_node_counts{job="down", node="0"}', values: 1x25}
      - {series: 'majorityd_node_memory_used_bytes{job="down", node="1"}', values: 20x25}
      - {series: 'majorityd_node_memory_max_bytes{job="down", node="1"}', values: 100x25}
      - {series: 'majorityd_node_counts{job="down", node="1"}', values: 0x25}
      # Daemon b is cut off.
      - {series: 'majorityd_node_memory_used_bytes{job="cut", instance="a", node="0"}', values: 20+2x25}
      - {series: 'majorityd_node_memory_max_bytes{job="cut", instance="a", node="0"}', values: 100x25}
      - {series: 'majorityd_node_counts{job="cut", instance="a", node="0"}', values: 1x25}
      - {series: 'majorityd_node_memory_used_bytes{job="cut", instance="b", node="0"}', values: 20x25}
      - {series: 'majorityd_node_memory_max_bytes{job="cut", instance="b", node="0"}', values: 100x25}
      - {series: 'majorityd_node_counts{job="cut", instance="b", node="0"}', values: 0x25}
      # All daemons are cut off, so nothing is known to grow.
      - {series: 'majorityd_node_memory_used_bytes{job="blind", node="0"}', values: 20+2x25}
      - {series: 'majorityd_node_memory_max_bytes{job="blind", node="0"}', values: 100x25}
      - {series: 'majorityd_node_counts{job="blind", node="0"}', values: 1x9 0x15}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertstate="firing", alertname="MajoritydMemoryFullSoon"})
        eval_time: 20m
        exp_samples:
          - {labels: '{job="down"}', value: 1}
          - {labels: '{job="cut"}', value: 1}

  - name: a daemon that has stopped doesn't silence the memory forecast
    interval: 1m
    input_series:
      - {series: 'majorityd_node_memory_used_bytes{instance="a", node="0"}', values: 20+2x25}
      - {series: 'majorityd_node_memory_max_bytes{instance="a", node="0"}', values: 100x25}
      - {series: 'majorityd_node_counts{instance="a", node="0"}', values: 1x25}
      - {series: 'majorityd_node_memory_used_bytes{instance="b", node="0"}', values: 20x9 stale}
      - {series: 'majorityd_node_memory_max_bytes{instance="b", node="0"}', values: 100x9 stale}
      - {series: 'majorityd_node_counts{instance="b", node="0"}', values: 0x9 stale}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname="MajoritydMemoryFullSoon"})
        eval_time: 11m
        exp_samples: [{labels: '{alertname="MajoritydMemoryFullSoon"}', value: 1}]

  - name: alerts about a server end when its figures do
    interval: 1m
    input_series:
      - {series: 'majorityd_node_connection{node="0", state="unreachable"}', values: 0x20}
      - {series: 'majorityd_node_memory_used_bytes{node="0"}', values: 85x20}
      - {series: 'majorityd_node_memory_max_bytes{node="0"}', values: 100x20}
      - {series: 'majorityd_node_disk_fails{node="0"}', values: 1x20}
      - {series: 'majorityd_node_login_fails{node="0"}', values: 1x20}
      - {series: 'majorityd_node_connection{node="1", state="unreachable"}', values: 0x11 1x8}
      - {series: 'majorityd_node_memory_used_bytes{node="1"}', values: 85x11 stale}
      - {series: 'majorityd_node_memory_max_bytes{node="1"}', values: 100x11 stale}
      - {series: 'majorityd_node_disk_fails{node="1"}', values: 1x11 stale}
      - {series: 'majorityd_node_login_fails{node="1"}', values: 1x11 stale}
    promql_expr_test:
      - expr: count by (alertname, node) (ALERTS{alertstate="firing", alertname=~"Majorityd(Node|Login).*"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="MajoritydNodeMemoryFillsUp", node="0"}', value: 1}
          - {labels: '{alertname="MajoritydNodeDiskFails", node="0"}', value: 1}
          - {labels: '{alertname="MajoritydLoginFails", node="0"}', value: 1}
          - {labels: '{alertname="MajoritydNodeDown", node="1"}', value: 1}

  - name: a daemon without a quorum speaks for the cluster only if no other has one
    interval: 1m
    input_series:
      # Daemon b was cut off during a join, which has ended since.
      - {series: 'majorityd_cluster_quorum_margin{job="cut", instance="b"}', values: -2x40}
      - {series: 'majorityd_cluster_nodes{job="cut", instance="b"}', values: 3x40}
      - {series: 'majorityd_cluster_memory_margin{job="cut", instance="b"}', values: 0x40}
      - {series: 'majorityd_garbage_collection_lag_seconds{job="cut", instance="b"}', values: 200x40}
      - {series: 'majorityd_node_member{job="cut", instance="b", node="0", state="joining"}', values: 1x40}
      - {series: 'majorityd_cluster_quorum_margin{job="cut", instance="a"}', values: 1x40}
      # The last state is the best that is known.
      - {series: 'majorityd_cluster_quorum_margin{job="outage", instance="a"}', values: -1x40}
      - {series: 'majorityd_cluster_nodes{job="outage", instance="a"}', values: 3x40}
      - {series: 'majorityd_cluster_memory_margin{job="outage", instance="a"}', values: 0x40}
      - {series: 'majorityd_garbage_collection_lag_seconds{job="outage", instance="a"}', values: 200x40}
      - {series: 'majorityd_node_member{job="outage", instance="a", node="0", state="joining"}', values: 1x40}
      # One server is joining.
      - {series: 'majorityd_cluster_quorum_margin{job="join", instance="a"}', values: 0x40}
      - {series: 'majorityd_cluster_nodes{job="join", instance="a"}', values: 3x40}
      - {series: 'majorityd_cluster_memory_margin{job="join", instance="a"}', values: 0x40}
      - {series: 'majorityd_garbage_collection_lag_seconds{job="join", instance="a"}', values: 200x40}
      - {series: 'majorityd_node_member{job="join", instance="a", node="0", state="joining"}', values: 1x40}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing", alertname=~"Majorityd(MemoryMarginZero|GarbagePilesUp|NodeNotMember)"})
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="MajoritydMemoryMarginZero", job="outage"}', value: 1}
          - {labels: '{alertname="MajoritydGarbagePilesUp", job="outage"}', value: 1}
          - {labels: '{alertname="MajoritydNodeNotMember", job="outage"}', value: 1}
          - {labels: '{alertname="MajoritydMemoryMarginZero", job="join"}', value: 1}
          - {labels: '{alertname="MajoritydGarbagePilesUp", job="join"}', value: 1}
          - {labels: '{alertname="MajoritydNodeNotMember", job="join"}', value: 1}

  - name: a node's certificate is judged by the daemons that reach the node
    interval: 1m
    input_series:
      # Node 0 has a new certificate, which b has not seen.
      - {series: 'majorityd_node_connection{instance="a", node="0", state="ready"}', values: 1x70}
      - {series: 'majorityd_node_connection{instance="b", node="0", state="ready"}', values: 0x70}
      - {series: 'majorityd_certificate_expiry_seconds{instance="a", what="node 0"}', values: 9000000x70}
      - {series: 'majorityd_certificate_expiry_seconds{instance="b", what="node 0"}', values: 0x70}
      # No daemon reaches node 1, perhaps because its certificate has expired.
      - {series: 'majorityd_node_connection{instance="b", node="1", state="ready"}', values: 0x70}
      - {series: 'majorityd_certificate_expiry_seconds{instance="b", what="node 1"}', values: 0x70}
      # A daemon's own certificate.
      - {series: 'majorityd_certificate_expiry_seconds{instance="c", what="grpc.tls.cert_file"}', values: 0x70}
    promql_expr_test:
      - expr: count by (instance, what) (ALERTS{alertstate="firing", alertname="MajoritydCertificateExpires"})
        eval_time: 65m
        exp_samples:
          - {labels: '{instance="b", what="node 1"}', value: 1}
          - {labels: '{instance="c", what="grpc.tls.cert_file"}', value: 1}

  - name: alerts about queues end although a daemon that is cut off saw the trouble last
    interval: 1m
    input_series:
      - {series: 'majorityd_queue_items{instance="a", queue="dead", state="dead"}', values: 5x70 0x9}
      - {series: 'majorityd_queue_items{instance="b", queue="dead", state="dead"}', values: 5x70 stale}
      - {series: 'majorityd_queue_paused{instance="a", queue="paused"}', values: 1x70 0x9}
      - {series: 'majorityd_queue_paused{instance="b", queue="paused"}', values: 1x70 stale}
      - {series: 'majorityd_queue_items{instance="a", queue="more", state="dead"}', values: 1x60 5x9 1x9}
      - {series: 'majorityd_queue_items{instance="b", queue="more", state="dead"}', values: 1x60 5x9 stale}
      - {series: 'majorityd_queue_items{instance="a", queue="ready", state="ready"}', values: 5x80}
      - {series: 'majorityd_queue_items{instance="b", queue="ready", state="ready"}', values: 5x70 stale}
      - {series: 'majorityd_queue_oldest_ready_seconds{instance="a", queue="ready"}', values: 700x70 1x9}
      - {series: 'majorityd_queue_oldest_ready_seconds{instance="b", queue="ready"}', values: 700x70 stale}
      - {series: 'majorityd_queue_items{instance="a", queue="blocked", state="blocked"}', values: 5x70 0x9}
      - {series: 'majorityd_queue_items{instance="b", queue="blocked", state="blocked"}', values: 5x70 stale}
      - {series: 'majorityd_queue_oldest_blocked_seconds{instance="a", queue="blocked"}', values: 700x70 stale}
      - {series: 'majorityd_queue_oldest_blocked_seconds{instance="b", queue="blocked"}', values: 700x70 stale}
    promql_expr_test:
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing", alertname=~"MajoritydQueue.*"})
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="MajoritydQueueDeadItems", queue="dead"}', value: 1}
          - {labels: '{alertname="MajoritydQueueDeadItems", queue="more"}', value: 1}
          - {labels: '{alertname="MajoritydQueueMoreDeadItems", queue="more"}', value: 1}
          - {labels: '{alertname="MajoritydQueuePaused", queue="paused"}', value: 1}
          - {labels: '{alertname="MajoritydQueueOldItem", queue="ready"}', value: 1}
          - {labels: '{alertname="MajoritydQueueOldItem", queue="blocked"}', value: 1}
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing", alertname=~"MajoritydQueue.*"})
        eval_time: 72m
        exp_samples: [{labels: '{alertname="MajoritydQueueDeadItems", queue="more"}', value: 1}]

  - name: a daemon that is cut off doesn't delay alerts about queues
    interval: 1m
    input_series:
      # The queue is resumed, and has no consumers.
      - {series: 'majorityd_queue_paused{instance="a", queue="old"}', values: 1x70 0x9}
      - {series: 'majorityd_queue_paused{instance="b", queue="old"}', values: 1x70 stale}
      - {series: 'majorityd_queue_items{instance="a", queue="old", state="ready"}', values: 5x80}
      - {series: 'majorityd_queue_oldest_ready_seconds{instance="a", queue="old"}', values: 700x80}
      # Most dead items were purged just after b was cut off. An hour later, there are new ones.
      - {series: 'majorityd_queue_items{instance="a", queue="more", state="dead"}', values: 9x14 1x59 5x5}
      - {series: 'majorityd_queue_items{instance="b", queue="more", state="dead"}', values: 9x14 stale}
    promql_expr_test:
      - expr: count by (alertname, queue) (ALERTS{alertstate="firing", alertname=~"MajoritydQueue(OldItem|MoreDeadItems)"})
        eval_time: 77m
        exp_samples:
          - {labels: '{alertname="MajoritydQueueOldItem", queue="old"}', value: 1}
          - {labels: '{alertname="MajoritydQueueMoreDeadItems", queue="more"}', value: 1}

  - name: alerts about queues outlast a short time in which no daemon can read them
    interval: 1m
    input_series:
      - {series: 'majorityd_queue_items{queue="dead", state="dead"}', values: 5x70 stale}
      - {series: 'majorityd_queue_paused{queue="paused"}', values: 1x70 stale}
      - {series: 'majorityd_queue_items{queue="old", state="ready"}', values: 5x70 stale}
      - {series: 'majorityd_queue_oldest_ready_seconds{queue="old"}', values: 700x70 stale}
    promql_expr_test:
      - expr: count by (queue) (ALERTS{alertstate="firing", alertname=~"MajoritydQueue.*"})
        eval_time: 73m
        exp_samples:
          - {labels: '{queue="dead"}', value: 1}
          - {labels: '{queue="paused"}', value: 1}
          - {labels: '{queue="old"}', value: 1}
      - expr: count by (queue) (ALERTS{alertstate="firing", alertname=~"MajoritydQueue.*"})
        eval_time: 77m
        exp_samples: []
