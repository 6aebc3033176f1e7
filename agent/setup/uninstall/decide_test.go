package uninstall

import (
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
)

// seenBy returns a healthy cluster as one of its hosts sees it: pi1 is the master, pi2 its standby, pi3 votes.
func seenBy(node string) Facts {
	master := node == "pi1"
	return Facts{Node: node, Candidate: node != "pi3", Last: master, Newest: master, HasData: master,
		Status: &api.Status{Term: 4, Master: &api.Master{Node: "pi1", Term: 4, API: "ok"}, Quorum: api.Quorum{Voters: 3, HaveQuorum: true},
			Standbys: []api.Standby{{Node: "pi2", Ready: true}}},
		Members: []api.Member{{Node: "pi1", Version: "1", Voter: true, Candidate: true}, {Node: "pi2", Version: "1", Voter: true, Candidate: true}, {Node: "pi3", Version: "1", Voter: true}}}
}

type change func(*Facts)

var changes = map[string]change{
	"no standby":    func(f *Facts) { f.Status.Standbys, f.Members[1].Candidate = nil, false },
	"standby off":   func(f *Facts) { f.Status.Standbys = nil },
	"standby late":  func(f *Facts) { f.Status.Standbys = []api.Standby{{Node: "pi2", Why: "it still copies"}} },
	"standby never": func(f *Facts) { f.Status.Standbys = []api.Standby{{Node: "pi2", Ready: true, Never: true}} },
	"one unknown":   func(f *Facts) { f.Members = append(f.Members, api.Member{Node: "pi4", Role: api.RoleMember}) },
	"guest unknown": func(f *Facts) { f.Members = append(f.Members, api.Member{Node: "pi5", Role: api.RoleGuest}) },
	"vote needed":   func(f *Facts) { f.Stays = "it is the only voter" },
	"two voters":    func(f *Facts) { f.Status.Quorum.Voters = 2 },
	"no quorum":     func(f *Facts) { f.Status.Quorum.HaveQuorum, f.Status.Master, f.Stays = false, nil, "no quorum" },
	"paused":        func(f *Facts) { f.Status.Pause = &api.Pause{Phase: "paused"} },
	"API down":      func(f *Facts) { f.APIDown = true },
	"endless lease": func(f *Facts) { f.Paused = true },
	"old data":      func(f *Facts) { f.Newest = false },
	"starts":        func(f *Facts) { f.Status.Master = &api.Master{Node: "pi1", State: api.MasterStarting} },
	"API fails":     func(f *Facts) { f.Status.Master = &api.Master{Node: "pi1", API: "refused"} },
	"master silent": func(f *Facts) { f.Status.Master = &api.Master{Node: "pi1", State: api.MasterUnknown} },
	"replaced":      func(f *Facts) { f.Status.Master = &api.Master{Node: "pi2", API: "ok"} },
	"no term":       func(f *Facts) { f.Status.Term, f.Status.Master = 0, nil },
	"removed":       func(f *Facts) { f.Status = &api.Status{Removed: &api.Removed{}} },
	"no agent":      func(f *Facts) { f.Status, f.Members = nil, nil },
	"agent starts":  func(f *Facts) { f.Starting = true },
	"alone":         func(f *Facts) { f.Alone = true },
	"here":          func(f *Facts) { f.Told = Here },
	"elsewhere":     func(f *Facts) { f.Told = Elsewhere },
	"mistyped":      func(f *Facts) { f.Told = "yes" },
}

func TestDecide(t *testing.T) {
	for _, c := range []struct {
		node, with string
		want       Step
		says       string
	}{
		{"pi1", "", SwitchOver, ""},
		{"pi1", "no standby", Keep, ""},
		{"pi1", "no standby, guest unknown", Keep, ""},
		{"pi1", "no standby, no quorum", Keep, ""},
		{"pi1", "no standby, no term", Keep, ""},
		{"pi1", "no standby, one unknown", Wait, "`sudo relevo remove pi4`"},
		{"pi1", "no standby, starts, old data", Wait, "being started"},
		{"pi1", "standby off", Wait, "pi2: it does not answer"},
		{"pi1", "standby late", Wait, "pi2: it still copies"},
		{"pi1", "standby never", Wait, "never to be promoted"},
		{"pi1", "standby off, paused", Keep, ""},
		{"pi1", "vote needed", Wait, "remove the package from pi2 first"},
		{"pi1", "no quorum", Wait, "RELEVO_MASTER=here"},
		{"pi1", "no quorum, paused", Wait, "no quorum"}, // the others may have ended the pause
		{"pi1", "no quorum, paused, endless lease", Keep, ""},
		{"pi1", "replaced", Leave, ""},
		{"pi1", "removed", Go, ""},
		{"pi1", "no agent", Refuse, "`sudo systemctl start relevo`"},
		{"pi1", "no agent, agent starts", Wait, "without its agent"},
		{"pi1", "no agent, endless lease", Keep, ""},
		{"pi1", "no agent, alone", Keep, ""},
		{"pi1", "no agent, alone, old data", Refuse, "RELEVO_MASTER=here"},
		{"pi1", "no agent, here", Keep, ""},
		{"pi1", "no agent, elsewhere", Go, ""},
		{"pi1", "replaced, here", Refuse, "pi2 is the master"},
		{"pi1", "mistyped", Refuse, `"yes"`},

		{"pi2", "", Leave, ""},
		{"pi2", "paused", Leave, ""},
		{"pi2", "starts", Wait, "no master serves"},
		{"pi2", "API fails", Wait, "no master serves"},
		{"pi2", "master silent", Wait, "RELEVO_MASTER=elsewhere"},
		{"pi2", "master silent, paused, API down", Wait, "vote or replica"},
		{"pi2", "master silent, paused, vote needed", Go, ""},
		{"pi2", "vote needed", Wait, "from pi1 first"},
		{"pi2", "vote needed, paused", Wait, "from pi1 first"}, // it would not start after a boot
		{"pi2", "two voters", Wait, "votes"},
		{"pi2", "no agent", Go, ""},
		{"pi2", "no agent, agent starts", Wait, "journalctl"},
		{"pi2", "no agent, here", Refuse, "an empty one"},

		{"pi3", "API fails", Leave, ""},
		{"pi3", "no quorum", Wait, "no master serves"},
		{"pi3", "no term, vote needed", Go, ""},
		{"pi3", "here", Refuse, "no datastore of its own"},
	} {
		f := seenBy(c.node)
		for name := range strings.SplitSeq(c.with, ", ") {
			if name != "" {
				changes[name](&f)
			}
		}
		d := Decide(f)
		if d.Step != c.want || !strings.Contains(d.Error(), c.says) {
			t.Errorf("%s, %s: step %d, want %d with %q: %v", c.node, c.with, d.Step, c.want, c.says, d)
		}
	}
}

// TestPromises holds, for every three changes, what no decision may do.
func TestPromises(t *testing.T) {
	for _, node := range []string{"pi1", "pi2", "pi3"} {
		for a := range changes {
			for b := range changes {
				for c := range changes {
					f := seenBy(node)
					for _, name := range []string{a, b, c} {
						if f.Status != nil && f.Status.Removed == nil {
							changes[name](&f)
						}
					}
					if broken := brokenPromise(f, Decide(f)); broken != "" {
						t.Fatalf("%s with %s, %s, %s: %s", node, a, b, c, broken)
					}
				}
			}
		}
	}
}

func brokenPromise(f Facts, d Decision) string {
	s := f.Status
	serves := s != nil && s.Master != nil && s.Master.Node == f.Node
	switch {
	case (d.Step == Refuse || d.Step == Wait) && (d.Why == "" || !strings.Contains(strings.Join(d.Ways, ""), "`")):
		return "a refusal without a reason, or without a command"
	case f.Told == Elsewhere && d.Step != Go:
		return "the package cannot be removed at all"
	case d.Step == Keep && !f.HasData:
		return "an empty control plane starts"
	case f.Told != "":
		return ""
	case d.Step == Keep && !f.Newest:
		return "old data is served"
	case d.Step == Keep && s != nil && !f.Paused && s.Pause == nil && len(f.otherCandidates()) > 0:
		return "another candidate may become a second master"
	case (d.Step == Leave || d.Step == Go) && serves:
		return "the control plane stops"
	case (d.Step == Leave || d.Step == SwitchOver) && f.Stays != "":
		return "the master loses its quorum"
	}
	return ""
}
