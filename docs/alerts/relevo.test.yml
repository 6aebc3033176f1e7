# Tests of relevo.rules.yml, for `promtool test rules`: each alert once when it must fire, and
# once a little before, when it must not.
rule_files: [relevo.rules.yml]
evaluation_interval: 1m
tests:
  - name: a service is down, as two voters say; n3 is cut off from them
    interval: 1m
    input_series:
      - {series: 'relevo_quorum{job="relevo",instance="n1"}', values: '1x10'}
      - {series: 'relevo_quorum{job="relevo",instance="n2"}', values: '1x10'}
      - {series: 'relevo_quorum{job="relevo",instance="n3"}', values: '1 0x10'}
      - {series: 'relevo_problem{job="relevo",instance="n1",code="workloads-down",severity="critical",node="n3"}', values: '_ 1 1 1 stale _ 1 stale'}
      - {series: 'relevo_problem{job="relevo",instance="n2",code="workloads-down",severity="critical",node="n3"}', values: '_ 1 1 1 stale _ 1 stale'}
      - {series: 'relevo_workload_down{job="relevo",instance="n1",node="n3",namespace="home",name="wiki"}', values: '_ 1x10'}
      - {series: 'relevo_workload_down{job="relevo",instance="n1",node="n3",namespace="home",name="shop"}', values: '_ _ 1x10'}
      - {series: 'relevo_workload_down{job="relevo",instance="n2",node="n3",namespace="home",name="wiki"}', values: '_ 1x10'}
      - {series: 'relevo_problem{job="relevo",instance="n1",code="board-lost",severity="warning",node="n3"}', values: '_ 1x10'}
      - {series: 'relevo_problem{job="relevo",instance="n2",code="board-lost",severity="warning",node="n3"}', values: '_ 1x10'}
      - {series: 'relevo_problem{job="relevo",instance="n3",code="no-quorum.alone",severity="critical"}', values: '_ 1x10'}
      - {series: 'relevo_problem{job="relevo",instance="n3",code="board-lost",severity="warning",node="n1"}', values: '_ 1x10'}
    alert_rule_test:
      - {alertname: RelevoCritical, eval_time: 1m}
      - alertname: RelevoCritical
        eval_time: 2m
        exp_alerts: &down
          - exp_labels: {severity: critical, job: relevo, code: workloads-down, node: n3}
            exp_annotations:
              summary: "workloads-down (n3): shop, wiki"
              description: "`relevo status` says why, and what to do."
      - {alertname: RelevoCritical, eval_time: 5m, exp_alerts: *down} # while the master changes
      - {alertname: RelevoCritical, eval_time: 11m}
      - {alertname: RelevoWarning, eval_time: 5m}
      - alertname: RelevoWarning
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: relevo, code: board-lost, node: n3}
            exp_annotations:
              summary: "board-lost (n3)"
              description: "`relevo status` says why, and what to do."
  - name: nobody has a quorum
    interval: 1m
    input_series:
      - {series: 'relevo_quorum{job="relevo",instance="n3"}', values: '0x10'}
      - {series: 'relevo_problem{job="relevo",instance="n3",code="no-quorum",severity="critical",node="n1, n2"}', values: '1x10'}
    alert_rule_test:
      - alertname: RelevoCritical
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: relevo, code: no-quorum, node: "n1, n2"}
            exp_annotations:
              summary: "no-quorum (n1, n2)"
              description: "`relevo status` says why, and what to do."
  - name: one cluster cannot list its services, and of another no voter is scraped
    interval: 1m
    input_series:
      - {series: 'relevo_build_info{job="relevo",instance="n1"}', values: '1x20'}
      - {series: 'relevo_status{job="relevo",instance="n1",state="ok"}', values: '1 0x20'}
      - {series: 'relevo_status{job="relevo",instance="n1",state="unknown"}', values: '0 1x20'}
      - {series: 'relevo_build_info{job="second",instance="m4"}', values: '_ 1x20'}
      - {series: 'relevo_build_info{job="sound",instance="s1"}', values: '1x20'}
      - {series: 'relevo_status{job="sound",instance="s1",state="ok"}', values: '1x20'}
    alert_rule_test:
      - {alertname: RelevoStatusUnknown, eval_time: 10m}
      - alertname: RelevoStatusUnknown
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: relevo}
            exp_annotations: &unknown
              summary: "The state of the cluster is not known"
              description: "Problems may go unreported. If `relevo status` does not say UNKNOWN and why, make sure that Prometheus scrapes the voters."
          - exp_labels: {severity: warning, job: second}
            exp_annotations: *unknown
  - interval: 1m
    input_series:
      - {series: 'up{job="relevo",instance="n1"}', values: '1 1 0x10'}
      - {series: 'up{job="relevo",instance="n2"}', values: '1 1 1 1 0x10'}
      - {series: 'up{job="other",instance="n1"}', values: '0x10'}
      - {series: 'relevo_is_master{job="relevo",instance="n1"}', values: '1 1 stale'}
      - {series: 'relevo_is_master{job="relevo",instance="n2"}', values: '0 0 0 0 stale'}
    alert_rule_test:
      - alertname: RelevoNoFigures
        eval_time: 8m
      - alertname: RelevoNoFigures
        eval_time: 9m
        exp_alerts:
          - exp_labels: {severity: critical, job: relevo}
            exp_annotations:
              summary: "No agent gives figures"
              description: "No other alert about this cluster can fire. All hosts are off, or Prometheus does not reach port 7948 (the setting http.listen)."
  - interval: 1m
    input_series: # Prometheus has never reached an agent
      - {series: 'up{job="relevo",instance="n1"}', values: '0x10'}
    alert_rule_test:
      - alertname: RelevoNoFigures
        eval_time: 4m
      - alertname: RelevoNoFigures
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "No agent gives figures"
              description: "No other alert about this cluster can fire. All hosts are off, or Prometheus does not reach port 7948 (the setting http.listen)."
  - interval: 1m
    input_series:
      - {series: 'up{job="relevo",instance="n1"}', values: '1 0x20'}
      - {series: 'up{job="relevo",instance="n2"}', values: '1x20'}
      - {series: 'up{job="other",instance="n1"}', values: '0x20'}
      - {series: 'relevo_is_master{job="relevo",instance="n1"}', values: '0 stale'}
      - {series: 'relevo_is_master{job="relevo",instance="n2"}', values: '1x20'}
      - {series: 'relevo_members{job="relevo",instance="n2",status="failed"}', values: '0x10 1x10'}
    alert_rule_test:
      - {alertname: RelevoAgentSilent, eval_time: 15m}
      - alertname: RelevoNoFigures
        eval_time: 10m
      - alertname: RelevoAgentSilent
        eval_time: 5m
      - alertname: RelevoAgentSilent
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: relevo}
            exp_annotations:
              summary: "Prometheus misses more hosts than the cluster does"
              description: "`up == 0` lists the targets. Check http.listen and the firewall of those that `relevo members` shows as alive, and drop those of removed hosts."
  - interval: 1m
    input_series:
      - {series: 'relevo_is_master{job="relevo",instance="n1"}', values: '1 1 1 1 1'}
      - {series: 'relevo_is_master{job="relevo",instance="n2"}', values: '0 0 1 1 1'}
    alert_rule_test:
      - alertname: RelevoTwoMasters
        eval_time: 2m
      - alertname: RelevoTwoMasters
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, job: relevo}
            exp_annotations:
              summary: "Two hosts say that they are the master"
              description: "This must never be, also if all of them are of one cluster. Stop one by hand, and tell us."
  - interval: 1m
    input_series:
      - {series: 'relevo_master_changes_total{job="relevo",instance="n2",kind="automatic"}', values: '0 0 1 1 1'}
      - {series: 'relevo_master_changes_total{job="relevo",instance="n2",kind="asked"}', values: '0 1 1 1 1'}
    alert_rule_test:
      - alertname: RelevoMasterChanged
        eval_time: 1m
      - alertname: RelevoMasterChanged
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: relevo}
            exp_annotations:
              summary: "The master was replaced"
              description: "A standby took over by itself. `relevo history` tells why, `relevo diff-lost` on the old master what was lost."
  - interval: 1m
    input_series:
      - {series: 'relevo_host_filesystem_free_bytes{job="relevo",instance="n1",path="/"}', values: '10000000000-10000000x480'}
      - {series: 'relevo_host_filesystem_free_bytes{job="relevo",instance="n2",path="/"}', values: '5000000000x480'}
      - {series: 'relevo_host_filesystem_bytes{job="relevo",instance="n1",path="/"}', values: '30000000000x480'}
      - {series: 'relevo_host_filesystem_bytes{job="relevo",instance="n2",path="/"}', values: '30000000000x480'}
    alert_rule_test:
      - alertname: RelevoDiskFillsUp
        eval_time: 90m
      - alertname: RelevoDiskFillsUp
        eval_time: 3h
        exp_alerts:
          - exp_labels: {severity: warning, job: relevo, instance: n1, path: /}
            exp_annotations:
              summary: "/ of n1 is full within three days"
              description: "As it fills up now. `du -xh $(df --output=target / | tail -1) | sort -h | tail` finds what does it."
  - interval: 1m
    input_series:
      - {series: 'relevo_host_measured_timestamp_seconds{job="relevo",instance="n1"}', values: '0 60 60x10'}
    alert_rule_test:
      - alertname: RelevoNotMeasuring
        eval_time: 4m
      - alertname: RelevoNotMeasuring
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: relevo, instance: n1}
            exp_annotations:
              summary: "n1 has not measured its health for 5m 0s"
              description: "Or its clock differs from that of Prometheus by as much."
