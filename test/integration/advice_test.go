package integration

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/test/testcluster"
)

// operator types what relevo advises, and knows nothing else. Hosts that are off are gone for good.
type operator struct {
	w  *testcluster.World
	at *testcluster.Host
}

var advisedCommand = regexp.MustCompile("`(?:sudo )?relevo ([^`]+)`( on [nvm][0-9]+)?")

// advised returns the commands in a message that change something. `join` is part of `token create`.
func advised(message string) (commands []string) {
	for _, m := range advisedCommand.FindAllStringSubmatch(message, -1) {
		verb, _, _ := strings.Cut(m[1], " ")
		if !slices.Contains([]string{"status", "history", "explain", "members", "health", "doctor", "diff-lost", "config", "join"}, verb) {
			commands = append(commands, m[1]+m[2])
		}
	}
	return commands
}

func (o *operator) run(command string) error {
	o.w.Tell("the operator types: relevo %s", command)
	h := o.at
	command, on, elsewhere := strings.Cut(command, " on ")
	if elsewhere {
		h = o.w.Host(on)
	}
	words := strings.Fields(command)
	order := api.Order{Verb: api.Verb(words[0]), Force: slices.Contains(words, "--force"), DryRun: slices.Contains(words, "--dry-run")}
	order.Finish = slices.Contains(words, "--finish")
	if len(words) > 1 && words[1][0] != '-' {
		order.To = words[1]
	}
	switch words[0] {
	case "token":
		return o.addHost(words[2:])
	case "recover":
		recoverWithout(h, strings.Join(recoverable(h).Lost, ",")) // the advice says to wait
		return nil
	}
	_, err := h.Order(order)
	return err
}

// addHost creates a token with the given flags, and joins a new host with it. A server is a candidate.
func (o *operator) addHost(flags []string) error {
	w, n := o.w, len(o.w.Hosts)+1
	name, ip := fmt.Sprint("v", n), fmt.Sprint("10.0.0.", n)
	spec := api.TokenSpec{Server: slices.Contains(flags, "--server")}
	if spec.Server {
		name = fmt.Sprint("n", n)
	}
	if len(flags) >= 2 && flags[0] == "--replace" {
		spec = api.TokenSpec{Node: flags[1], Replace: true}
	}
	if slices.Contains(flags, "--off") { // An add-on passes that request to the master.
		if w.Master() == "" {
			return errors.New("--off needs a master")
		}
		if _, err := w.Host(w.Master()).Agent.Mastership.MarkLost(w.T.Context(), api.Order{To: spec.Node}, api.Done{}); err != nil {
			return err
		}
	}
	if _, err := o.at.Order(api.Order{Verb: api.VerbTokenCreate, Token: &spec}); err != nil {
		return err
	}
	var h *testcluster.Host
	if spec.Replace {
		h = w.Host(spec.Node).Replacement(ip, name)
		w.Hosts = append(w.Hosts, h)
	} else {
		h = w.NewBoard(name, ip)
	}
	h.JoinAndBoot(w.Token(o.at.Name, spec), w.Host(o.at.Arbiter()).Name)
	if h.OldCard = spec.Replace; h.OldCard { // it inherits a vote, and may hear of the arbiter before it has the log
		time.Sleep(5 * time.Second)
		h.RestartAfterOldVote()
	}
	return nil
}

// follow runs one of the commands, and gives the cluster time to act on it.
func (o *operator) follow(commands []string, last bool) {
	o.w.T.Helper()
	if last {
		slices.Reverse(commands)
	}
	if len(commands) > 0 {
		if err := o.run(commands[0]); err != nil {
			o.w.T.Fatalf("`relevo %s` is advised, and refused: %v", commands[0], err)
		}
	}
	time.Sleep(40 * time.Second)
}

// repair follows the first or the last advice of the status until that has no problems.
func (o *operator) repair(last bool) {
	o.w.T.Helper()
	var s api.Status
	for range 12 {
		s = o.at.MustStatus()
		if len(s.Problems) == 0 && s.Failover.Possible && o.w.Master() == s.Master.Node {
			return
		}
		var commands []string
		for _, p := range s.Problems {
			commands = append(commands, advised(p.Do)...)
		}
		o.follow(commands, last)
	}
	o.w.T.Fatalf("the advice does not end in a healthy cluster: %+v", s.Problems)
}

// fallBehind stops the replication to a standby until the voters know that it lacks a write of n1.
func fallBehind(w *testcluster.World, name string) {
	w.T.Helper()
	n1 := w.Host("n1")
	w.Host(name).FreezeCopy()
	n1.Request()
	w.Until(3*time.Minute, name+" is out of sync", func() bool { return !slices.Contains(n1.State().InSync, name) })
}

// loseMasterAhead ends n1 while it has a write that n2 lacks.
func loseMasterAhead(w *testcluster.World) {
	fallBehind(w, "n2")
	w.Host("n1").Crash()
	w.Missed("n1")
}

// TestAdvice: each command that the status or a refusal advises is accepted, and they lead to a healthy cluster.
func TestAdvice(t *testing.T) {
	t.Parallel()
	pause := func(w *testcluster.World) { w.Host("n2").MustOrder(api.Order{Verb: api.VerbPause}) }
	crash := func(name string) func(*testcluster.World) {
		return func(w *testcluster.World) { w.Host(name).Crash() }
	}
	behind := func(name string) func(*testcluster.World) {
		return func(w *testcluster.World) { fallBehind(w, name) }
	}
	restart := func(w *testcluster.World) {
		w.Host("n2").Crash()
		w.Host("n2").Boot()
	}
	shutdown := func(w *testcluster.World) { w.Host("n1").Shutdown() }
	remove := func(w *testcluster.World) {
		w.Host("n2").MustOrder(api.Order{Verb: api.VerbRemove, To: "n1", Force: true})
	}
	missTerm := func(w *testcluster.World) {
		w.Host("n1").MustOrder(api.Order{Verb: api.VerbSwitchover, To: "n3"})
		w.Steady("n3", 2)
	}
	type faults = []func(*testcluster.World)
	for _, tt := range []struct {
		name, hosts string
		faults      faults
		refused     string // what the operator tries first
		master      string // in the end
	}{
		{"standby behind", "n1 n2 v3", faults{loseMasterAhead}, "", "n2"},
		{"standby behind and restarted", "n1 n2 v3", faults{loseMasterAhead, restart}, "", "n2"},
		{"two standbys behind", "n1 n2 n3", faults{behind("n2"), behind("n3"), crash("n1")}, "", "n3"},
		{"standby a term behind", "n1 n2 n3 v4 v5", faults{behind("n2"), missTerm, crash("n1"), crash("n3")}, "", "n2"},
		{"master shut down", "n1 n2 v3", faults{behind("n2"), shutdown}, "", "n2"},
		{"master removed", "n1 n2 v3", faults{loseMasterAhead, remove}, "", "n2"},
		{"paused", "n1 n2 v3", faults{pause, crash("n1")}, "", "n2"},
		{"paused and behind", "n1 n2 v3", faults{pause, loseMasterAhead}, "", "n2"},
		{"voter lost", "n1 n2 v3", faults{crash("v3")}, "", "n1"},
		{"no quorum", "n1 n2 v3 m4", faults{pause, crash("n1"), crash("v3"), crash("m4")}, "", "n2"},
		{"remove", "n1 n2 v3", faults{loseMasterAhead}, "remove n1", "n2"},
		{"leave", "n1 n2 v3 v4 v5", faults{loseMasterAhead}, "leave", "n2"},
		{"failover", "n1 n2 n3", faults{behind("n2"), behind("n3"), crash("n1")}, "failover", "n3"},
		{"failover while paused", "n1 n2 v3", faults{pause, crash("n1")}, "failover", "n2"},
	} {
		for _, pick := range []string{"first", "last"} {
			if tt.refused != "" && pick == "last" {
				continue
			}
			t.Run(tt.name+"/"+pick, func(t *testing.T) {
				testcluster.Founded(t, tt.hosts, func(t *testing.T, w *testcluster.World) {
					w.Enrolled(len(w.Hosts))
					w.Keyed()
					for _, fault := range tt.faults {
						fault(w)
					}
					time.Sleep(time.Minute)
					for _, h := range w.Hosts {
						h.Set(func() { h.Stale = false })
					}
					o := &operator{w, w.Host("n2")}
					if tt.refused != "" {
						err := o.run(tt.refused)
						if err == nil || len(advised(err.Error())) == 0 {
							t.Fatalf("`relevo %s`: %v, want a refusal with a command", tt.refused, err)
						}
						o.follow(advised(err.Error()), false)
					}
					o.repair(pick == "last")
					if w.Master() != tt.master {
						t.Errorf("the master is %s, want %s", w.Master(), tt.master)
					}
				})
			})
		}
	}
}

// TestAdviceForNewCard: a host without an agent refuses connections, as a new card does. The first problem has to
// lead to its replacement.
func TestAdviceForNewCard(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(3)
		w.Keyed()
		w.Host("n1").Shutdown()
		time.Sleep(time.Minute)
		o := &operator{w, w.Host("n2")}
		first := o.at.MustStatus().Problems[0]
		before, _, _ := strings.Cut(first.Do, "systemctl start")
		if !strings.Contains(before, "new card") || !slices.Equal(advised(before), []string{"token create --replace n1 --off"}) {
			t.Fatalf("the first problem is %+v", first)
		}
		o.follow(advised(before), false)
		o.repair(false)
	})
}

// TestForcedFailoverTellsLoss: neither the response nor the history hides that writes are lost.
func TestForcedFailoverTellsLoss(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		loseMasterAhead(w)
		n2 := w.Host("n2")
		d := n2.MustOrder(api.Order{Verb: api.VerbFailover, To: "n2", Force: true})
		if !strings.Contains(d.Text, "are lost") {
			t.Errorf("the response is %q", d.Text)
		}
		w.Follows("n1", 2)
		w.Until(time.Minute, "the history has the promotion", func() bool { return notedOfLastChange(n2, "promoted in") })
		h, err := n2.Ask().History(t.Context())
		if err != nil || h.Changes[0].Lossless || h.Changes[0].By == "" {
			t.Errorf("the history is %+v, %v", h, err)
		}
	})
}

// TestMasterLeavesLast: a master stays a member, and the master, unless another host serves all of its data.
func TestMasterLeavesLast(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		fault    func(n2 *testcluster.Host)
		foreseen bool
	}{
		"standby not ready": {func(n2 *testcluster.Host) {
			n2.Shutdown()
			n2.InstallVersion("v1.34.3", controlplane.Obstacle{What: "a unit is missing", Blocks: true})
			n2.Boot()
			n2.World.Until(time.Minute, "n2 is not ready", func() bool {
				s := n2.MustStatus()
				return s.Quorum.HaveQuorum && len(s.Standbys) == 1 && s.Standbys[0].Why == "a unit is missing"
			})
		}, true},
		"standby behind":         {func(n2 *testcluster.Host) { fallBehind(n2.World, "n2") }, true},
		"standby lacks a write":  {func(n2 *testcluster.Host) { n2.FreezeCopy() }, false},
		"standby does not start": {func(n2 *testcluster.Host) { n2.Set(func() { n2.StartErr = errors.New("exit status 1") }) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				n1 := w.Host("n1")
				tt.fault(w.Host("n2"))
				revision := n1.MustWrite()
				if _, err := n1.Order(api.Order{Verb: api.VerbLeave, DryRun: true}); tt.foreseen && err == nil {
					t.Error("the dry run lets n1 leave")
				}
				if d, err := n1.Order(api.Order{Verb: api.VerbLeave}); err == nil {
					t.Fatalf("n1 leaves: %s", d.Text)
				}
				w.Until(2*time.Minute, "n1 serves", n1.Serving)
				if n1.Agent.Membership.IsLeaving() || !testcluster.HasRow(n1.Data().Rows, revision) {
					t.Error("n1 is leaving, or has lost a write")
				}
				if !tt.foreseen {
					return
				}
				w.Undisturbed()
				if d := n1.MustOrder(api.Order{Verb: api.VerbLeave, Force: true}); !strings.Contains(d.Text, "No master serves") {
					t.Errorf("with --force the response is %q", d.Text)
				}
			})
		})
	}
	t.Run("standby ready", func(t *testing.T) {
		testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
			n1, n2 := w.Host("n1"), w.Host("n2")
			revision := n1.MustWrite()
			d := n1.MustOrder(api.Order{Verb: api.VerbLeave})
			if !n2.Serving() || !testcluster.HasRow(n2.Data().Rows, revision) || !strings.Contains(d.Text, "n2 has no standby") {
				t.Errorf("n2 serves: %v, with %v; the response is %q", n2.Serving(), n2.Data().Rows, d.Text)
			}
		})
	})
}
