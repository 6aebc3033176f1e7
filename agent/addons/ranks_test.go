package addons_test

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/test/testcluster"
)

const refusedOnMember = "only servers may do that: type it on n1 or n2"

// TestCommandsOnMembers: on a voter and on a worker all that reads works, and all else names the servers.
func TestCommandsOnMembers(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(4)
		ctx := t.Context()
		for _, h := range w.Hosts[2:] {
			for _, action := range slices.Concat(h.Agent.Actions, []api.Action{{Verb: api.VerbPause}, {Verb: "of-tomorrow"}}) {
				if action.Verb != api.VerbLeave && action.Verb != api.VerbAppCopy { // The master decides that, by whose volume it is.
					h.RefusesOrder(api.Order{Verb: action.Verb, To: "n2"}, refusedOnMember)
				}
			}
			h.RefusesOrder(api.Order{Verb: api.VerbRecover, To: "n1,n2"}, "")
			ask := h.Ask()
			admin := api.AccessRequest{Name: "x", Role: api.Admin, Seconds: 3600, PublicKey: make([]byte, ed25519.PublicKeySize)}
			for what, err := range map[string]error{
				"token list":    errorOf(ask.Tokens(ctx)),
				"access list":   errorOf(ask.AccessList(ctx)),
				"access create": errorOf(ask.AccessCreate(ctx, admin)),
				"access revoke": errorOf(ask.AccessRevoke(ctx, "x")),
				"web login":     errorOf(ask.Login(ctx, admin)),
				"certificate":   errorOf(ask.PageCertificate(ctx, api.PageKey{})),
				"backup":        errors.New(stream(h, api.PathBackupRead, nil)),
				"restore":       errors.New(stream(h, api.PathBackupRestore, nil)),
			} {
				if err == nil || !strings.Contains(err.Error(), refusedOnMember) {
					t.Errorf("%s on %s: %v", what, h.Name, err)
				}
			}
			w.Check(errorOf(ask.Health(ctx)), errorOf(ask.History(ctx)), errorOf(ask.Explain(ctx, 0)), errorOf(ask.Services(ctx)),
				errorOf(ask.Rotation(ctx)), errorOf(ask.Audit(ctx)))
			if s := h.MustStatus(); s.Master == nil || !s.Failover.Possible {
				t.Errorf("the status on %s: %+v", h.Name, s)
			}
			checkServers(t, h, "n1", "n2")
			h.MustOrder(api.Order{Verb: api.VerbLeave, DryRun: true})
		}
	})
}

func errorOf[T any](_ T, err error) error { return err }

func checkServers(t *testing.T, h *testcluster.Host, want ...string) {
	t.Helper()
	all, err := h.Ask().Members(t.Context())
	var servers []string
	for _, m := range all.Members {
		if m.Server {
			servers = append(servers, m.Node)
		}
	}
	if err != nil || !slices.Equal(servers, want) {
		t.Errorf("%s lists the servers %v, want %v: %v", h.Name, servers, want, err)
	}
}

// hasOnDisk reports whether any file of a host contains a secret.
func hasOnDisk(t *testing.T, h *testcluster.Host, secret []byte) (found bool) {
	t.Helper()
	h.World.Check(filepath.WalkDir(h.Dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			text, _ := os.ReadFile(path) // A temporary file may have gone.
			found = found || bytes.Contains(text, secret)
		}
		return nil
	}))
	return found
}

// caKeyOf returns the line of a server's key file that has the key.
func caKeyOf(h *testcluster.Host) []byte {
	text, err := os.ReadFile(filepath.Join(h.Config.Peer.PKIDir, peer.CAKeyFile))
	h.World.Check(err)
	return bytes.Split(text, []byte("\n"))[1]
}

// TestDisksOfMembers: while the voter is the arbiter, a host joins, a credential is made and the CA is changed. No key
// reaches the voter or the worker, and only the voter gets the notification targets.
func TestDisksOfMembers(t *testing.T) {
	founded(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(4)
		n1, v3 := w.Host("n1"), w.Host("v3")
		v3.BecomeArbiter()
		const target = "planted-secret-of-a-target"
		n1.MustOrder(api.Order{Verb: api.VerbNotifyAdd, Notify: &api.NotifySpec{URL: "http://10.0.0.99/" + target}})
		m5 := w.NewBoard("m5", "10.0.0.5")
		m5.JoinAndBoot(w.Token("n2", api.TokenSpec{}), "v3")
		w.Enrolled(5)
		laptop := testcluster.AccessClient(t, w, "n2", api.AccessRequest{Name: "laptop", Role: api.Admin, Seconds: 3600}, "n1")
		w.Check(errorOf(laptop.Tokens(t.Context())))
		keys := [][]byte{caKeyOf(n1)}
		former := n1.Identity().IssuingCA()
		w.RotateCA(api.Order{})
		w.OneCA(former, w.Hosts...)
		keys = append(keys, caKeyOf(n1))
		if !v3.IsArbiter() || !hasOnDisk(t, w.Host("n2"), keys[1]) {
			t.Fatal("v3 is no longer the arbiter, or the search finds no key on n2: this proves nothing")
		}
		for _, h := range w.Hosts[2:] {
			if h.Identity().Rank() != peer.Member || slices.ContainsFunc(keys, func(key []byte) bool { return hasOnDisk(t, h, key) }) {
				t.Errorf("%s is a %s, or has a key of the CA", h.Name, h.Identity().Rank())
			}
			if has := hasOnDisk(t, h, []byte(target)); has != (h == v3) {
				t.Errorf("%s has the notification target: %v", h.Name, has)
			}
		}
	})
}

// arbiterLies has what an arbiter in wrong hands writes into the replicated state. Each reports whether that has paid.
var arbiterLies = map[string]func(t *testing.T, w *testcluster.World, arbiter *testcluster.Host) bool{
	"token signature": func(_ *testing.T, w *testcluster.World, arbiter *testcluster.Host) bool {
		token := peer.NewToken(arbiter.Identity())
		stored := quorum.Token{ID: token.ID(), Key: token.Public(), Until: time.Now().Add(time.Hour), Uses: 1}
		stored.Rank = quorum.RankServer
		w.Check(arbiter.Apply(quorum.NewToken(stored, "eve")))
		_, err := arbiter.Replacement("10.0.0.9", "eve").Join(token, "eve", "n1")
		return err == nil
	},
	"CA proof": func(t *testing.T, w *testcluster.World, arbiter *testcluster.Host) bool {
		before := w.Host("n1").Roster().Version
		dir, _ := testcluster.FoundCluster(t)
		own, cross, err := peer.NextAuthority(filepath.Join(dir, "pki"), false)
		w.Check(err, arbiter.Apply(quorum.BeginCA(0, arbiter.Identity().TrustedCAs()[0].Raw, own.Raw, cross.Raw, "eve")))
		time.Sleep(time.Minute)
		return w.Host("n1").Roster().Version > before
	},
	"own rank": func(_ *testing.T, w *testcluster.World, arbiter *testcluster.Host) bool {
		w.Check(arbiter.Apply(quorum.SetRank([]string{arbiter.Name}, quorum.RankServer, "eve")))
		time.Sleep(time.Minute)
		arbiter.Port().DropAll()
		err := arbiter.Port().PostJSON(w.T.Context(), "n1", "/v1/trust/ca-key", struct{}{}, nil)
		return err == nil || arbiter.HasCA() || arbiter.Identity().Rank() == peer.Server
	},
	"wider credential": func(t *testing.T, w *testcluster.World, arbiter *testcluster.Host) bool {
		screen := testcluster.AccessClient(t, w, "n1", api.AccessRequest{Name: "screen", Role: api.Viewer, Seconds: 3600}, "n1")
		wider := arbiter.State().Access[0]
		wider.Role = string(api.Admin)
		w.Check(arbiter.Apply(quorum.RevokeAccess("screen", "eve")), arbiter.Apply(quorum.GiveAccess(wider)))
		time.Sleep(5 * time.Second)
		return errorOf(screen.Tokens(t.Context())) == nil
	},
}

func lieAsArbiter(t *testing.T, w *testcluster.World, name string) (paid bool) {
	w.Enrolled(3)
	w.Keyed()
	v3 := w.Host("v3")
	v3.BecomeArbiter()
	return arbiterLies[name](t, w, v3)
}

// TestArbiterRaisesNoRights: the voters take whatever the arbiter proposes, and the servers believe none of it.
func TestArbiterRaisesNoRights(t *testing.T) {
	for name := range arbiterLies {
		t.Run(name, func(t *testing.T) {
			founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
				if lieAsArbiter(t, w, name) {
					t.Error("the lie has paid")
				}
			})
		})
	}
}

func awaitProblem(w *testcluster.World, h *testcluster.Host, code api.Code, present bool) {
	w.T.Helper()
	w.Until(time.Minute, h.Name+" has, or has lost, the problem "+string(code), func() bool {
		_, has := h.ProblemWith(code)
		return has == present
	})
}

// TestPromoteAndDemote: a host cannot make itself a candidate. After a demotion a problem lasts until the CA is changed.
func TestPromoteAndDemote(t *testing.T) {
	run(t, "n1 v2 v3", func(t *testing.T, w *testcluster.World) {
		w.Hosts[0].Adopt(100)
		w.Start()
		w.Enrolled(3)
		n1, n4 := w.Host("n1"), w.NewBoard("n4", "10.0.0.4")
		n4.JoinAndBoot(w.Token("n1", api.TokenSpec{}), "n1")
		w.Enrolled(4)
		awaitProblem(w, n1, api.CodeCandidateIgnored, true)
		if s := n1.MustStatus(); len(s.Standbys) > 0 || n4.HasCA() {
			t.Fatalf("n4 has made itself a standby: %+v", s.Standbys)
		}
		n1.RefusesOrder(api.Order{Verb: api.VerbLeave}, "the only server")

		promoted := make(chan error)
		go func() { promoted <- errorOf(n1.Order(api.Order{Verb: api.VerbPromote, To: "n4"})) }()
		<-n4.Done // Its agent ends, and systemd starts the next.
		n4.Boot()
		w.Check(<-promoted)
		w.Steady("n1", 1)
		w.Sees("n4", api.RoleStandby)
		awaitProblem(w, n1, api.CodeCandidateIgnored, false)
		n1.RefusesOrder(api.Order{Verb: api.VerbDemote, To: "n4"}, "is a candidate")

		v2 := w.Host("v2")
		n4.MustOrder(api.Order{Verb: api.VerbPromote, To: "v2"})
		if done := v2.MustOrder(api.Order{Verb: api.VerbPromote, To: "v2"}); !done.Unchanged || !v2.HasCA() {
			t.Errorf("a repeated promotion: %+v", done)
		}
		v2.RefusesOrder(api.Order{Verb: api.VerbDemote, To: "v2"}, "cannot demote itself")
		kept := testcluster.AccessClient(t, w, "v2", api.AccessRequest{Name: "kept", Role: api.Admin, Seconds: 3600}, "n1")
		token := w.Token("v2", api.TokenSpec{Server: true})
		_, err := kept.Status(t.Context())
		w.Check(err)
		n1.MustOrder(api.Order{Verb: api.VerbDemote, To: "v2"})
		w.Until(time.Minute, "the credential and the token of v2 have ended", func() bool {
			_, err := kept.Status(t.Context())
			stored, _ := n1.State().Trust.Token(token.ID())
			return err != nil && stored.Revoked
		})
		w.Until(time.Minute, "v2 has deleted the key", func() bool { return !v2.HasCA() })
		v2.RefusesOrder(api.Order{Verb: api.VerbPause}, "only servers")
		awaitProblem(w, n1, api.CodeKeyExposed, true)
		former := n1.Identity().IssuingCA()
		w.RotateCA(api.Order{})
		w.Until(time.Minute, "the change of the CA has ended", func() bool {
			if p, alarmed := n1.ProblemWith(api.CodeCAWaits); alarmed {
				t.Fatalf("all hosts are on, and the status says: %s", p.What)
			}
			return n1.Identity().IssuedBy() != former && n1.State().Trust.CA.Stage == 0
		})
		w.OneCA(former, w.Hosts...)
		awaitProblem(w, n1, api.CodeKeyExposed, false)
		checkServers(t, v2, "n1", "n4")
	})
}

// TestHostOfInitDies: the other server replaces it, and the new host is a server too.
func TestHostOfInitDies(t *testing.T) {
	founded(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.Enrolled(3)
		w.Keyed()
		n1, n2 := w.Host("n1"), w.Host("n2")
		n1.Crash()
		w.Follows("n1", 2)
		w.Missed("n1")
		n2.RefusesOrder(api.Order{Verb: api.VerbRotate, To: "ca"}, "must be on two servers")
		token := w.Token("n2", api.TokenSpec{Node: "n1", Replace: true})
		w.Until(time.Minute, "nobody is told to switch the old host on", func() bool {
			lost, _ := n2.ProblemWith(api.CodeBoardLost)
			return strings.HasPrefix(lost.Do, "keep it off")
		})
		n1.Wipe()
		n1.JoinAndBoot(token, "v3")
		w.Steady("n2", 2)
		w.Keyed()
		checkServers(t, n1, "n1", "n2")
		awaitProblem(w, n2, api.CodeKeyExposed, true)
	})
}

// TestRestrict: in a cluster of release 9 every host is an admin, until one command ends that.
func TestRestrict(t *testing.T) {
	run(t, "n1 n2 v3 m4", func(t *testing.T, w *testcluster.World) {
		w.AsOfRelease9()
		w.Found()
		w.Enrolled(4)
		n1, v3, m4 := w.Host("n1"), w.Host("v3"), w.Host("m4")
		w.Until(time.Minute, "the voter has the key", v3.HasCA)
		const target = "planted-secret-of-a-target"
		m4.MustOrder(api.Order{Verb: api.VerbNotifyAdd, Notify: &api.NotifySpec{URL: "http://10.0.0.99/" + target}})
		laptop := testcluster.AccessClient(t, w, "m4", api.AccessRequest{Name: "laptop", Role: api.Admin, Seconds: 3600}, "m4")
		w.Check(errorOf(laptop.Tokens(t.Context())))
		w.Token("m4", api.TokenSpec{Server: true, Setup: true})
		stored := w.Host(n1.Arbiter()).State().Trust
		if m4.HasCA() || stored.Tokens[0].Signature != nil || slices.ContainsFunc(stored.Members, func(m quorum.Enrolled) bool { return m.Rank != "" }) {
			t.Errorf("the upgrade has spread the key, or has stored what release 9 halts at: %+v", stored)
		}
		awaitProblem(w, n1, api.CodeUnrestricted, true)

		m4.Shutdown()
		w.Missed("m4")
		n1.RefusesOrder(api.Order{Verb: api.VerbRestrict}, "m4: it is off")
		m4.Boot()
		w.Until(time.Minute, "m4 is back", func() bool { return n1.Hears("m4") })
		former := n1.Identity().IssuingCA()
		plan := n1.MustOrder(api.Order{Verb: api.VerbRestrict, DryRun: true}).Plan
		n1.RefusesOrder(api.Order{Verb: api.VerbRestrict, Digest: "another"}, "have changed")
		n1.MustOrder(api.Order{Verb: api.VerbRestrict, Digest: plan.Digest})
		w.OneCA(former, w.Hosts...)
		for _, h := range []*testcluster.Host{v3, m4} {
			h.RefusesOrder(api.Order{Verb: api.VerbPause}, refusedOnMember)
			if h.Identity().CertifiedRank() != peer.Member || h.HasCA() {
				t.Errorf("%s keeps a server's certificate, or the key", h.Name)
			}
		}
		w.Until(time.Minute, "the worker has forgotten the target", func() bool { return !hasOnDisk(t, m4, []byte(target)) })
		awaitProblem(w, n1, api.CodeUnrestricted, false)
		awaitProblem(w, n1, api.CodeKeyExposed, false)
		if done := n1.MustOrder(api.Order{Verb: api.VerbRestrict}); !done.Unchanged {
			t.Errorf("a repeat: %+v", done)
		}
		w.Undisturbed()
		n1.Crash()
		w.Follows("n1", 2)
	})
}

// TestBackupFolderOnMember: its schedule can never run, so it is a problem at once, and is not listed as one.
func TestBackupFolderOnMember(t *testing.T) {
	run(t, "n1 n2 v3", func(t *testing.T, w *testcluster.World) {
		w.Host("v3").Config.Backup.Folder = t.TempDir()
		w.Host("v3").Config.Backup.Every = 0
		w.Found()
		n1 := w.Host("n1")
		awaitProblem(w, n1, api.CodeBackupFailed, true)
		if writers := n1.MustStatus().Backups; slices.ContainsFunc(writers, func(b api.BackupWriter) bool { return b.Folder != "" }) {
			t.Errorf("the status lists %+v", writers)
		}
	})
}
