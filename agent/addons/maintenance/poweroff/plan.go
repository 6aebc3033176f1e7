package poweroff

import (
	"cmp"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/api"
)

// The steps. The master's agent runs Copy, Stop and Prove, and the root unit runs the others.
const (
	AskInhibitors = "poweroff-inhibitors"
	Copy          = "poweroff-copy"
	Stop          = "poweroff-stop"
	Prove         = "poweroff-prove"
	Off           = "poweroff"
)

// member is a host as the plan sees it.
type member struct {
	node     string
	role     api.Role
	lost     bool
	data     []string // the applications and protected namespaces on it
	warnings []string
}

// situation is the input of a plan.
type situation struct {
	here    string
	members []member // by name
	voters  int
	paused  bool
	job     string // the name of a running job
	listErr error  // why the members' data may be incomplete
}

// plan has no obstacles, because a UPS does not wait. The master goes after the standbys, so that none is promoted, and
// this host goes last.
func (s situation) plan() api.Job {
	j := jobs.Builder{Verb: api.VerbPoweroff}
	var master string
	var standbys, others, lost []string
	for _, m := range s.members {
		board := api.JobBoard{Node: m.node, Role: m.role, Warnings: m.warnings}
		switch {
		case m.role == api.RoleGuest:
			board.Warnings = []string{"a guest stays on"}
		case m.lost:
			lost = append(lost, m.node)
		case m.role == api.RoleMaster:
			master = m.node
		case m.role == api.RoleStandby:
			standbys = append(standbys, m.node)
		default:
			others = append(others, m.node)
		}
		j.Boards = append(j.Boards, board)
	}
	j.Warnings = s.warnings(master, standbys, lost)
	if master != "" {
		for _, m := range s.members {
			if len(m.data) > 0 && !m.lost {
				j.Add(m.node, nil, Copy)
			}
		}
		j.Add(master, nil, Stop)
		for _, node := range standbys {
			j.Add(node, nil, Prove)
		}
	}
	j.Next()
	for _, node := range slices.Concat(standbys, others) {
		if node != s.here {
			j.Add(node, nil, Off)
		}
	}
	for _, node := range slices.Compact([]string{cmp.Or(master, s.here), s.here}) {
		j.Next()
		j.Add(node, nil, Off)
	}
	return j.Seal()
}

func (s situation) warnings(master string, standbys, lost []string) (out []string) {
	if len(lost) > 0 {
		out = append(out, "unreachable, and left out: "+strings.Join(lost, ", "))
	}
	if s.job != "" {
		out = append(out, s.job+" is running: it is interrupted, and continues after the boot")
	}
	if s.listErr != nil {
		out = append(out, "applications and volumes may keep their older copies, since the master has not listed them: "+s.listErr.Error())
	}
	switch {
	case master == "" && len(standbys) == 0: // no Kubernetes
	case master == "":
		out = append(out, "there is no master, so the replicas are not compared, and no volume is copied")
	case s.paused:
		out = append(out, "failover is paused, so the cluster starts again only with "+master)
	case len(standbys) == 0:
		out = append(out, "there is no standby, so the cluster starts again only with "+master)
	case s.voters < 3:
		out = append(out, "with fewer than three voters, the cluster starts by itself only if both hosts do")
	}
	return out
}
