package agent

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
)

// operator types what relevo advises, and knows nothing else. Hosts that are off are gone for good.
type operator struct {
	w  *world
	at *testHost
}

var advisedCommand = regexp.MustCompile("`(?:sudo )?relevo ([^`]+)`( on [nvm][0-9]+)?")

// advised returns the commands in a message that change something. `join` is part of `token create`.
func advised(message string) (commands []string) {
	for _, m := range advisedCommand.FindAllStringSubmatch(message, -1) {
		verb, _, _ := strings.Cut(m[1], " ")
		if !slices.Contains([]string{"status", "history", "explain", "members", "health", "doctor", "diff-lost", "join"}, verb) {
			commands = append(commands, m[1]+m[2])
		}
	}
	return commands
}

func (o *operator) run(command string) error {
	o.w.tell("the operator types: relevo %s", command)
	h := o.at
	command, on, elsewhere := strings.Cut(command, " on ")
	if elsewhere {
		h = o.w.host(on)
	}
	words := strings.Fields(command)
	order := api.Order{Verb: api.Verb(words[0]), Force: slices.Contains(words, "--force"), DryRun: slices.Contains(words, "--dry-run")}
	if len(words) > 1 && words[1][0] != '-' {
		order.To = words[1]
	}
	switch words[0] {
	case "token":
		return o.addHost(words[2:])
	case "recover":
		h.recoverWithout(strings.Join(h.recoverable().Lost, ",")) // the advice says to wait
		return nil
	}
	_, err := h.order(order)
	return err
}

// addHost creates a token with the given flags, and joins a new candidate with it.
func (o *operator) addHost(flags []string) error {
	w, n := o.w, len(o.w.hosts)+1
	name, ip := fmt.Sprint("n", n), fmt.Sprint("10.0.0.", n)
	var spec api.TokenSpec
	if len(flags) == 2 && flags[0] == "--replace" {
		spec = api.TokenSpec{Node: flags[1], Replace: true}
	}
	if _, err := o.at.order(api.Order{Verb: api.VerbTokenCreate, Token: &spec}); err != nil {
		return err
	}
	var h *testHost
	if spec.Replace {
		h = w.host(spec.Node).replacement(ip, name)
		w.hosts = append(w.hosts, h)
	} else {
		h = w.newBoard(name, ip)
	}
	h.joinAndBoot(w.token(o.at.name, spec), w.host(o.at.arbiter()).name)
	if h.oldCard = spec.Replace; h.oldCard { // it inherits a vote, and may hear of the arbiter before it has the log
		time.Sleep(5 * time.Second)
		h.restartAfterOldVote()
	}
	return nil
}

// follow runs one of the commands, and gives the cluster time to act on it.
func (o *operator) follow(commands []string, last bool) {
	o.w.t.Helper()
	if last {
		slices.Reverse(commands)
	}
	if len(commands) > 0 {
		if err := o.run(commands[0]); err != nil {
			o.w.t.Fatalf("`relevo %s` is advised, and refused: %v", commands[0], err)
		}
	}
	time.Sleep(40 * time.Second)
}

// repair follows the first or the last advice of the status until that has no problems.
func (o *operator) repair(last bool) {
	o.w.t.Helper()
	var s api.Status
	for range 12 {
		s = o.at.mustStatus()
		if len(s.Problems) == 0 && s.Failover.Possible && o.w.master() == s.Master.Node {
			return
		}
		var commands []string
		for _, p := range s.Problems {
			commands = append(commands, advised(p.Do)...)
		}
		o.follow(commands, last)
	}
	o.w.t.Fatalf("the advice does not end in a healthy cluster: %+v", s.Problems)
}

func (h *testHost) mustStatus() api.Status {
	h.w.t.Helper()
	s, err := h.ask().Status(h.w.t.Context())
	if err != nil {
		h.w.t.Fatal(err)
	}
	return s
}

func (h *testHost) mustWrite() uint64 {
	h.w.t.Helper()
	revision, err := h.write()
	if err != nil {
		h.w.t.Fatal(err)
	}
	return revision
}

// fallBehind stops the replication to a standby until the voters know that it lacks a write of n1.
func (w *world) fallBehind(name string) {
	w.t.Helper()
	n1 := w.host("n1")
	w.host(name).freezeCopy()
	n1.request()
	w.until(3*time.Minute, name+" is out of sync", func() bool { return !slices.Contains(n1.state().InSync, name) })
}

// loseMasterAhead ends n1 while it has a write that n2 lacks.
func loseMasterAhead(w *world) {
	w.fallBehind("n2")
	w.host("n1").crash()
	w.missed("n1")
}

// TestWholeAdvice: each command that the status or a refusal advises is accepted, and they lead to a healthy cluster.
func TestWholeAdvice(t *testing.T) {
	t.Parallel()
	pause := func(w *world) { w.host("n2").mustOrder(api.Order{Verb: api.VerbPause}) }
	crash := func(name string) func(*world) {
		return func(w *world) { w.host(name).crash() }
	}
	behind := func(name string) func(*world) {
		return func(w *world) { w.fallBehind(name) }
	}
	restart := func(w *world) {
		w.host("n2").crash()
		w.host("n2").boot()
	}
	shutdown := func(w *world) { w.host("n1").shutdown() }
	remove := func(w *world) { w.host("n2").mustOrder(api.Order{Verb: api.VerbRemove, To: "n1", Force: true}) }
	missTerm := func(w *world) {
		w.host("n1").mustOrder(api.Order{Verb: api.VerbSwitchover, To: "n3"})
		w.steady("n3", 2)
	}
	type faults = []func(*world)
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
				founded(t, tt.hosts, func(t *testing.T, w *world) {
					w.enrolled(len(w.hosts))
					w.keyed(len(w.hosts) - strings.Count(tt.hosts, "m"))
					for _, fault := range tt.faults {
						fault(w)
					}
					time.Sleep(time.Minute)
					for _, h := range w.hosts {
						h.set(func() { h.stale = false })
					}
					o := &operator{w, w.host("n2")}
					if tt.refused != "" {
						err := o.run(tt.refused)
						if err == nil || len(advised(err.Error())) == 0 {
							t.Fatalf("`relevo %s`: %v, want a refusal with a command", tt.refused, err)
						}
						o.follow(advised(err.Error()), false)
					}
					o.repair(pick == "last")
					if w.master() != tt.master {
						t.Errorf("the master is %s, want %s", w.master(), tt.master)
					}
				})
			})
		}
	}
}

// TestWholeForcedFailoverTellsLoss: neither the response nor the history hides that writes are lost.
func TestWholeForcedFailoverTellsLoss(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		loseMasterAhead(w)
		n2 := w.host("n2")
		d := n2.mustOrder(api.Order{Verb: api.VerbFailover, To: "n2", Force: true})
		if !strings.Contains(d.Text, "are lost") {
			t.Errorf("the response is %q", d.Text)
		}
		w.follows("n1", 2)
		w.until(time.Minute, "the history has the promotion", func() bool { return n2.notedOfLastChange("promoted in") })
		h, err := n2.ask().History(t.Context())
		if err != nil || h.Changes[0].Lossless || h.Changes[0].By == "" {
			t.Errorf("the history is %+v, %v", h, err)
		}
	})
}

// TestWholeMasterLeavesLast: a master stays a member, and the master, unless another host serves all of its data.
func TestWholeMasterLeavesLast(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		fault    func(n2 *testHost)
		foreseen bool
	}{
		"standby not ready": {func(n2 *testHost) {
			n2.shutdown()
			n2.installVersion("v1.34.3", controlplane.Obstacle{What: "a unit is missing", Blocks: true})
			n2.boot()
			n2.w.until(time.Minute, "n2 is not ready", func() bool {
				s := n2.mustStatus()
				return s.Quorum.HaveQuorum && len(s.Standbys) == 1 && s.Standbys[0].Why == "a unit is missing"
			})
		}, true},
		"standby behind":         {func(n2 *testHost) { n2.w.fallBehind("n2") }, true},
		"standby lacks a write":  {func(n2 *testHost) { n2.freezeCopy() }, false},
		"standby does not start": {func(n2 *testHost) { n2.set(func() { n2.startErr = errors.New("exit status 1") }) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
				n1 := w.host("n1")
				tt.fault(w.host("n2"))
				revision := n1.mustWrite()
				if _, err := n1.order(api.Order{Verb: api.VerbLeave, DryRun: true}); tt.foreseen && err == nil {
					t.Error("the dry run lets n1 leave")
				}
				if d, err := n1.order(api.Order{Verb: api.VerbLeave}); err == nil {
					t.Fatalf("n1 leaves: %s", d.Text)
				}
				w.until(2*time.Minute, "n1 serves", n1.serving)
				if n1.agent.membership.IsLeaving() || !hasRow(n1.data().Rows, revision) {
					t.Error("n1 is leaving, or has lost a write")
				}
				if !tt.foreseen {
					return
				}
				w.undisturbed()
				if d := n1.mustOrder(api.Order{Verb: api.VerbLeave, Force: true}); !strings.Contains(d.Text, "No master serves") {
					t.Errorf("with --force the response is %q", d.Text)
				}
			})
		})
	}
	t.Run("standby ready", func(t *testing.T) {
		founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
			n1, n2 := w.host("n1"), w.host("n2")
			revision := n1.mustWrite()
			d := n1.mustOrder(api.Order{Verb: api.VerbLeave})
			if !n2.serving() || !hasRow(n2.data().Rows, revision) || !strings.Contains(d.Text, "n2 has no standby") {
				t.Errorf("n2 serves: %v, with %v; the response is %q", n2.serving(), n2.data().Rows, d.Text)
			}
		})
	})
}
