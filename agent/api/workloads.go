package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// PathWorkloads is the route that returns [Workloads].
const PathWorkloads = "/v1/workloads"

// VerbAcceptLoss keeps the present data of all applications and protected namespaces that have started from a copy, and
// ends the warnings about the writes that they lack. It deletes nothing. With To it does that only for one [Loss.App], or
// for the service of that name, which may instead have [WorkloadStatus.DataOn], [WorkloadStatus.LacksEarlierData] or
// [CauseAwaitsData].
const VerbAcceptLoss Verb = "accept-loss"

// Workloads lists the Deployments, the StatefulSets and the objects whose pods an operator runs, which messages call services.
type Workloads struct {
	Workloads []WorkloadStatus `json:"workloads"`         // those that need attention first
	Omitted   int              `json:"omitted,omitempty"` // so many more exist
	Unknown   string           `json:"unknown,omitempty"` // why there is no list
	AsOf      time.Time        `json:"as_of,omitzero"`    // set while the Kubernetes API is slow: the list is of this time
}

// Workloads returns the state of each service.
func (c *Client) Workloads(ctx context.Context) (Workloads, error) {
	return get[Workloads](ctx, c, "workloads")
}

// WorkloadState tells whether a workload serves.
type WorkloadState string

// The states.
const (
	WorkloadRunning  WorkloadState = "running"  // it has a ready pod on a sound host
	WorkloadDown     WorkloadState = "down"     // it has none, through the absence of a host or a move
	WorkloadImpaired WorkloadState = "impaired" // its pod counts as ready, but its host has failed in part, or lacks its data
	WorkloadUnready  WorkloadState = "unready"  // it has no ready pod for a reason of its own
	WorkloadStopped  WorkloadState = "stopped"  // it is scaled to zero
	// WorkloadUnreachable means that it runs, and the ingress controller that leads to it does not.
	WorkloadUnreachable WorkloadState = "unreachable"
)

// WorkloadStatus describes a service.
type WorkloadStatus struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Kind      string `json:"kind"`
	Title     string `json:"title"`         // the name, with the namespace if another workload has the same
	App       string `json:"app,omitempty"` // the [App.Name] under which relevo copies its data
	URL       string `json:"url,omitempty"` // http or https, from its Ingress, LoadBalancer or NodePort

	State   WorkloadState `json:"state"`
	Ready   int           `json:"ready"` // pods
	Desired int           `json:"desired"`
	Hosts   []string      `json:"hosts,omitempty"`
	Since   time.Time     `json:"since,omitzero"` // when it was last known to run, unless it does
	Why     string        `json:"why,omitempty"`
	Do      string        `json:"do,omitempty"`   // "" = it needs nobody yet
	Ways    []string      `json:"ways,omitempty"` // the alternatives in Do, if it has several; see [WorkloadStatus.Advise]
	// Cause, Remedies and Values say the same as Why and Do to a program. Values.Other is the host with the copy, unless
	// Cause tells otherwise, and Values.Name is an [App.Name].
	Cause    Cause    `json:"cause,omitempty"`
	Remedies Remedies `json:"remedies,omitempty"`
	Values   Values   `json:"values,omitzero"`
	// Incident is the host whose failure, or the move away from which, has taken it down or displaced it. It is empty
	// while an interruption is planned, and not overdue.
	Incident    string    `json:"incident,omitempty"`
	Moved       time.Time `json:"moved,omitzero"`         // when it changed its host, if that was lately
	Restored    bool      `json:"restored,omitempty"`     // Moved is the time of a restore
	LacksWrites bool      `json:"lacks_writes,omitempty"` // the last ones on Incident, and nobody has accepted that
	DataOn      string    `json:"data_on,omitempty"`      // it runs without the data of its hostPath, which is on this host
	Behind      string    `json:"behind,omitempty"`       // the Title of the ingress controller that makes it unreachable
	// LacksEarlierData means that it mounts a claim which has [Volume.LacksEarlierData].
	LacksEarlierData bool `json:"lacks_earlier_data,omitempty"`
	// Uncopied means that it has data which no copy or backup has: a local claim that is not protected, or a hostPath.
	Uncopied bool `json:"uncopied,omitempty"`

	Forecast    Forecast `json:"forecast"`
	Protectable bool     `json:"protectable,omitempty"` // [VerbWorkloadsProtect] would do something for it
	Edit        *Edit    `json:"edit,omitempty"`        // without its commands, which the plan of that verb has
}

// Alarming reports whether an incident keeps the workload from running.
func (w WorkloadStatus) Alarming() bool {
	return w.Incident != "" && (w.State == WorkloadDown || w.State == WorkloadImpaired)
}

// Interrupted reports whether planned work or a host that is starting keeps the workload from running, and is not overdue.
func (w WorkloadStatus) Interrupted() bool {
	return w.Incident == "" && (w.State == WorkloadDown || w.State == WorkloadImpaired)
}

// StateText describes the state in a few words, without [WorkloadStatus.Why].
func (w WorkloadStatus) StateText(now time.Time) string {
	text := string(w.State)
	if !w.Since.IsZero() {
		text += " " + Age(now.Sub(w.Since))
	}
	if w.State != WorkloadRunning {
		return text
	}
	if w.Ready < w.Desired {
		text += fmt.Sprintf(", %d of %d pods", w.Ready, w.Desired)
	}
	if w.Restored {
		text += ", restored " + Age(now.Sub(w.Moved)) + " ago"
	} else if !w.Moved.IsZero() {
		text += ", moved " + Age(now.Sub(w.Moved)) + " ago"
	}
	return text
}

// Explain replaces the reason. host is the one that the cause is about, if any.
func (w *WorkloadStatus) Explain(cause Cause, host, why string) {
	w.Cause = cause
	w.Values = Values{Node: host}
	w.Why = why
}

// Advise replaces the advice. ways are alternatives, the best first.
func (w *WorkloadStatus) Advise(ways ...Way) {
	var remedies []Remedy
	for _, way := range ways {
		remedies = append(remedies, way.Remedy)
	}
	texts := TextsOf(ways)
	w.Remedies = JoinRemedies(remedies)
	w.Do = JoinWays(texts)
	w.Ways = nil
	if len(ways) > 1 {
		w.Ways = texts
	}
}

// JoinWays returns the advice to take one of several ways.
func JoinWays(ways []string) string { return strings.Join(ways, "; or ") }

// Line describes the workload in the report of an incident.
func (w WorkloadStatus) Line(now time.Time) string {
	text := w.Title + ": " + w.StateText(now)
	if w.Why != "" {
		return text + ": " + w.Why
	}
	if len(w.Hosts) > 0 {
		text += ", on " + SomeOf(w.Hosts)
	}
	if w.LacksWrites {
		text += ", without its last writes"
	}
	return text
}

// Outcome is what becomes of a workload if its host fails.
type Outcome string

// The outcomes.
const (
	OutcomeContinues Outcome = "continues"  // it has ready pods on other hosts
	OutcomeReplaced  Outcome = "replaced"   // relevo has its pod replaced at once
	OutcomeMoves     Outcome = "moves"      // it starts from its copy by itself
	OutcomeEvicted   Outcome = "evicted"    // Kubernetes replaces its pod after [Forecast.Minutes]
	OutcomeWaits     Outcome = "waits"      // for `relevo lost`, or the fence device
	OutcomeStaysDown Outcome = "stays-down" // until the host is back
	OutcomeDataLost  Outcome = "data-lost"  // likewise, and no other host has its data
)

// Forecast tells what would happen if the host of a workload failed now. Of several hosts it takes the worst.
type Forecast struct {
	Outcome Outcome   `json:"outcome,omitempty"` // "" = it has no host
	To      string    `json:"to,omitempty"`      // the host with its copy
	Copied  time.Time `json:"copied,omitzero"`
	Minutes int       `json:"minutes,omitempty"`
	Why     string    `json:"why,omitempty"`   // the reason, or the remedy
	Risks   []string  `json:"risks,omitempty"` // what cannot be checked in advance
	// Unprotected means that `relevo workloads protect` would improve the outcome. Why is then that command.
	Unprotected bool `json:"unprotected,omitempty"`
	// StartsEmpty means that a new pod, as after `kubectl drain`, may start on another host without the data of its hostPath.
	StartsEmpty bool `json:"starts_empty,omitempty"`
	// AwaitsData means that `relevo lost` nevertheless makes no new pod. That takes [VerbAcceptLoss].
	AwaitsData bool `json:"awaits_data,omitempty"`
}

// Survives reports whether the workload would run without a person.
func (f Forecast) Survives() bool {
	return slices.Contains([]Outcome{OutcomeContinues, OutcomeReplaced, OutcomeMoves, OutcomeEvicted}, f.Outcome)
}

// Text continues the sentence "If its host fails, it …".
func (f Forecast) Text(now time.Time) string {
	text := string(f.Outcome)
	switch f.Outcome {
	case OutcomeContinues:
		text = "keeps running on the others"
	case OutcomeReplaced:
		text = "is replaced within seconds"
	case OutcomeEvicted:
		text = fmt.Sprintf("is replaced by Kubernetes after %dm", f.Minutes)
	case OutcomeWaits:
		text = "waits for `relevo lost`"
		if f.To != "" {
			text += ", then moves"
		}
	case OutcomeStaysDown:
		text = "stays down"
	case OutcomeDataLost:
		text = "data would be lost" // Before a reason, the present tense would read as a fact.
		if f.Unprotected {
			text = "data is lost"
		}
	}
	if f.To != "" {
		text += " to " + f.To + ", copy " + Age(now.Sub(f.Copied)) + " old"
	}
	if f.Why != "" {
		text += ": " + f.Why
	}
	return text
}

// WorkloadSummary is the part of [Workloads] that a status has.
type WorkloadSummary struct {
	Total    int `json:"total"` // without the stopped ones
	Running  int `json:"running"`
	Survives int `json:"survives"` // of the running ones; see [Forecast.Survives]
	// Returning counts those that have just gone down for a planned move or reboot, and raise no alarm yet.
	Returning int `json:"returning,omitempty"`
	// Affected lists the workloads that have an incident.
	Affected []WorkloadStatus `json:"affected,omitempty"`
	// Interrupted lists those that are [WorkloadStatus.Interrupted].
	Interrupted []WorkloadStatus `json:"interrupted,omitempty"`
	// Losses lists the writes on which the owner has yet to decide.
	Losses []Loss `json:"losses,omitempty"`
	// Titles has each record whose [AppTitle] is not its [AppPath].
	Titles []RecordTitle `json:"titles,omitempty"`
	// NoFailover lists, by [App.Name], what has automatic failover and would not fail over now.
	NoFailover []string `json:"no_failover,omitempty"`
	// BackupGaps lists the owner's jobs that lack protected claims.
	BackupGaps []BackupGap `json:"backup_gaps,omitempty"`
	Unknown    string      `json:"unknown,omitempty"` // why the rest is empty
	AsOf       time.Time   `json:"as_of,omitzero"`    // see [Workloads.AsOf]
}

// Loss tells that an application, or a protected namespace or service, runs without its last writes on a former host.
// [VerbAcceptLoss] keeps its present data, and [VerbAppRestore] goes back.
type Loss struct {
	App  string `json:"app"` // see [App.Name]
	Host string `json:"host"`
	// Copy is the [AppCopy.Name] of the data that Host has kept; "" = that cannot be restored now.
	Copy string `json:"copy,omitempty"`
	// The present data lacks what was written after Copied, and that of Host what was written after Moved. Both are zero
	// unless its last move was the failover from Host.
	Copied time.Time `json:"copied,omitzero"`
	Moved  time.Time `json:"moved,omitzero"`
}

// RecordTitle is an [App.Name] with its [AppTitle].
type RecordTitle struct {
	Name  string `json:"name"`
	Title string `json:"title"`
}

// Of returns the workloads of one incident. s may be nil.
func (s *WorkloadSummary) Of(incident string) []WorkloadStatus {
	if s == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.Affected), func(w WorkloadStatus) bool { return w.Incident != incident })
}

// Age prints a duration in its largest unit, such as 20s, 4m or 3d.
func Age(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", max(0, d)/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 2*day:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/day)
}
