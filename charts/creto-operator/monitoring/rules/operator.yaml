# Alerts on the operator. Its series need the label namespace.
groups:
  - name: creto-operator
    interval: 30s
    rules:
      # The time stands still while passes fail and while none is begun. Where there is no
      # CretoCluster there is no pass.
      - alert: OperatorNotReconciling
        expr: >-
          time() - max by (namespace) (creto_operator_last_success_timestamp_seconds) > 600
          and
          max by (namespace) (creto_operator_clusters) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The operator in {{ $labels.namespace }} fails for every CretoCluster
          description: No reconcile has succeeded for over 10 minutes.
          runbook_url: docs/runbooks/OperatorNotReconciling.md

      # The operator may do its work for all other CretoClusters.
      - alert: ClusterStuck
        expr: max by (namespace) (creto_operator_clusters_stuck) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The operator in {{ $labels.namespace }} cannot proceed with a CretoCluster
          description: 'Number of CretoClusters that need intervention: {{ $value }}.'
          runbook_url: docs/runbooks/ClusterStuck.md

      - alert: OperatorWatchesFail
        expr: sum by (namespace) (increase(creto_operator_watch_errors_total[15m])) > 5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The operator in {{ $labels.namespace }} cannot watch its resources
          description: Its watches on the API server failed {{ $value | humanize }} times in 15
            minutes.
          runbook_url: docs/runbooks/OperatorWatchesFail.md

      - alert: BackupUnhealthy
        expr: max by (namespace) (creto_operator_backups_unhealthy) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Chains of the operator in {{ $labels.namespace }} have no fresh backup
          description: The newest backup of {{ $value }} CretoClusters failed, is late or was not
            verified.
          runbook_url: docs/runbooks/BackupUnhealthy.md

      - alert: BackupOverdue
        expr: |
          max by (namespace, cluster_namespace, cluster_name) (
            time() - creto_operator_last_verified_backup_timestamp_seconds
              > creto_operator_backup_max_age_seconds
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} has no recent
            verified backup'
          description: Its newest verified backup in the present destination is older than its
            schedule allows.
          runbook_url: docs/runbooks/BackupOverdue.md

      # The operator reads the lag about once a minute.
      - alert: ArchiveLagging
        expr: |
          max by (namespace, cluster_namespace, cluster_name) (
            time() - creto_operator_archived_until_timestamp_seconds
              > creto_operator_archive_max_lag_seconds + 120
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} is not being
            archived'
          description: Certified records take longer than maxLagSeconds to reach the bucket.
          runbook_url: docs/runbooks/ArchiveLagging.md

      - alert: ArchiveDegraded
        expr: |
          max by (namespace, cluster_namespace, cluster_name) (creto_operator_archive_degraded) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The archive of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} is
            degraded
          description: Records are missing from the bucket or have expired too early, an age needs
            a confirmation, or merges keep failing.
          runbook_url: docs/runbooks/ArchiveDegraded.md

      - alert: FirstExpiryAhead
        expr: |
          max by (namespace, cluster_namespace, cluster_name)
            (creto_operator_first_expiry_timestamp_seconds) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The first records of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }}
            expire within a week
          description: Check that spec.backup.records.maxAgeDays is the age that you meant.
          runbook_url: docs/runbooks/FirstExpiryAhead.md

      - alert: AnchorsUnwitnessed
        expr: |
          max by (namespace, cluster_namespace, cluster_name) (
            creto_operator_anchors_unwitnessed
          ) > 0
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: A witness does not cosign {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }}
          description: Writes continue, but an auditor may see this time as unwitnessed.
          runbook_url: docs/runbooks/AnchorsUnwitnessed.md

      - alert: HistoryUnavailable
        expr: |
          max by (namespace, cluster_namespace, cluster_name) (
            creto_operator_history_unavailable
          ) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: No history reader of {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }}
            is ready
          description: Writes continue, but pruned records cannot be read.
          runbook_url: docs/runbooks/HistoryUnavailable.md

      - alert: StandbyStale
        expr: |
          max by (namespace, cluster_namespace, cluster_name) (
            time() - creto_operator_standby_archived_timestamp_seconds
              > creto_operator_standby_max_age_seconds
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The standby {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }} has no
            recent records
          description: A failover would lose the events that have not reached its bucket.
          runbook_url: docs/runbooks/StandbyStale.md

      - alert: ClusterSuperseded
        expr: |
          max by (namespace, cluster_namespace, cluster_name) (
            creto_operator_cluster_superseded
          ) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: A restored chain continues
            {{ $labels.cluster_namespace }}/{{ $labels.cluster_name }}
          description: Events that reach this cluster will not be in the restored ledger.
          runbook_url: docs/runbooks/ClusterSuperseded.md

      - alert: OperatorWithoutLeader
        expr: max by (namespace) (creto_operator_leader) < 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: No operator in {{ $labels.namespace }} holds the lease
          description: Chains keep running, but are not reconciled.
          runbook_url: docs/runbooks/OperatorWithoutLeader.md

      # There may be one in several namespaces, and Prometheus only remembers which there were.
      - alert: OperatorAbsent
        expr: >-
          group by (namespace) (last_over_time(creto_operator_leader[1d]))
          unless group by (namespace) (creto_operator_leader)
          or absent(last_over_time(creto_operator_leader[1d]))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The operator{{ with $labels.namespace }} in {{ . }}{{ end }} is absent
          description: Prometheus has seen no metric of it for 10 minutes. Chains keep running, but
            are not reconciled.
          runbook_url: docs/runbooks/OperatorAbsent.md
