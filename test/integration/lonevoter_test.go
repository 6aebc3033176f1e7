package integration

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/test/testcluster"
)

// ofTwo makes n1 the master and only voter, with n2 as its standby, and cuts the power of n1.
func ofTwo(w *testcluster.World) (n1, n2 *testcluster.Host) {
	n1, n2 = w.Host("n1"), w.Host("n2")
	n1.Adopt(100)
	w.Start()
	w.Until(2*time.Minute, "n1 is the master, and n2 has the CA's key", func() bool { return n1.Phase() == lease.Master && n2.HasCA() && n2.CopyRevision() > 0 })
	w.Enrolled(2)
	n1.Crash()
	return n1, n2
}

// withoutAnswer has the ways in which n1, back after n2 went on without it, finds n2 and does not learn of its removal.
// Each returns what ends it.
var withoutAnswer = map[string]func(w *testcluster.World, n1, n2 *testcluster.Host) (mend func()){
	"it is too busy for a handshake": func(w *testcluster.World, n1, n2 *testcluster.Host) func() {
		return n1.DialBy(func(c net.Conn) net.Conn { return mute{c} })
	},
	"it refuses and is cut off before it says why": func(w *testcluster.World, n1, n2 *testcluster.Host) func() {
		mend := n1.DialBy(func(c net.Conn) net.Conn { return &cutAtWhy{c, func() { w.Isolate(n1, true) }} })
		return func() { mend(); w.Isolate(n1, false) }
	},
}

// mute is a connection whose other end never gets anything.
type mute struct{ net.Conn }

func (mute) Write(b []byte) (int, error) { return len(b), nil }

// cutAtWhy calls cut when a host begins to ask why it is refused. The first message of TLS names the protocol.
type cutAtWhy struct {
	net.Conn
	cut func()
}

func (c cutAtWhy) Write(b []byte) (int, error) {
	if strings.Contains(string(b), peer.ProtoWhy) {
		c.cut()
	}
	return c.Conn.Write(b)
}

// supersede has n2 go on without n1, the only voter, and remove it if asked.
func supersede(w *testcluster.World, remove bool) (n1, n2 *testcluster.Host) {
	n1, n2 = ofTwo(w)
	recoverable(n2)
	recoverWithout(n2, "n1")
	w.Until(time.Minute, "n2 serves", func() bool { return n2.State().Served == n2.Term() && n2.Phase() == lease.Master })
	if remove {
		if _, err := n2.Order(api.Order{Verb: api.VerbRemove, To: "n1"}); err != nil {
			w.T.Fatal(err)
		}
	}
	return n1, n2
}

// backAfterRecovery boots the lost and removed master beside its successor, and leaves it without an answer for a while.
func backAfterRecovery(w *testcluster.World, way string) (n1 *testcluster.Host, mend func()) {
	n1, n2 := supersede(w, true)
	mend = withoutAnswer[way](w, n1, n2)
	n1.Boot()
	time.Sleep(2 * time.Minute)
	return n1, mend
}

// TestLoneVoterWaits: a host that votes alone and has found a member does not serve before it has the answer.
func TestLoneVoterWaits(t *testing.T) {
	for way := range withoutAnswer {
		t.Run(way, func(t *testing.T) {
			testcluster.Run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
				n1, mend := backAfterRecovery(w, way)
				s, err := n1.Ask().Status(t.Context())
				if err != nil || !slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return strings.Contains(p.What, "an answer from n2") }) {
					t.Errorf("n1 does not say what it waits for: %+v, %v", s.Problems, err)
				}
				mend()
				w.Until(time.Minute, "n1 says that it was removed", func() bool { return removalTold(n1) != "" })
			})
		})
	}
}

// backAsAStranger boots the lost master where it reaches its successor at the virtual IP alone, as if that were a new
// board.
func backAsAStranger(w *testcluster.World, removed bool) (n1 *testcluster.Host) {
	n1, n2 := supersede(w, removed)
	port := fmt.Sprint(":", n2.Config.Peer.Port)
	l, err := w.Net.Listen("10.0.0.100" + port)
	if err != nil {
		w.T.Fatal(err)
	}
	defer l.Close()
	forward := func(from net.Conn) {
		defer from.Close()
		if to, err := w.Net.Dialer("10.0.0.100")(w.T.Context(), "tcp", n2.IP+port); err == nil {
			go func() { defer to.Close(); _, _ = io.Copy(to, from) }()
			_, _ = io.Copy(from, to)
		}
	}
	go func() {
		for from, err := l.Accept(); err == nil; from, err = l.Accept() {
			go forward(from)
		}
	}()
	n1.Config.Candidate.VIP = &config.VIP{Address: netip.MustParsePrefix("10.0.0.100/24"), Port: 6443}
	w.Isolate(n1, true)
	n1.Boot()
	time.Sleep(2 * time.Minute) // longer than its wait for a standby that may have newer data
	return n1
}

func TestRemovalAtVirtualIP(t *testing.T) {
	testcluster.Run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
		if n1 := backAsAStranger(w, true); removalTold(n1) == "" {
			t.Error("n1 does not say that it was removed")
		}
	})
}

func TestSuccessorAtVirtualIP(t *testing.T) {
	testcluster.Run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
		if n1 := backAsAStranger(w, false); n1.Serving() {
			t.Error("n1 serves beside its successor")
		}
	})
}

// TestLoneVoterGoesOn: the wait must not leave a cluster without a master that could have one.
func TestLoneVoterGoesOn(t *testing.T) {
	// It also waits ten leases for a standby that may have newer data.
	serves := func(w *testcluster.World) {
		w.Until(90*time.Second, "n1 serves", func() bool { return w.Master() == "n1" })
	}
	for name, f := range map[string]func(w *testcluster.World, n1, n2 *testcluster.Host){
		"the other is off": func(w *testcluster.World, n1, n2 *testcluster.Host) {
			n2.Crash()
			n1.Boot()
		},
		"a host of another cluster has the other's address": func(w *testcluster.World, n1, n2 *testcluster.Host) {
			n2.Crash()
			n2.Wipe()
			n2.InitCluster("elsewhere")
			n2.Config.Candidate = nil
			n2.Boot()
			n1.Boot()
		},
		"the other answers late": func(w *testcluster.World, n1, n2 *testcluster.Host) {
			mend := n1.DialBy(func(c net.Conn) net.Conn { return mute{c} })
			n1.Boot()
			time.Sleep(time.Minute)
			if w.Master() != "" {
				w.T.Error("n1 serves without the answer of n2")
			}
			mend()
		},
		"the other hangs and is switched off as status advises": func(w *testcluster.World, n1, n2 *testcluster.Host) {
			n1.DialBy(func(c net.Conn) net.Conn { return mute{c} })
			n1.Boot()
			time.Sleep(time.Minute)
			n2.Crash()
			n1.Shutdown()
			n1.Boot()
		},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, "n1 n2", func(t *testing.T, w *testcluster.World) {
				n1, n2 := ofTwo(w)
				f(w, n1, n2)
				serves(w)
			})
		})
	}
}
