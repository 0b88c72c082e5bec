# promtool tests of the alerts on the operator.
rule_files: [../rules/operator.yaml]
evaluation_interval: 30s
tests:
  - name: passes end well, then none does
    interval: 1m
    input_series:
      - series: 'creto_operator_last_success_timestamp_seconds{namespace="sys", pod="a"}'
        values: '0+60x20 1200x60'
      - series: 'creto_operator_last_success_timestamp_seconds{namespace="sys", pod="b"}'
        values: '0x80'
      - series: 'creto_operator_clusters{namespace="sys", pod="a"}'
        values: '2x80'
    alert_rule_test:
      - eval_time: 25m
        alertname: OperatorNotReconciling
        exp_alerts: []
      - eval_time: 50m
        alertname: OperatorNotReconciling
        exp_alerts:
          - exp_labels: { severity: 'warning', namespace: 'sys' }
            exp_annotations:
              description: 'No reconcile has succeeded for over 10 minutes.'
              runbook_url: 'docs/runbooks/OperatorNotReconciling.md'
              summary: 'The operator in sys fails for every CretoCluster'
  - name: no pass ever ended well
    interval: 1m
    input_series:
      - series: 'creto_operator_last_success_timestamp_seconds{namespace="sys", pod="a"}'
        values: '0x80'
      - series: 'creto_operator_clusters{namespace="sys", pod="a"}'
        values: '1x80'
    alert_rule_test:
      - eval_time: 50m
        alertname: OperatorNotReconciling
        exp_alerts:
          - exp_labels: { severity: 'warning', namespace: 'sys' }
            exp_annotations:
              description: 'No reconcile has succeeded for over 10 minutes.'
              runbook_url: 'docs/runbooks/OperatorNotReconciling.md'
              summary: 'The operator in sys fails for every CretoCluster'
  - name: no CretoCluster is there
    interval: 1m
    input_series:
      - series: 'creto_operator_last_success_timestamp_seconds{namespace="sys", pod="a"}'
        values: '0x80'
      - series: 'creto_operator_clusters{namespace="sys", pod="a"}'
        values: '0x80'
    alert_rule_test:
      - eval_time: 50m
        alertname: OperatorNotReconciling
        exp_alerts: []
  - name: a step fails for a moment, and later a key is missing
    interval: 1m
    input_series:
      - series: 'creto_operator_clusters_stuck{namespace="sys", pod="a"}'
        values: '0x10 1x5 0x10 1x30'
      - series: 'creto_operator_clusters_stuck{namespace="sys", pod="b"}'
        values: '0x60'
    alert_rule_test:
      - eval_time: 20m
        alertname: ClusterStuck
        exp_alerts: []
      - eval_time: 50m
        alertname: ClusterStuck
        exp_alerts:
          - exp_labels: { severity: 'warning', namespace: 'sys' }
            exp_annotations:
              description: 'Number of CretoClusters that need intervention: 1.'
              runbook_url: 'docs/runbooks/ClusterStuck.md'
              summary: 'The operator in sys cannot proceed with a CretoCluster'
  - name: watches break now and then, and all the time
    interval: 1m
    input_series:
      - series: 'creto_operator_watch_errors_total{namespace="sys", pod="a"}'
        values: '0x5 2x30 2+3x80'
    alert_rule_test:
      - eval_time: 30m
        alertname: OperatorWatchesFail
        exp_alerts: []
      - eval_time: 1h10m
        alertname: OperatorWatchesFail
        exp_alerts:
          - exp_labels: { severity: 'warning', namespace: 'sys' }
            exp_annotations:
              description: 'Its watches on the API server failed 45 times in 15 minutes.'
              runbook_url: 'docs/runbooks/OperatorWatchesFail.md'
              summary: 'The operator in sys cannot watch its resources'
  - name: one of two leads, then neither, then they are gone
    interval: 1m
    input_series:
      - series: 'creto_operator_leader{namespace="sys", pod="a"}'
        values: '1x20 0x20'
      - series: 'creto_operator_leader{namespace="sys", pod="b"}'
        values: '0x40'
    alert_rule_test:
      - eval_time: 18m
        alertname: OperatorWithoutLeader
        exp_alerts: []
      - eval_time: 18m
        alertname: OperatorAbsent
        exp_alerts: []
      - eval_time: 30m
        alertname: OperatorWithoutLeader
        exp_alerts:
          - exp_labels: { severity: 'warning', namespace: 'sys' }
            exp_annotations:
              description: 'Chains keep running, but are not reconciled.'
              runbook_url: 'docs/runbooks/OperatorWithoutLeader.md'
              summary: 'No operator in sys holds the lease'
      - eval_time: 30m
        alertname: OperatorAbsent
        exp_alerts: []
      - eval_time: 1h5m
        alertname: OperatorAbsent
        exp_alerts:
          - exp_labels: { severity: 'warning', namespace: 'sys' }
            exp_annotations:
              description: 'Prometheus has seen no metric of it for 10 minutes. Chains keep running,
                but are not reconciled.'
              runbook_url: 'docs/runbooks/OperatorAbsent.md'
              summary: 'The operator in sys is absent'
      - eval_time: 1h5m
        alertname: OperatorWithoutLeader
        exp_alerts: []
  - name: an operator goes, and that of another namespace stays
    interval: 1m
    input_series:
      - series: 'creto_operator_leader{namespace="alice", pod="a"}'
        values: '1x20 stale'
      - series: 'creto_operator_leader{namespace="bob", pod="b"}'
        values: '1x60'
    alert_rule_test:
      - eval_time: 18m
        alertname: OperatorAbsent
        exp_alerts: []
      - eval_time: 35m
        alertname: OperatorAbsent
        exp_alerts:
          - exp_labels: { severity: 'warning', namespace: 'alice' }
            exp_annotations:
              description: 'Prometheus has seen no metric of it for 10 minutes. Chains keep running,
                but are not reconciled.'
              runbook_url: 'docs/runbooks/OperatorAbsent.md'
              summary: 'The operator in alice is absent'
  - name: no operator was ever seen
    interval: 1m
    input_series: []
    alert_rule_test:
      - eval_time: 15m
        alertname: OperatorAbsent
        exp_alerts:
          - exp_labels: { severity: 'warning' }
            exp_annotations:
              description: 'Prometheus has seen no metric of it for 10 minutes. Chains keep running,
                but are not reconciled.'
              runbook_url: 'docs/runbooks/OperatorAbsent.md'
              summary: 'The operator is absent'
  - name: one of two clusters has no verified backup within its schedule
    interval: 1m
    input_series:
      - series: 'creto_operator_last_verified_backup_timestamp_seconds{namespace="sys",
          cluster_namespace="apps", cluster_name="prod"}'
        values: '60x40 2400x30'
      - series: 'creto_operator_backup_max_age_seconds{namespace="sys", cluster_namespace="apps",
          cluster_name="prod"}'
        values: '600x70'
      - series: 'creto_operator_last_verified_backup_timestamp_seconds{namespace="sys",
          cluster_namespace="apps", cluster_name="unscheduled"}'
        values: '0x70'
    alert_rule_test:
      - eval_time: 20m
        alertname: BackupOverdue
        exp_alerts: []
      - eval_time: 35m
        alertname: BackupOverdue
        exp_alerts:
          - exp_labels:
              severity: 'warning'
              namespace: 'sys'
              cluster_namespace: 'apps'
              cluster_name: 'prod'
            exp_annotations:
              description: 'Its newest verified backup in the present destination is older than its
                schedule allows.'
              runbook_url: 'docs/runbooks/BackupOverdue.md'
              summary: 'apps/prod has no recent verified backup'
      - eval_time: 45m
        alertname: BackupOverdue
        exp_alerts: []
  - name: continuous archiving stops after ten minutes
    interval: 1m
    input_series:
      - series: 'creto_operator_archived_until_timestamp_seconds{namespace="sys",
          cluster_namespace="apps", cluster_name="prod"}'
        values: '0+60x10 600x20'
      - series: 'creto_operator_archive_max_lag_seconds{namespace="sys", cluster_namespace="apps",
          cluster_name="prod"}'
        values: '60x31'
    alert_rule_test:
      - eval_time: 15m
        alertname: ArchiveLagging
        exp_alerts: []
      - eval_time: 20m
        alertname: ArchiveLagging
        exp_alerts:
          - exp_labels:
              severity: 'warning'
              namespace: 'sys'
              cluster_namespace: 'apps'
              cluster_name: 'prod'
            exp_annotations:
              description: 'Certified records take longer than maxLagSeconds to reach the bucket.'
              runbook_url: 'docs/runbooks/ArchiveLagging.md'
              summary: 'apps/prod is not being archived'
  - name: an archiver never starts
    interval: 1m
    input_series:
      - series: 'creto_operator_archived_until_timestamp_seconds{namespace="sys",
          cluster_namespace="apps", cluster_name="prod"}'
        values: '0x10'
      - series: 'creto_operator_archive_max_lag_seconds{namespace="sys", cluster_namespace="apps",
          cluster_name="prod"}'
        values: '60x10'
    alert_rule_test:
      - eval_time: 10m
        alertname: ArchiveLagging
        exp_alerts:
          - exp_labels:
              severity: 'warning'
              namespace: 'sys'
              cluster_namespace: 'apps'
              cluster_name: 'prod'
            exp_annotations:
              description: 'Certified records take longer than maxLagSeconds to reach the bucket.'
              runbook_url: 'docs/runbooks/ArchiveLagging.md'
              summary: 'apps/prod is not being archived'
  - name: a witness is down after ten minutes
    interval: 1m
    input_series:
      - series: 'creto_operator_anchors_unwitnessed{namespace="sys", cluster_namespace="apps",
          cluster_name="prod"}'
        values: '0x10 1x10'
    alert_rule_test:
      - eval_time: 12m
        alertname: AnchorsUnwitnessed
        exp_alerts: []
      - eval_time: 15m
        alertname: AnchorsUnwitnessed
        exp_alerts:
          - exp_labels:
              severity: 'warning'
              namespace: 'sys'
              cluster_namespace: 'apps'
              cluster_name: 'prod'
            exp_annotations:
              description: 'Writes continue, but an auditor may see this time as unwitnessed.'
              runbook_url: 'docs/runbooks/AnchorsUnwitnessed.md'
              summary: 'A witness does not cosign apps/prod'
  - name: the history readers fail after ten minutes
    interval: 1m
    input_series:
      - series: 'creto_operator_history_unavailable{namespace="sys", cluster_namespace="apps",
          cluster_name="prod"}'
        values: '0x10 1x15'
    alert_rule_test:
      - eval_time: 15m
        alertname: HistoryUnavailable
        exp_alerts: []
      - eval_time: 25m
        alertname: HistoryUnavailable
        exp_alerts:
          - exp_labels:
              severity: 'warning'
              namespace: 'sys'
              cluster_namespace: 'apps'
              cluster_name: 'prod'
            exp_annotations:
              description: 'Writes continue, but pruned records cannot be read.'
              runbook_url: 'docs/runbooks/HistoryUnavailable.md'
              summary: 'No history reader of apps/prod is ready'
  - name: the replica of a standby receives nothing after twenty minutes
    interval: 1m
    input_series:
      - series: 'creto_operator_standby_archived_timestamp_seconds{namespace="sys",
          cluster_namespace="apps", cluster_name="prod"}'
        values: '0+60x20 1200x25'
      - series: 'creto_operator_standby_max_age_seconds{namespace="sys",
          cluster_namespace="apps", cluster_name="prod"}'
        values: '900x45'
    alert_rule_test:
      - eval_time: 35m
        alertname: StandbyStale
        exp_alerts: []
      - eval_time: 45m
        alertname: StandbyStale
        exp_alerts:
          - exp_labels:
              severity: 'warning'
              namespace: 'sys'
              cluster_namespace: 'apps'
              cluster_name: 'prod'
            exp_annotations:
              description: 'A failover would lose the events that have not reached its bucket.'
              runbook_url: 'docs/runbooks/StandbyStale.md'
              summary: 'The standby apps/prod has no recent records'
  - name: a cluster finds its successor after ten minutes
    interval: 1m
    input_series:
      - series: 'creto_operator_cluster_superseded{namespace="sys",
          cluster_namespace="apps", cluster_name="prod"}'
        values: '0x10 1x5'
    alert_rule_test:
      - eval_time: 10m
        alertname: ClusterSuperseded
        exp_alerts: []
      - eval_time: 15m
        alertname: ClusterSuperseded
        exp_alerts:
          - exp_labels:
              severity: 'critical'
              namespace: 'sys'
              cluster_namespace: 'apps'
              cluster_name: 'prod'
            exp_annotations:
              description: 'Events that reach this cluster will not be in the restored ledger.'
              runbook_url: 'docs/runbooks/ClusterSuperseded.md'
              summary: 'A restored chain continues apps/prod'
  - name: an archiver finds a gap after ten minutes
    interval: 1m
    input_series:
      - series: 'creto_operator_archive_degraded{namespace="sys", cluster_namespace="apps",
          cluster_name="prod"}'
        values: '0x10 1x10'
    alert_rule_test:
      - eval_time: 10m
        alertname: ArchiveDegraded
        exp_alerts: []
      - eval_time: 20m
        alertname: ArchiveDegraded
        exp_alerts:
          - exp_labels:
              severity: 'warning'
              namespace: 'sys'
              cluster_namespace: 'apps'
              cluster_name: 'prod'
            exp_annotations:
              description: 'Records are missing from the bucket or have expired too early, an age needs a confirmation, or merges keep failing.'
              runbook_url: 'docs/runbooks/ArchiveDegraded.md'
              summary: 'The archive of apps/prod is degraded'
  - name: an archiver announces the first expiry after ten minutes
    interval: 1m
    input_series:
      - series: 'creto_operator_first_expiry_timestamp_seconds{namespace="sys",
          cluster_namespace="apps", cluster_name="prod"}'
        values: '0x10 605400x10'
    alert_rule_test:
      - eval_time: 10m
        alertname: FirstExpiryAhead
        exp_alerts: []
      - eval_time: 20m
        alertname: FirstExpiryAhead
        exp_alerts:
          - exp_labels:
              severity: 'warning'
              namespace: 'sys'
              cluster_namespace: 'apps'
              cluster_name: 'prod'
            exp_annotations:
              description: 'Check that spec.backup.records.maxAgeDays is the age that you meant.'
              runbook_url: 'docs/runbooks/FirstExpiryAhead.md'
              summary: 'The first records of apps/prod expire within a week'
  - name: a backup fails, and the next one makes up for it
    interval: 1m
    input_series:
      - series: 'creto_operator_backups_unhealthy{namespace="sys", pod="a"}'
        values: '0x10 2x30 0x30'
      - series: 'creto_operator_backups_unhealthy{namespace="sys", pod="b"}'
        values: '0x70'
    alert_rule_test:
      - eval_time: 20m
        alertname: BackupUnhealthy
        exp_alerts: []
      - eval_time: 35m
        alertname: BackupUnhealthy
        exp_alerts:
          - exp_labels: { severity: 'warning', namespace: 'sys' }
            exp_annotations:
              description: 'The newest backup of 2 CretoClusters failed, is late or was not
                verified.'
              runbook_url: 'docs/runbooks/BackupUnhealthy.md'
              summary: 'Chains of the operator in sys have no fresh backup'
      - eval_time: 50m
        alertname: BackupUnhealthy
        exp_alerts: []
