package addons_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/testcluster"
)

// TestWebAfterBlackout: a host that boots alone knows the logins of its log, and the revocations.
func TestWebAfterBlackout(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n2 := w.Host("n2")
		b := newTab(t, n2)
		l, err := n2.Agent.Ops.Login(t.Context(), api.AccessRequest{Name: "stolen", Role: api.Admin, Seconds: 86400})
		w.Check(err)
		stolen := b.login(`{"code":"` + l.Code + `"}`)
		for range 70 { // enough entries for a snapshot, which then has that login
			_, err := n2.Agent.Ops.AccessCreate(t.Context(), api.AccessRequest{Name: "filler", Role: api.Viewer, Seconds: 60, PublicKey: make([]byte, 32)})
			w.Check(err)
			_, err = n2.Agent.Ops.AccessRevoke(t.Context(), "filler")
			w.Check(err)
		}
		time.Sleep(10 * time.Minute)
		phone := b.login(b.link(n2, "phone", api.Admin))
		stolen.want("logout", "{}", 200, "refused")
		time.Sleep(time.Second)
		for _, h := range w.Hosts {
			h.Crash()
		}
		n2.Boot()
		time.Sleep(time.Minute)
		phone.page = newTab(t, n2).page
		stolen.page = phone.page
		stolen.want("status", "", 503, "revoked")
		phone.want("status", "", 200, `"have_quorum":false`)
	})
}

// TestWebRevokedWhileOff: a host that has missed a revocation does not trust its log while the others are about to answer.
func TestWebRevokedWhileOff(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n1, n2 := w.Host("n1"), w.Host("n2")
		b := newTab(t, n2)
		stolen := b.login(b.link(n2, "stolen", api.Admin))
		time.Sleep(time.Second)
		n2.Crash()
		time.Sleep(10 * time.Second)
		if _, err := n1.Agent.Ops.AccessRevoke(t.Context(), "stolen"); err != nil {
			t.Fatal(err)
		}
		w.Isolate(n2, true)
		n2.Boot()
		stolen.page = newTab(t, n2).page
		stolen.want("status", "", 503, "cannot check")
		w.Isolate(n2, false)
		time.Sleep(time.Minute)
		stolen.want("status", "", 403, "revoked")
	})
}

// TestWebLoginWithoutQuorum: such a login is short, and can be listed and revoked on its host.
func TestWebLoginWithoutQuorum(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		n2 := w.Host("n2")
		w.Until(time.Minute, "n2 has the CA's key", n2.HasCA)
		for _, h := range w.Hosts {
			h.Crash()
		}
		n2.Boot()
		b := newTab(t, n2)
		l, err := n2.Agent.Ops.Login(t.Context(), api.AccessRequest{Name: "phone", Role: api.Admin, Seconds: 86400})
		if err != nil {
			t.Fatal(err)
		}
		phone, viewer := b.login(`{"code":"`+l.Code+`"}`), b.login(b.link(n2, "kitchen", api.Viewer))
		phone.want("do", `{"verb":"recover","dry_run":true}`, 200, `"plan"`)
		viewer.want("do", `{"verb":"recover","dry_run":true}`, 403, "needs the role admin")
		list, err := n2.Agent.Ops.AccessList(t.Context())
		if err != nil || len(list.Access) != 2 || time.Until(list.Access[1].Expires) > time.Hour {
			t.Fatalf("%+v, %v", list, err)
		}
		viewer.want("logout", "{}", 200, "kitchen is refused")
		viewer.want("status", "", 503, "revoked")

		w.Host("n1").Boot()
		time.Sleep(time.Minute)
		phone.want("status", "", 200, `"have_quorum":true`)
		if _, err := n2.Agent.Ops.AccessRevoke(t.Context(), "phone"); err != nil {
			t.Fatal(err)
		}
		phone.want("status", "", 403, "revoked")
	})
}

// plan returns the plan of a dry run, as the page gets it.
func (b tab) plan(order string) (plan struct {
	Possible bool
	Digest   string
	Wait     int `json:"wait_seconds"`
}) {
	b.t.Helper()
	answer := b.want("do", `{"dry_run":true,`+order+`}`, 200, `"plan"`)
	if err := json.Unmarshal(answer.Body.Bytes(), &struct{ Plan any }{&plan}); err != nil {
		b.t.Fatal(err)
	}
	return plan
}

// TestPhoneRecovers follows the owner from the message to the new master.
func TestPhoneRecovers(t *testing.T) {
	notified(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World, o *owner) {
		n2 := w.Host("n2")
		page, err := w.Net.Listen(n2.IP + ":7443")
		if err != nil {
			t.Fatal(err)
		}
		defer page.Close()
		b := newTab(t, n2)
		phone := b.login(b.link(n2, "phone", api.Admin))
		w.Host("n1").Crash()
		w.Host("v3").Crash()
		o.gets(time.Minute, "^critical .*\nDo: .*\n.*https://"+n2.IP+":7443/\n")
		phone.want("status", "", 200, `"rescue":{"verb":"recover","node":"n2"`)
		early := phone.plan(`"verb":"recover"`)
		if early.Possible || early.Wait < 30 || early.Wait > 120 {
			t.Fatalf("%+v", early)
		}
		time.Sleep(time.Minute) // Gossip has given both up by then.
		time.Sleep(time.Duration(phone.plan(`"verb":"recover"`).Wait) * time.Second)
		plan := phone.plan(`"verb":"recover"`)
		if !plan.Possible || plan.Wait != 0 {
			t.Fatalf("%+v", plan)
		}
		phone.want("do", `{"verb":"recover","to":"n1,v3","digest":"`+early.Digest+`"}`, 409, "has changed")
		phone.want("do", `{"verb":"recover","to":"n1,v3","digest":"`+plan.Digest+`"}`, 200, "")
		o.gets(3*time.Minute, "n2 took over")
	})
}

// TestPhoneRecoversPair: after a blackout only the standby boots.
func TestPhoneRecoversPair(t *testing.T) {
	run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
		_, stop := watched(w)
		defer stop()
		n2 := w.Host("n2")
		b := newTab(t, n2)
		phone := b.login(b.link(n2, "phone", api.Admin))
		time.Sleep(time.Second)
		w.Host("n1").Crash()
		n2.Crash()
		n2.Boot()
		phone.page = newTab(t, n2).page
		time.Sleep(time.Minute)
		phone.want("status", "", 200, `"rescue":{"verb":"recover","node":"n2"}`)
		time.Sleep(time.Duration(phone.plan(`"verb":"recover"`).Wait) * time.Second)
		phone.want("do", `{"verb":"recover","to":"n1","digest":"`+phone.plan(`"verb":"recover"`).Digest+`"}`, 200, "")
		w.Until(time.Minute, "n2 serves", func() bool { return w.Master() == "n2" })
	})
}

// TestPhoneForcesFailover: the plan changes nothing, and holds only while the master is away.
func TestPhoneForcesFailover(t *testing.T) {
	run(t, "n1 n2 v3+", func(t *testing.T, w *testcluster.World) {
		n1, n2, v3 := w.Host("n1"), w.Host("n2"), w.Host("v3")
		n2.Config.Candidate.Never = true
		n1.Adopt(100)
		w.Start()
		w.Until(2*time.Minute, "n2 replicates, and three vote", func() bool { return n2.CopyRevision() > 0 && len(n1.Voters()) == 3 })
		time.Sleep(10 * time.Second)
		b := newTab(t, v3)
		phone := b.login(b.link(v3, "phone", api.Admin))
		const order = `"verb":"failover","to":"n2","force":true`
		early := phone.plan(order)
		if early.Possible || strings.Contains(phone.send("status", "").Body.String(), "rescue") {
			t.Fatal("a forced failover is offered while the master serves")
		}
		n1.Crash()
		time.Sleep(time.Minute)
		phone.want("status", "", 200, `"rescue":{"verb":"failover","node":"n2"`)
		plan := phone.plan(order)
		phone.want("do", `{`+order+`,"digest":"`+early.Digest+`"}`, 409, "has changed")
		time.Sleep(30 * time.Second)
		if term := v3.MustStatus().Term; !plan.Possible || term != 1 {
			t.Fatalf("%+v in term %d", plan, term)
		}
		phone.want("do", `{`+order+`,"digest":"`+plan.Digest+`"}`, 200, "n2 is being promoted")
		w.Until(time.Minute, "n2 serves", func() bool { s := v3.MustStatus(); return s.Term == 2 && s.Master != nil && s.Master.HasWorkingAPI() })
	})
}

// TestPhoneFreesMasterOfPair: after a blackout only the master boots, whose standby may have taken over.
func TestPhoneFreesMasterOfPair(t *testing.T) {
	run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
		w.UseTiebreaker()
		n1 := w.Host("n1")
		n1.Adopt(100)
		w.Start()
		w.Armed("n1")
		w.CutAllPower()
		n1.Boot()
		time.Sleep(time.Minute)
		b := newTab(t, n1)
		phone := b.login(b.link(n1, "phone", api.Admin))
		phone.want("status", "", 200, `"rescue":{"verb":"recover","node":"n1"}`)
		time.Sleep(time.Duration(phone.plan(`"verb":"recover"`).Wait) * time.Second)
		phone.want("do", `{"verb":"recover","to":"n2","digest":"`+phone.plan(`"verb":"recover"`).Digest+`"}`, 200, "")
		w.Until(2*time.Minute, "n1 serves", func() bool { return w.Master() == "n1" })
	})
}
