# Alerts on the nodes and gateways of CretoClusters. Every series needs the labels namespace, creto
# (the CretoCluster's name) and pod; the chart's ServiceMonitor and PodMonitor set them. The number
# of members is that of the series of cretoai_reputation on one node. A node that copies the chain
# shows the members of an earlier epoch, so that each node's numbers are compared with its own. One
# that is no member hears none, itself included.
groups:
  - name: cretoai-nodes
    interval: 30s
    rules:
      - alert: HighFinalityLatency
        expr: >-
          histogram_quantile(0.99, sum by (namespace, creto, le) (rate(cretoai_finality_time_seconds_bucket[5m]))) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Payloads of {{ $labels.namespace }}/{{ $labels.creto }} are finalized slowly
          description: The 99th percentile of the time to finality is
            {{ $value | humanizeDuration }}; the threshold is 1 s.
          runbook_url: docs/runbooks/HighFinalityLatency.md

      # An idle chain finalises nothing and is well, so that payloads have to wait.
      - alert: ConsensusStalled
        expr: >-
          max by (namespace, creto) (rate(cretoai_vertices_finalized_total[5m])) == 0
          and
          max by (namespace, creto) (min_over_time(cretoai_pending_payload_bytes[5m])) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Consensus of {{ $labels.namespace }}/{{ $labels.creto }} has stalled
          description: No vertex was finalized in 5 minutes although payloads were waiting all the
            time.
          runbook_url: docs/runbooks/ConsensusStalled.md

      # A series that begins at 1 has no increase, so that new series count too. A node that starts
      # counts all evidence of the chain again. So only what no node knew before is new.
      - alert: ByzantineNodeDetected
        expr: >-
          sum by (namespace, creto, node_id, type) (
            increase(cretoai_byzantine_violations_total{node_id!="guest"}[5m])
          ) > 0
          or
          sum by (namespace, creto, node_id, type) (
            cretoai_byzantine_violations_total{node_id!="guest"} unless cretoai_byzantine_violations_total offset 5m
          ) > 0
          or
          max by (namespace, creto, node_id, type) (cretoai_evidence_total)
          unless
          max by (namespace, creto, node_id, type) (cretoai_evidence_total)
          <= max by (namespace, creto, node_id, type) (max_over_time(cretoai_evidence_total[1d] offset 5m))
        labels:
          severity: critical
        annotations:
          summary: Member {{ $labels.node_id }} of {{ $labels.namespace }}/{{ $labels.creto }} is
            violating the protocol
          description: The other members counted violations of type {{ $labels.type }} by member
            {{ $labels.node_id }}.
          runbook_url: docs/runbooks/ByzantineNodeDetected.md

      - alert: MemberDistrusted
        expr: min by (namespace, creto, node_id) (cretoai_reputation) < 10
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The chain holds evidence against member {{ $labels.node_id }} of
            {{ $labels.namespace }}/{{ $labels.creto }}
          description: Its reputation is {{ $value }} of 10 and does not recover; at 2 it is banned.
          runbook_url: docs/runbooks/MemberDistrusted.md

      # The other alerts need a node that tells something. Where pods have no address, Prometheus has
      # no target, and only remembers that there was one. A gateway that answers is no node.
      - alert: NodesAbsent
        expr: >-
          group by (namespace, creto) (up{creto!=""} or last_over_time(cretoai_build_info[30m]))
          unless group by (namespace, creto) (cretoai_build_info)
          unless group by (namespace, creto) (
            label_replace(
              label_replace(creto_operator_cluster_hibernated, "namespace", "$1", "cluster_namespace", "(.+)"),
              "creto", "$1", "cluster_name", "(.+)"
            )
          )
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No node of {{ $labels.namespace }}/{{ $labels.creto }} responds to Prometheus
          description: No node has been scraped for 5 minutes. If none is running, nothing is
            finalized.
          runbook_url: docs/runbooks/NodesAbsent.md

      # Members that can vote: heard lately, and not on an older copy of their volume. A ban takes
      # no votes away.
      - alert: QuorumLost
        expr: >-
          max by (namespace, creto) (cretoai_quorum_voters)
          and
          min by (namespace, creto) (
            (cretoai_quorum_required and cretoai_quorum_participating > 0) - cretoai_quorum_voters
          ) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.creto }} has no quorum'
          description: No node is connected to more than {{ $value }} voting members, which is not a
            quorum. Nothing is finalized.
          runbook_url: docs/runbooks/QuorumLost.md

      # Where all members are needed at any time, as in a cluster of one or three, this does not
      # fire.
      - alert: QuorumAtRisk
        expr: >-
          max by (namespace, creto) (cretoai_quorum_voters)
          and
          min by (namespace, creto) (
            (cretoai_quorum_required and cretoai_quorum_participating > 0) - cretoai_quorum_voters
          ) == 0
          and
          min by (namespace, creto) (
            count by (namespace, creto, pod) (cretoai_reputation)
            - max by (namespace, creto, pod) (cretoai_quorum_voters)
          ) > 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.creto }} loses its quorum if one more member
            fails'
          description: Only {{ $value }} members vote, and all of them are needed for a decision.
          runbook_url: docs/runbooks/QuorumAtRisk.md

      # Learners are members of no quorum, and are not counted by either side. Members that start do
      # not vote either, until as many take part as a decision needs.
      - alert: StaleVolume
        expr: >-
          max by (namespace, creto) (cretoai_quorum_participating) - max by (namespace, creto) (cretoai_quorum_voters) > 0
          and
          max by (namespace, creto) (cretoai_quorum_participating) >= max by (namespace, creto) (cretoai_quorum_required)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'Members of {{ $labels.namespace }}/{{ $labels.creto }} that are connected but
            may not vote: {{ $value }}'
          description: Their volumes are older copies.
          runbook_url: docs/runbooks/StaleVolume.md

      - alert: MemberAbsent
        expr: >-
          min by (namespace, creto) (
            count by (namespace, creto, pod) (cretoai_reputation)
            - max by (namespace, creto, pod) (cretoai_quorum_participating > 0)
          ) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'Absent members of {{ $labels.namespace }}/{{ $labels.creto }}: {{ $value }}'
          description: No node has heard from these members for 10 minutes.
          runbook_url: docs/runbooks/MemberAbsent.md

      # One node that hears fewer members than another is cut off from some of them.
      - alert: MemberIsolated
        expr: >-
          max by (namespace, creto) (cretoai_quorum_participating)
          - on (namespace, creto) group_right ()
          min by (namespace, creto, pod) (cretoai_quorum_participating > 0) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.pod }} is not connected to all members'
          description: 'Number of members that another node is connected to but this one is not:
            {{ $value }}.'
          runbook_url: docs/runbooks/MemberIsolated.md

      # Nodes are scraped at different moments, between which a busy chain decides hundreds of
      # sequences. So the newest node's number is that of a minute ago.
      - alert: MemberBehind
        expr: >-
          max by (namespace, creto) (cretoai_sequence offset 1m)
          - on (namespace, creto) group_right ()
          max by (namespace, creto, pod) (cretoai_sequence) > 256
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.pod }} lags behind'
          description: It has executed {{ $value }} sequences fewer than the newest node had a
            minute before, for 10 minutes.
          runbook_url: docs/runbooks/MemberBehind.md

      # A checkpoint is due at each 64th sequence. The distance never exceeds 256, because voting
      # stops there.
      - alert: CheckpointsStalled
        expr: max by (namespace, creto) (cretoai_sequence) - max by (namespace, creto) (cretoai_stable_sequence) >= 128
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No quorum signs checkpoints in {{ $labels.namespace }}/{{ $labels.creto }}
          description: The stable checkpoint is {{ $value }} sequences behind; at 256 voting stops.
          runbook_url: docs/runbooks/CheckpointsStalled.md

      # The median, because one slow clock is a matter for ClockOff.
      - alert: ChainTimeAhead
        expr: quantile by (namespace, creto) (0.5, cretoai_chain_time_ahead_seconds) > 15
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Chain time of {{ $labels.namespace }}/{{ $labels.creto }} is in the future
          description: New records are dated {{ $value | humanizeDuration }} too late.
          runbook_url: docs/runbooks/ChainTimeAhead.md

      - alert: ClockOff
        expr: max by (namespace, creto, pod) (abs(cretoai_clock_offset_seconds)) > 0.5
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The clock of {{ $labels.namespace }}/{{ $labels.pod }} is off
          description: It differs by {{ $value | humanizeDuration }} from the median of the
            members' clocks. At 1 s proposals wait.
          runbook_url: docs/runbooks/ClockOff.md

      # While there is work, a leader's term ends after a minute or 10,000 sequences.
      - alert: ViewChurn
        expr: >-
          max by (namespace, creto) (increase(cretoai_view_changes_total[10m]))
          > 15 + max by (namespace, creto) (delta(cretoai_sequence[10m])) / 10000
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.creto }} changes its leader repeatedly'
          description: A node entered {{ $value | humanize }} views in 10 minutes.
          runbook_url: docs/runbooks/ViewChurn.md

      - alert: SlowDisk
        expr: >-
          histogram_quantile(0.99, sum by (namespace, creto, pod, le) (rate(cretoai_rocksdb_write_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.namespace }}/{{ $labels.pod }} is slow
          description: The 99th percentile of a synced write is {{ $value | humanizeDuration }};
            10 ms are expected.
          runbook_url: docs/runbooks/SlowDisk.md

      # The kubelet names the claim, data-POD. Only claims of pods that run a node count, or ran one
      # until their volume was full.
      - alert: DiskFilling
        expr: >-
          max by (namespace, pod) (
            label_replace(
              predict_linear(kubelet_volume_stats_available_bytes{persistentvolumeclaim=~"data-.+"}[6h], 86400) < 0
              and kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes < 0.4
              or kubelet_volume_stats_available_bytes{persistentvolumeclaim=~"data-.+"}
                / kubelet_volume_stats_capacity_bytes < 0.1,
              "pod", "$1", "persistentvolumeclaim", "data-(.+)"
            )
          )
          * 0 + on (namespace, pod) group_left (creto)
          group by (namespace, pod, creto) (last_over_time(cretoai_build_info[1d]))
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: The volume of {{ $labels.namespace }}/{{ $labels.pod }} is filling up
          description: Less than a tenth of it is free, or it will be full within a day at the rate
            of the last 6 hours.
          runbook_url: docs/runbooks/DiskFilling.md

      - alert: VolumeFullSoon
        expr: min by (namespace, creto, pod) (cretoai_storage_until_full_seconds >= 0) <= 14 * 86400
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The volume of {{ $labels.namespace }}/{{ $labels.pod }} is full within 14 days
          description: The node rejects payloads from then on.
          runbook_url: docs/runbooks/VolumeFullSoon.md

      - alert: PruningBlocked
        expr: max by (namespace, creto, pod) (cretoai_pruning_blocked) == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: Pruning on {{ $labels.namespace }}/{{ $labels.pod }} waits for a backup
          description: The node exceeds its retention limit, and its volume keeps growing.
          runbook_url: docs/runbooks/PruningBlocked.md

      - alert: StorageReserveReached
        expr: >-
          min by (namespace, creto, pod) (cretoai_storage_free_bytes - cretoai_storage_reserve_bytes) < 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.pod }} refuses payloads: its disk is almost
            full'
          description: The node stores no payloads. The ledger needs a quorum of nodes that do.
          runbook_url: docs/runbooks/StorageReserveReached.md

      # A node replaces a damaged segment within seconds if a peer has its records.
      - alert: SegmentDamaged
        expr: max by (namespace, creto, pod) (cretoai_segments_damaged) > 0
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.pod }} has damaged segments that no peer has
            supplied: {{ $value }}'
          description: The node cannot serve their records, and a backup that reads them fails.
          runbook_url: docs/runbooks/SegmentDamaged.md

      - alert: ErasureOrdered
        expr: time() - max by (namespace, creto) (cretoai_erasure_last_order_timestamp_seconds > 0) < 3600
        labels:
          severity: warning
        annotations:
          summary: 'The admins of {{ $labels.namespace }}/{{ $labels.creto }} have hidden or shown entries'
          description: An erasure order took effect within the last hour. Check that it was intended.
          runbook_url: docs/runbooks/ErasureOrdered.md

      # A node retries a failed step every 30 seconds.
      - alert: SealingFails
        expr: sum by (namespace, creto, pod) (increase(cretoai_seal_errors_total[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.namespace }}/{{ $labels.pod }} fails to seal or merge segments'
          description: No record is lost, but unsealed records take about ten times the space.
          runbook_url: docs/runbooks/SealingFails.md

      - alert: UnknownKeys
        expr: >-
          sum by (namespace, creto, port) (
            increase(cretoai_refused_connections_total{port=~"9000|9001", reason="unknown_key"}[5m])
          ) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Unknown keys are used at port {{ $labels.port }} of
            {{ $labels.namespace }}/{{ $labels.creto }}
          description: For 15 minutes nodes have refused connections made with a key that they do
            not know.
          runbook_url: docs/runbooks/UnknownKeys.md

  - name: cretoai-gateways
    interval: 30s
    rules:
      # A gateway that does not run tells nothing. Its pod's name, that of a Deployment, shows what
      # it is.
      - alert: GatewayNotReady
        expr: >-
          max by (namespace, creto) (
            cretoai_api_ready or up{creto!="", pod=~".+-api-[a-z0-9]+-[a-z0-9]{5}"} == 0
          ) == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: No gateway of {{ $labels.namespace }}/{{ $labels.creto }} serves clients
          description: None has been ready for 2 minutes.
          runbook_url: docs/runbooks/GatewayNotReady.md

      # Each gateway counts by itself, so that a healthy one hides no other. Writes have their own
      # share, because successful reads may far outnumber them. A burst leaves the window
      # before the alert fires.
      - alert: GatewayRequestsFail
        expr: >-
          sum by (namespace, creto, pod) (rate(cretoai_api_requests_total{status=~"5.."}[2m]))
            / sum by (namespace, creto, pod) (rate(cretoai_api_requests_total[2m])) > 0.1
          or
          sum by (namespace, creto, pod) (rate(cretoai_api_write_requests_total{status=~"5.."}[2m]))
            / sum by (namespace, creto, pod) (rate(cretoai_api_write_requests_total[2m])) > 0.1
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: Requests fail at gateway {{ $labels.namespace }}/{{ $labels.pod }}
          description: Over 10% of its requests, or of its writes, have failed for 3 minutes.
          runbook_url: docs/runbooks/GatewayRequestsFail.md

      # The lag is measured in time, because a quiet chain may take hours to decide 64 records.
      - alert: GatewayNodeLags
        expr: >-
          count by (namespace, creto, validator) (
            max by (namespace, creto, pod, validator) (cretoai_api_node_sequence)
              < on (namespace, creto, pod) group_left
            max by (namespace, creto, pod) (cretoai_api_sequence offset 1m)
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.validator }} lags at a gateway of
            {{ $labels.namespace }}/{{ $labels.creto }}'
          description: Its stream of records has been over a minute behind for 5 minutes.
          runbook_url: docs/runbooks/GatewayNodeLags.md

      # A client that reloads its Secret stops using the old token within two minutes.
      - alert: RetiringTokenInUse
        expr: max by (namespace, creto, client) (cretoai_api_retiring_token_in_use) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.client }} still uses its old token for
            {{ $labels.namespace }}/{{ $labels.creto }}'
          description: It gets 401 once the overlap ends, and most shippers then drop events.
          runbook_url: docs/runbooks/RetiringTokenInUse.md

      - alert: SenderSilent
        expr: min by (namespace, creto, sender) (cretoai_api_sender_silent) == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.sender }} has stopped writing to
            {{ $labels.namespace }}/{{ $labels.creto }}'
          description: The ledger has no entry of this sender within its expected interval.
          runbook_url: docs/runbooks/SenderSilent.md

      # Shippers retry a 503, and drop the batch after any other refusal.
      - alert: IntakeRefusesRequests
        expr: >-
          sum by (namespace, creto, reason) (
            increase(cretoai_intake_refused_requests_total{reason!="unavailable"}[1h])
          ) > 0
        labels:
          severity: warning
        annotations:
          summary: 'The intake of {{ $labels.namespace }}/{{ $labels.creto }} refused a request:
            {{ $labels.reason }}'
          description: Its events are not in the ledger, and the shipper may have dropped them.
          runbook_url: docs/runbooks/IntakeRefusesRequests.md

      # A bad change is counted once, and told for an hour.
      - alert: GatewayReloadFails
        expr: sum by (namespace, creto, file) (increase(cretoai_api_reload_failures_total[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: 'A reload fails at a gateway of {{ $labels.namespace }}/{{ $labels.creto }}:
            {{ $labels.file }}'
          description: The gateway keeps the last valid content, which may expire.
          runbook_url: docs/runbooks/GatewayReloadFails.md

      # Whatever renews certificates does so when a third of their time is left. People need a week.
      # Without TLS both times are 0.
      - alert: GatewayCertificateExpires
        expr: >-
          min by (namespace, creto) (
            (cretoai_api_certificate_not_after_timestamp_seconds > 0) - time() < 7 * 86400
            and cretoai_api_certificate_not_after_timestamp_seconds - time() < (
              cretoai_api_certificate_not_after_timestamp_seconds
              - cretoai_api_certificate_not_before_timestamp_seconds
            ) / 4
          )
        labels:
          severity: warning
        annotations:
          summary: The certificate of the gateway of {{ $labels.namespace }}/{{ $labels.creto }}
            expires
          description: Nobody has renewed it. Once it has expired, clients do not connect.
          runbook_url: docs/runbooks/GatewayCertificateExpires.md
