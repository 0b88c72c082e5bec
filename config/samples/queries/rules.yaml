# Prometheus alerts on the queries in queries.toml. Every gateway counts the whole ledger, so the
# rules take the maximum, never the sum. The minute bridges a restart.
# In the links, replace ledger.example.com with the address of your explorer.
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
      - alert: RepeatedFailedSignIns
        expr: |
          max by (namespace, creto, query) (max_over_time(
            cretoai_api_query_groups_at_threshold{query=~"failed-sign-ins-by-.+"}[1m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} addresses or actors failed to sign in repeatedly"
          link: >-
            https://ledger.example.com/#review?name={{ $labels.query }}&at={{ query "time()"
            | first | value | printf "%.0f" }}
      - alert: QueryHasTooManyValues
        expr: |
          max by (namespace, creto, query)
            (max_over_time(cretoai_api_query_groups_overflow[1m])) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            Some values of the query {{ $labels.query }} are not counted, so its alert may be missed
          link: >-
            https://ledger.example.com/#review?name={{ $labels.query }}&at={{ query "time()"
            | first | value | printf "%.0f" }}
      # Five is the threshold of the queries, so these matches alone could have reached it.
      - alert: QueryLeavesOutMatches
        expr: |
          max by (namespace, creto, query)
            (max_over_time(cretoai_api_query_ungrouped_matches[1m])) >= 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} matches of {{ $labels.query }} lack the field of its threshold"
      - alert: QueryMayBeWrong
        expr: max by (namespace, creto, query, code) (cretoai_api_query_advice) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            The query {{ $labels.query }} has the advice {{ $labels.code }}; see the gateways' logs
      - alert: QueryNotCounted
        expr: |
          max by (namespace, creto, query) (cretoai_api_query_up) == 0
            or (max by (namespace, creto) (max_over_time(cretoai_api_query_up[1h]))
              unless max by (namespace, creto) (cretoai_api_query_up))
            or absent(cretoai_api_query_up)
        for: 2m
        labels: {severity: warning}
        annotations: {summary: "No gateway counts all matches of a query; see the gateways' logs"}
