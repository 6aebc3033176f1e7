package addons_test

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"relevo.dev/relevo/agent/addons/domains"
	"relevo.dev/relevo/agent/addons/maintenance/spread"
	"relevo.dev/relevo/agent/addons/notify"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/volumelease"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/failover/drain"
	"relevo.dev/relevo/agent/failover/mastership"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/failover/readiness"
	"relevo.dev/relevo/agent/failover/reconnect"
	"relevo.dev/relevo/agent/failover/switchover"
	"relevo.dev/relevo/agent/failover/synchronous"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/agent/membership/absence"
	"relevo.dev/relevo/agent/membership/reach"
	"relevo.dev/relevo/agent/membership/rolling"
	"relevo.dev/relevo/agent/membership/trust"
	"relevo.dev/relevo/agent/ops"
	"relevo.dev/relevo/agent/services"
	"relevo.dev/relevo/agent/status"
	"relevo.dev/relevo/agent/status/activity"
	"relevo.dev/relevo/test/testcluster"
)

// callPaths lists all calls that agents answer each other.
var callPaths = []string{spread.PathIngress, reach.Path, mastership.PathConfirmers, synchronous.PathStore + "?term=1&machine=1", reconnect.Path, pods.PathWitness, absence.Path, pods.PathLosses, mastership.PathRenew, mastership.PathReport, mastership.PathRelease, mastership.PathRaftTerm, mastership.PathPledge, cluster.PathSummary, readiness.PathFacts, mastership.PathNote, ops.PathRequest, mastership.PathProbe, mastership.PathAddress, mastership.PathAddressYielded, status.PathSeen, membership.PathWho, cluster.PathCheck,
	status.PathReach, status.PathAudit, cluster.PathHistory, ops.PathRevokeCredential, ops.PathIssueCredential, ops.PathListCredentials, ops.PathGranted, cluster.PathWebCertificate, status.PathDay, status.PathNodes, status.PathPods, activity.Path, drain.PathProve, switchover.PathTarget, switchover.PathPrepare, services.PathCatalog, domains.PathNews, domains.PathRecord, domains.PathCertify, domains.PathSign, trust.PathToken, trust.PathTokens, trust.PathAdmit, trust.PathCandidacy,
	trust.PathRoster, trust.PathEnrol, trust.PathCertify, trust.PathCAKey, membership.PathDeclaration, cluster.PathMemberState, trust.PathRotation, membership.PathUnseat, membership.PathShun, mastership.PathReplica + "stream", mastership.PathReplica + "sums", mastership.PathReplica + "files", rolling.Path, membership.PathWatermark,
	notify.PathSync, notify.PathRelay, notify.PathHook, volumelease.PathRenew, storage.PathLeasePods, storage.PathLeaseWitness, storage.PathLeaseSurrender, volumelease.PathPause}

// lies lists bodies in which a member claims what is another member's, or what is impossible. mutate changes
// them further.
var lies = []string{
	`{"term":1,"epoch":0,"serving":true,"machine":1,"trouble":"\u001b[2J","trouble_for":-9223372036854775808,"grace":9223372036854775807}`,
	`{"Node":"n1","Machine":1,"Ready":true,"Running":true,"Revision":18446744073709551615,"FreshAge":0,"Priority":9223372036854775807,"Founder":true,"OwnRevision":9}`,
	`{"term":1,"machine":1,"why":"a","to":"n2","automatic":true}`,
	`{"term":1,"text":"x"}`, `{"term":1,"ok":false,"ever":true,"why":"x"}`, `{"term":1,"after":0,"up_to":1}`,
	`{"verb":"pause","by":"ann@n1"}`, `{"verb":"remove","to":"n2","force":true,"by":"ann@n1@n2"}`, `{"verb":"token-create","by":"@","token":{"ttl_seconds":1e300,"id":"AAAAAAAA"}}`,
	`{"revoke":"x","by":"ann@n1"}`, `{"request":{"name":"x","role":"admin","ttl_seconds":-9223372037,"public_key":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="},"by":"ann@n1"}`,
	`{"name":"x","serial":"y","arbiter":true}`, `{"kind":"x"}`, `{"kind":"verify","id":18446744073709551615}`, `{"id":"AAAAAAAA"}`,
	`{"token":"AAAAAAAA","node":"n2","key":"AAAA"}`, `{"node":"evil","key":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="}`,
	`{"entries":[{"id":"a"}],"epoch":"x","number":1}`, `{"pad":"xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx"}`, `{}`, `null`, `[]`, `"x"`, `{"a":`,
}

// mutate changes a few bytes of a body, or makes numbers and nesting extreme.
func mutate(r *rand.Rand, body string) []byte {
	b := []byte(body)
	for range r.IntN(4) {
		i := r.IntN(len(b))
		switch r.IntN(4) {
		case 0:
			b[i] = byte(r.IntN(256))
		case 1:
			b = append(b[:i:i], append([]byte(strings.Repeat("9", 1+r.IntN(19))), b[i:]...)...)
		case 2:
			b = append(b[:i:i], b[min(i+1+r.IntN(4), len(b)):]...)
			if len(b) == 0 {
				b = []byte("0")
			}
		case 3:
			b = append(b[:i:i], append([]byte(strings.Repeat("[", 1+r.IntN(200))), b[i:]...)...)
		}
	}
	return b
}

// TestHostileMember: a member without vote and copy, but with a valid certificate, sends any claim to
// every call. What was agreed on does not change, no agent stops, and no claim makes a host the next master.
func TestHostileMember(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(4)
		rogue := w.Host("m4")
		agreed := func() string {
			n2 := w.Host("n2")
			st, servers := n2.State(), ""
			if list, err := n2.Servers(); err == nil {
				servers = fmt.Sprint(list)
			}
			b, _ := json.Marshal([]any{st.Term, st.Holder, st.Machine, st.Released, st.Pause, st.Trust, st.Access, len(st.History), servers})
			return string(b)
		}
		before := agreed()
		r := rand.New(rand.NewPCG(seed, 0))
		for range 40 {
			for _, path := range callPaths {
				to := w.Hosts[r.IntN(3)]
				body := json.RawMessage(mutate(r, lies[r.IntN(len(lies))]))
				if !json.Valid(body) { // the port would not send it
					body, _ = json.Marshal(string(body))
				}
				err := rogue.Port().PostJSON(t.Context(), to.Name, path, body, nil)
				if err != nil && strings.ContainsAny(err.Error(), "\x1b\n") {
					t.Errorf("%q", err)
				}
			}
			for _, h := range w.Hosts[:3] { // and the boldest claim
				rogue.Port().PostJSON(t.Context(), h.Name, mastership.PathReport, lease.CandidateReport{Node: "m4", Machine: 4, Ready: true, Revision: 1 << 60, Priority: 1 << 30}, nil)
			}
			if j, err := w.Host("n1").Agent.Mastership.Forecast(t.Context()); err == nil && j.To == "m4" {
				t.Fatalf("seed %d: m4, which is no candidate, would follow: %+v", seed, j)
			}
		}
		// Standbys alone get the datastore and the identity.
		for _, path := range []string{mastership.PathReplica + "all", mastership.PathReplica + "identity/file"} {
			for who, want := range map[string]bool{"m4": false, "n2": true} {
				req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://n1"+path, nil)
				if err != nil {
					t.Fatal(err)
				}
				resp, err := w.Host(who).Port().Do("n1", req)
				if err != nil {
					t.Fatal(err)
				}
				resp.Body.Close()
				if given := resp.StatusCode != http.StatusServiceUnavailable; given != want {
					t.Errorf("%s of n1 answers %s with %s", path, who, resp.Status)
				}
			}
		}
		w.Ready("n1", 1)
		if now := agreed(); now != before {
			t.Errorf("seed %d:\n%s became\n%s", seed, before, now)
		}
		for _, h := range w.Hosts[:3] {
			if _, err := h.Ask().Status(t.Context()); err != nil {
				t.Error(err)
			}
		}
		// Root on every server may give orders. The arbiter records them with their origin, since the
		// server may not do so itself.
		if err := w.Host("n1").Port().PostJSON(t.Context(), w.Host("n1").Arbiter(), ops.PathRequest, api.Order{Verb: api.VerbPause, By: "ann@n1"}, nil); err != nil {
			t.Fatal(err)
		}
		w.Until(10*time.Second, "the order is in the audit", func() bool {
			v, err := w.Host("n2").Ask().Audit(t.Context())
			has := func(by, from, action, target string) bool {
				return slices.ContainsFunc(v.Records, func(r api.AuditRecord) bool {
					return r.By == by && r.From == from && r.Action == action && r.Target == target && r.Outcome == api.Carried && r.Node != "m4"
				})
			}
			return err == nil && has("ann", "the member n1", "pause", "") && has("an invitation", "", "join", "m4") && has("the founding of the cluster", "", "join", "n1")
		})
		// An order of a person there is recorded by both, and shown once.
		if _, err := w.Host("n1").Ask().Do(t.Context(), api.Order{Verb: api.VerbAcknowledge, By: "bob"}); err != nil {
			t.Fatal(err)
		}
		w.Host("n1").Agent.AuditRequest(api.Event{Who: api.Who{Name: "bob", From: "the socket"}, Action: string(api.VerbAcknowledge), Outcome: api.Carried}) // as its API records it
		w.Until(10*time.Second, "the audit shows it once", func() bool {
			v, err := w.Host("n2").Ask().Audit(t.Context())
			told := slices.DeleteFunc(v.Records, func(r api.AuditRecord) bool { return r.Action != string(api.VerbAcknowledge) })
			return err == nil && len(told) == 1 && told[0].Node == "n1" && told[0].From == "the socket"
		})
	})
}

// dialsOnly is a raft layer that accepts no connections.
type dialsOnly struct {
	cluster.RaftStream
	done chan struct{}
}

func (d dialsOnly) Accept() (net.Conn, error) { <-d.done; return nil, net.ErrClosed }

func (d dialsOnly) Close() error { close(d.done); return nil }

// TestRaftIntruder: a member without a vote speaks raft as a leader in a higher raft term. The voters
// refuse it: the arbiter and the raft term stay.
func TestRaftIntruder(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(4)
		n1, m4 := w.Host("n1"), w.Host("m4")
		before, arbiter := n1.Agent.Cluster.Quorum.RaftTerm(), n1.Arbiter()
		tr := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{Stream: dialsOnly{cluster.RaftStream{RaftLayer: m4.Port().RaftLayer()}, make(chan struct{})}, MaxPool: 1, Timeout: time.Second, Logger: hclog.NewNullLogger()})
		defer tr.Close()
		for range 20 {
			for _, h := range w.Hosts[:3] {
				in := raft.AppendEntriesRequest{ProtocolVersion: 3, ID: []byte("m4"), Addr: []byte("m4"), Term: before + 1000}
				var out raft.AppendEntriesResponse
				if err := tr.AppendEntries(raft.ServerID(h.Name), raft.ServerAddress(h.Name), &in, &out); err == nil {
					t.Fatalf("%s answers it: %+v", h.Name, out)
				}
			}
			time.Sleep(time.Second)
		}
		if now, leads := n1.Agent.Cluster.Quorum.RaftTerm(), n1.Arbiter(); now != before || leads != arbiter {
			t.Errorf("%s led in raft term %d, and %s does in %d", arbiter, before, leads, now)
		}
	})
}

// TestLiar: a member claims in gossip that it votes. It answers with an old roster, names itself as the
// arbiter, and claims to have done what it was asked for. The others still find the arbiter and the newest
// roster, a host can still join, and none is kept out by the claim that its name is taken.
func TestLiar(t *testing.T) {
	founded(t, "n1 n2 v3 m0 m4", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(5)
		w.Keyed()
		n1, m0, m4 := w.Host("n1"), w.Host("m0"), w.Host("m4")
		m0.Crash()
		old, err := n1.Agent.Trust.HandleRoster(t.Context(), "m0", trust.RosterRequest{})
		if err != nil || len(old.Sigs) == 0 {
			t.Fatal(err)
		}
		defer runLiar(m0, old)()
		w.Until(time.Minute, "m4 hears it say that it votes", func() bool { return slices.Contains(m4.Agent.Cluster.Voters(false), "m0") })
		if err := w.Host(n1.Arbiter()).Apply(quorum.Expel("ghost", "ann@n1", "")); err != nil {
			t.Fatal(err)
		}
		if got, want := m4.Agent.Cluster.FindArbiter(t.Context()), n1.Arbiter(); got != want {
			t.Errorf("m4 takes %q for the arbiter, and it is %s", got, want)
		}
		w.Until(time.Minute, "m4 knows who was removed", func() bool { return m4.Roster().WasRemoved("ghost") })
		m6 := &testcluster.Host{World: w, Name: "m6", IP: "10.0.0.6", Dir: n1.Dir + "-m6"}
		m6.Config = testcluster.NewConfig(t, m6, n1.Config.Join)
		w.Trust(m6)
		w.Hosts = append(w.Hosts, m6)
		m6.Boot()
		w.Until(2*time.Minute, "m6 is enrolled", func() bool { return n1.Roster().Has("m6", m6.Identity().KeySum()) })
		v3 := w.Host("v3") // a second liar changes nothing
		v3.Crash()
		defer runLiar(v3, old)()
		for _, h := range w.Hosts {
			if h != m0 && h != v3 && h != m4 {
				w.Cut(m4, h, true)
			}
		}
		if at := m4.Agent.Membership.FindDuplicate(t.Context()); at != "" {
			t.Errorf("m4 believes the liar that another m4 is at %s", at)
		}
	})
}

// runLiar runs a program on h that answers with an old roster, and as the arbiter, and gossips that it votes.
// The returned function ends it.
func runLiar(h *testcluster.Host, old cluster.SignedRoster) func() {
	h.World.T.Helper()
	mux := &rpc.Mux{}
	rpc.Handle(mux, trust.PathRoster, rpc.Anybody, func(context.Context, string, trust.RosterRequest) (cluster.SignedRoster, error) { return old, nil })
	rpc.Handle(mux, cluster.PathMemberState, rpc.Anybody, func(context.Context, string, cluster.Empty) (cluster.MemberState, error) {
		return cluster.MemberState{Arbiter: h.Name}, nil
	})
	rpc.Handle(mux, trust.PathEnrol, rpc.Anybody, func(context.Context, string, trust.EnrolRequest) (cluster.Empty, error) { return cluster.Empty{}, nil })
	rpc.Handle(mux, membership.PathWho, rpc.Anybody, func(context.Context, string, membership.WhoRequest) (membership.WhoReply, error) {
		return membership.WhoReply{Alive: true, Address: h.IP, Machine: "ff"}, nil
	})
	_, stop := h.RunRogue(mux, map[string]string{cluster.TagVoter: "1"})
	return stop
}
