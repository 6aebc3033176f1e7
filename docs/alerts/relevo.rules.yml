# Alert rules for Prometheus. The agents' /metrics are expected in one job for each
# cluster. Checked by `promtool check rules` and, with relevo.test.yml, `promtool test rules`.
groups:
  - name: relevo
    rules:
      # The other alerts go by figures, and stay silent when there are none. `up` alone does not
      # tell which jobs are relevo's: ALERTS keeps the alert going after a day.
      - alert: RelevoNoFigures
        expr: max by (job) (up) == 0 and on (job) (last_over_time(relevo_is_master[1d]) or ALERTS{alertname="RelevoNoFigures"}) or absent_over_time(relevo_is_master[1d])
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No agent gives figures
          description: No other alert about this cluster can fire. All hosts are off, or Prometheus does not reach port 7948 (http.listen in relevo.yaml).

      - alert: RelevoAgentSilent
        expr: up == 0 and on (job) relevo_is_master
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gives no figures"
          description: The host is off or not reached, or its agent does not run. `relevo members` on another host tells which; `systemctl status relevo` there tells why.

      - alert: RelevoNoMaster
        # A cluster that only announces services has had no term, and has no standby.
        expr: max by (job) (relevo_is_master) == 0 unless on (job) (max by (job) (relevo_term) == 0 unless on (job) relevo_standby_ready)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Nobody is the master
          description: No host has run the control plane for a minute. `relevo explain` tells why none does.

      - alert: RelevoTwoMasters
        expr: sum by (job) (relevo_is_master) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Two hosts say that they are the master
          description: This must never be, also if all of them are of one cluster. Stop one by hand, and tell us.

      - alert: RelevoNoQuorum
        expr: max by (job) (relevo_quorum) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The voters are no majority
          description: Nobody can be promoted, and a master without the voters stops itself. `relevo members` shows who is missing.

      - alert: RelevoNoFailover
        # With accept_manual_failover, a ready standby is enough.
        expr: >
          max by (job) (relevo_failover_possible) == 0
          unless on (job) (max by (job) (relevo_term) == 0 unless on (job) relevo_standby_ready)
          unless on (job) (relevo_manual_failover_accepted == 1 and on (job) relevo_standby_ready == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The loss of the master would not be survived
          description: No standby could be promoted for five minutes. `relevo status` says why.

      - alert: RelevoAPIDown
        expr: relevo_api_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The API of the master does not work
          description: "{{ $labels.instance }} is the master, and its API server is not ready. `systemctl status` of its units there."

      - alert: RelevoMasterChanged
        expr: max by (job) (increase(relevo_master_changes_total{kind="automatic"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: The master was replaced
          description: A standby took over by itself. `relevo history` tells why, `relevo diff-lost` on the old master what was lost.

      - alert: RelevoMemberLost
        expr: max by (job) (relevo_members{status="failed"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} hosts are lost"
          description: Gossip has not heard of them for five minutes. `relevo members` shows which.

      - alert: RelevoStandbyBehind
        expr: relevo_replica_lag_seconds > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The replica of {{ $labels.instance }} is {{ $value | humanizeDuration }} old
          description: A standby that is further behind than max_lag (10 s) is not promoted.

      - alert: RelevoWritesNotProtected
        expr: relevo_confirming_standbys == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: No standby confirms the writes of {{ $labels.instance }}
          description: "Only the master has the last writes. `relevo status` says why, and what to do."

      - alert: RelevoStandbyNotReady
        expr: relevo_standby_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not take over"
          description: "`relevo status` says why, and what to do."

      - alert: RelevoRehearsalFailed
        expr: relevo_rehearsal_ok == 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} could not have taken over when that was tried last"
          description: A rehearsal of a promotion failed. `relevo status` says at what; `relevo rehearse` tries again.

      - alert: RelevoPaused
        expr: max by (job) (relevo_paused) == 1
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: Automatic failover has been paused for two hours
          description: Was it forgotten? `relevo resume` ends it.

      - alert: RelevoBoardDying
        expr: max by (job, node, type) (relevo_member_condition{type=~"ReadOnlyRoot|FilesystemErrorsGrowing|DiskErrors|DiskFull|InodesFull|DiskSlow|ClockImplausible"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }}: {{ $labels.type }}"
          description: The host is no good as a master any more. `relevo health {{ $labels.node }}` says what to do.

      - alert: RelevoBoardUnwell
        expr: max by (job, node, type) (relevo_member_condition{type!~"ReadOnlyRoot|FilesystemErrorsGrowing|DiskErrors|DiskFull|InodesFull|DiskSlow|ClockImplausible"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }}: {{ $labels.type }}"
          description: "`relevo health {{ $labels.node }}` says what to do."

      - alert: RelevoDiskFillsUp
        expr: predict_linear(relevo_host_filesystem_free_bytes[6h], 3 * 86400) < 0 and relevo_host_filesystem_free_bytes / relevo_host_filesystem_bytes < 0.3
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.path }} of {{ $labels.instance }} is full within three days"
          description: As it fills up now. `du -xh $(df --output=target {{ $labels.path }} | tail -1) | sort -h | tail` finds what does it.

      - alert: RelevoHookFails
        expr: increase(relevo_hook_runs_total{result="failed"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: A hook on {{ $labels.instance }} does not do its work
          description: "`relevo status` names it; `journalctl -t relevo-hook` has what it said."

      - alert: RelevoBackupFails
        expr: relevo_backup_ok == 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: The backups of {{ $labels.instance }} fail, or are too old
          description: "`relevo backup list` says why."

      - alert: RelevoNotMeasuring
        expr: time() - relevo_host_measured_timestamp_seconds > 120
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not measured its health for {{ $value | humanizeDuration }}"
          description: Or its clock differs from that of Prometheus by as much.
