# The tests of relevo.rules.yml that span a day. promtool evaluates every rule at every step, so
# these take longer steps than relevo.test.yml, but stay within Prometheus's lookback of 5 minutes.
rule_files: [relevo.rules.yml]
evaluation_interval: 4m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="relevo",instance="n1"}', values: '1 1 0x3000'}
      - {series: 'up{job="relevo",instance="n2"}', values: '1 1 1 1 0x3000'}
      - {series: 'up{job="other",instance="n1"}', values: '0x3000'}
      - {series: 'relevo_is_master{job="relevo",instance="n1"}', values: '1 1 stale'}
      - {series: 'relevo_is_master{job="relevo",instance="n2"}', values: '0 0 0 0 stale'}
    alert_rule_test:
      - alertname: RelevoNoFigures
        eval_time: 23h
        exp_alerts: &nofigures
          - exp_labels: {severity: critical, job: relevo}
            exp_annotations:
              summary: "No agent gives figures"
              description: "No other alert about this cluster can fire. All hosts are off, or Prometheus does not reach port 7948 (the setting http.listen)."
  - interval: 1m
    input_series: # two clusters: one is silent for more than a day
      - {series: 'up{job="relevo",instance="n1"}', values: '1 1 0x3000'}
      - {series: 'up{job="second",instance="m1"}', values: '1x3000'}
      - {series: 'relevo_is_master{job="relevo",instance="n1"}', values: '1 1 stale'}
      - {series: 'relevo_is_master{job="second",instance="m1"}', values: '1x3000'}
    alert_rule_test:
      - alertname: RelevoNoFigures
        eval_time: 25h
        exp_alerts: *nofigures
