package integration

import (
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// TestStatusWithoutQuorum: when the master and a voter are lost, the status of the standby that is
// left does not call anybody the master, and tells what to do.
func TestStatusWithoutQuorum(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n2 := w.Host("n2")
		if s, err := n2.Ask().Status(t.Context()); err != nil || !strings.HasPrefix(s.Headline(), "n1 is master in term 1") {
			t.Errorf("%s, %v", s.Headline(), err)
		}
		w.Host("v3").Crash()
		w.Host("n1").Crash()
		time.Sleep(5 * time.Minute)
		s, err := n2.Ask().Status(t.Context())
		if err != nil || s.Headline() != "n1 does not answer (master of term 1), no quorum" || s.Failover.Possible {
			t.Errorf("%s, %+v, %v", s.Headline(), s.Failover, err)
		}
		if len(s.Standbys) != 1 || s.Standbys[0].Ready || !strings.Contains(s.Standbys[0].Why, "was last complete") {
			t.Errorf("a copy of five minutes ago: %+v", s.Standbys)
		}
		if p := s.Problems[0]; !strings.Contains(p.What, "n1 and v3 do not answer") || !strings.Contains(p.Do, "`sudo relevo recover` on n2") {
			t.Errorf("%+v", p)
		}
	})
}

// TestSwitchoverForced: a person has the master step down, though no standby has everything. The lease
// runs out before the term is given back. The change is that person's, and no automatic failover.
func TestSwitchoverForced(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
		w.Host("n2").FreezeCopy()
		if _, err := w.Host("n1").Write(); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Host("v3").Order(api.Order{Verb: api.VerbStepDown, Force: true, Why: "new disk"}); err != nil {
			t.Fatal(err)
		}
		m := w.Follows("n1", 2)
		if c := m.LastChange(); c.Automatic || !strings.Contains(c.Reason, "did not renew") || !strings.Contains(c.Reason, "new disk") {
			t.Errorf("automatic: %v, reason: %q", c.Automatic, c.Reason)
		}
	})
}

// TestStandbyBehind: a standby does not know itself that its copy is too old. The metric, the status, the
// explanation and the doctor say what the arbiter thinks.
func TestStandbyBehind(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n2 := w.Host("n2")
		ready := func() float64 {
			for _, m := range n2.Ask().Metrics() {
				if m.Name == "relevo_standby_ready" {
					return m.Samples[0].Value
				}
			}
			t.Error("there is no such metric")
			return -1
		}
		takeover := func() api.Finding {
			found := n2.Doctor()
			i := slices.IndexFunc(found, func(f api.Finding) bool { return f.Check == "takeover" })
			if i < 0 {
				t.Fatalf("%+v", found)
			}
			return found[i]
		}
		if f := takeover(); f.Result != api.FindingOK || ready() != 1 {
			t.Errorf("all is well: %+v, %v", f, ready())
		}
		fallBehind(w, "n2")
		time.Sleep(time.Minute)
		s, err := w.Host("v3").Ask().Status(t.Context())
		if err != nil || len(s.Standbys) != 1 || s.Standbys[0].Ready {
			t.Fatalf("%+v, %v", s.Standbys, err)
		}
		if f := takeover(); f.Result != api.FindingWrong || !strings.Contains(f.What, s.Standbys[0].Why) || f.Do == "" {
			t.Errorf("the doctor: %+v", f)
		}
		if ready() != 0 {
			t.Error("the metric says that it is ready")
		}
		e, err := n2.Ask().Explain(t.Context(), 0)
		if i := slices.IndexFunc(e.Views, func(v api.View) bool { return v.Node == "n2" }); err != nil || i < 0 || e.Views[i].Copy != "not ready: "+s.Standbys[0].Why {
			t.Errorf("%+v, %v", e.Views, err)
		}
	})
}

// TestDoctorAfterRepair: the doctor tells what the status tells, and inspects the host anew when a person has
// mended it.
func TestDoctorAfterRepair(t *testing.T) {
	testcluster.Run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n2 := w.Host("n2")
		broken := controlplane.Obstacle{Blocks: true, What: "the unit kine.service is not-found", Do: "install it"}
		w.Host("n1").InstallVersion("v1.34.2")
		n2.InstallVersion("v1.34.2", broken)
		w.Hosts[0].Adopt(100)
		w.Start()
		blocked := func(s api.Status) bool {
			return len(s.Standbys) == 1 && strings.HasPrefix(s.Standbys[0].Why, broken.What)
		}
		w.Until(2*time.Minute, "the status tells why n2 is not ready", func() bool {
			s, err := w.Host("n1").Ask().Status(t.Context())
			return err == nil && blocked(s)
		})
		look := func() string {
			var out strings.Builder
			for _, f := range n2.Doctor() {
				if f.Result != api.FindingOK {
					out.WriteString(f.Check + ": " + f.What + "\n")
				}
			}
			return out.String()
		}
		if got := look(); !strings.Contains(got, "takeover: this host is not ready to take over: "+broken.What) {
			t.Errorf("the doctor tells %q", got)
		}
		n2.InstallVersion("v1.34.2")
		if got := look(); strings.Contains(got, broken.What) {
			t.Errorf("it is mended, and the doctor tells %q", got)
		}
	})
}

// TestDoctorMeasures: what a person has mended on a host is over when the doctor has looked, and not only a
// minute later.
func TestDoctorMeasures(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		v3 := w.Host("v3")
		v3.FailUnits("lamp.service")
		told := func() bool {
			s, err := v3.Ask().Status(t.Context())
			return err != nil || slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return strings.Contains(p.What, "lamp.service") })
		}
		w.Until(20*time.Second, "the status tells of the failed unit", told)
		v3.FailUnits()
		if !told() {
			t.Error("nobody has looked again")
		}
		if found := v3.Doctor(); slices.ContainsFunc(found, func(f api.Finding) bool { return f.Check == "measurements" }) || told() {
			t.Errorf("the doctor has not measured: %+v", found)
		}
	})
}

// TestLastMasterAlone: a master that stopped for want of a quorum has the newest data. The status does not
// show the old copy that it had as a standby, and gossip does not call its data stale.
func TestLastMasterAlone(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1 := w.Host("n1")
		rev, err := n1.Write()
		if err != nil {
			t.Fatal(err)
		}
		w.Host("v3").Crash()
		w.Host("n2").Crash()
		time.Sleep(5 * time.Minute)
		s, err := n1.Ask().Status(t.Context())
		if err != nil || len(s.Standbys) != 1 || s.Standbys[0].Revision == nil || *s.Standbys[0].Revision != rev || s.Quorum.Online != 1 {
			t.Errorf("%+v, %+v, %v", s.Standbys, s.Quorum, err)
		}
		if p := s.Problems; len(p) != 1 || !strings.Contains(p[0].Why, "n1 has all the data") || !strings.Contains(p[0].Do, "switch n2 and v3 on") {
			t.Errorf("not one problem that tells all: %+v", p)
		}
		ms, err := n1.Ask().Members(t.Context())
		if err != nil || ms.Members[0].Copy != api.CopyFresh {
			t.Errorf("%+v, %v", ms, err)
		}
	})
}

// TestMasterInOneTerm: for some seconds after a power cut gossip still has the old master. The list of the
// members names one master all the same, and nobody is told to buy another board.
func TestMasterInOneTerm(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.Host("n1").Crash()
		w.Follows("n1", 2)
		w.Until(time.Minute, "n2 is listed as the master", func() bool {
			ms, err := w.Host("v3").Ask().Members(t.Context())
			if err != nil || ms.Members[0].Role != api.RoleStandby {
				t.Errorf("n1 is no master any more: %+v, %v", ms, err)
			}
			return ms.Members[1].Role == api.RoleMaster
		})
		w.Until(time.Minute, "the status tells what to do", func() bool {
			s, err := w.Host("v3").Ask().Status(t.Context())
			return err == nil && slices.ContainsFunc(s.Problems, func(p api.Problem) bool {
				if strings.Contains(p.Do, "add a second host") || strings.Contains(p.Why, "/v1/") {
					t.Errorf("%+v", p)
				}
				return p.Do == "switch n1 on: it becomes a standby"
			})
		})
	})
}

// TestOrderedChangeOutlivesArbiter: the arbiter changes after a person has ordered a change of the master,
// and before that is done. It stays that person's change, and does not count as an automatic failover.
func TestOrderedChangeOutlivesArbiter(t *testing.T) {
	moveArbiter := func(w *testcluster.World) {
		from, to := w.Host(w.Host("n2").Arbiter()), w.Host("n2")
		if from == to {
			to = w.Host("v3")
		}
		if err := from.Agent.Cluster.Quorum.TransferTo(w.T.Context(), to.Name); err != nil {
			w.T.Fatal(err)
		}
	}
	t.Run("step-down", func(t *testing.T) {
		testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
			n1 := w.Host("n1")
			w.Host("n2").FreezeCopy()
			if _, err := n1.Write(); err != nil {
				t.Fatal(err)
			}
			if _, err := n1.Order(api.Order{Verb: api.VerbStepDown, Force: true, Why: "new disk"}); err != nil {
				t.Fatal(err)
			}
			w.Until(time.Minute, "n1 has stopped and looks for a standby", func() bool { return n1.Phase() == lease.Releasing })
			moveArbiter(w)
			if c := w.Follows("n1", 2).LastChange(); c.Automatic || !strings.Contains(c.Reason, "new disk") {
				t.Errorf("automatic: %v, reason: %q", c.Automatic, c.Reason)
			}
		})
	})
	t.Run("failover", func(t *testing.T) {
		testcluster.Founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
			w.Host("n1").Crash()
			w.Until(time.Minute, "the arbiter takes the order", func() bool {
				_, err := w.Host("n2").Order(api.Order{Verb: api.VerbFailover, Why: "new disk"})
				return err == nil
			})
			moveArbiter(w)
			if c := w.Follows("n1", 2).LastChange(); c.Automatic || c.By != "ann@n2" || !strings.Contains(c.Reason, "new disk") {
				t.Errorf("automatic: %v, by %q, reason: %q", c.Automatic, c.By, c.Reason)
			}
		})
	})
}
