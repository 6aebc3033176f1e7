# Tests of relevo.rules.yml, for `promtool test rules`: each alert once when it must fire, and
# once a little before, when it must not.
rule_files: [relevo.rules.yml]
evaluation_interval: 1m
tests:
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
              description: "No other alert about this cluster can fire. All hosts are off, or Prometheus does not reach port 7948 (http.listen in relevo.yaml)."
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
              description: "No other alert about this cluster can fire. All hosts are off, or Prometheus does not reach port 7948 (http.listen in relevo.yaml)."
  - interval: 1m
    input_series:
      - {series: 'up{job="relevo",instance="n1"}', values: '1 0x20'}
      - {series: 'up{job="relevo",instance="n2"}', values: '1x20'}
      - {series: 'up{job="other",instance="n1"}', values: '0x20'}
      - {series: 'relevo_is_master{job="relevo",instance="n1"}', values: '0 stale'}
      - {series: 'relevo_is_master{job="relevo",instance="n2"}', values: '1x20'}
    alert_rule_test:
      - alertname: RelevoNoFigures
        eval_time: 10m
      - alertname: RelevoAgentSilent
        eval_time: 5m
      - alertname: RelevoAgentSilent
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: relevo, instance: n1}
            exp_annotations:
              summary: "n1 gives no figures"
              description: "The host is off or not reached, or its agent does not run. `relevo members` on another host tells which; `systemctl status relevo` there tells why."
  - interval: 1m
    input_series:
      - {series: 'relevo_is_master{job="relevo",instance="n1"}', values: '1 1 0 0 0 0'}
      - {series: 'relevo_is_master{job="relevo",instance="n2"}', values: '0 0 0 0 0 0'}
    alert_rule_test:
      - alertname: RelevoNoMaster
        eval_time: 1m
      - alertname: RelevoNoMaster
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: relevo}
            exp_annotations:
              summary: "Nobody is the master"
              description: "No host has run the control plane for a minute. `relevo explain` tells why none does."
  - name: manual failover, with a standby that is ready, then not ready, then off
    interval: 1m
    input_series:
      - {series: 'relevo_failover_possible{job="relevo",instance="n1"}', values: '0x40'}
      - {series: 'relevo_manual_failover_accepted{job="relevo",instance="n1"}', values: '1x40'}
      - {series: 'relevo_standby_ready{job="relevo",instance="n2"}', values: '1x10 0x10 stale'}
    alert_rule_test:
      - {alertname: RelevoNoFailover, eval_time: 10m}
      - alertname: RelevoNoFailover
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: critical, job: relevo}
            exp_annotations:
              summary: "The loss of the master would not be survived"
              description: "No standby could be promoted for five minutes. `relevo status` says why."
      - alertname: RelevoNoFailover
        eval_time: 39m
        exp_alerts:
          - exp_labels: {severity: critical, job: relevo}
            exp_annotations:
              summary: "The loss of the master would not be survived"
              description: "No standby could be promoted for five minutes. `relevo status` says why."
  - name: only services
    interval: 1m
    input_series:
      - {series: 'relevo_is_master{job="relevo",instance="n1"}', values: '0x30'}
      - {series: 'relevo_term{job="relevo",instance="n1"}', values: '0x30'}
      - {series: 'relevo_failover_possible{job="relevo",instance="n1"}', values: '0x30'}
    alert_rule_test:
      - {alertname: RelevoNoMaster, eval_time: 29m}
      - {alertname: RelevoNoFailover, eval_time: 29m}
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
      - {series: 'relevo_quorum{job="relevo",instance="n1"}', values: '1 0 0 0'}
      - {series: 'relevo_quorum{job="relevo",instance="n2"}', values: '1 1 0 0'}
    alert_rule_test:
      - alertname: RelevoNoQuorum
        eval_time: 2m
      - alertname: RelevoNoQuorum
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: relevo}
            exp_annotations:
              summary: "The voters are no majority"
              description: "Nobody can be promoted, and a master without the voters stops itself. `relevo members` shows who is missing."
  - interval: 1m
    input_series:
      - {series: 'relevo_failover_possible{job="relevo",instance="n4"}', values: '0x10'}
    alert_rule_test:
      - alertname: RelevoNoFailover
        eval_time: 4m
      - alertname: RelevoNoFailover
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: relevo}
            exp_annotations:
              summary: "The loss of the master would not be survived"
              description: "No standby could be promoted for five minutes. `relevo status` says why."
  - interval: 1m
    input_series:
      - {series: 'relevo_api_ready{job="relevo",instance="n1"}', values: '1 0 0 0'}
    alert_rule_test:
      - alertname: RelevoAPIDown
        eval_time: 1m
      - alertname: RelevoAPIDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: relevo, instance: n1}
            exp_annotations:
              summary: "The API of the master does not work"
              description: "n1 is the master, and its API server is not ready. `systemctl status` of its units there."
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
      - {series: 'relevo_members{job="relevo",instance="n1",status="failed"}', values: '0 2x10'}
    alert_rule_test:
      - alertname: RelevoMemberLost
        eval_time: 5m
      - alertname: RelevoMemberLost
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: relevo}
            exp_annotations:
              summary: "2 hosts are lost"
              description: "Gossip has not heard of them for five minutes. `relevo members` shows which."
  - interval: 1m
    input_series:
      - {series: 'relevo_replica_lag_seconds{job="relevo",instance="n2"}', values: '0 9 65 65 65'}
    alert_rule_test:
      - alertname: RelevoStandbyBehind
        eval_time: 2m
      - alertname: RelevoStandbyBehind
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: relevo, instance: n2}
            exp_annotations:
              summary: "The replica of n2 is 1m 5s old"
              description: "A standby that is further behind than max_lag (10 s) is not promoted."
  - interval: 1m
    input_series:
      - {series: 'relevo_confirming_standbys{job="relevo",instance="n1"}', values: '2 0x15'}
    alert_rule_test:
      - alertname: RelevoWritesNotProtected
        eval_time: 10m
      - alertname: RelevoWritesNotProtected
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: relevo, instance: n1}
            exp_annotations:
              summary: "No standby confirms the writes of n1"
              description: "Only the master has the last writes. `relevo status` says why, and what to do."
  - interval: 1m
    input_series:
      - {series: 'relevo_standby_ready{job="relevo",instance="n2"}', values: '1 0x15'}
    alert_rule_test:
      - alertname: RelevoStandbyNotReady
        eval_time: 10m
      - alertname: RelevoStandbyNotReady
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: relevo, instance: n2}
            exp_annotations:
              summary: "n2 could not take over"
              description: "`relevo status` says why, and what to do."
  - interval: 1m
    input_series:
      - {series: 'relevo_rehearsal_ok{job="relevo",instance="n2"}', values: '1 0 1'}
    alert_rule_test:
      - alertname: RelevoRehearsalFailed
        eval_time: 0m
      - alertname: RelevoRehearsalFailed
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: relevo, instance: n2}
            exp_annotations:
              summary: "n2 could not have taken over when that was tried last"
              description: "A rehearsal of a promotion failed. `relevo status` says at what; `relevo rehearse` tries again."
      - alertname: RelevoRehearsalFailed
        eval_time: 2m
  - interval: 1m
    input_series:
      - {series: 'relevo_paused{job="relevo",instance="n2"}', values: '1x200'}
    alert_rule_test:
      - alertname: RelevoPaused
        eval_time: 119m
      - alertname: RelevoPaused
        eval_time: 120m
        exp_alerts:
          - exp_labels: {severity: warning, job: relevo}
            exp_annotations:
              summary: "Automatic failover has been paused for two hours"
              description: "Was it forgotten? `relevo resume` ends it."
  - interval: 1m
    input_series:
      - {series: 'relevo_member_condition{job="relevo",instance="n1",node="n3",type="DiskFull"}', values: '_ 1 1'}
      - {series: 'relevo_member_condition{job="relevo",instance="n2",node="n3",type="DiskFull"}', values: '_ 1 1'}
      - {series: 'relevo_member_condition{job="relevo",instance="n2",node="n3",type="Hot"}', values: '1 1 1'}
    alert_rule_test:
      - alertname: RelevoBoardDying
        eval_time: 0m
      - alertname: RelevoBoardDying
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: relevo, node: n3, type: DiskFull}
            exp_annotations:
              summary: "n3: DiskFull"
              description: "The host is no good as a master any more. `relevo health n3` says what to do."
  - interval: 1m
    input_series:
      - {series: 'relevo_member_condition{job="relevo",instance="n1",node="n3",type="DiskFull"}', values: '1x20'}
      - {series: 'relevo_member_condition{job="relevo",instance="n2",node="n3",type="Hot"}', values: '1x20'}
    alert_rule_test:
      - alertname: RelevoBoardUnwell
        eval_time: 9m
      - alertname: RelevoBoardUnwell
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, job: relevo, node: n3, type: Hot}
            exp_annotations:
              summary: "n3: Hot"
              description: "`relevo health n3` says what to do."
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
      - {series: 'relevo_hook_runs_total{job="relevo",instance="n1",result="failed"}', values: '0 0 3 3'}
      - {series: 'relevo_hook_runs_total{job="relevo",instance="n1",result="ok"}', values: '0 1 3 3'}
    alert_rule_test:
      - alertname: RelevoHookFails
        eval_time: 1m
      - alertname: RelevoHookFails
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: relevo, instance: n1, result: failed}
            exp_annotations:
              summary: "A hook on n1 does not do its work"
              description: "`relevo status` names it; `journalctl -t relevo-hook` has what it said."
  - interval: 1m
    input_series:
      - {series: 'relevo_backup_ok{job="relevo",instance="n1"}', values: '1 0x130'}
    alert_rule_test:
      - alertname: RelevoBackupFails
        eval_time: 2h
      - alertname: RelevoBackupFails
        eval_time: 121m
        exp_alerts:
          - exp_labels: {severity: warning, job: relevo, instance: n1}
            exp_annotations:
              summary: "The backups of n1 fail, or are too old"
              description: "`relevo backup list` says why."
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
