package agent

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/health"
)

// TestThresholds: the defaults in the configuration are those of package health, which explains them, and
// each key changes one threshold.
func TestThresholds(t *testing.T) {
	parse := func(text string) health.Thresholds {
		c, err := config.Parse(strings.NewReader("cluster: home\nnode: n1\n"+text), "test")
		if err != nil {
			t.Fatal(err)
		}
		got := thresholds(c.Health)
		if err := got.Validate(); err != nil {
			t.Errorf("%s: %v", text, err)
		}
		return got
	}
	std := health.DefaultThresholds()
	if got := parse(""); got != std {
		t.Errorf("the defaults are %+v, those of health %+v", got, std)
	}
	for text, change := range map[string]func(*health.Thresholds){
		"disk_free_percent: 12":    func(t *health.Thresholds) { t.DiskFreeShare = 0.12 },
		"disk_free_mb: 100":        func(t *health.Thresholds) { t.DiskFreeBytes = 100 << 20 },
		"inodes_free_percent: 7":   func(t *health.Thresholds) { t.InodesFreeShare = 0.07 },
		"slow_write: 2s":           func(t *health.Thresholds) { t.SlowWriteSeconds = 2 },
		"drive_errors: 9":          func(t *health.Thresholds) { t.DriveErrors = 9 },
		"worn_percent: 70":         func(t *health.Thresholds) { t.WornPercent = 70 },
		"hot_celsius: 70":          func(t *health.Thresholds) { t.HotCelsius = 70 },
		"memory_free_percent: 10":  func(t *health.Thresholds) { t.MemoryFreeShare = 0.1 },
		"memory_stall_percent: 30": func(t *health.Thresholds) { t.MemoryStallPercent = 30 },
		"unsynced_for: 1h":         func(t *health.Thresholds) { t.UnsyncedFor = time.Hour },
		"clock_jump: 1m":           func(t *health.Thresholds) { t.JumpSeconds = 60 },
		"carrier_changes: 20":      func(t *health.Thresholds) { t.CarrierChanges = 20 },
		"link_error_percent: 4":    func(t *health.Thresholds) { t.LinkErrorShare = 0.04 },
		"weak_signal_dbm: -80":     func(t *health.Thresholds) { t.WeakDBm = -80 },
	} {
		want := std
		change(&want)
		if got := parse("health: {" + text + "}\n"); got != want {
			t.Errorf("%s: %+v", text, got)
		}
	}
}

// TestTagsFit: the longest values of all tags fit into what gossip carries, also if every condition holds,
// with room for another tag.
func TestTagsFit(t *testing.T) {
	const room = 64
	all := make([]health.Condition, 0, 32)
	for _, c := range health.Types() {
		all = append(all, health.Condition{Type: c, Status: health.Yes})
	}
	digest := health.Digest(all)
	if g, err := health.ParseDigest(digest); err != nil || len(g.Types) != len(all) {
		t.Errorf("the digest of everything says %v, %v", g, err)
	}
	tags := map[string]string{
		cluster.TagVersion: strings.Repeat("v", 64), cluster.TagPeerPort: "65535", cluster.TagCandidate: "1", cluster.TagVoter: "1", cluster.TagHasVote: "1", cluster.TagRole: "standby",
		cluster.TagTerm: "18446744073709551615", cluster.TagMachine: strings.Repeat("f", 16), cluster.TagAPI: "255.255.255.255:65535",
		cluster.TagHealth: strings.Repeat("x", health.MaxDigest), cluster.TagCatalog: strings.Repeat("x", 32), cluster.TagCloudy: "255.255.255.255:65535", cluster.TagTrust: "18446744073709551615", cluster.TagCopy: "fresh", cluster.TagConfirms: "1", cluster.TagProcess: "ABCDEF", cluster.TagNotify: "uhbxsc.01234567.01234567", cluster.TagRestarts: "4102444800", cluster.TagAbsence: "b4102444800!", "another": strings.Repeat("x", room),
	}
	if _, err := gossip.New(gossip.Config{Node: "n1", Keys: [][]byte{make([]byte, 16)}, Tags: tags, Log: slog.New(slog.DiscardHandler)}); err != nil {
		t.Error(err)
	}
	founded(t, "n1 n2 n3", func(t *testing.T, w *world) {
		for _, h := range w.hosts {
			for k := range h.agent.cluster.Tags() {
				if tags[k] == "" {
					t.Errorf("the tag %q is missing in this test", k)
				}
			}
		}
	})
}

// knowsCondition reports whether h has heard of a condition of another host.
func (h *testHost) knowsCondition(node string, c health.Type) bool {
	m, _ := h.ask().Members(context.Background())
	return slices.ContainsFunc(m.Members, func(m api.Member) bool { return m.Node == node && slices.Contains(m.Conditions, c) })
}

// TestWholeConditions: every host knows of a condition of another one within two rounds of health checks, and
// still does when that host is lost.
func TestWholeConditions(t *testing.T) {
	const rounds = 2 * 10 * time.Second
	founded(t, "n1 n2 n3 v4", func(t *testing.T, w *world) {
		everywhere := func(want bool) func() bool {
			return func() bool {
				return !slices.ContainsFunc(w.hosts, func(h *testHost) bool { return h.agent != nil && h.knowsCondition("n3", health.UnitFailed) != want })
			}
		}
		n3 := w.host("n3")
		n3.failUnits("lamp.service")
		w.until(rounds, "everybody knows that a unit of n3 failed", everywhere(true))
		s, err := w.host("v4").ask().Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if !slices.ContainsFunc(s.Problems, func(p api.Problem) bool {
			return p.What == "n3: systemd could not keep running: lamp.service" && p.Do != ""
		}) {
			t.Errorf("the status does not tell: %+v", s.Problems)
		}
		e, err := w.host("n1").ask().Explain(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
		if !slices.ContainsFunc(e.Timeline, func(s api.Sight) bool { return s.Node == "n3" && strings.Contains(s.Text, "lamp.service") }) {
			t.Errorf("explain does not tell: %+v", e.Timeline)
		}

		n3.crash()
		w.until(time.Minute, "n3 is lost", func() bool {
			m, _ := w.host("n1").ask().Members(t.Context())
			return slices.ContainsFunc(m.Members, func(m api.Member) bool { return m.Node == "n3" && m.Status == "failed" })
		})
		h, err := w.host("n1").ask().Health(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		i := slices.IndexFunc(h.Nodes, func(n api.NodeHealth) bool { return n.Node == "n3" })
		if i < 0 || h.Nodes[i].Report != nil || h.Nodes[i].Why != "gossip says that it is failed" || !slices.Contains(h.Nodes[i].Gossiped, health.UnitFailed) {
			t.Fatalf("of a lost host, health tells %+v", h.Nodes)
		}
		s, err = w.host("n1").ask().Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if !slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return p.What == "n3: a systemd unit has failed" }) {
			t.Errorf("the status does not tell what a lost host said: %+v", s.Problems)
		}

		n3.failUnits()
		n3.boot()
		w.until(2*time.Minute, "everybody knows that n3 is well again", everywhere(false))
	})
}

// TestWholeKilledUnitIsNoFailure: the control plane of a master whose lease has ended was killed, and systemd
// calls its unit failed. That is no condition of the host. On the master it is one.
func TestWholeKilledUnitIsNoFailure(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *world) {
		n1 := w.host("n1")
		failed := func() bool {
			return slices.ContainsFunc(n1.agent.monitor.Conditions(), func(c health.Condition) bool { return c.Type == health.UnitFailed && c.Status == health.Yes })
		}
		n1.ignoreStops()
		w.isolate(n1, true)
		w.until(time.Minute, "n1 has lost its lease", func() bool { return n1.phase() != lease.Master })
		n1.failUnits("x.service")
		for range 60 {
			time.Sleep(time.Second)
			if failed() {
				t.Fatal("n1 warns of what it has killed itself")
			}
		}
		w.isolate(n1, false)
		w.follows("n1", 2).failUnits("x.service")
		w.until(20*time.Second, "the master tells that its unit failed", func() bool { return w.host("v3").knowsCondition("n2", health.UnitFailed) })
	})
}
