package api

import (
	"cmp"
	"slices"
	"time"
)

// AddState adds the verdict on the cluster.
func (s *Set) AddState(verdict State) {
	for _, state := range []State{StateOK, StateUnknown, StateWarning, StateCritical} {
		s.Bool("relevo_status", state == verdict, string(state))
	}
}

// AddWorkloads adds how many services run and which are down, unless that is not known.
func (s *Set) AddWorkloads(w *WorkloadSummary) {
	if w == nil || w.Unknown != "" {
		return
	}
	s.Add("relevo_workloads", float64(w.Total))
	s.Add("relevo_workloads_running", float64(w.Running))
	s.Add("relevo_workloads_surviving", float64(w.Survives))
	for _, service := range w.Affected {
		if service.Alarming() {
			s.Add("relevo_workload_down", 1, service.Incident, service.Namespace, service.Title)
		}
	}
}

// AddBackups adds the figures of one host's backups. Only those of a missing writer name it: the others are its own.
func (s *Set) AddBackups(w BackupWriter, now time.Time) {
	var labels []string
	if w.Missing != "" {
		labels = []string{w.Node}
	}
	if b := w.Newest; b != nil {
		s.Add("relevo_backup_age_seconds", max(0, now.Sub(b.At)).Seconds(), labels...)
		s.Add("relevo_backup_size_bytes", float64(b.Size()), labels...)
	}
	if b := w.Started; b != nil {
		s.Add("relevo_backup_started_age_seconds", max(0, now.Sub(b.At)).Seconds(), labels...)
	}
	if w.Folder != "" {
		s.Bool("relevo_backup_ok", len(w.Problems) == 0, labels...)
	}
}

// AddProblems adds a sample for each problem. Its labels are the same on every member, and for as long as the problem
// lasts, so that Prometheus raises one alert for it. Sentences are left out: they change, and may quote a configuration.
func (s *Set) AddProblems(problems []Problem) {
	var order [][4]string
	count := map[[4]string]int{}
	for _, p := range problems {
		labels := [4]string{string(p.Code), string(p.Severity), cmp.Or(p.Values.Node, p.Host), p.subject()}
		if count[labels] == 0 {
			order = append(order, labels)
		}
		count[labels]++
	}
	for _, labels := range order {
		s.Add("relevo_problem", float64(count[labels]), labels[:]...)
	}
}

// subject returns the name of what a problem is about besides its hosts, as people know it; "" = nothing.
func (p Problem) subject() string {
	switch {
	case p.Case == CaseCountdown: // Its name is the number of seconds that are left.
		return ""
	case slices.Contains([]Code{CodeWorkloadsDown, CodeWorkloadsDownWait, CodeWorkloadsMoved, CodeVolumeUnprotected}, p.Code):
		return "" // It is about several services or volumes, and lasts while their list changes.
	case p.FromReconciler(), p.Code == CodePodsSuspended:
		return AppTitle(p.Values.Name)
	}
	return p.Values.Name
}
