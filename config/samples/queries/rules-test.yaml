# Tests of rules.yaml, for `promtool test rules`.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
  - name: a value at its threshold fires once for two gateways, and outlasts a restart
    interval: 30s
    input_series:
      - series: cretoai_api_query_groups_at_threshold{pod="a",query="failed-sign-ins-by-address"}
        values: 0x3 2 2 stale
      - series: cretoai_api_query_groups_at_threshold{pod="b",query="failed-sign-ins-by-address"}
        values: 0x3 2 2 stale
    alert_rule_test:
      - eval_time: 1m
        alertname: RepeatedFailedSignIns
        exp_alerts: []
      - eval_time: 3m
        alertname: RepeatedFailedSignIns
        exp_alerts:
          - exp_labels: {severity: warning, query: failed-sign-ins-by-address}
            exp_annotations:
              summary: 2 addresses or actors failed to sign in repeatedly
              link: https://ledger.example.com/#review?name=failed-sign-ins-by-address&at=180
  - name: an overflow at one gateway is reported
    interval: 1m
    input_series:
      - series: cretoai_api_query_groups_overflow{pod="a",query="q"}
        values: 0 0 1
      - series: cretoai_api_query_groups_overflow{pod="b",query="q"}
        values: 0 0 0
    alert_rule_test:
      - eval_time: 1m
        alertname: QueryHasTooManyValues
        exp_alerts: []
      - eval_time: 2m
        alertname: QueryHasTooManyValues
        exp_alerts:
          - exp_labels: {severity: warning, query: q}
            exp_annotations:
              summary: Some values of the query q are not counted, so its alert may be missed
              link: https://ledger.example.com/#review?name=q&at=120
  - name: matches without the field fire once they could have reached the threshold
    interval: 1m
    input_series:
      - series: cretoai_api_query_ungrouped_matches{pod="a",query="q"}
        values: 0 4 5
    alert_rule_test:
      - eval_time: 1m
        alertname: QueryLeavesOutMatches
        exp_alerts: []
      - eval_time: 2m
        alertname: QueryLeavesOutMatches
        exp_alerts:
          - exp_labels: {severity: warning, query: q}
            exp_annotations: {summary: 5 matches of q lack the field of its threshold}
  - name: advice fires once it has lasted a minute
    interval: 1m
    input_series:
      - series: cretoai_api_query_advice{pod="a",query="q",code="lacking_field"}
        values: 1 1
    alert_rule_test:
      - eval_time: 0m
        alertname: QueryMayBeWrong
        exp_alerts: []
      - eval_time: 1m
        alertname: QueryMayBeWrong
        exp_alerts:
          - exp_labels: {severity: warning, query: q, code: lacking_field}
            exp_annotations:
              summary: The query q has the advice lacking_field; see the gateways' logs
