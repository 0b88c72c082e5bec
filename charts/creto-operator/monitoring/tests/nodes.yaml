# promtool tests of the alerts on nodes and gateways: each fires and each stays silent. One sample a minute.
rule_files: [../rules/nodes.yaml]
evaluation_interval: 30s
tests:
  - name: finality within a second, then beyond it
    interval: 1m
    input_series:
      - series: 'cretoai_finality_time_seconds_bucket{namespace="n", creto="prod", pod="prod-0", le="0.5"}'
        values: '0+60x20 1200+0x40'
      - series: 'cretoai_finality_time_seconds_bucket{namespace="n", creto="prod", pod="prod-0", le="1.0"}'
        values: '0+60x20 1200+0x40'
      - series: 'cretoai_finality_time_seconds_bucket{namespace="n", creto="prod", pod="prod-0", le="2.0"}'
        values: '0+60x60'
      - series: 'cretoai_finality_time_seconds_bucket{namespace="n", creto="prod", pod="prod-0", le="+Inf"}'
        values: '0+60x60'
    alert_rule_test:
      - eval_time: 15m
        alertname: HighFinalityLatency
        exp_alerts: []
      - eval_time: 35m
        alertname: HighFinalityLatency
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning' }
            exp_annotations:
              description: 'The 99th percentile of the time to finality is 1.99s; the threshold is
                1 s.'
              runbook_url: 'docs/runbooks/HighFinalityLatency.md'
              summary: 'Payloads of n/prod are finalized slowly'
  - name: an idle chain has no finality to be late
    interval: 1m
    input_series:
      - series: 'cretoai_finality_time_seconds_bucket{namespace="n", creto="prod", pod="prod-0", le="1.0"}'
        values: '5x60'
      - series: 'cretoai_finality_time_seconds_bucket{namespace="n", creto="prod", pod="prod-0", le="+Inf"}'
        values: '9x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: HighFinalityLatency
        exp_alerts: []
  - name: payloads wait while nothing becomes final
    interval: 1m
    input_series:
      - series: 'cretoai_vertices_finalized_total{namespace="n", creto="prod", pod="prod-0"}'
        values: '0+10x20 200+0x40'
      - series: 'cretoai_vertices_finalized_total{namespace="n", creto="prod", pod="prod-1"}'
        values: '0+10x20 200+0x40'
      - series: 'cretoai_pending_payload_bytes{namespace="n", creto="prod", pod="prod-0"}'
        values: '500x60'
      - series: 'cretoai_pending_payload_bytes{namespace="n", creto="prod", pod="prod-1"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 18m
        alertname: ConsensusStalled
        exp_alerts: []
      - eval_time: 30m
        alertname: ConsensusStalled
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical' }
            exp_annotations:
              description: 'No vertex was finalized in 5 minutes although payloads were waiting all
                the time.'
              runbook_url: 'docs/runbooks/ConsensusStalled.md'
              summary: 'Consensus of n/prod has stalled'
  - name: an idle chain is not stalled, and payloads that come and go do not wait
    interval: 1m
    input_series:
      - series: 'cretoai_vertices_finalized_total{namespace="n", creto="prod", pod="prod-0"}'
        values: '200x60'
      - series: 'cretoai_pending_payload_bytes{namespace="n", creto="prod", pod="prod-0"}'
        values: '0x30 500 0x30'
    alert_rule_test:
      - eval_time: 32m
        alertname: ConsensusStalled
        exp_alerts: []
      - eval_time: 40m
        alertname: ConsensusStalled
        exp_alerts: []
  - name: a violation that is the first of its kind, one that is one of many, and old ones
    interval: 1m
    input_series:
      - series: 'cretoai_byzantine_violations_total{namespace="n", creto="prod", pod="prod-0", node_id="2", type="equivocation"}'
        values: '_x20 1x40'
      - series: 'cretoai_byzantine_violations_total{namespace="n", creto="prod", pod="prod-1", node_id="3", type="malformed"}'
        values: '7x30 9x30'
    alert_rule_test:
      - eval_time: 15m
        alertname: ByzantineNodeDetected
        exp_alerts: []
      - eval_time: 22m
        alertname: ByzantineNodeDetected
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical', node_id: '2', type: 'equivocation' }
            exp_annotations:
              description: 'The other members counted violations of type equivocation by member 2.'
              runbook_url: 'docs/runbooks/ByzantineNodeDetected.md'
              summary: 'Member 2 of n/prod is violating the protocol'
      - eval_time: 28m
        alertname: ByzantineNodeDetected
        exp_alerts: []
      - eval_time: 32m
        alertname: ByzantineNodeDetected
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical', node_id: '3', type: 'malformed' }
            exp_annotations:
              description: 'The other members counted violations of type malformed by member 3.'
              runbook_url: 'docs/runbooks/ByzantineNodeDetected.md'
              summary: 'Member 3 of n/prod is violating the protocol'
      - eval_time: 45m
        alertname: ByzantineNodeDetected
        exp_alerts: []
  - name: guests are no members
    interval: 1m
    input_series:
      - series: 'cretoai_byzantine_violations_total{namespace="n", creto="prod", pod="prod-0", node_id="guest", type="malformed"}'
        values: '_x20 1x40'
    alert_rule_test:
      - eval_time: 22m
        alertname: ByzantineNodeDetected
        exp_alerts: []
  - name: evidence in the chain is shown by every node
    interval: 1m
    input_series:
      - series: 'cretoai_evidence_total{namespace="n", creto="prod", pod="prod-0", node_id="1", type="vertex_fork"}'
        values: '_x20 1x40'
      - series: 'cretoai_evidence_total{namespace="n", creto="prod", pod="prod-2", node_id="1", type="vertex_fork"}'
        values: '_x20 1x40'
    alert_rule_test:
      - eval_time: 15m
        alertname: ByzantineNodeDetected
        exp_alerts: []
      - eval_time: 22m
        alertname: ByzantineNodeDetected
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical', node_id: '1', type: 'vertex_fork' }
            exp_annotations:
              description: 'The other members counted violations of type vertex_fork by member 1.'
              runbook_url: 'docs/runbooks/ByzantineNodeDetected.md'
              summary: 'Member 1 of n/prod is violating the protocol'
  - name: a pod that comes back with another address counts old evidence again
    interval: 1m
    input_series:
      - series: 'cretoai_evidence_total{namespace="n", creto="prod", pod="prod-0", instance="10.0.0.1:9090", node_id="1", type="vertex_fork"}'
        values: '1x60 stale'
      - series: 'cretoai_evidence_total{namespace="n", creto="prod", pod="prod-0", instance="10.0.0.9:9090", node_id="1", type="vertex_fork"}'
        values: '_x62 1x30'
      - series: 'cretoai_evidence_total{namespace="n", creto="prod", pod="prod-2", instance="10.0.0.3:9090", node_id="1", type="vertex_fork"}'
        values: '1x80 2x20'
    alert_rule_test:
      - eval_time: 64m
        alertname: ByzantineNodeDetected
        exp_alerts: []
      - eval_time: 83m
        alertname: ByzantineNodeDetected
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical', node_id: '1', type: 'vertex_fork' }
            exp_annotations:
              description: 'The other members counted violations of type vertex_fork by member 1.'
              runbook_url: 'docs/runbooks/ByzantineNodeDetected.md'
              summary: 'Member 1 of n/prod is violating the protocol'
  - name: proof stands against a member
    interval: 1m
    input_series:
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="0"}'
        values: '10x60'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="1"}'
        values: '10x20 9x40'
    alert_rule_test:
      - eval_time: 19m
        alertname: MemberDistrusted
        exp_alerts: []
      - eval_time: 35m
        alertname: MemberDistrusted
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning', node_id: '1' }
            exp_annotations:
              description: 'Its reputation is 9 of 10 and does not recover; at 2 it is banned.'
              runbook_url: 'docs/runbooks/MemberDistrusted.md'
              summary: 'The chain holds evidence against member 1 of n/prod'
  - name: all pods are gone, and all that they told with them
    interval: 1m
    input_series:
      - series: 'cretoai_build_info{namespace="n", creto="prod", pod="prod-0", version="1"}'
        values: '1x20 stale'
      - series: 'up{namespace="n", creto="prod", pod="prod-0"}'
        values: '1x20 stale'
      - series: 'cretoai_build_info{namespace="n", creto="other", pod="other-0", version="1"}'
        values: '1x60'
      - series: 'up{namespace="n", creto="other", pod="other-0"}'
        values: '1x60'
    alert_rule_test:
      - eval_time: 24m
        alertname: NodesAbsent
        exp_alerts: []
      - eval_time: 30m
        alertname: NodesAbsent
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical' }
            exp_annotations:
              description: 'No node has been scraped for 5 minutes. If none is running, nothing is
                finalized.'
              runbook_url: 'docs/runbooks/NodesAbsent.md'
              summary: 'No node of n/prod responds to Prometheus'
      - eval_time: 55m
        alertname: NodesAbsent
        exp_alerts: []
  - name: a cluster hibernates
    interval: 1m
    input_series:
      - series: 'cretoai_build_info{namespace="n", creto="prod", pod="prod-0", version="1"}'
        values: '1x20 stale'
      - series: 'creto_operator_cluster_hibernated{namespace="creto-system", cluster_namespace="n", cluster_name="prod"}'
        values: '_x21 1x40'
    alert_rule_test:
      - eval_time: 30m
        alertname: NodesAbsent
        exp_alerts: []
  - name: nodes that never answer, also behind a gateway that does, one that needs a moment to
      start, and one of two that is away
    interval: 1m
    input_series:
      - series: 'up{namespace="n", creto="dead", pod="dead-0"}'
        values: '0x10'
      - series: 'up{namespace="n", creto="hidden", pod="hidden-0"}'
        values: '0x10'
      - series: 'up{namespace="n", creto="hidden", pod="hidden-api-7f"}'
        values: '1x10'
      - series: 'up{namespace="n", creto="new", pod="new-0"}'
        values: '0x3 1x7'
      - series: 'cretoai_build_info{namespace="n", creto="new", pod="new-0", version="1"}'
        values: '_x4 1x7'
      - series: 'up{namespace="n", creto="half", pod="half-0"}'
        values: '1x10'
      - series: 'cretoai_build_info{namespace="n", creto="half", pod="half-0", version="1"}'
        values: '1x10'
      - series: 'up{namespace="n", creto="half", pod="half-1"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: NodesAbsent
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'dead', severity: 'critical' }
            exp_annotations:
              description: 'No node has been scraped for 5 minutes. If none is running, nothing is
                finalized.'
              runbook_url: 'docs/runbooks/NodesAbsent.md'
              summary: 'No node of n/dead responds to Prometheus'
          - exp_labels: { namespace: 'n', creto: 'hidden', severity: 'critical' }
            exp_annotations:
              description: 'No node has been scraped for 5 minutes. If none is running, nothing is
                finalized.'
              runbook_url: 'docs/runbooks/NodesAbsent.md'
              summary: 'No node of n/hidden responds to Prometheus'
  - name: a new pod copies a chain that had seven members once and has four now
    interval: 1m
    input_series:
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="0"}'
        values: '10x60'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="1"}'
        values: '10x60'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="2"}'
        values: '10x60'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="3"}'
        values: '10x60'
      - series: 'cretoai_quorum_participating{namespace="n", creto="prod", pod="prod-0"}'
        values: '4x60'
      - series: 'cretoai_quorum_voters{namespace="n", creto="prod", pod="prod-0"}'
        values: '4x60'
      - series: 'cretoai_quorum_required{namespace="n", creto="prod", pod="prod-0"}'
        values: '3x60'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-4", node_id="0"}'
        values: '10x60'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-4", node_id="1"}'
        values: '10x60'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-4", node_id="2"}'
        values: '10x60'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-4", node_id="3"}'
        values: '10x60'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-4", node_id="4"}'
        values: '10x60'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-4", node_id="5"}'
        values: '10x60'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-4", node_id="6"}'
        values: '10x60'
      - series: 'cretoai_quorum_participating{namespace="n", creto="prod", pod="prod-4"}'
        values: '0x60'
      - series: 'cretoai_quorum_voters{namespace="n", creto="prod", pod="prod-4"}'
        values: '0x60'
      - series: 'cretoai_quorum_required{namespace="n", creto="prod", pod="prod-4"}'
        values: '5x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: QuorumLost
        exp_alerts: []
      - eval_time: 30m
        alertname: QuorumAtRisk
        exp_alerts: []
      - eval_time: 30m
        alertname: MemberAbsent
        exp_alerts: []
      - eval_time: 30m
        alertname: MemberIsolated
        exp_alerts: []
  - name: four members, then three, then two
    interval: 1m
    input_series:
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="0"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="1"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="2"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="3"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-1", node_id="0"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-1", node_id="1"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-1", node_id="2"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-1", node_id="3"}'
        values: '10x90'
      - series: 'cretoai_quorum_participating{namespace="n", creto="prod", pod="prod-0"}'
        values: '4x20 3x20 2x20'
      - series: 'cretoai_quorum_voters{namespace="n", creto="prod", pod="prod-0"}'
        values: '4x20 3x20 2x20'
      - series: 'cretoai_quorum_required{namespace="n", creto="prod", pod="prod-0"}'
        values: '3x90'
      - series: 'cretoai_quorum_participating{namespace="n", creto="prod", pod="prod-1"}'
        values: '4x20 3x20 2x20'
      - series: 'cretoai_quorum_voters{namespace="n", creto="prod", pod="prod-1"}'
        values: '4x20 3x20 2x20'
      - series: 'cretoai_quorum_required{namespace="n", creto="prod", pod="prod-1"}'
        values: '3x90'
    alert_rule_test:
      - eval_time: 18m
        alertname: QuorumAtRisk
        exp_alerts: []
      - eval_time: 18m
        alertname: QuorumLost
        exp_alerts: []
      - eval_time: 18m
        alertname: MemberAbsent
        exp_alerts: []
      - eval_time: 26m
        alertname: QuorumAtRisk
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical' }
            exp_annotations:
              description: 'Only 3 members vote, and all of them are needed for a decision.'
              runbook_url: 'docs/runbooks/QuorumAtRisk.md'
              summary: 'n/prod loses its quorum if one more member fails'
      - eval_time: 26m
        alertname: QuorumLost
        exp_alerts: []
      - eval_time: 26m
        alertname: MemberAbsent
        exp_alerts: []
      - eval_time: 35m
        alertname: MemberAbsent
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning' }
            exp_annotations:
              description: 'No node has heard from these members for 10 minutes.'
              runbook_url: 'docs/runbooks/MemberAbsent.md'
              summary: 'Absent members of n/prod: 1'
      - eval_time: 45m
        alertname: QuorumLost
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical' }
            exp_annotations:
              description: 'No node is connected to more than 2 voting members, which is not a
                quorum. Nothing is finalized.'
              runbook_url: 'docs/runbooks/QuorumLost.md'
              summary: 'n/prod has no quorum'
      - eval_time: 45m
        alertname: QuorumAtRisk
        exp_alerts: []
  - name: 'one of seven is absent: another may go'
    interval: 1m
    input_series:
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="0"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="1"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="2"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="3"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="4"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="5"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="6"}'
        values: '10x90'
      - series: 'cretoai_quorum_participating{namespace="n", creto="prod", pod="prod-0"}'
        values: '7x5 6x60'
      - series: 'cretoai_quorum_voters{namespace="n", creto="prod", pod="prod-0"}'
        values: '7x5 6x60'
      - series: 'cretoai_quorum_required{namespace="n", creto="prod", pod="prod-0"}'
        values: '5x90'
    alert_rule_test:
      - eval_time: 30m
        alertname: QuorumAtRisk
        exp_alerts: []
      - eval_time: 30m
        alertname: QuorumLost
        exp_alerts: []
      - eval_time: 30m
        alertname: MemberAbsent
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning' }
            exp_annotations:
              description: 'No node has heard from these members for 10 minutes.'
              runbook_url: 'docs/runbooks/MemberAbsent.md'
              summary: 'Absent members of n/prod: 1'
  - name: one node alone, and three that all take part, are not at risk by an absent member
    interval: 1m
    input_series:
      - series: 'cretoai_reputation{namespace="n", creto="solo", pod="solo-0", node_id="0"}'
        values: '10x60'
      - series: 'cretoai_quorum_participating{namespace="n", creto="solo", pod="solo-0"}'
        values: '1x60'
      - series: 'cretoai_quorum_voters{namespace="n", creto="solo", pod="solo-0"}'
        values: '1x60'
      - series: 'cretoai_quorum_required{namespace="n", creto="solo", pod="solo-0"}'
        values: '1x60'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="0"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="1"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="2"}'
        values: '10x90'
      - series: 'cretoai_quorum_participating{namespace="n", creto="prod", pod="prod-0"}'
        values: '3x60'
      - series: 'cretoai_quorum_voters{namespace="n", creto="prod", pod="prod-0"}'
        values: '3x60'
      - series: 'cretoai_quorum_required{namespace="n", creto="prod", pod="prod-0"}'
        values: '3x90'
    alert_rule_test:
      - eval_time: 30m
        alertname: QuorumAtRisk
        exp_alerts: []
      - eval_time: 30m
        alertname: QuorumLost
        exp_alerts: []
      - eval_time: 30m
        alertname: MemberAbsent
        exp_alerts: []
  - name: 'one of three is absent: three tolerate no fault'
    interval: 1m
    input_series:
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="0"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="1"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="2"}'
        values: '10x90'
      - series: 'cretoai_quorum_participating{namespace="n", creto="prod", pod="prod-0"}'
        values: '3x10 2x50'
      - series: 'cretoai_quorum_voters{namespace="n", creto="prod", pod="prod-0"}'
        values: '3x10 2x50'
      - series: 'cretoai_quorum_required{namespace="n", creto="prod", pod="prod-0"}'
        values: '3x90'
    alert_rule_test:
      - eval_time: 8m
        alertname: QuorumLost
        exp_alerts: []
      - eval_time: 30m
        alertname: QuorumLost
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical' }
            exp_annotations:
              description: 'No node is connected to more than 2 voting members, which is not a
                quorum. Nothing is finalized.'
              runbook_url: 'docs/runbooks/QuorumLost.md'
              summary: 'n/prod has no quorum'
      - eval_time: 30m
        alertname: QuorumAtRisk
        exp_alerts: []
  - name: a rolling restart takes a member away for a minute at a time
    interval: 1m
    input_series:
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="0"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="1"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="2"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="3"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-1", node_id="0"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-1", node_id="1"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-1", node_id="2"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-1", node_id="3"}'
        values: '10x90'
      - series: 'cretoai_quorum_participating{namespace="n", creto="prod", pod="prod-0"}'
        values: '4x8 3 4x8 3 4x8 3 4x40'
      - series: 'cretoai_quorum_voters{namespace="n", creto="prod", pod="prod-0"}'
        values: '4x8 3 4x8 3 4x8 3 4x40'
      - series: 'cretoai_quorum_required{namespace="n", creto="prod", pod="prod-0"}'
        values: '3x90'
      - series: 'cretoai_quorum_participating{namespace="n", creto="prod", pod="prod-1"}'
        values: '4x8 3 4x8 3 4x8 3 4x40'
      - series: 'cretoai_quorum_voters{namespace="n", creto="prod", pod="prod-1"}'
        values: '4x8 3 4x8 3 4x8 3 4x40'
      - series: 'cretoai_quorum_required{namespace="n", creto="prod", pod="prod-1"}'
        values: '3x90'
    alert_rule_test:
      - eval_time: 9m
        alertname: QuorumAtRisk
        exp_alerts: []
      - eval_time: 20m
        alertname: QuorumAtRisk
        exp_alerts: []
      - eval_time: 30m
        alertname: MemberAbsent
        exp_alerts: []
  - name: one of three is absent where two decide (fault model crash)
    interval: 1m
    input_series:
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="0"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="1"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="2"}'
        values: '10x90'
      - series: 'cretoai_quorum_participating{namespace="n", creto="prod", pod="prod-0"}'
        values: '3x10 2x50'
      - series: 'cretoai_quorum_voters{namespace="n", creto="prod", pod="prod-0"}'
        values: '3x10 2x50'
      - series: 'cretoai_quorum_required{namespace="n", creto="prod", pod="prod-0"}'
        values: '2x90'
    alert_rule_test:
      - eval_time: 30m
        alertname: QuorumLost
        exp_alerts: []
      - eval_time: 8m
        alertname: QuorumAtRisk
        exp_alerts: []
      - eval_time: 30m
        alertname: QuorumAtRisk
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical' }
            exp_annotations:
              description: 'Only 2 members vote, and all of them are needed for a decision.'
              runbook_url: 'docs/runbooks/QuorumAtRisk.md'
              summary: 'n/prod loses its quorum if one more member fails'
  - name: a member takes part on an older copy of its volume
    interval: 1m
    input_series:
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="0"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="1"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="2"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="3"}'
        values: '10x90'
      - series: 'cretoai_quorum_participating{namespace="n", creto="prod", pod="prod-0"}'
        values: '4x60'
      - series: 'cretoai_quorum_voters{namespace="n", creto="prod", pod="prod-0"}'
        values: '4x10 3x50'
      - series: 'cretoai_quorum_required{namespace="n", creto="prod", pod="prod-0"}'
        values: '3x60'
    alert_rule_test:
      - eval_time: 9m
        alertname: StaleVolume
        exp_alerts: []
      - eval_time: 30m
        alertname: StaleVolume
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning' }
            exp_annotations:
              description: 'Their volumes are older copies.'
              runbook_url: 'docs/runbooks/StaleVolume.md'
              summary: 'Members of n/prod that are connected but may not vote: 1'
      - eval_time: 30m
        alertname: QuorumAtRisk
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical' }
            exp_annotations:
              description: 'Only 3 members vote, and all of them are needed for a decision.'
              runbook_url: 'docs/runbooks/QuorumAtRisk.md'
              summary: 'n/prod loses its quorum if one more member fails'
      - eval_time: 30m
        alertname: MemberAbsent
        exp_alerts: []
  - name: members start while the others are down, and wait for them before they vote
    interval: 1m
    input_series:
      - series: 'cretoai_quorum_participating{namespace="n", creto="prod", pod="prod-0"}'
        values: '2x60'
      - series: 'cretoai_quorum_voters{namespace="n", creto="prod", pod="prod-0"}'
        values: '0x60'
      - series: 'cretoai_quorum_required{namespace="n", creto="prod", pod="prod-0"}'
        values: '3x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: StaleVolume
        exp_alerts: []
  - name: one node heals a damaged segment, and another cannot
    interval: 1m
    input_series:
      - series: 'cretoai_segments_damaged{namespace="n", creto="prod", pod="prod-0"}'
        values: '0x20 2x40'
      - series: 'cretoai_segments_damaged{namespace="n", creto="prod", pod="prod-1"}'
        values: '0x10 1x2 0x48'
    alert_rule_test:
      - eval_time: 30m
        alertname: SegmentDamaged
        exp_alerts: []
      - eval_time: 40m
        alertname: SegmentDamaged
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical', pod: 'prod-0' }
            exp_annotations:
              description: 'The node cannot serve their records, and a backup that reads them fails.'
              runbook_url: 'docs/runbooks/SegmentDamaged.md'
              summary: 'n/prod-0 has damaged segments that no peer has supplied: 2'
  - name: an erasure order alerts for an hour
    interval: 1m
    input_series:
      - series: 'cretoai_erasure_last_order_timestamp_seconds{namespace="n", creto="prod", pod="prod-0"}'
        values: '0x9 600x80'
    alert_rule_test:
      - eval_time: 5m
        alertname: ErasureOrdered
        exp_alerts: []
      - eval_time: 11m
        alertname: ErasureOrdered
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning' }
            exp_annotations:
              description: 'An erasure order took effect within the last hour. Check that it was intended.'
              runbook_url: 'docs/runbooks/ErasureOrdered.md'
              summary: 'The admins of n/prod have hidden or shown entries'
      - eval_time: 75m
        alertname: ErasureOrdered
        exp_alerts: []
  - name: one node keeps failing to seal, and another fails once
    interval: 1m
    input_series:
      - series: 'cretoai_seal_errors_total{namespace="n", creto="prod", pod="prod-0"}'
        values: '0x20 2+2x40'
      - series: 'cretoai_seal_errors_total{namespace="n", creto="prod", pod="prod-1"}'
        values: '0x20 1x40'
    alert_rule_test:
      - eval_time: 30m
        alertname: SealingFails
        exp_alerts: []
      - eval_time: 40m
        alertname: SealingFails
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning', pod: 'prod-0' }
            exp_annotations:
              description: 'No record is lost, but unsealed records take about ten times the space.'
              runbook_url: 'docs/runbooks/SealingFails.md'
              summary: 'n/prod-0 fails to seal or merge segments'
  - name: the free space falls below the reserve
    interval: 1m
    input_series:
      - series: 'cretoai_storage_free_bytes{namespace="n", creto="prod", pod="prod-0"}'
        values: '900-10x60'
      - series: 'cretoai_storage_free_bytes{namespace="n", creto="prod", pod="prod-1"}'
        values: '900x60'
      - series: 'cretoai_storage_reserve_bytes{namespace="n", creto="prod", pod="prod-0"}'
        values: '500x60'
      - series: 'cretoai_storage_reserve_bytes{namespace="n", creto="prod", pod="prod-1"}'
        values: '500x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: StorageReserveReached
        exp_alerts: []
      - eval_time: 50m
        alertname: StorageReserveReached
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical', pod: 'prod-0' }
            exp_annotations:
              description: 'The node stores no payloads. The ledger needs a quorum of nodes that
                do.'
              runbook_url: 'docs/runbooks/StorageReserveReached.md'
              summary: 'n/prod-0 refuses payloads: its disk is almost full'
  - name: one node hears two members, the others hear all but it
    interval: 1m
    input_series:
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="0"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="1"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="2"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-0", node_id="3"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-1", node_id="0"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-1", node_id="1"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-1", node_id="2"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-1", node_id="3"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-2", node_id="0"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-2", node_id="1"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-2", node_id="2"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-2", node_id="3"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-3", node_id="0"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-3", node_id="1"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-3", node_id="2"}'
        values: '10x90'
      - series: 'cretoai_reputation{namespace="n", creto="prod", pod="prod-3", node_id="3"}'
        values: '10x90'
      - series: 'cretoai_quorum_participating{namespace="n", creto="prod", pod="prod-0"}'
        values: '4x10 3x50'
      - series: 'cretoai_quorum_participating{namespace="n", creto="prod", pod="prod-1"}'
        values: '4x10 3x50'
      - series: 'cretoai_quorum_participating{namespace="n", creto="prod", pod="prod-2"}'
        values: '4x10 3x50'
      - series: 'cretoai_quorum_participating{namespace="n", creto="prod", pod="prod-3"}'
        values: '4x10 2x50'
    alert_rule_test:
      - eval_time: 9m
        alertname: MemberIsolated
        exp_alerts: []
      - eval_time: 20m
        alertname: MemberIsolated
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning', pod: 'prod-3' }
            exp_annotations:
              description: 'Number of members that another node is connected to but this one is not:
                1.'
              runbook_url: 'docs/runbooks/MemberIsolated.md'
              summary: 'n/prod-3 is not connected to all members'
  - name: one node stays behind
    interval: 1m
    input_series:
      - series: 'cretoai_sequence{namespace="n", creto="prod", pod="prod-0"}'
        values: '0+100x60'
      - series: 'cretoai_sequence{namespace="n", creto="prod", pod="prod-1"}'
        values: '0+100x10 1000x50'
      - series: 'cretoai_stable_sequence{namespace="n", creto="prod", pod="prod-0"}'
        values: '0+100x60'
    alert_rule_test:
      - eval_time: 9m
        alertname: MemberBehind
        exp_alerts: []
      - eval_time: 30m
        alertname: MemberBehind
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning', pod: 'prod-1' }
            exp_annotations:
              description: 'It has executed 1900 sequences fewer than the newest node had a minute
                before, for 10 minutes.'
              runbook_url: 'docs/runbooks/MemberBehind.md'
              summary: 'n/prod-1 lags behind'
      - eval_time: 30m
        alertname: CheckpointsStalled
        exp_alerts: []
  - name: a hundred sequences a second, and one node is scraped 15 s after the other
    interval: 15s
    input_series:
      - series: 'cretoai_sequence{namespace="n", creto="prod", pod="prod-0"}'
        values: '0+1500x100'
      - series: 'cretoai_sequence{namespace="n", creto="prod", pod="prod-1"}'
        values: '0 0+1500x99'
    alert_rule_test:
      - eval_time: 20m
        alertname: MemberBehind
        exp_alerts: []
  - name: checkpoints stand still, and voting stops 256 sequences later
    interval: 1m
    input_series:
      - series: 'cretoai_sequence{namespace="n", creto="prod", pod="prod-0"}'
        values: '0+100x12 1256x48'
      - series: 'cretoai_stable_sequence{namespace="n", creto="prod", pod="prod-0"}'
        values: '0+100x10 1000x50'
    alert_rule_test:
      - eval_time: 9m
        alertname: CheckpointsStalled
        exp_alerts: []
      - eval_time: 30m
        alertname: CheckpointsStalled
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical' }
            exp_annotations:
              description: 'The stable checkpoint is 256 sequences behind; at 256 voting stops.'
              runbook_url: 'docs/runbooks/CheckpointsStalled.md'
              summary: 'No quorum signs checkpoints in n/prod'
      - eval_time: 30m
        alertname: MemberBehind
        exp_alerts: []
  - name: chain time is ahead of one clock, and then of most
    interval: 1m
    input_series:
      - series: 'cretoai_chain_time_ahead_seconds{namespace="n", creto="prod", pod="prod-0"}'
        values: '3600x30'
      - series: 'cretoai_chain_time_ahead_seconds{namespace="n", creto="prod", pod="prod-1"}'
        values: '0x10 3600x20'
      - series: 'cretoai_chain_time_ahead_seconds{namespace="n", creto="prod", pod="prod-2"}'
        values: '0x30'
    alert_rule_test:
      - eval_time: 9m
        alertname: ChainTimeAhead
        exp_alerts: []
      - eval_time: 15m
        alertname: ChainTimeAhead
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical' }
            exp_annotations:
              description: 'New records are dated 1h 0m 0s too late.'
              runbook_url: 'docs/runbooks/ChainTimeAhead.md'
              summary: 'Chain time of n/prod is in the future'
  - name: a clock that runs behind by more than half a second
    interval: 1m
    input_series:
      - series: 'cretoai_clock_offset_seconds{namespace="n", creto="prod", pod="prod-0"}'
        values: '-0.02x20 -0.7x40'
      - series: 'cretoai_clock_offset_seconds{namespace="n", creto="prod", pod="prod-1"}'
        values: '0.4x60'
    alert_rule_test:
      - eval_time: 18m
        alertname: ClockOff
        exp_alerts: []
      - eval_time: 30m
        alertname: ClockOff
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning', pod: 'prod-0' }
            exp_annotations:
              description: 'It differs by 700ms from the median of the members'' clocks. At 1 s
                proposals wait.'
              runbook_url: 'docs/runbooks/ClockOff.md'
              summary: 'The clock of n/prod-0 is off'
  - name: one new leader is no churn, one each half minute is
    interval: 1m
    input_series:
      - series: 'cretoai_view_changes_total{namespace="n", creto="prod", pod="prod-0"}'
        values: '1x10 2x20 2+2x30'
      - series: 'cretoai_sequence{namespace="n", creto="prod", pod="prod-0"}'
        values: '100x60'
    alert_rule_test:
      - eval_time: 20m
        alertname: ViewChurn
        exp_alerts: []
      - eval_time: 45m
        alertname: ViewChurn
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning' }
            exp_annotations:
              description: 'A node entered 20 views in 10 minutes.'
              runbook_url: 'docs/runbooks/ViewChurn.md'
              summary: 'n/prod changes its leader repeatedly'
  - name: terms end on a busy chain each minute, with one leader that restarts, and on a fast one each half minute
    interval: 1m
    input_series:
      - series: 'cretoai_view_changes_total{namespace="n", creto="busy", pod="busy-0"}'
        values: '0+1x25 27+1x30'
      - series: 'cretoai_sequence{namespace="n", creto="busy", pod="busy-0"}'
        values: '0+600x60'
      - series: 'cretoai_view_changes_total{namespace="n", creto="fast", pod="fast-0"}'
        values: '0+2x60'
      - series: 'cretoai_sequence{namespace="n", creto="fast", pod="fast-0"}'
        values: '0+20000x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: ViewChurn
        exp_alerts: []
  - name: a disk becomes slow
    interval: 1m
    input_series:
      - series: 'cretoai_rocksdb_write_seconds_bucket{namespace="n", creto="prod", pod="prod-0", le="0.1"}'
        values: '0+60x20 1200+0x40'
      - series: 'cretoai_rocksdb_write_seconds_bucket{namespace="n", creto="prod", pod="prod-0", le="0.25"}'
        values: '0+60x60'
      - series: 'cretoai_rocksdb_write_seconds_bucket{namespace="n", creto="prod", pod="prod-0", le="+Inf"}'
        values: '0+60x60'
    alert_rule_test:
      - eval_time: 15m
        alertname: SlowDisk
        exp_alerts: []
      - eval_time: 45m
        alertname: SlowDisk
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning', pod: 'prod-0' }
            exp_annotations:
              description: 'The 99th percentile of a synced write is 248.5ms; 10 ms are expected.'
              runbook_url: 'docs/runbooks/SlowDisk.md'
              summary: 'The disk of n/prod-0 is slow'
  - name: a volume that fills within a day, a full one, one that is far from full, and one of
      another program
    interval: 1m
    input_series:
      - series: 'cretoai_build_info{namespace="n", creto="prod", pod="prod-0", version="1"}'
        values: '1x600'
      - series: 'cretoai_build_info{namespace="n", creto="prod", pod="prod-1", version="1"}'
        values: '1x600'
      - series: 'cretoai_build_info{namespace="n", creto="prod", pod="prod-2", version="1"}'
        values: '1x600'
      - series: 'kubelet_volume_stats_available_bytes{namespace="n", persistentvolumeclaim="data-prod-0"}'
        values: '390-0.5x600'
      - series: 'kubelet_volume_stats_capacity_bytes{namespace="n", persistentvolumeclaim="data-prod-0"}'
        values: '1000x600'
      - series: 'kubelet_volume_stats_available_bytes{namespace="n", persistentvolumeclaim="data-prod-1"}'
        values: '500x300 90x300'
      - series: 'kubelet_volume_stats_capacity_bytes{namespace="n", persistentvolumeclaim="data-prod-1"}'
        values: '1000x600'
      - series: 'kubelet_volume_stats_available_bytes{namespace="n", persistentvolumeclaim="data-prod-2"}'
        values: '990-0.5x600'
      - series: 'kubelet_volume_stats_capacity_bytes{namespace="n", persistentvolumeclaim="data-prod-2"}'
        values: '1000x600'
      - series: 'kubelet_volume_stats_available_bytes{namespace="n", persistentvolumeclaim="data-other-0"}'
        values: '50x600'
      - series: 'kubelet_volume_stats_capacity_bytes{namespace="n", persistentvolumeclaim="data-other-0"}'
        values: '1000x600'
    alert_rule_test:
      - eval_time: 4h
        alertname: DiskFilling
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical', pod: 'prod-0' }
            exp_annotations:
              description: 'Less than a tenth of it is free, or it will be full within a day at the
                rate of the last 6 hours.'
              runbook_url: 'docs/runbooks/DiskFilling.md'
              summary: 'The volume of n/prod-0 is filling up'
      - eval_time: 6h
        alertname: DiskFilling
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical', pod: 'prod-0' }
            exp_annotations:
              description: 'Less than a tenth of it is free, or it will be full within a day at the
                rate of the last 6 hours.'
              runbook_url: 'docs/runbooks/DiskFilling.md'
              summary: 'The volume of n/prod-0 is filling up'
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical', pod: 'prod-1' }
            exp_annotations:
              description: 'Less than a tenth of it is free, or it will be full within a day at the
                rate of the last 6 hours.'
              runbook_url: 'docs/runbooks/DiskFilling.md'
              summary: 'The volume of n/prod-1 is filling up'
  - name: a full volume has stopped its node
    interval: 1m
    input_series:
      - series: 'cretoai_build_info{namespace="n", creto="prod", pod="prod-0", version="1"}'
        values: '1x30 stale'
      - series: 'kubelet_volume_stats_available_bytes{namespace="n", persistentvolumeclaim="data-prod-0"}'
        values: '200-5x40 0x80'
      - series: 'kubelet_volume_stats_capacity_bytes{namespace="n", persistentvolumeclaim="data-prod-0"}'
        values: '1000x120'
    alert_rule_test:
      - eval_time: 110m
        alertname: DiskFilling
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical', pod: 'prod-0' }
            exp_annotations:
              description: 'Less than a tenth of it is free, or it will be full within a day at the
                rate of the last 6 hours.'
              runbook_url: 'docs/runbooks/DiskFilling.md'
              summary: 'The volume of n/prod-0 is filling up'
  - name: pruning waits briefly for a merge, and then for a bucket that is down
    interval: 1m
    input_series:
      - series: 'cretoai_pruning_blocked{namespace="n", creto="prod", pod="prod-0"}'
        values: '1x10 0x10 1x60'
    alert_rule_test:
      - eval_time: 40m
        alertname: PruningBlocked
        exp_alerts: []
      - eval_time: 60m
        alertname: PruningBlocked
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning', pod: 'prod-0' }
            exp_annotations:
              description: 'The node exceeds its retention limit, and its volume keeps growing.'
              runbook_url: 'docs/runbooks/PruningBlocked.md'
              summary: 'Pruning on n/prod-0 waits for a backup'
  - name: a volume has no forecast, and then two weeks left
    interval: 1m
    input_series:
      - series: 'cretoai_storage_until_full_seconds{namespace="n", creto="prod", pod="prod-0"}'
        values: '-1x40 1296000x40 1209600x40'
    alert_rule_test:
      - eval_time: 35m
        alertname: VolumeFullSoon
        exp_alerts: []
      - eval_time: 120m
        alertname: VolumeFullSoon
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning', pod: 'prod-0' }
            exp_annotations:
              description: 'The node rejects payloads from then on.'
              runbook_url: 'docs/runbooks/VolumeFullSoon.md'
              summary: 'The volume of n/prod-0 is full within 14 days'
  - name: volumes that stay as they are
    interval: 1m
    input_series:
      - series: 'cretoai_build_info{namespace="n", creto="prod", pod="prod-0", version="1"}'
        values: '1x600'
      - series: 'cretoai_build_info{namespace="n", creto="prod", pod="prod-1", version="1"}'
        values: '1x600'
      - series: 'cretoai_build_info{namespace="n", creto="prod", pod="prod-2", version="1"}'
        values: '1x600'
      - series: 'kubelet_volume_stats_available_bytes{namespace="n", persistentvolumeclaim="data-prod-0"}'
        values: '300x600'
      - series: 'kubelet_volume_stats_capacity_bytes{namespace="n", persistentvolumeclaim="data-prod-0"}'
        values: '1000x600'
    alert_rule_test:
      - eval_time: 6h
        alertname: DiskFilling
        exp_alerts: []
  - name: a key that nobody knows goes on dialling
    interval: 1m
    input_series:
      - series: 'cretoai_refused_connections_total{namespace="n", creto="prod", pod="prod-0", port="9001", reason="unknown_key"}'
        values: '0x20 0+3x60'
      - series: 'cretoai_refused_connections_total{namespace="n", creto="prod", pod="prod-0", port="8080", reason="busy"}'
        values: '0+9x60'
    alert_rule_test:
      - eval_time: 18m
        alertname: UnknownKeys
        exp_alerts: []
      - eval_time: 45m
        alertname: UnknownKeys
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning', port: '9001' }
            exp_annotations:
              description: 'For 15 minutes nodes have refused connections made with a key that
                they do not know.'
              runbook_url: 'docs/runbooks/UnknownKeys.md'
              summary: 'Unknown keys are used at port 9001 of n/prod'
  - name: a stranger that tried once
    interval: 1m
    input_series:
      - series: 'cretoai_refused_connections_total{namespace="n", creto="prod", pod="prod-0", port="9001", reason="unknown_key"}'
        values: '0x20 1x60'
    alert_rule_test:
      - eval_time: 30m
        alertname: UnknownKeys
        exp_alerts: []
      - eval_time: 45m
        alertname: UnknownKeys
        exp_alerts: []
  - name: one of two gateways serves clients, then neither
    interval: 1m
    input_series:
      - series: 'cretoai_api_ready{namespace="n", creto="prod", pod="prod-api-a"}'
        values: '1x20 0x40'
      - series: 'cretoai_api_ready{namespace="n", creto="prod", pod="prod-api-b"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 18m
        alertname: GatewayNotReady
        exp_alerts: []
      - eval_time: 30m
        alertname: GatewayNotReady
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical' }
            exp_annotations:
              description: 'None has been ready for 2 minutes.'
              runbook_url: 'docs/runbooks/GatewayNotReady.md'
              summary: 'No gateway of n/prod serves clients'
  - name: gateways that do not run, one of two that does not, and a node that does not
    interval: 1m
    input_series:
      - series: 'up{namespace="n", creto="prod", pod="prod-api-5d9c7b6f4-x2k8q"}'
        values: '0x10'
      - series: 'up{namespace="n", creto="half", pod="half-api-5d9c7b6f4-x2k8q"}'
        values: '0x10'
      - series: 'up{namespace="n", creto="half", pod="half-api-5d9c7b6f4-m7t4w"}'
        values: '1x10'
      - series: 'cretoai_api_ready{namespace="n", creto="half", pod="half-api-5d9c7b6f4-m7t4w"}'
        values: '1x10'
      - series: 'up{namespace="n", creto="x-api-y", pod="x-api-y-0"}'
        values: '0x10'
    alert_rule_test:
      - eval_time: 1m
        alertname: GatewayNotReady
        exp_alerts: []
      - eval_time: 5m
        alertname: GatewayNotReady
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'critical' }
            exp_annotations:
              description: 'None has been ready for 2 minutes.'
              runbook_url: 'docs/runbooks/GatewayNotReady.md'
              summary: 'No gateway of n/prod serves clients'
  - name: after a burst all requests fail at gateway a, only the writes at b, and few at c
    interval: 30s
    input_series:
      - series: 'cretoai_api_requests_total{namespace="n", creto="p", pod="a", status="503"}'
        values: '0x4 50x15 50+13x20'
      - series: 'cretoai_api_requests_total{namespace="n", creto="p", pod="b", status="200"}'
        values: '0+900x40'
      - series: 'cretoai_api_requests_total{namespace="n", creto="p", pod="b", status="503"}'
        values: '0x20 0+5x20'
      - series: 'cretoai_api_write_requests_total{namespace="n", creto="p", pod="b", status="503"}'
        values: '0x20 0+5x20'
      - series: 'cretoai_api_requests_total{namespace="n", creto="p", pod="c", status="200"}'
        values: '0+100x40'
      - series: 'cretoai_api_requests_total{namespace="n", creto="p", pod="c", status="404"}'
        values: '0+100x40'
      - series: 'cretoai_api_requests_total{namespace="n", creto="p", pod="c", status="503"}'
        values: '0+5x40'
    alert_rule_test:
      - eval_time: 6m
        alertname: GatewayRequestsFail
        exp_alerts: []
      - eval_time: 15m
        alertname: GatewayRequestsFail
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'p', pod: 'a', severity: 'critical' }
            exp_annotations:
              description: 'Over 10% of its requests, or of its writes, have failed for 3 minutes.'
              runbook_url: 'docs/runbooks/GatewayRequestsFail.md'
              summary: 'Requests fail at gateway n/a'
          - exp_labels: { namespace: 'n', creto: 'p', pod: 'b', severity: 'critical' }
            exp_annotations:
              description: 'Over 10% of its requests, or of its writes, have failed for 3 minutes.'
              runbook_url: 'docs/runbooks/GatewayRequestsFail.md'
              summary: 'Requests fail at gateway n/b'
  - name: one node is always a record behind, and another stops on a quiet chain
    interval: 1m
    input_series:
      - series: 'cretoai_api_sequence{namespace="n", creto="p", pod="a"}'
        values: '1+2x30'
      - series: 'cretoai_api_node_sequence{namespace="n", creto="p", pod="a", validator="p-0"}'
        values: '0+2x30'
      - series: 'cretoai_api_node_sequence{namespace="n", creto="p", pod="a", validator="p-1"}'
        values: '1+2x10 21x20'
    alert_rule_test:
      - eval_time: 14m
        alertname: GatewayNodeLags
        exp_alerts: []
      - eval_time: 18m
        alertname: GatewayNodeLags
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'p', validator: 'p-1', severity: 'warning' }
            exp_annotations:
              description: 'Its stream of records has been over a minute behind for 5 minutes.'
              runbook_url: 'docs/runbooks/GatewayNodeLags.md'
              summary: 'p-1 lags at a gateway of n/p'
  - name: a new certificate that does not belong to its key
    interval: 1m
    input_series:
      - series: 'cretoai_api_reload_failures_total{namespace="n", creto="prod", pod="prod-api-a", file="certificate"}'
        values: '0x20 1x80'
      - series: 'cretoai_api_reload_failures_total{namespace="n", creto="prod", pod="prod-api-a", file="tokens"}'
        values: '0x100'
    alert_rule_test:
      - eval_time: 18m
        alertname: GatewayReloadFails
        exp_alerts: []
      - eval_time: 40m
        alertname: GatewayReloadFails
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning', file: 'certificate' }
            exp_annotations:
              description: 'The gateway keeps the last valid content, which may expire.'
              runbook_url: 'docs/runbooks/GatewayReloadFails.md'
              summary: 'A reload fails at a gateway of n/prod: certificate'
      - eval_time: 95m
        alertname: GatewayReloadFails
        exp_alerts: []
  - name: one client reloads its token, and one does not
    interval: 1m
    input_series:
      - series: 'cretoai_api_retiring_token_in_use{namespace="n", creto="prod", client="vector"}'
        values: '1x7 0x13'
      - series: 'cretoai_api_retiring_token_in_use{namespace="n", creto="prod", client="syslog"}'
        values: '1x20'
    alert_rule_test:
      - eval_time: 9m
        alertname: RetiringTokenInUse
        exp_alerts: []
      - eval_time: 15m
        alertname: RetiringTokenInUse
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning', client: 'syslog' }
            exp_annotations:
              description: 'It gets 401 once the overlap ends, and most shippers then drop events.'
              runbook_url: 'docs/runbooks/RetiringTokenInUse.md'
              summary: 'syslog still uses its old token for n/prod'
  - name: a sender that falls silent
    interval: 1m
    input_series:
      - series: 'cretoai_api_sender_silent{namespace="n", creto="prod", sender="billing"}'
        values: '0x10 1x10'
    alert_rule_test:
      - eval_time: 9m
        alertname: SenderSilent
        exp_alerts: []
      - eval_time: 15m
        alertname: SenderSilent
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning', sender: 'billing' }
            exp_annotations:
              description: 'The ledger has no entry of this sender within its expected interval.'
              runbook_url: 'docs/runbooks/SenderSilent.md'
              summary: 'billing has stopped writing to n/prod'
  - name: one oversized batch among requests that shippers retry
    interval: 1m
    input_series:
      - series: 'cretoai_intake_refused_requests_total{namespace="n", creto="prod", reason="too_large"}'
        values: '0x20 1x20'
      - series: 'cretoai_intake_refused_requests_total{namespace="n", creto="prod", reason="unavailable"}'
        values: '0+1x40'
    alert_rule_test:
      - eval_time: 18m
        alertname: IntakeRefusesRequests
        exp_alerts: []
      - eval_time: 30m
        alertname: IntakeRefusesRequests
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'prod', severity: 'warning', reason: 'too_large' }
            exp_annotations:
              description: 'Its events are not in the ledger, and the shipper may have dropped them.'
              runbook_url: 'docs/runbooks/IntakeRefusesRequests.md'
              summary: 'The intake of n/prod refused a request: too_large'
  - name: certificates of 90 days and of one day that are renewed in time, and a gateway without TLS
    interval: 1m
    input_series:
      - series: 'cretoai_api_certificate_not_before_timestamp_seconds{namespace="n", creto="long", pod="long-api-a"}'
        values: '-7084800x5'
      - series: 'cretoai_api_certificate_not_after_timestamp_seconds{namespace="n", creto="long", pod="long-api-a"}'
        values: '691200x5'
      - series: 'cretoai_api_certificate_not_before_timestamp_seconds{namespace="n", creto="short", pod="short-api-a"}'
        values: '-57600x5'
      - series: 'cretoai_api_certificate_not_after_timestamp_seconds{namespace="n", creto="short", pod="short-api-a"}'
        values: '28800x5'
      - series: 'cretoai_api_certificate_not_before_timestamp_seconds{namespace="n", creto="plain", pod="plain-api-a"}'
        values: '0x5'
      - series: 'cretoai_api_certificate_not_after_timestamp_seconds{namespace="n", creto="plain", pod="plain-api-a"}'
        values: '0x5'
    alert_rule_test:
      - eval_time: 1m
        alertname: GatewayCertificateExpires
        exp_alerts: []
  - name: the same certificates if nobody renews them, and one that has expired
    interval: 1m
    input_series:
      - series: 'cretoai_api_certificate_not_before_timestamp_seconds{namespace="n", creto="long", pod="long-api-a"}'
        values: '-7257600x5'
      - series: 'cretoai_api_certificate_not_after_timestamp_seconds{namespace="n", creto="long", pod="long-api-a"}'
        values: '518400x5'
      - series: 'cretoai_api_certificate_not_before_timestamp_seconds{namespace="n", creto="short", pod="short-api-a"}'
        values: '-72000x5'
      - series: 'cretoai_api_certificate_not_after_timestamp_seconds{namespace="n", creto="short", pod="short-api-a"}'
        values: '14400x5'
      - series: 'cretoai_api_certificate_not_before_timestamp_seconds{namespace="n", creto="void", pod="void-api-a"}'
        values: '-7776000x5'
      - series: 'cretoai_api_certificate_not_after_timestamp_seconds{namespace="n", creto="void", pod="void-api-a"}'
        values: '30x5'
    alert_rule_test:
      - eval_time: 1m
        alertname: GatewayCertificateExpires
        exp_alerts:
          - exp_labels: { namespace: 'n', creto: 'long', severity: 'warning' }
            exp_annotations:
              description: 'Nobody has renewed it. Once it has expired, clients do not connect.'
              runbook_url: 'docs/runbooks/GatewayCertificateExpires.md'
              summary: 'The certificate of the gateway of n/long expires'
          - exp_labels: { namespace: 'n', creto: 'short', severity: 'warning' }
            exp_annotations:
              description: 'Nobody has renewed it. Once it has expired, clients do not connect.'
              runbook_url: 'docs/runbooks/GatewayCertificateExpires.md'
              summary: 'The certificate of the gateway of n/short expires'
          - exp_labels: { namespace: 'n', creto: 'void', severity: 'warning' }
            exp_annotations:
              description: 'Nobody has renewed it. Once it has expired, clients do not connect.'
              runbook_url: 'docs/runbooks/GatewayCertificateExpires.md'
              summary: 'The certificate of the gateway of n/void expires'
