package api

import (
	"fmt"
	"slices"

	"relevo.dev/relevo/health"
)

// Family describes a metric independently of its values. docs/reference/metrics.md is generated from all
// of them.
type Family struct {
	Name   string
	Type   MetricType
	Labels []string
	Help   string
}

// Families returns all metrics that an agent may show, in the order of docs/reference/metrics.md:
// cluster, host, process of the agent. Tests of other packages compare them with what agents
// show.
func Families() []Family { return slices.Clone(families) }

var families = []Family{
	{"relevo_build_info", Gauge, []string{"version"}, "Always 1; the version is in the label."},
	{"relevo_status", Gauge, []string{"state"}, "1 for the state that relevo status has: ok, unknown, warning or critical. Only on hosts that export the status."},
	{"relevo_problem", Gauge, []string{"code", "severity", "node", "name"}, "Number of problems in relevo status with that code, about those hosts, and about that service, file or condition. Only on hosts that export the status."},
	{"relevo_workloads", Gauge, nil, "Services that should run. Only on hosts that export the status, and while a master lists them."},
	{"relevo_workloads_running", Gauge, nil, "Those of them that run."},
	{"relevo_workloads_surviving", Gauge, nil, "Those of the running ones that would survive the loss of their host."},
	{"relevo_workload_down", Gauge, []string{"node", "namespace", "name"}, "1 for each service that is down or impaired because of that host."},
	{"relevo_term", Gauge, nil, "Current term; grows by one at each change of the master. Only on voters and candidates."},
	{"relevo_is_master", Gauge, nil, "1 on the host that holds the master lease."},
	{"relevo_is_arbiter", Gauge, nil, "1 on the voter that grants the lease."},
	{"relevo_lease_remaining_seconds", Gauge, nil, "Time until the master's lease expires. Absent on other hosts, and while paused."},
	{"relevo_quorum", Gauge, nil, "1 if an arbiter is known, which takes a majority of the voters. Only on voters and candidates."},
	{"relevo_voters", Gauge, nil, "Voters in the Raft configuration. Only on voters and candidates."},
	{"relevo_paused", Gauge, nil, "1 while automatic failover is paused. Only on voters and candidates."},
	{"relevo_failover_possible", Gauge, nil, "1 if the cluster would survive the loss of the master now, as relevo status says. Only on the arbiter, and on voters without a quorum."},
	{"relevo_manual_failover_accepted", Gauge, nil, "1 if a member has accept_manual_failover, and the cluster has too few hosts for an automatic one."},
	{"relevo_master_changes_total", Counter, []string{"kind"}, "Changes of the master that this agent has seen: automatic, or asked (by a person)."},
	{"relevo_members", Gauge, []string{"status"}, "Members that are alive, failed or left."},
	{"relevo_member_condition", Gauge, []string{"node", "type"}, "1 for each active condition that a member last gossiped, even a lost member."},
	{"relevo_standby_ready", Gauge, nil, "1 if this standby could be promoted, by its own checks and those of the arbiter."},
	{"relevo_replica_lag_seconds", Gauge, nil, "Time since this standby's replica was last up to date."},
	{"relevo_replica_lag_revisions", Gauge, nil, "Revisions that this standby is behind, as last heard."},
	{"relevo_replica_revision", Gauge, nil, "Newest revision in this host's replica."},
	{"relevo_replica_stalled", Gauge, nil, "1 while this standby's stream has stalled behind the master."},
	{"relevo_confirming_standbys", Gauge, nil, "On a master with synchronous replication: standbys that confirm each write. 0 = writes are unprotected."},
	{"relevo_firewall_flushes_total", Counter, nil, "How often another program has removed the firewall rule of synchronous replication."},
	{"relevo_app_copy_age_seconds", Gauge, []string{"app"}, "Time since an application's copy last equalled its data. Only on the master; absent without a copy."},
	{"relevo_backup_age_seconds", Gauge, []string{"node"}, "Age of this host's newest good backup, if there is one. While that host is missing, the arbiter exports this and the next three with its name as node."},
	{"relevo_backup_size_bytes", Gauge, []string{"node"}, "Size of that backup, with the data of services."},
	{"relevo_backup_started_age_seconds", Gauge, []string{"node"}, "Age of this host's newest backup that passed a restore test, if there is one."},
	{"relevo_backup_ok", Gauge, []string{"node"}, "0 while relevo status warns of this host's backups. Absent without backup.folder."},
	{"relevo_replica_verified", Gauge, nil, "1 if this host's replica passed its last verification."},
	{"relevo_replica_verified_timestamp_seconds", Gauge, nil, "Unix time of that verification."},
	{"relevo_rehearsal_ok", Gauge, nil, "1 if this host's last rehearsal succeeded."},
	{"relevo_rehearsal_ready_seconds", Gauge, nil, "How long a promotion took in that rehearsal, until the first read."},
	{"relevo_rehearsal_timestamp_seconds", Gauge, nil, "Unix time of that rehearsal."},
	{"relevo_api_ready", Gauge, nil, "1 if this master's API server is ready."},
	{"relevo_hook_runs_total", Counter, []string{"result"}, "Runs of hooks: ok, failed, or skipped because a hook was slow."},
	{"relevo_domains", Gauge, nil, "Number of peered domains."},
	{"relevo_domain_up", Gauge, []string{"domain"}, "1 while this agent has an unexpired service list of that domain."},
	{"relevo_domain_services", Gauge, []string{"domain"}, "Services in that list."},
	{"relevo_domain_lists_refused_total", Counter, []string{"domain", "reason"}, "Lists that this agent refused: forged, replayed, old, oversized or malformed."},
	{"relevo_dns_questions_total", Counter, []string{"result"}, "Queries at dns.listen: answered, unknown (no such name), refused, or truncated (sent to TCP)."},

	{"relevo_host_condition", Gauge, []string{"type"}, "1 if the condition of relevo health is active, 0 if not, absent if unknown."},
	{"relevo_host_unknown", Gauge, []string{"what"}, "1 for each collector that cannot measure on this host; relevo health says why."},
	{"relevo_host_measured_timestamp_seconds", Gauge, nil, "Unix time at which the last round of measurements began."},
	{"relevo_host_board_info", Gauge, []string{"model", "revision", "container"}, "Always 1; the hardware, and the kind of container."},
	{"relevo_host_boot_info", Gauge, []string{"cause"}, "Always 1; why the host booted: power-on, restart, watchdog, brownout, over-temperature, over-voltage, crash."},
	{"relevo_host_uptime_seconds", Gauge, nil, "Time since the kernel started."},

	{"relevo_host_under_voltage", Gauge, nil, "1 if the supply was below 4.63 V in the last round. Absent without a sensor."},
	{"relevo_host_under_voltages_total", Counter, nil, "Under-voltage events since the agent started."},
	{"relevo_host_throttled", Gauge, []string{"by"}, "1 if the kernel or the processor throttles to stay cool. It misses the throttling by a Raspberry Pi's firmware."},
	{"relevo_host_supply_amperes", Gauge, nil, "Current that the power supply offers to a Pi 5."},
	{"relevo_host_temperature_celsius", Gauge, nil, "Temperature of the processor."},
	{"relevo_host_cooling_state", Gauge, []string{"device", "type"}, "Level of a cooling device: a fan, or the kernel's frequency limit."},
	{"relevo_host_cooling_state_max", Gauge, []string{"device", "type"}, "Highest level of that device."},

	{"relevo_host_cpus", Gauge, nil, "CPU cores that the kernel uses."},
	{"relevo_host_cpu_busy_ratio", Gauge, nil, "Busy share of all cores in the last round, 0 to 1."},
	{"relevo_host_cpu_iowait_ratio", Gauge, nil, "I/O wait share of all cores in the last round, 0 to 1."},
	{"relevo_host_cpu_frequency_hertz", Gauge, nil, "Frequency that the kernel requested for the fastest core."},
	{"relevo_host_cpu_frequency_max_hertz", Gauge, nil, "Highest frequency of the CPU."},
	{"relevo_host_load1", Gauge, nil, "Load average over 1 minute."},
	{"relevo_host_load5", Gauge, nil, "Load average over 5 minutes."},
	{"relevo_host_load15", Gauge, nil, "Load average over 15 minutes."},
	{"relevo_host_pressure_waiting_seconds_total", Counter, []string{"resource"}, "Time in which some tasks waited for cpu, memory or io. Needs the kernel parameter psi=1."},
	{"relevo_host_pressure_stalled_seconds_total", Counter, []string{"resource"}, "Time in which all tasks waited for that resource. Needs psi=1."},

	{"relevo_host_memory_bytes", Gauge, nil, "Total memory of the host."},
	{"relevo_host_memory_available_bytes", Gauge, nil, "Memory available without swapping."},
	{"relevo_host_memory_cgroup", Gauge, nil, "1 if control groups can limit memory, as kubelet needs: cgroup_enable=memory on a Pi."},
	{"relevo_host_oom_kills_total", Counter, nil, "Processes killed for lack of memory since boot."},
	{"relevo_host_swap_bytes", Gauge, nil, "Total swap space."},
	{"relevo_host_swap_used_bytes", Gauge, nil, "Swap space in use."},
	{"relevo_host_swap_in_bytes_total", Counter, nil, "Read from swap since boot."},
	{"relevo_host_swap_out_bytes_total", Counter, nil, "Written to swap since boot."},
	{"relevo_host_zram_data_bytes", Gauge, nil, "Uncompressed size of the data in zram."},
	{"relevo_host_zram_memory_bytes", Gauge, nil, "Memory that zram uses for that data."},

	{"relevo_host_filesystem_bytes", Gauge, []string{"path"}, "Size of the file system that holds path."},
	{"relevo_host_filesystem_free_bytes", Gauge, []string{"path"}, "Space available to unprivileged users."},
	{"relevo_host_filesystem_files", Gauge, []string{"path"}, "Total number of inodes."},
	{"relevo_host_filesystem_files_free", Gauge, []string{"path"}, "Number of free inodes."},
	{"relevo_host_filesystem_readonly", Gauge, []string{"path"}, "1 if the file system is read-only."},
	{"relevo_host_ext4_errors_total", Counter, []string{"device"}, "Errors recorded in the superblock, until e2fsck clears them."},
	{"relevo_host_ext4_last_error_timestamp_seconds", Gauge, []string{"device"}, "Unix time of the last error, if there is one."},
	{"relevo_host_ext4_written_bytes_total", Counter, []string{"device"}, "Written since the file system was created."},
	{"relevo_host_drive_read_bytes_total", Counter, []string{"drive"}, "Read from the drive since boot."},
	{"relevo_host_drive_written_bytes_total", Counter, []string{"drive"}, "Written to the drive since boot."},
	{"relevo_host_drive_busy_seconds_total", Counter, []string{"drive"}, "Time in which the drive was busy."},
	{"relevo_host_drive_write_seconds", Gauge, []string{"drive"}, "Mean write latency in the last round, if it had writes."},
	{"relevo_host_drive_flush_seconds", Gauge, []string{"drive"}, "Mean flush (fsync) latency in the last round, if it had flushes."},
	{"relevo_host_drive_in_flight", Gauge, []string{"drive"}, "Requests that the drive has not answered yet."},
	{"relevo_host_drive_errors_total", Counter, []string{"drive"}, "Command and transfer errors since the device appeared, if the kernel reports them."},
	{"relevo_host_drive_worn_ratio", Gauge, []string{"drive"}, "Used share of an eMMC's rated life, in steps of 0.1; 1.1 is beyond it."},
	{"relevo_host_drive_reserve_state", Gauge, []string{"drive"}, "Spare blocks of an eMMC: 1 normal, 2 80 % used, 3 90 % used."},
	{"relevo_host_own_writes_total", Counter, nil, "Durable writes of the agent that were measured."},
	{"relevo_host_own_writes_failed_total", Counter, nil, "Durable writes of the agent that failed."},
	{"relevo_host_own_write_slowest_seconds", Gauge, nil, "Slowest write of the agent in the last round, finished or not, if there was one."},

	{"relevo_host_link_up", Gauge, []string{"link"}, "1 if the network interface is up."},
	{"relevo_host_link_speed_bytes_per_second", Gauge, []string{"link"}, "Negotiated speed. Absent for Wi-Fi."},
	{"relevo_host_link_carrier_changes_total", Counter, []string{"link"}, "How often the link came or went."},
	{"relevo_host_link_received_bytes_total", Counter, []string{"link"}, "Received on the link."},
	{"relevo_host_link_sent_bytes_total", Counter, []string{"link"}, "Sent on the link."},
	{"relevo_host_link_packets_total", Counter, []string{"link"}, "Packets both ways."},
	{"relevo_host_link_errors_total", Counter, []string{"link"}, "Damaged packets both ways."},
	{"relevo_host_link_drops_total", Counter, []string{"link"}, "Dropped packets both ways."},
	{"relevo_host_wifi_signal_dbm", Gauge, []string{"link"}, "Signal strength of the access point."},

	{"relevo_host_clock_synchronized", Gauge, nil, "1 if the clock follows a time server. Absent if unknown."},
	{"relevo_host_clock_rtc", Gauge, nil, "1 if the host has a real-time clock; that of a Pi 5 needs a battery."},
	{"relevo_host_clock_step_seconds", Gauge, nil, "Step of the clock in the last round; forward is positive."},
	{"relevo_host_units_failed", Gauge, nil, "systemd units in failed state."},
	{"relevo_host_unit_failed", Gauge, []string{"unit"}, "1 for each systemd unit in failed state, 20 at most."},

	{"go_goroutines", Gauge, nil, "Goroutines that exist."},
	{"process_cpu_seconds_total", Counter, nil, "CPU time used by the agent."},
	{"process_resident_memory_bytes", Gauge, nil, "Resident memory of the agent."},
	{"process_open_fds", Gauge, nil, "Open file descriptors of the agent."},
	{"process_max_fds", Gauge, nil, "Limit of its file descriptors."},
}

// Set collects samples by the name of their family. The zero Set is empty.
type Set struct {
	order []string
	m     map[string]*Metric
}

// Add adds a value, with one string for each label of the family.
func (s *Set) Add(name string, v float64, labels ...string) {
	if s.m == nil {
		s.m = map[string]*Metric{}
	}
	i := slices.IndexFunc(families, func(f Family) bool { return f.Name == name })
	f := Family{Name: name}
	if i >= 0 {
		f = families[i]
	}
	m := s.m[name]
	if m == nil {
		m = &Metric{Name: name, Help: f.Help, Type: f.Type} // an unknown family has no help; AppendMetrics then refuses it with an error
		s.m[name] = m
		s.order = append(s.order, name)
	}
	sample := Sample{Value: v}
	for i, l := range labels {
		key := fmt.Sprintf("label%d", i)
		if i < len(f.Labels) {
			key = f.Labels[i]
		}
		sample.Labels = append(sample.Labels, Label{key, l})
	}
	m.Samples = append(m.Samples, sample)
}

// Value adds a value unless it is unknown.
func (s *Set) Value(name string, v health.Value, labels ...string) {
	if n, ok := v.Get(); ok {
		s.Add(name, n, labels...)
	}
}

// Bool adds 1 or 0.
func (s *Set) Bool(name string, v bool, labels ...string) {
	n := 0.0
	if v {
		n = 1
	}
	s.Add(name, n, labels...)
}

// Truth adds 1 or 0 unless the truth is unknown.
func (s *Set) Truth(name string, v health.Truth, labels ...string) {
	if v != health.Maybe {
		s.Bool(name, v == health.Yes, labels...)
	}
}

// Metrics returns the families that have samples.
func (s *Set) Metrics() []Metric {
	var out []Metric
	for _, name := range s.order {
		out = append(out, *s.m[name])
	}
	return out
}
