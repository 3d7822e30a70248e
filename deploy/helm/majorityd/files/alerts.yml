# Prometheus alerts for majorityd. docs/reference/alerts.md has a section for each alert, and
# docs/reference/metrics.md explains the metrics; a test checks both. Every daemon reports the
# cluster as it sees it, so alerts about the cluster may come from several daemons.
#
# A daemon without a quorum reports the cluster as it last saw it. Old figures must neither silence
# an alert nor keep one firing, so rules ignore that daemon while another one has a quorum.
groups:
  - name: majorityd
    rules:
      - alert: MajoritydAbsent
        expr: absent(majorityd_build_info)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No majorityd daemon reports metrics
          runbook_url: docs/reference/alerts.md#majoritydabsent

      - alert: MajoritydNoQuorum
        expr: majorityd_cluster_serves == 0 unless majorityd_cluster_not_durable == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The cluster can't serve all calls: too few nodes are available or have free memory (seen by {{ $labels.instance }})"
          runbook_url: docs/reference/alerts.md#majoritydnoquorum

      - alert: MajoritydNotDurable
        expr: majorityd_cluster_not_durable == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "New data is refused: run CONFIG SET appendonly yes appendfsync always on most servers before you edit redis.conf, or set nodes.allow_data_loss (seen by {{ $labels.instance }})"
          runbook_url: docs/reference/alerts.md#majoritydnotdurable

      - alert: MajoritydNotGranting
        expr: majorityd_cluster_serves == 1 and majorityd_cluster_grants == 0
        # Longer than the usual wait after a recovery, and shorter than the long one.
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The cluster has granted no leases for 2 minutes after its creation or a recovery (seen by {{ $labels.instance }})"
          runbook_url: docs/reference/alerts.md#majoritydnotgranting

      - alert: MajoritydQuorumMarginZero
        expr: majorityd_cluster_quorum_margin == 0 and majorityd_cluster_nodes > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "One more node failure stops the service (seen by {{ $labels.instance }})"
          runbook_url: docs/reference/alerts.md#majoritydquorummarginzero

      - alert: MajoritydMemoryMarginZero
        expr: |
          majorityd_cluster_memory_margin == 0 and majorityd_cluster_nodes > 1
          unless on (job, instance) (majorityd_cluster_quorum_margin < 0 and on (job) majorityd_cluster_quorum_margin >= 0)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "If one more node loses its data, acknowledged changes may be lost (seen by {{ $labels.instance }})"
          runbook_url: docs/reference/alerts.md#majoritydmemorymarginzero

      - alert: MajoritydGarbagePilesUp
        expr: |
          majorityd_garbage_collection_lag_seconds > 120
          unless on (job, instance) (majorityd_cluster_quorum_margin < 0 and on (job) majorityd_cluster_quorum_margin >= 0)
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Garbage collection is {{ $value }} s behind, so the servers fill up (seen by {{ $labels.instance }})"
          runbook_url: docs/reference/alerts.md#majoritydgarbagepilesup

      - alert: MajoritydNodeDown
        expr: majorityd_node_connection{state="unreachable"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} can't reach node {{ $labels.node }}"
          runbook_url: docs/reference/alerts.md#majoritydnodedown

      - alert: MajoritydNodeRefused
        expr: majorityd_node_connection{state="refused"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} refuses node {{ $labels.node }} because of its configuration"
          runbook_url: docs/reference/alerts.md#majoritydnoderefused

      - alert: MajoritydNodeUnavailable
        expr: |
          majorityd_node_counts == 0
          and ignoring (state) majorityd_node_connection{state="ready"} == 1
          and ignoring (state) majorityd_node_member{state="member"} == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} reaches node {{ $labels.node }}, but can't write to it"
          runbook_url: docs/reference/alerts.md#majoritydnodeunavailable

      - alert: MajoritydLoginFails
        expr: majorityd_node_login_fails == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} could not connect to node {{ $labels.node }} again"
          runbook_url: docs/reference/alerts.md#majoritydloginfails

      - alert: MajoritydNodeNotMember
        expr: |
          majorityd_node_member{state=~"joining|out"} == 1
          unless on (job, instance) (majorityd_cluster_quorum_margin < 0 and on (job) majorityd_cluster_quorum_margin >= 0)
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.node }} has been {{ $labels.state }} for 30 minutes and is not available"
          runbook_url: docs/reference/alerts.md#majoritydnodenotmember

      - alert: MajoritydJoinsFail
        expr: sum(increase(majorityd_joins_total{outcome="failed"}[30m])) > 3
        labels:
          severity: warning
        annotations:
          summary: Nodes repeatedly fail to join the cluster
          runbook_url: docs/reference/alerts.md#majoritydjoinsfail

      - alert: MajoritydNodeJoinsRepeatedly
        expr: max by (node) (increase(majorityd_node_joins_total[30m])) > 4
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.node }} joins the cluster again and again"
          runbook_url: docs/reference/alerts.md#majoritydnodejoinsrepeatedly

      - alert: MajoritydClockOffset
        expr: abs(majorityd_node_clock_offset_seconds) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The clocks of {{ $labels.instance }} and node {{ $labels.node }} differ by {{ $value | humanizeDuration }}"
          runbook_url: docs/reference/alerts.md#majoritydclockoffset

      - alert: MajoritydRecovered
        # `increase` misses events before the first scrape of a new daemon, hence the second
        # condition.
        expr: |
          max(increase(majorityd_cluster_events_total{kind="recovered"}[1h])) > 0
            or max(majorityd_cluster_events_total{kind="recovered"} and on (instance, job) time() - majorityd_start_time_seconds < 3600) > 0
        labels:
          severity: warning
        annotations:
          summary: The cluster was recovered after too many nodes had lost their data
          runbook_url: docs/reference/alerts.md#majoritydrecovered

      - alert: MajoritydLastSecondMayBeLost
        expr: |
          max(increase(majorityd_cluster_possible_losses_total{extent="last_second"}[6h])) > 0
            or max(majorityd_cluster_possible_losses_total{extent="last_second"} and on (instance, job) time() - majorityd_start_time_seconds < 21600) > 0
        labels:
          severity: warning
        annotations:
          summary: Servers with appendfsync everysec have restarted together, so their last second may be lost
          runbook_url: docs/reference/alerts.md#majoritydlastsecondmaybelost

      - alert: MajoritydPossibleLoss
        # `increase` misses events before the first scrape of a new daemon, hence the second
        # condition.
        expr: |
          max(increase(majorityd_cluster_possible_losses_total{extent="unknown"}[6h])) > 0
            or max(majorityd_cluster_possible_losses_total{extent="unknown"} and on (instance, job) time() - majorityd_start_time_seconds < 21600) > 0
        labels:
          severity: critical
        annotations:
          summary: Acknowledged changes may have been lost
          runbook_url: docs/reference/alerts.md#majoritydpossibleloss

      - alert: MajoritydInvariantViolated
        expr: majorityd_invariant_violations_total > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has refused a change that would break a guarantee"
          runbook_url: docs/reference/alerts.md#majoritydinvariantviolated

      - alert: MajoritydErrorRate
        expr: |
          sum without (service, method, code) (rate(majorityd_grpc_calls_total{code=~"UNAVAILABLE|UNKNOWN|INTERNAL|DATA_LOSS|DEADLINE_EXCEEDED"}[5m]))
            > 0.02 * sum without (service, method, code) (rate(majorityd_grpc_calls_total[5m]))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} fails more than 2 % of its calls"
          runbook_url: docs/reference/alerts.md#majorityderrorrate

      - alert: MajoritydUnknownOutcomes
        expr: sum without (kind, outcome) (rate(majorityd_register_changes_total{outcome="unknown"}[10m])) > 0.01
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} keeps returning changes with unknown outcome"
          runbook_url: docs/reference/alerts.md#majoritydunknownoutcomes

      - alert: MajoritydLeasesExpire
        expr: sum without (kind, reason) (increase(majorityd_leases_lost_total{reason="expired"}[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} failed to extend leases of connected clients in time"
          runbook_url: docs/reference/alerts.md#majoritydleasesexpire

      # All daemons report the same numbers of a queue, so these rules take the maximum. A daemon
      # leaves the queues out while it can't read them. Only if all do, the rules use the last value of
      # five minutes.
      - alert: MajoritydQueueDeadItems
        expr: |
          (
            max by (job, queue) (majorityd_queue_items{state="dead"})
              or max by (job, queue) (last_over_time(majorityd_queue_items{state="dead"}[5m]))
          ) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Dead items in queue {{ $labels.queue }}: {{ $value }}"
          runbook_url: docs/reference/alerts.md#majoritydqueuedeaditems

      # Reports new dead items while the alert above is firing or silenced because of earlier ones.
      - alert: MajoritydQueueMoreDeadItems
        expr: |
          (
            max by (job, queue) (majorityd_queue_items{state="dead"})
              or max by (job, queue) (last_over_time(majorityd_queue_items{state="dead"}[5m]))
          ) > (
            (
              max by (job, queue) (majorityd_queue_items{state="dead"} offset 1h)
                or max by (job, queue) (last_over_time(majorityd_queue_items{state="dead"}[5m] offset 1h))
            ) > 0
          )
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Queue {{ $labels.queue }} has more dead items than an hour ago: {{ $value }}"
          runbook_url: docs/reference/alerts.md#majoritydqueuemoredeaditems

      # The limit is 600 seconds. The counts end the alert at once when the queue is empty:
      # then there is no new age, and the last one would count for another five minutes.
      - alert: MajoritydQueueOldItem
        expr: |
          (
            (
              max by (job, queue) (majorityd_queue_oldest_ready_seconds)
                or max by (job, queue) (last_over_time(majorityd_queue_oldest_ready_seconds[5m]))
            ) > 600 and (
              max by (job, queue) (majorityd_queue_items{state="ready"})
                or max by (job, queue) (last_over_time(majorityd_queue_items{state="ready"}[5m]))
            ) > 0
            or
            (
              max by (job, queue) (majorityd_queue_oldest_blocked_seconds)
                or max by (job, queue) (last_over_time(majorityd_queue_oldest_blocked_seconds[5m]))
            ) > 600 and (
              max by (job, queue) (majorityd_queue_items{state="blocked"})
                or max by (job, queue) (last_over_time(majorityd_queue_items{state="blocked"}[5m]))
            ) > 0
          ) unless (
            max by (job, queue) (majorityd_queue_paused)
              or max by (job, queue) (last_over_time(majorityd_queue_paused[5m]))
          ) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A waiting item of queue {{ $labels.queue }} was put {{ $value | humanizeDuration }} ago"
          runbook_url: docs/reference/alerts.md#majoritydqueueolditem

      - alert: MajoritydQueuePaused
        expr: |
          (
            max by (job, queue) (majorityd_queue_paused)
              or max by (job, queue) (last_over_time(majorityd_queue_paused[5m]))
          ) == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Queue {{ $labels.queue }} has been paused for an hour"
          runbook_url: docs/reference/alerts.md#majoritydqueuepaused

      - alert: MajoritydQueuesLeftOut
        expr: max by (job) (majorityd_queues_left_out) == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Some queues have no metrics, so no alert covers them"
          runbook_url: docs/reference/alerts.md#majoritydqueuesleftout

      - alert: MajoritydQueuesWithheld
        # One daemon that reports the queues is enough.
        expr: max by (job) (majorityd_queues_withheld) == 1 unless on (job) majorityd_queues_left_out
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus may not read the queues, so no alert covers them"
          runbook_url: docs/reference/alerts.md#majoritydqueueswithheld

      - alert: MajoritydScheduleMissed
        # A daemon that starts after an outage counts before its first scrape, so `increase` alone would miss that.
        expr: >-
          increase(majorityd_schedule_occurrences_total{outcome="missed"}[15m]) > 0
          or (majorityd_schedule_occurrences_total{outcome="missed"} > 0
          and ignoring (outcome) (time() - majorityd_start_time_seconds < 900))
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} found that a schedule has missed occurrences"
          runbook_url: docs/reference/alerts.md#majoritydschedulemissed

      # The daemons take turns at a chore that fails.
      - alert: MajoritydChoresFailing
        expr: sum by (job) (increase(majorityd_chore_failures_total[2m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Effects of an ack, or a schedule, have been waiting for 5 minutes"
          runbook_url: docs/reference/alerts.md#majoritydchoresfailing

      - alert: MajoritydEffectLeftOut
        expr: increase(majorityd_queue_effects_total{outcome="refused"}[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} had to leave out an increment of an ack"
          runbook_url: docs/reference/alerts.md#majoritydeffectleftout

      - alert: MajoritydNodeSlow
        expr: histogram_quantile(0.99, rate(majorityd_node_batch_seconds_bucket[5m])) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.node }} is slow: the 99th percentile of batches is {{ $value | humanizeDuration }} (seen by {{ $labels.instance }})"
          runbook_url: docs/reference/alerts.md#majoritydnodeslow

      # To a starved daemon, all nodes seem to stall and to flap.
      - alert: MajoritydNodeStalls
        expr: |
          increase(majorityd_node_stalls_total[5m]) > 3
            unless ignoring (node) rate(majorityd_timer_lag_seconds_total[5m]) > 0.1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.node }} stalls again and again (seen by {{ $labels.instance }})"
          runbook_url: docs/reference/alerts.md#majoritydnodestalls

      - alert: MajoritydNodeFlaps
        expr: |
          increase(majorityd_node_connects_total[5m]) > 4
            unless ignoring (node) rate(majorityd_timer_lag_seconds_total[5m]) > 0.1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} loses its connection to node {{ $labels.node }} again and again"
          runbook_url: docs/reference/alerts.md#majoritydnodeflaps

      - alert: MajoritydStarved
        expr: rate(majorityd_timer_lag_seconds_total[5m]) > 0.1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} lacks processor time"
          runbook_url: docs/reference/alerts.md#majoritydstarved

      - alert: MajoritydNodeMemoryFillsUp
        expr: max by (job, node) (majorityd_node_memory_used_bytes / majorityd_node_memory_max_bytes) > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.node }} uses {{ $value | humanizePercentage }} of its maxmemory"
          runbook_url: docs/reference/alerts.md#majoritydnodememoryfillsup

      # One server grows when it joins, and all grow for a moment after a burst. Neither is a reason.
      # Unavailable servers don't grow with the others, so they are left out. A slope outlasts its
      # series by three minutes, so it needs a current value.
      - alert: MajoritydMemoryFullSoon
        expr: >-
          min by (job) (
            predict_linear(majorityd_node_memory_used_bytes[10m], 3600) / majorityd_node_memory_max_bytes
              unless majorityd_node_counts == 0
          ) > 1
          and min by (job) (
            deriv(majorityd_node_memory_used_bytes[3m]) and majorityd_node_memory_used_bytes
              unless majorityd_node_counts == 0
          ) > 0
          and min by (job) (
            majorityd_node_memory_used_bytes / majorityd_node_memory_max_bytes
              unless majorityd_node_counts == 0
          ) > 0.2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "At this rate, the servers will be full within an hour"
          runbook_url: docs/reference/alerts.md#majoritydmemoryfullsoon

      - alert: MajoritydNodeDiskFails
        expr: max by (job, node) (majorityd_node_disk_fails) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.node }} can't write its files"
          runbook_url: docs/reference/alerts.md#majoritydnodediskfails

      - alert: MajoritydIdentityLimited
        expr: rate(majorityd_identity_refusals_total{reason="limited"}[5m]) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.identity }} keeps meeting a limit at {{ $labels.instance }}"
          runbook_url: docs/reference/alerts.md#majoritydidentitylimited

      - alert: MajoritydCallsSaturated
        expr: sum without (service, method) (majorityd_grpc_calls_in_flight) > 0.4 * majorityd_grpc_calls_in_flight_max
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has almost reached the limit of calls in progress for one client"
          runbook_url: docs/reference/alerts.md#majoritydcallssaturated

      - alert: MajoritydConnectionsSaturated
        expr: majorityd_grpc_connections > 0.8 * majorityd_grpc_connections_max
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has almost reached its limit of client connections"
          runbook_url: docs/reference/alerts.md#majoritydconnectionssaturated

      - alert: MajoritydWaitersSaturated
        expr: sum without (kind) (majorityd_waiters{kind="lock"}) > 0.8 * majorityd_lock_waiters_max
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has almost reached its limit of calls waiting for locks"
          runbook_url: docs/reference/alerts.md#majoritydwaiterssaturated

      - alert: MajoritydWritesSaturated
        expr: majorityd_writes_bytes > 0.8 * majorityd_writes_max_bytes
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has almost reached its limit of bytes being written"
          runbook_url: docs/reference/alerts.md#majoritydwritessaturated

      - alert: MajoritydNodeQueueSaturated
        expr: majorityd_node_operations_queued > on (instance, job) group_left () (0.5 * majorityd_node_operations_queued_max)
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Operations from {{ $labels.instance }} pile up for node {{ $labels.node }}"
          runbook_url: docs/reference/alerts.md#majoritydnodequeuesaturated

      - alert: MajoritydCertificateExpires
        # A daemon that can't use a node knows only its last certificate, which is ignored while
        # another daemon sees the current one.
        expr: |
          majorityd_certificate_expiry_seconds - time() < 14 * 86400
          unless on (job, instance, what) label_replace(
            majorityd_node_connection{state="ready"} == 0 and on (job, node) majorityd_node_connection{state="ready"} == 1,
            "what", "node $1", "node", "(.+)"
          )
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A certificate of {{ $labels.instance }} {{ $labels.what }} expires in {{ $value | humanizeDuration }}"
          runbook_url: docs/reference/alerts.md#majoritydcertificateexpires

      - alert: MajoritydReloadFails
        expr: majorityd_reload_stale == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} can't load the changed {{ $labels.what }} files and still uses the earlier ones"
          runbook_url: docs/reference/alerts.md#majoritydreloadfails
