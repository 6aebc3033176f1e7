package status

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/lease"
)

// TestOneLookAtACopy: the standby and the arbiter have looked at a copy at different moments. The age and the
// note beside it do not contradict each other.
func TestOneLookAtACopy(t *testing.T) {
	for name, c := range map[string]struct {
		age      float64
		lacks    uint64
		verdict  lease.Verdict
		ready    bool
		want     string
		possible bool
	}{
		"all is well":                       {0.3, 0, lease.Verdict{}, true, "", true},
		"it has caught up since":            {0.3, 0, lease.Verdict{Reason: lease.ReasonLag, Why: "it is 14.2s behind, more than max_lag allows"}, false, "it became ready a moment ago", false},
		"it follows the new master by now":  {0.3, 0, lease.Verdict{Reason: lease.ReasonOldTerm, Why: "its copy is of term 2, the newest is of term 3", Reported: true}, false, "it became ready a moment ago", false},
		"it is behind":                      {300, 0, lease.Verdict{Reason: lease.ReasonLag, Why: "it is 5m14.2s behind, more than max_lag allows"}, false, "its replica is older than max_lag allows", false},
		"the master is lost":                {300, 0, lease.Verdict{}, true, "its replica has what the master had", true},
		"the master is lost with some rows": {300, 4, lease.Verdict{}, true, "its replica lacks the last 4 revisions", true},
	} {
		in := healthy()
		own, arbiter := in.answers["n1"], in.answers["v3"]
		own.Standby = &api.Standby{Node: "n1", Ready: true, LagSeconds: &c.age, LagRevisions: &c.lacks}
		c.verdict.Node, c.verdict.Revision = "n1", 7
		f := mastership.Forecast{Possible: true, To: "n1"}
		if c.verdict.Reason != "" {
			blockers := lease.Blockers{{Reason: c.verdict.Reason, Node: "n1", Why: c.verdict.Text()}, {Reason: lease.ReasonNobodyReady, Why: nobodyReady}}
			f = mastership.Forecast{Why: blockers.Lines(), Blockers: blockers}
		}
		f.Verdicts = []lease.Verdict{c.verdict}
		arbiter.Forecast = &f
		in.answers["n1"], in.answers["v3"] = own, arbiter
		s := merge(in)
		st := s.Standbys[0]
		if st.Ready != c.ready || !strings.HasPrefix(st.Why, c.want) || (st.Why == "") != (c.want == "") || s.Failover.Possible != c.possible {
			t.Errorf("%s: %+v, %+v", name, st, s.Failover)
		}
		for _, p := range s.Problems {
			if strings.Contains(p.Why, " behind") || strings.Contains(p.Why, "of term 2") {
				t.Errorf("%s: %+v", name, p)
			}
		}
	}
}

// TestMeasure: a host with the newest data of the cluster is shown with that, and not with the copy that it had
// as a standby. A copy that has heard of no master since the agent started has no lag.
func TestMeasure(t *testing.T) {
	var st api.Standby
	setReplicaLag(&st, lease.CandidateReport{Revision: 120, OwnRevision: 120}, 50)
	if st.Revision == nil || *st.Revision != 120 || *st.LagRevisions != 0 || *st.LagSeconds != 0 {
		t.Errorf("the last master: %+v", st)
	}
	st = api.Standby{}
	setReplicaLag(&st, lease.CandidateReport{Revision: 50, FreshAge: -1}, 0)
	if *st.Revision != 50 || st.LagRevisions != nil || st.LagSeconds != nil || !st.FreshAt.IsZero() {
		t.Errorf("after a start: %+v", st)
	}
	st = api.Standby{}
	setReplicaLag(&st, lease.CandidateReport{Revision: 50, FreshAge: 3 * time.Second}, 52)
	if *st.LagRevisions != 2 || *st.LagSeconds != 3 || time.Since(st.FreshAt) < 3*time.Second {
		t.Errorf("behind: %+v", st)
	}
}

// TestMastersAddress: a standby whose configuration has another virtual IP shows that of the master, also when
// the master is lost.
func TestMastersAddress(t *testing.T) {
	in := healthy()
	in.candidate = &config.Candidate{VIP: &config.VIP{Address: netip.MustParsePrefix("10.0.0.99/24"), Interface: "eth0", Port: 6443}}
	look := func(what, address, url string) {
		t.Helper()
		s := merge(in)
		if s.VIP.Address != address || s.VIP.Interface != "eth0" || s.VIP.Holder != "n2" || s.Master.APIURL != url {
			t.Errorf("%s: %+v, %s", what, s.VIP, s.Master.APIURL)
		}
	}
	look("the master does not tell", "10.0.0.99/24", "https://10.0.0.99:6443")
	in.heardVIP = netip.MustParseAddrPort("10.0.0.100:443")
	look("this host has heard it", "10.0.0.100/24", "https://10.0.0.100:443")
	master := in.answers["n2"]
	master.VIP, master.VIPPort = "10.0.0.101/25", 443
	in.answers["n2"] = master
	look("the master tells", "10.0.0.101/25", "https://10.0.0.101:443")
	in.candidate = nil
	if s := merge(in); s.VIP == nil || s.VIP.Address != "10.0.0.101/25" {
		t.Errorf("on a voter: %+v", s.VIP)
	}
}
