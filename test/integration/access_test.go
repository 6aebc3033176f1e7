package integration

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/ops"
	"relevo.dev/relevo/test/testcluster"
)

// TestAccess: with an access, a person outside the cluster may do what its role allows, at any member,
// until it is revoked or ends. All of it is in the audit.
func TestAccess(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
		w.Ready("n1", 1)
		refused := func(what string, err error, why string) {
			t.Helper()
			if err == nil || !strings.Contains(err.Error(), why) {
				t.Errorf("%s: %v, want %q", what, err, why)
			}
		}
		op := testcluster.AccessClient(t, w, "n1", api.AccessRequest{Name: "laptop", Role: api.Operator, Seconds: 3600}, "v3")
		if _, err := op.Do(t.Context(), api.Order{Verb: api.VerbPause, By: "eve", Why: "new switch"}); err != nil {
			t.Errorf("an operator cannot pause: %v", err)
		}
		w.Until(10*time.Second, "the pause is known", func() bool {
			return strings.HasPrefix(w.Host("n2").State().Pause.By, "laptop from ")
		})
		_, err := op.Do(t.Context(), api.Order{Verb: api.VerbResume, Force: true})
		refused("resume --force as operator", err, "needs the role admin")
		_, err = op.Do(t.Context(), api.Order{Verb: api.VerbLeave})
		refused("leave as operator", err, "needs the role admin")
		_, err = op.AccessList(t.Context())
		refused("access list as operator", err, "needs the role admin")

		viewer := testcluster.AccessClient(t, w, "n1", api.AccessRequest{Name: "screen", Role: api.Viewer, Seconds: 120}, "n2")
		_, err = viewer.Do(t.Context(), api.Order{Verb: api.VerbPause})
		refused("pause as viewer", err, "needs the role operator")

		admin := testcluster.AccessClient(t, w, "n1", api.AccessRequest{Name: "phone", Role: api.Admin, Seconds: 3600, Actions: []string{"access"}}, "v3")
		l, err := admin.AccessList(t.Context())
		if err != nil || len(l.Access) != 3 || l.Access[0].Name != "laptop" {
			t.Errorf("%+v, %v", l, err)
		}
		_, err = admin.Do(t.Context(), api.Order{Verb: api.VerbLeave})
		refused("leave by an access that is limited to access", err, "not among the actions")
		if _, err := admin.AccessRevoke(t.Context(), "laptop"); err != nil {
			t.Fatal(err)
		}
		w.Until(10*time.Second, "the revoked one is refused", func() bool {
			_, err := op.Status(t.Context()) // over the connection that is open already
			return err != nil && strings.Contains(err.Error(), "was revoked")
		})
		w.Until(10*time.Second, "the audit has it all", func() bool {
			v, err := w.Host("n2").Ask().Audit(t.Context())
			if err != nil || len(v.Failed) > 0 {
				return false
			}
			have := map[string]bool{}
			for _, r := range v.Records {
				have[r.Node+" "+r.By+" "+r.Action+" "+r.Target+" "+r.Outcome] = true
			}
			for _, want := range []string{
				"v3 laptop pause  done", "v3 laptop resume --force  denied", "v3 laptop leave  denied", "n2 screen pause  denied",
				"v3 phone access revoke laptop done", "v3 phone leave  denied",
			} {
				if !have[want] {
					return false
				}
			}
			terms := 0
			for _, r := range v.Records {
				if r.Action == "new term" && r.Target == "n1" && r.Term == 1 {
					terms++
				}
			}
			return terms == 1
		})
		// The member that was asked and the arbiter both record a refused order, and the audit shows it
		// once. The arbiter alone records it if the member does not.
		arbiter := w.Host("n1").Arbiter()
		second := testcluster.AccessClient(t, w, "n1", api.AccessRequest{Name: "second", Role: api.Admin, Seconds: 3600}, "n1")
		_, err = second.AccessCreate(t.Context(), api.AccessRequest{Name: "screen", Role: api.Viewer, Seconds: 3600, PublicKey: make([]byte, 32)})
		refused("create an access that there is", err, "screen already")
		if _, err := second.AccessCreate(t.Context(), api.AccessRequest{Name: "third", Role: api.Viewer, Seconds: 3600, PublicKey: make([]byte, 32)}); err != nil {
			t.Error(err)
		}
		silent := w.Host("n1").Port()
		err = silent.PostJSON(t.Context(), arbiter, ops.PathIssueCredential, ops.IssueRequest{Request: api.AccessRequest{Name: "eve", Role: "root"}, By: "eve@n1"}, nil)
		refused("a member's own request", err, "is no role")
		err = silent.PostJSON(t.Context(), arbiter, ops.PathRequest, api.Order{Verb: api.VerbRotate, To: "tokens", By: "eve@n1", DryRun: true}, nil)
		refused("a member's order that is not to be written down", err, "cannot be tried")
		w.Until(10*time.Second, "each is in the audit", func() bool {
			v, err := w.Host("n2").Ask().Audit(t.Context())
			var have []string
			for _, r := range v.Records {
				if r.By == "second" || r.By == "eve" {
					have = append(have, r.By+" "+r.Action+" "+r.Target+" "+r.Outcome)
				}
			}
			slices.Sort(have)
			if len(have) > 4 {
				t.Fatalf("in the audit more than once: %q", have)
			}
			return err == nil && slices.Equal(have, []string{"eve access create eve as root refused", "eve rotate tokens refused", "second access create screen as viewer refused", "second access create third as viewer done"})
		})
		// A new access of the same name does not bring the old file back.
		testcluster.AccessClient(t, w, "n1", api.AccessRequest{Name: "laptop", Role: api.Admin, Seconds: 3600}, "v3")
		_, err = op.Status(t.Context())
		refused("the file of an access that was given anew", err, "was revoked")
		for range 8 { // often enough to keep the connection open
			time.Sleep(20 * time.Second)
			if _, err = viewer.Status(t.Context()); err != nil {
				break
			}
		}
		refused("an access that has ended", err, "screen ended on")
		viewer.Close()
		time.Sleep(time.Second) // a certificate is valid until the end of its last second
		_, err = viewer.Status(t.Context())
		refused("a new connection after that", err, "by the clock of this host")
		// Another server signs: one without the CA's key can create an access, too.
		os.Remove(filepath.Join(w.Host("n2").Config.Peer.PKIDir, "ca.key"))
		tablet := testcluster.AccessClient(t, w, "n2", api.AccessRequest{Name: "tablet", Role: api.Viewer, Seconds: 3600}, "n2")
		if _, err := tablet.Status(t.Context()); err != nil {
			t.Error(err)
		}
		for _, h := range w.Hosts {
			os.Remove(filepath.Join(h.Config.Peer.PKIDir, "ca.key"))
		}
		_, err = w.Host("n1").Ask().AccessCreate(t.Context(), api.AccessRequest{Name: "x", Role: api.Viewer, Seconds: 3600, PublicKey: make([]byte, 32)})
		refused("create where nobody can sign", err, "CA's key")
		for what, r := range map[string]api.AccessRequest{
			"is no role":     {Name: "x", Role: "root", Seconds: 3600, PublicKey: make([]byte, 32)},
			"10 years":       {Name: "x", Role: api.Viewer, Seconds: 1 << 40, PublicKey: make([]byte, 32)},
			"lasts from":     {Name: "x", Role: api.Viewer, PublicKey: make([]byte, 32)},
			"no ed25519":     {Name: "x", Role: api.Viewer, Seconds: 3600},
			"is no action":   {Name: "x", Role: api.Viewer, Seconds: 3600, PublicKey: make([]byte, 32), Actions: []string{"burn"}},
			"needs the role": {Name: "x", Role: api.Viewer, Seconds: 3600, PublicKey: make([]byte, 32), Actions: []string{"pause"}},
		} {
			_, err := w.Host("n1").Ask().AccessCreate(context.Background(), r)
			refused(what, err, what)
		}
	})
}

// TestAccessAtOnce: the file of an access works at every member at once, wherever it was created. A
// member that is asked with a revoked one calls the arbiter now and then, not at each request.
func TestAccessAtOnce(t *testing.T) {
	testcluster.Founded(t, "n1 n2 v3+ m4+", func(t *testing.T, w *testcluster.World) {
		w.Ready("n1", 1)
		var last *api.Client
		for _, at := range []string{"n1", "v3", "m4"} {
			for _, to := range []string{"m4", "n1", "n2", "v3"} {
				last = testcluster.AccessClient(t, w, at, api.AccessRequest{Name: at + "-" + to, Role: api.Operator, Seconds: 3600}, to)
				if _, err := last.Status(t.Context()); err != nil {
					t.Errorf("made at %s, used at %s at once: %v", at, to, err)
				}
			}
		}
		to := "v3"
		if w.Host("n1").Arbiter() == to {
			to = "n2"
		}
		again := testcluster.AccessClient(t, w, "n1", api.AccessRequest{Name: "again", Role: api.Viewer, Seconds: 3600}, to)
		if _, err := w.Host("n1").Ask().AccessRevoke(t.Context(), "again"); err != nil {
			t.Fatal(err)
		}
		w.Until(time.Second, "the revoked one is refused", func() bool { _, err := again.Status(t.Context()); return err != nil })
		for range 200 {
			if _, err := again.Status(t.Context()); err == nil || !strings.Contains(err.Error(), "was revoked") {
				t.Fatal(err)
			}
		}
		l := &w.Host(to).Agent.Ops.Lookups
		l.Mu.Lock()
		defer l.Mu.Unlock()
		if len(l.Revoked) != 1 || l.Running != 0 {
			t.Errorf("%d accesses are remembered as revoked, %d questions are under way", len(l.Revoked), l.Running)
		}
	})
}

// TestAccessLength: a lifetime that is too short, too long or overflows is refused.
func TestAccessLength(t *testing.T) {
	for seconds, ok := range map[int64]bool{60: true, 59: false, -1: false, -9223372037: false, 1 << 62: false, -1 << 63: false, int64(ops.MaxCredentialLifetime / time.Second): true} {
		r := api.AccessRequest{Name: "x", Role: api.Viewer, Seconds: seconds, PublicKey: make([]byte, 32)}
		if err := ops.ValidateCredentialRequest(r); (err == nil) != ok {
			t.Errorf("%d s: %v", seconds, err)
		}
	}
}
