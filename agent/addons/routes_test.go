package addons_test

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/membership"
	"relevo.dev/relevo/test/testcluster"
)

// rightsOfRoutes states who may make each call between hosts, and who may answer it, apart from the code that mounts
// them. The paths are below /v1/. Add a new call here.
var rightsOfRoutes = map[rpc.Rights]string{
	rpc.Anybody: `audit catalog day domains/news history job/own nodes reach seen story summary trust/certify trust/goodbye
		trust/roll trust/rotation trust/state who`,
	rpc.Members: `absence access/granted apps/data backup/list callback hostfence/relax hostfence/renew notify/hook notify/relay
		notify/sync pods/list position probe raft/promise raft/term trust/enrol trust/shun trust/word turn vip/park
		volumes/lease/renew`,
	rpc.MemberToServer: `apps/list apps/order backup/expectation deploy/file deploy/keys notify/list pods/losses trust/next-ca update/node
		volumes/departures volumes/list volumes/shutdown workloads/list workloads/moves workloads/summary`,
	rpc.Servers: `access access/issue access/list acknowledged address address/yielded domains/record hostfence/hold
		hostfence/record hostfence/status job/step lease/confirmers lease/pledge lease/release lease/renew lease/report losses/acknowledge
		note order pods/witness poweroff/announce trust/admit trust/duties trust/promote trust/ranks trust/token
		trust/tokens trust/unseat vip/state volumes/lease/cover volumes/lease/pause volumes/lease/surrender
		volumes/lease/witness`,
	rpc.AmongServers: `apps/log backup/begin backup/examine backup/generated-keys backup/keys backup/read backup/restore check clients
		domains/certify domains/sign facts job/stop lease/pair poweroff/stop replica/ spread/ingress
		switchover/prepare switchover/presence switchover/prove switchover/target synchronous/store trust/ca-key
		trust/candidacy web/certificate`,
}

func statedRights(t *testing.T, path string) rpc.Rights {
	t.Helper()
	for rights, paths := range rightsOfRoutes {
		if slices.Contains(strings.Fields(paths), strings.TrimPrefix(path, "/v1/")) {
			return rights
		}
	}
	t.Fatalf("who may call %s? Say so in rightsOfRoutes", path)
	return rpc.Rights{}
}

// TestRoutes: a host of each rank makes every call with a program of its own, and is called by a server in turn.
func TestRoutes(t *testing.T) {
	specs := map[peer.Rank]api.TokenSpec{peer.Guest: {Guest: true}, peer.Member: {}, peer.Server: {Server: true}}
	for rank, spec := range specs {
		t.Run(rank.String(), func(t *testing.T) {
			founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
				w.Enrolled(4)
				rogue := w.NewBoard("a5", "10.0.0.5")
				joinWithoutAgent(rogue, w.Token("n1", spec), "n1")
				var reached atomic.Bool
				port, stop := rogue.RunRogue(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
					if r.URL.Query().Has("test") {
						reached.Store(true)
					}
				}), map[string]string{})
				defer stop()
				w.Enrolled(5)
				n1 := w.Host("n1")
				w.Until(time.Minute, "n1 hears it", func() bool { return n1.Hears("a5") })
				for _, path := range n1.Agent.Mux.Paths() {
					rights := statedRights(t, path)
					if path == membership.PathGoodbye {
						continue // It would leave.
					}
					for _, callee := range []*testcluster.Host{n1, w.Host("v3")} {
						checkCall(t, port, rank, callee, path, rights)
					}
					reached.Store(false)
					err := n1.Port().PostJSON(t.Context(), "a5", path+"?test", nil, nil)
					if may := rank >= rights.Callee; reached.Load() != may || errors.Is(err, peer.ErrNoServer) == may {
						t.Errorf("n1 sends %s to it: %v, %v", path, reached.Load(), err)
					}
				}
				if rank < peer.Server {
					checkRefusalIsAudited(t, w, port)
				}
			})
		})
	}
}

// checkCall makes a call with a message that no handler understands, so that nothing is carried out.
func checkCall(t *testing.T, port *peer.Port, rank peer.Rank, callee *testcluster.Host, path string, rights rpc.Rights) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	err := port.PostJSON(ctx, callee.Name, path, []bool{true}, nil)
	says := func(text string) bool { return err != nil && strings.Contains(err.Error(), text) }
	if refused := says("a5 is a " + rank.String() + " in this cluster"); refused != (rank < rights.Caller) {
		t.Errorf("it calls %s on %s: %v", path, callee.Name, err)
	}
	if mustDecline := rank >= rights.Caller && callee.Identity().Rank() < rights.Callee; says("only servers answer") != mustDecline {
		t.Errorf("%s answers %s: %v", callee.Name, path, err)
	}
}

func checkRefusalIsAudited(t *testing.T, w *testcluster.World, port *peer.Port) {
	t.Helper()
	if err := port.PostJSON(t.Context(), "v3", "/v1/order", api.Order{Verb: api.VerbPause, By: "eve@a5"}, nil); err == nil {
		t.Error("it has paused the cluster")
	}
	w.Until(10*time.Second, "the audit has the refused order", func() bool {
		all, _ := w.Host("n1").Ask().Audit(t.Context())
		return slices.ContainsFunc(all.Records, func(r api.AuditRecord) bool {
			return r.Action == "pause" && r.Outcome == api.Refused && strings.HasSuffix(r.From, "a5")
		})
	})
}
