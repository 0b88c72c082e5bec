# Prometheus alerts on the queries in queries.toml. Every gateway counts the whole ledger, so the
# rules take the maximum, never the sum. The minute bridges a restart.
groups:
  - name: creto-queries
    rules:
      - alert: RootAccountUsed
        expr: |
          max by (namespace, creto)
            (max_over_time(cretoai_api_query_recent_matches{query="root-account"}[1m])) > 0
        labels: {severity: critical}
        annotations: {summary: "A root account was used {{ $value }} times"}
      - alert: AuditLogStopped
        expr: |
          max by (namespace, creto)
            (max_over_time(cretoai_api_query_recent_matches{query="audit-log-stopped"}[1m])) > 0
        labels: {severity: critical}
        annotations: {summary: "An audit log was stopped or cleared"}
      - alert: ManyFailedSignIns
        expr: |
          max by (namespace, creto)
            (max_over_time(cretoai_api_query_recent_matches{query="failed-sign-ins"}[1m])) > 20
        labels: {severity: warning}
        annotations: {summary: "{{ $value }} sign-ins failed within five minutes"}
      - alert: QueryNotCounted
        expr: |
          max by (namespace, creto, query) (cretoai_api_query_up) == 0
            or (max by (namespace, creto) (max_over_time(cretoai_api_query_up[1h]))
              unless max by (namespace, creto) (cretoai_api_query_up))
            or absent(cretoai_api_query_up)
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "No gateway counts all matches of a query; see the gateways' logs"}
