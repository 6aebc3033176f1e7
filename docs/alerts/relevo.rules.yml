# Alert rules for Prometheus 2.42 or later. The agents' /metrics are expected in one job for each
# cluster. Checked by `promtool check rules` and, with relevo.test.yml, `promtool test rules`.
groups:
  - name: relevo
    rules:
      - alert: RelevoCritical
        # This rule and the next cover every problem of `relevo status`. Several hosts export each, and it raises one alert.
        # A host that is cut off takes the others for lost, so it is ignored while those have a quorum.
        expr: >
          max by (job, code, node, name) (
            relevo_problem{severity="critical"}
            unless on (job, instance) (relevo_quorum == 0 and on (job) relevo_quorum == 1))
        for: 1m
        keep_firing_for: 3m # A new master has to find the problems of services again.
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.code }}{{ with $labels.name }}: {{ . }}{{ end }}{{ with $labels.node }} ({{ . }}){{ end }}
            {{- if eq $labels.code "workloads-down" }}
            {{- range $i, $down := printf "max by (name) (relevo_workload_down{job=%q, node=%q})" $labels.job $labels.node | query | sortByLabel "name" }}
            {{- if $i }},{{ else }}:{{ end }} {{ label "name" $down }}{{ end }}{{ end }}
          description: "`relevo status` says why, and what to do."

      - alert: RelevoWarning
        expr: >
          max by (job, code, node, name) (
            relevo_problem{severity="warning"}
            unless on (job, instance) (relevo_quorum == 0 and on (job) relevo_quorum == 1))
        for: 5m
        keep_firing_for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.code }}{{ with $labels.name }}: {{ . }}{{ end }}{{ with $labels.node }} ({{ . }}){{ end }}"
          description: "`relevo status` says why, and what to do."

      - alert: RelevoStatusUnknown
        expr: max by (job) (relevo_build_info) unless on (job) relevo_status{state!="unknown"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The state of the cluster is not known
          description: Problems may go unreported. If `relevo status` does not say UNKNOWN and why, make sure that Prometheus scrapes the voters.

      # The other alerts go by figures, and stay silent when there are none. `up` alone does not
      # tell which jobs are relevo's: ALERTS keeps the alert going after a day.
      - alert: RelevoNoFigures
        expr: max by (job) (up) == 0 and on (job) (last_over_time(relevo_is_master[1d]) or ALERTS{alertname="RelevoNoFigures"}) or absent_over_time(relevo_is_master[1d])
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No agent gives figures
          description: No other alert about this cluster can fire. All hosts are off, or Prometheus does not reach port 7948 (the setting http.listen).

      - alert: RelevoAgentSilent
        # A host that the cluster has lost is a problem of its own.
        expr: count by (job) (up == 0) > max by (job) (relevo_members{status="failed"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus misses more hosts than the cluster does
          description: "`up == 0` lists the targets. Check http.listen and the firewall of those that `relevo members` shows as alive, and drop those of removed hosts."

      - alert: RelevoTwoMasters
        expr: sum by (job) (relevo_is_master) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Two hosts say that they are the master
          description: This must never be, also if all of them are of one cluster. Stop one by hand, and tell us.

      - alert: RelevoMasterChanged
        expr: max by (job) (increase(relevo_master_changes_total{kind="automatic"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: The master was replaced
          description: A standby took over by itself. `relevo history` tells why, `relevo diff-lost` on the old master what was lost.

      - alert: RelevoDiskFillsUp
        expr: predict_linear(relevo_host_filesystem_free_bytes[6h], 3 * 86400) < 0 and relevo_host_filesystem_free_bytes / relevo_host_filesystem_bytes < 0.3
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.path }} of {{ $labels.instance }} is full within three days"
          description: As it fills up now. `du -xh $(df --output=target {{ $labels.path }} | tail -1) | sort -h | tail` finds what does it.

      - alert: RelevoNotMeasuring
        expr: time() - relevo_host_measured_timestamp_seconds > 120
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not measured its health for {{ $value | humanizeDuration }}"
          description: Or its clock differs from that of Prometheus by as much.
