// Package plan decides in which order boards are updated, restarted or given a newer k3s, and with which steps. It has
// no I/O and no clock.
package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	deployplan "relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/api"
)

// The steps. Each looks on its board whether it has something to do, since the plan knows only old lists of packages.
const (
	AskFacts = "update-facts"
	Fetch    = "update-fetch"   // refreshes the lists, and downloads
	Install  = "update-install" // installs
	Reboot   = "update-reboot"  // restarts the board, if a package asks for it or Args.Force does
	Renew    = "update-renew"   // restarts k3s for new certificates
	Check    = "update-check"   // waits until the board is as it was

	Backup   = "k3s-backup"
	Replace  = "k3s-replace"  // puts the new program and its images in place, and restarts nothing
	Rehearse = "k3s-rehearse" // puts the old program back if that fails
	Restart  = "k3s-restart"
)

// Args holds the arguments of these steps.
type Args struct {
	Name      string        `json:"name,omitempty"`     // of the host's Node
	Version   string        `json:"version,omitempty"`  // of k3s
	Packages  bool          `json:"packages,omitempty"` // AskFacts: query apt
	Force     bool          `json:"reboot,omitempty"`   // reboot even if no package requires it
	Urgent    bool          `json:"urgent,omitempty"`   // the host stays on, so it waits for no missing voter or standby
	NoMove    bool          `json:"no_move,omitempty"`  // protected services stay on the host
	Evict     time.Duration `json:"evict,omitempty"`
	WindowEnd time.Time     `json:"until,omitzero"` // no host begins its turn later
}

// Validate refuses arguments that would mean something else in a path.
func (a Args) Validate() error { return deployplan.Args{Name: a.Name}.Validate() }

// Facts is what a board tells.
type Facts struct {
	api.Waiting
	Name      string `json:"name"` // of its Node
	Machine   string `json:"machine"`
	Kubeadm   bool   `json:"kubeadm,omitempty"`
	Upgrading bool   `json:"upgrading,omitempty"` // its k3s was replaced, and that turn has not ended
	NoApt     string `json:"no_apt,omitempty"`    // why it gets no packages
	BacksUp   bool   `json:"backs_up,omitempty"`  // it has a directory for backups
	Spares    bool   `json:"spares,omitempty"`    // always true. Release 9 reads this, and otherwise warns that a drain loses a hostPath.
}

// Board is a member.
type Board struct {
	Node string
	Facts
	Role        api.Role // master, standby or member
	Voter       bool
	SkipReason  string // why it takes no steps
	Unreachable bool   // it would, but does not answer
	ClockSkewed bool   // its clock is far from the cluster's
}

// Cluster is all that a plan is made from.
type Cluster struct {
	Here   string
	Boards []Board
	Now    time.Time
	Paused bool
	// Services has what the master would do with the protected services. It is only shown, so only a dry run has it.
	Services []api.Departure
	// Workloads has all services, also only in a dry run.
	Workloads []api.WorkloadStatus
}

// RenewBefore is how long before their end certificates are renewed. Releases of k3s do that at a start in the last 90
// or 120 days.
const RenewBefore = 85 * 24 * time.Hour

// renewAlone is how long before their end the master has them renewed by itself. Updates come first, warnings later.
const renewAlone = 45 * 24 * time.Hour

// defaultEvict is how long pods may take to leave a board.
const defaultEvict = 5 * time.Minute

func (c Cluster) withRole(role api.Role) []Board {
	return slices.DeleteFunc(slices.Clone(c.Boards), func(b Board) bool { return b.Role != role || b.SkipReason != "" })
}

// updateOrder returns the boards with the master last, so that it hands over once, to a board that has had its turn. Before
// all comes one at which an earlier run has stopped.
func (c Cluster) updateOrder() []Board {
	rank := func(b Board) int {
		switch {
		case b.Unfinished:
			return 0
		case b.Role == api.RoleMember:
			return 1
		case b.Role == api.RoleStandby:
			return 2
		}
		return 3
	}
	return slices.SortedStableFunc(slices.Values(c.Boards), func(a, b Board) int { return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a.Node, b.Node)) })
}

// newJob lists the boards that are meant, and what speaks against the work. "" means all.
func (c Cluster) newJob(verb api.Verb, only string) (j *jobs.Builder, boards []Board) {
	j = deployplan.NewBuilder(api.Job{Verb: verb})
	voters := 0
	for _, b := range c.updateOrder() {
		if b.Voter {
			voters++
		}
		if only != "" && !strings.EqualFold(only, b.Node) {
			continue
		}
		out := api.JobBoard{Node: b.Node, Role: b.Role, Why: b.SkipReason}
		switch {
		case b.Unreachable:
			j.Obstacles = append(j.Obstacles, b.Node+" does not answer: switch it on; if it is gone for good, `sudo relevo remove "+b.Node+"`")
		case b.Upgrading && verb != api.VerbUpgrade: // its new program must not start before the new server
			j.Obstacles = append(j.Obstacles, "an upgrade of k3s has stopped on "+b.Node+": `sudo relevo upgrade k3s` finishes that first")
			out.Waits = &b.Waiting
		case b.SkipReason != "" && (only != "" || b.Role == api.RoleMaster): // the master drains the others
			j.Obstacles = append(j.Obstacles, b.Node+": "+b.SkipReason)
		case b.SkipReason != "":
			out.Warnings = []string{"it is left out: " + b.SkipReason}
		default:
			out.Waits = &b.Waiting
			boards = append(boards, b)
		}
		j.Boards = append(j.Boards, out)
	}
	switch master := c.withRole(api.RoleMaster); {
	case len(j.Boards) == 0:
		j.Obstacles = []string{fmt.Sprintf("%.70q is no member: `relevo members` lists them", only)}
	case c.Paused:
		j.Obstacles = append(j.Obstacles, "the cluster is paused, so its master cannot hand over: `sudo relevo resume` ends that")
	case len(master) == 0 || verb == api.VerbUpgrade:
	case voters < 3 && slices.ContainsFunc(boards, func(b Board) bool { return b.Voter }):
		j.Warnings = []string{"with fewer than three voters the API is away while one of them restarts"}
	case len(c.withRole(api.RoleStandby)) == 0 && slices.ContainsFunc(boards, func(b Board) bool { return b.Role == api.RoleMaster }):
		j.Warnings = []string{"no standby can take over, so the API is away while " + master[0].Node + " restarts"}
	}
	return j, boards
}

// addServices adds to each host of a plan what becomes of its protected services if it reboots. It warns of those
// with a hostPath.
func (c Cluster) addServices(j *jobs.Builder, boards []Board, spec api.UpdateSpec) {
	for _, w := range c.Workloads {
		for _, b := range boards {
			if !w.Forecast.StartsEmpty || !slices.Contains(w.Hosts, b.Node) {
				continue
			}
			j.Warnings = append(j.Warnings, "if "+b.Node+" reboots, "+w.Title+
				" stays with the data of its hostPath, and is down meanwhile: see "+api.ProtectCommand(w.Title))
		}
	}
	for _, service := range c.Services {
		if !slices.ContainsFunc(boards, func(b Board) bool { return b.Node == service.From }) {
			continue
		}
		if spec.NoMove {
			service = api.Departure{Name: service.Name, From: service.From, Why: "--no-move was given"}
		}
		shown := &j.Boards[slices.IndexFunc(j.Boards, func(b api.JobBoard) bool { return b.Node == service.From })]
		shown.Services = append(shown.Services, service)
	}
}

func evictTimeout(spec api.UpdateSpec) time.Duration {
	return cmp.Or(time.Duration(min(max(0, spec.Evict), 3600)*float64(time.Second)), defaultEvict)
}

// Update plans an update of all boards. All download first, so a network failure aborts it before anything is installed.
func Update(c Cluster, spec api.UpdateSpec, until time.Time) api.Job {
	j, boards := c.newJob(api.VerbUpdate, "")
	c.addServices(j, boards, spec)
	for _, b := range boards {
		if b.NoApt == "" {
			j.Add(b.Node, Args{WindowEnd: until}, Fetch)
		} else {
			j.Warnings = append(j.Warnings, b.Node+" gets no packages: "+b.NoApt)
		}
	}
	for _, b := range boards {
		args := Args{Name: b.Name, NoMove: spec.NoMove, Evict: evictTimeout(spec), WindowEnd: until}
		j.Next()
		if b.NoApt == "" {
			j.Add(b.Node, args, Install)
		}
		j.Add(b.Node, args, Reboot)
		switch due := !b.Expiry.IsZero() && b.Expiry.Sub(c.Now) < RenewBefore; {
		case due && b.ClockSkewed: // no other board would accept them
			j.Warnings = append(j.Warnings, "the certificates of k3s on "+b.Node+" are not renewed, since its clock is wrong: `relevo doctor` there tells more")
		case due:
			j.Add(b.Node, args, Renew)
		}
		j.Add(b.Node, args, Check)
	}
	return j.Seal()
}

// Renewal plans the restarts of k3s that cannot wait for an update any longer. A board that is off holds nothing up, since
// it gets new certificates when it starts. Neither does one whose certificates have ended: a restart has not helped.
func Renewal(c Cluster) api.Job {
	due := func(b Board) bool { return !b.ClockSkewed && b.Expiry.After(c.Now) && b.Expiry.Sub(c.Now) < renewAlone }
	c.Boards = slices.DeleteFunc(slices.Clone(c.Boards), func(b Board) bool { return b.Unreachable })
	if !slices.ContainsFunc(c.Boards, due) {
		return api.Job{}
	}
	j, boards := c.newJob(api.VerbUpdate, "")
	slices.Reverse(boards) // the master first: the standby that takes over gets new ones by that
	for _, b := range boards {
		if due(b) {
			j.Next()
			j.Add(b.Node, Args{Name: b.Name, Urgent: true}, Renew, Check)
		}
	}
	return j.Seal()
}

// Reboots plans the restart of a board, or with "" of all.
func Reboots(c Cluster, spec api.UpdateSpec, only string) api.Job {
	j, boards := c.newJob(api.VerbReboot, only)
	c.addServices(j, boards, spec)
	for _, b := range c.Boards {
		if b.Unreachable && b.Voter && len(boards) == 1 && boards[0].Voter {
			j.Warnings = append(j.Warnings, "the voter "+b.Node+" does not answer, and no host restarts while the master needs its vote")
		}
	}
	for _, b := range boards {
		j.Next()
		j.Add(b.Node, Args{Name: b.Name, Force: true, NoMove: spec.NoMove, Evict: evictTimeout(spec)}, Reboot, Check)
	}
	return j.Seal()
}
