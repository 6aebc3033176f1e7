package agent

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
)

// ofTwo makes n1 the master and only voter, with n2 as its standby, and cuts the power of n1.
func ofTwo(w *world) (n1, n2 *testHost) {
	n1, n2 = w.host("n1"), w.host("n2")
	n1.adopt(100)
	w.start()
	w.until(2*time.Minute, "n1 is the master, and n2 has the CA's key", func() bool { return n1.phase() == lease.Master && n2.hasCA() && n2.copyRevision() > 0 })
	w.enrolled(2)
	n1.crash()
	return n1, n2
}

// withoutAnswer has the ways in which n1, back after n2 went on without it, finds n2 and does not learn of its removal.
// Each returns what ends it.
var withoutAnswer = map[string]func(w *world, n1, n2 *testHost) (mend func()){
	"it is too busy for a handshake": func(w *world, n1, n2 *testHost) func() {
		return n1.dialBy(func(c net.Conn) net.Conn { return mute{c} })
	},
	"it refuses and is cut off before it says why": func(w *world, n1, n2 *testHost) func() {
		mend := n1.dialBy(func(c net.Conn) net.Conn { return &cutAtWhy{c, func() { w.isolate(n1, true) }} })
		return func() { mend(); w.isolate(n1, false) }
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

// dialBy passes the connections that h opens through wrap.
func (h *testHost) dialBy(wrap func(net.Conn) net.Conn) (end func()) {
	h.set(func() { h.wrap = wrap })
	return func() { h.set(func() { h.wrap = nil }) }
}

// backAfterRecovery boots the lost master beside its successor, and leaves it without an answer for a while.
func backAfterRecovery(w *world, way string) (n1 *testHost, mend func()) {
	n1, n2 := ofTwo(w)
	n2.recoverable()
	n2.recoverWithout("n1")
	w.until(time.Minute, "n2 serves", func() bool { return w.master() == "n2" })
	mend = withoutAnswer[way](w, n1, n2)
	n1.boot()
	time.Sleep(2 * time.Minute)
	return n1, mend
}

// TestWholeLoneVoterWaits: a host that votes alone and has found a member does not serve before it has the answer.
func TestWholeLoneVoterWaits(t *testing.T) {
	for way := range withoutAnswer {
		t.Run(way, func(t *testing.T) {
			whole(t, "n1 n2", func(t *testing.T, w *world) {
				n1, mend := backAfterRecovery(w, way)
				s, err := n1.ask().Status(t.Context())
				if err != nil || !slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return strings.Contains(p.What, "an answer from n2") }) {
					t.Errorf("n1 does not say what it waits for: %+v, %v", s.Problems, err)
				}
				mend()
				w.until(time.Minute, "n1 says that it was removed", func() bool { return n1.removalTold() != "" })
			})
		})
	}
}

// backAsAStranger boots the lost master where it reaches its successor at the virtual IP alone, as if that were a new
// board.
func backAsAStranger(w *world) (n1 *testHost) {
	n1, n2 := ofTwo(w)
	n2.recoverable()
	n2.recoverWithout("n1")
	w.until(time.Minute, "n2 serves", func() bool { return w.master() == "n2" })
	port := fmt.Sprint(":", n2.cfg.Peer.Port)
	l, err := w.net.Listen("10.0.0.100" + port)
	if err != nil {
		w.t.Fatal(err)
	}
	defer l.Close()
	go func() {
		from, err := l.Accept()
		if err != nil {
			return
		}
		defer from.Close()
		if to, err := w.net.Dialer("10.0.0.100")(w.t.Context(), "tcp", n2.ip+port); err == nil {
			go func() { defer to.Close(); _, _ = io.Copy(to, from) }()
			_, _ = io.Copy(from, to)
		}
	}()
	n1.cfg.Candidate.VIP = &config.VIP{Address: netip.MustParsePrefix("10.0.0.100/24"), Port: 6443}
	w.isolate(n1, true)
	n1.boot()
	time.Sleep(2 * time.Minute) // longer than its wait for a standby that may have newer data
	return n1
}

func TestWholeRemovalAtVirtualIP(t *testing.T) {
	whole(t, "n1 n2", func(t *testing.T, w *world) {
		if n1 := backAsAStranger(w); n1.removalTold() == "" {
			t.Error("n1 does not say that it was removed")
		}
	})
}

// TestWholeLoneVoterGoesOn: the wait must not leave a cluster without a master that could have one.
func TestWholeLoneVoterGoesOn(t *testing.T) {
	// It also waits ten leases for a standby that may have newer data.
	serves := func(w *world) { w.until(90*time.Second, "n1 serves", func() bool { return w.master() == "n1" }) }
	for name, f := range map[string]func(w *world, n1, n2 *testHost){
		"the other is off": func(w *world, n1, n2 *testHost) {
			n2.crash()
			n1.boot()
		},
		"a host of another cluster has the other's address": func(w *world, n1, n2 *testHost) {
			n2.crash()
			n2.wipe()
			n2.initCluster("elsewhere")
			n2.cfg.Candidate = nil
			n2.boot()
			n1.boot()
		},
		"the other answers late": func(w *world, n1, n2 *testHost) {
			mend := n1.dialBy(func(c net.Conn) net.Conn { return mute{c} })
			n1.boot()
			time.Sleep(time.Minute)
			if w.master() != "" {
				w.t.Error("n1 serves without the answer of n2")
			}
			mend()
		},
		"the other hangs and is switched off as status advises": func(w *world, n1, n2 *testHost) {
			n1.dialBy(func(c net.Conn) net.Conn { return mute{c} })
			n1.boot()
			time.Sleep(time.Minute)
			n2.crash()
			n1.shutdown()
			n1.boot()
		},
	} {
		t.Run(name, func(t *testing.T) {
			whole(t, "n1 n2", func(t *testing.T, w *world) {
				n1, n2 := ofTwo(w)
				f(w, n1, n2)
				serves(w)
			})
		})
	}
}
