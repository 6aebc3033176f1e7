package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/agent/status/activity"
	"relevo.dev/relevo/test/testcluster"
)

// eventsOf returns the events that a host tells, the oldest first, as in "-n3 -n3/Shop +n3 +n3/Shop".
func eventsOf(h *testcluster.Host) (string, api.Happenings) {
	told, err := testcluster.Component[*activity.Recorder](h).Events(h.World.T.Context())
	h.World.Check(err)
	var words []string
	for _, e := range slices.Backward(told.Events) {
		sign := "-"
		if e.Up {
			sign = "+"
		}
		words = append(words, sign+strings.TrimSuffix(e.Node+"/"+e.Service, "/"))
	}
	return strings.Join(words, " "), told
}

// cutScene is a cluster in which the first host offers a service.
type cutScene struct{ *testcluster.World }

func playCut(t *testing.T, hosts string, play func(s cutScene)) {
	testcluster.Run(t, hosts, func(_ *testing.T, w *testcluster.World) {
		w.Hosts[0].Adopt(100)
		w.Start()
		w.Until(time.Minute, "the cluster has a master and its voters", func() bool {
			return w.Master() != "" && (len(w.Hosts) < 3 || w.Hosts[0].MustStatus().Failover.Possible)
		})
		w.Hosts[0].Catalog().Set(catalog.File, []catalog.Entry{{ID: "x", Name: "Shop", Type: "_http._tcp", Port: 80}}, nil)
		w.Until(time.Minute, "all hosts list the shop", func() bool {
			return !slices.ContainsFunc(w.Hosts, func(h *testcluster.Host) bool { return !listsService(h, "Shop", w.Hosts[0].Name) })
		})
		play(cutScene{w})
	})
}

// age lets enough time pass that what follows is another matter.
func (s cutScene) age() { time.Sleep(2 * time.Minute) }

// cut isolates some hosts from the others for a while.
func (s cutScene) cut(meanwhile func(), names ...string) {
	var minority, majority []*testcluster.Host
	for _, h := range s.Hosts {
		if slices.Contains(names, h.Name) {
			minority = append(minority, h)
		} else {
			majority = append(majority, h)
		}
	}
	s.CutBetween(minority, majority, true)
	meanwhile()
	s.CutBetween(minority, majority, false)
	s.age()
}

func (s cutScene) reboot(names ...string) {
	for _, name := range names {
		s.Host(name).Crash()
	}
	s.age()
	for _, name := range names {
		s.Host(name).Boot()
	}
	s.age()
}

// allTell checks that each running host tells these events, in any order.
func (s cutScene) allTell(want string) {
	s.T.Helper()
	sorted := func(events string) []string { return slices.Sorted(strings.FieldsSeq(events)) }
	for _, h := range s.Hosts {
		if h.Agent == nil {
			continue
		}
		if got, _ := eventsOf(h); !slices.Equal(sorted(got), sorted(want)) {
			s.T.Errorf("%s tells %q, want %q", h.Name, got, want)
		}
	}
}

// TestEventsAfterCut checks that no host tells what a host without a quorum has taken for the loss of the others.
func TestEventsAfterCut(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		hosts string
		play  func(s cutScene)
	}{
		"young agents": {"n1 n2 v3", func(s cutScene) {
			s.cut(s.age, "v3")
			s.allTell("-v3 +v3")
		}},
		"the master": {"n1 n2 v3", func(s cutScene) {
			s.age()
			s.cut(s.age, "n1")
			s.allTell("-n1 -n1/Shop +n1 +n1/Shop")
		}},
		"two hosts": {"n1 n2", func(s cutScene) {
			s.age()
			s.cut(s.age, "n2")
			s.allTell("-n2 +n2")
		}},
		"a voter and a member": {"n1 n2 v3 m4", func(s cutScene) {
			s.age()
			s.cut(s.age, "v3", "m4")
			s.allTell("-v3 -m4 +v3 +m4")
		}},
		"a voter is off afterwards": {"n1 n2 v3", func(s cutScene) {
			s.age()
			s.cut(s.age, "v3")
			s.Host("n2").Crash()
			s.age()
			s.allTell("-v3 +v3 -n2")
		}},
		"the master dies as the standby returns": {"n1 n2 v3", func(s cutScene) {
			s.age()
			s.cut(func() {
				time.Sleep(20 * time.Second) // too short for n2 to give the others up
				s.Host("n1").Crash()
			}, "n2")
			s.allTell("-n2 +n2 -n1 -n1/Shop")
		}},
		"the others have forgotten it": {"n1 n2 v3", func(s cutScene) {
			s.age()
			s.cut(s.age, "v3")
			s.reboot("n2")
			s.allTell("-v3 +v3 -n2 +n2")
			s.reboot("n1")
			s.allTell("-n2 +n2 -n1 -n1/Shop +n1")
		}},
		"the others were really off": {"n1 n2 v3", func(s cutScene) {
			s.age()
			s.reboot("n2", "v3")
			s.allTell("-n2 -v3 +n2 +v3")
		}},
		"it is still cut off": {"n1 n2 v3", func(s cutScene) {
			s.age()
			s.cut(func() {
				s.age()
				if got, told := eventsOf(s.Host("v3")); got != "" || len(told.Gaps) != 1 {
					s.T.Errorf("v3 tells %q, and the gaps %+v", got, told.Gaps)
				}
				if got, told := eventsOf(s.Host("n2")); got != "-v3" || len(told.Gaps) != 0 {
					s.T.Errorf("n2 tells %q, and the gaps %+v", got, told.Gaps)
				}
			}, "v3")
		}},
	} {
		t.Run(name, func(t *testing.T) { playCut(t, tt.hosts, tt.play) })
	}
}

// TestReconnectedHostReturnsAtOnce needs the peer port to tell gossip of the host. By itself gossip tries it every 30 s.
func TestReconnectedHostReturnsAtOnce(t *testing.T) {
	playCut(t, "n1 n2 v3", func(s cutScene) {
		n1, others := s.Hosts[0], s.Hosts[1:]
		for range 4 { // gossip may try it just then
			s.CutBetween([]*testcluster.Host{n1}, others, true)
			s.age()
			if listsService(others[0], "Shop", "n1") {
				s.T.Fatal("n1 is not missed")
			}
			s.CutBetween([]*testcluster.Host{n1}, others, false)
			s.Until(10*time.Second, "n1 is back", func() bool { return listsService(others[0], "Shop", "n1") })
			s.age()
		}
	})
}

// TestEventsAfterShortCut heals the cut while the host is giving the others up. Gossip then spreads its news.
func TestEventsAfterShortCut(t *testing.T) {
	t.Parallel()
	for seconds := 6; seconds <= 30; seconds += 4 {
		t.Run(fmt.Sprint(seconds), func(t *testing.T) {
			playCut(t, "n1 n2 v3", func(s cutScene) {
				s.cut(func() { time.Sleep(time.Duration(seconds) * time.Second) }, "v3")
				for _, h := range s.Hosts {
					if got, _ := eventsOf(h); got != "" && got != "-v3 +v3" {
						s.T.Errorf("%s tells %q", h.Name, got)
					}
				}
			})
		})
	}
}

// TestHistoryNamesItsGaps follows the master's loss until no quorum is left.
func TestHistoryNamesItsGaps(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		k := testcluster.StartWithPods(w)
		lacks := func(want ...api.Part) {
			t.Helper()
			for _, name := range []string{"v3", "m4"} {
				h, err := w.Host(name).Ask().History(t.Context())
				if err != nil || !slices.EqualFunc(h.Gaps, want, func(g api.Gap, part api.Part) bool { return g.Part == part && g.Why != "" }) {
					t.Errorf("%s names the gaps %+v (%v), want %v", name, h.Gaps, err, want)
				}
			}
		}
		lacks()
		n2 := w.Host("n2")
		n2.Set(func() { n2.ReadyAt = time.Now().Add(time.Minute) })
		k.PowerOff("n1")
		w.Until(time.Minute, "n2 is chosen", func() bool { return w.Host("v3").State().Holder == "n2" })
		lacks(api.PartLosses)
		w.Until(2*time.Minute, "the history is whole again", func() bool {
			h, err := w.Host("v3").Ask().History(t.Context())
			return err == nil && len(h.Gaps) == 0 && len(h.Losses) == 1
		})
		k.PowerOff("n2")
		w.Until(time.Minute, "v3 is alone", func() bool { return !w.Host("v3").Hears("n2") && !w.Host("m4").Hears("n2") })
		lacks(api.PartChanges, api.PartLosses)
	})
}
