package gate

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/google/nftables"
)

var testVIP = netip.MustParseAddr("127.0.0.50")

// testFence returns a fence whose clock stands at 0, so a deadline is a duration.
func testFence() Fence {
	return Fence{Ports: []uint16{6443, 6444}, VIP: testVIP, Clock: func() time.Duration { return 0 }}
}

// speaks reports whether a byte of the server reaches the client. Loopback delivers it during the write.
func speaks(t *testing.T, server, client net.Conn) bool {
	t.Helper()
	_, err := server.Write([]byte{1})
	must(t, err)
	return arrives(client, 50*time.Millisecond) || arrives(client, 100*time.Millisecond) // the first deadline may pass before the read
}

// awaitSilence fails if the server is still heard after a minute.
func awaitSilence(t *testing.T, server, client net.Conn) {
	t.Helper()
	for end := time.Now().Add(time.Minute); speaks(t, server, client); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%v does not fall silent", server.LocalAddr())
		}
	}
}

func TestFenceExpires(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	f := testFence()
	otherServer, otherClient := connect(t, "127.0.0.1:7000")
	// The kernel would take a timeout below one tick for "never".
	for address, left := range map[string]time.Duration{"127.0.0.1:6443": 100 * time.Millisecond, "[::1]:6444": time.Millisecond, "127.0.0.50:80": -time.Hour} {
		must(t, f.Until(time.Hour))
		server, client := connectFrom(t, nil, address)
		if !speaks(t, server, client) {
			t.Errorf("%s is silent within the lease", address)
		}
		must(t, f.Until(FenceSlack+left))
		awaitSilence(t, server, client)
		if !speaks(t, otherServer, otherClient) {
			t.Error("another port is silent")
		}
		if must(t, f.Until(time.Hour)); !arrives(client, time.Minute) {
			t.Errorf("%s stays silent after a renewal", address)
		}
	}
	if n := len(setsOf(new(nftables.Conn), fenceChains)); n != 3 {
		t.Errorf("the renewals have left %d sets, want 3", n)
	}
}

// TestFenceAfterStall: a timeout that may have reached the kernel late must not count.
func TestFenceAfterStall(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	f := testFence()
	server, client := connect(t, "127.0.0.1:6443")
	must(t, f.Until(0))
	var now time.Duration
	f.Clock = func() time.Duration { now += 2 * FenceSlack; return now }
	if err := f.Until(time.Hour); !errors.Is(err, ErrStalled) || speaks(t, server, client) {
		t.Errorf("a late timeout has opened the fence: %v", err)
	}
}

// TestFenceLifted: the response that a muted API has left arrives, unless the control plane has stopped.
func TestFenceLifted(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	must(t, errors.Join(Mute(), Lift(true))) // there is no fence yet
	for _, stopped := range []bool{false, true} {
		must(t, testFence().Until(time.Hour))
		server, client := connect(t, "127.0.0.1:6443")
		must(t, Mute())
		if speaks(t, server, client) {
			t.Error("a muted port is heard")
		}
		if otherServer, otherClient := connect(t, "127.0.0.50:80"); !speaks(t, otherServer, otherClient) {
			t.Error("the virtual IP is muted, too")
		}
		server.Close()
		must(t, Lift(stopped))
		client.SetReadDeadline(time.Now().Add(time.Minute))
		if n, err := client.Read(make([]byte, 1)); (n == 0) != stopped || errors.Is(err, syscall.ECONNRESET) != stopped {
			t.Errorf("stopped %v: the client has read %d bytes: %v", stopped, n, err)
		}
	}
}

// TestFenceLetsLocalClientsSeeTheEnd: a FIN that is dropped never arrives, because the virtual IP goes next.
func TestFenceLetsLocalClientsSeeTheEnd(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	for _, timestamps := range []string{"0", "1"} {
		must(t, os.WriteFile("/proc/sys/net/ipv4/tcp_timestamps", []byte(timestamps), 0))
		must(t, testFence().Until(time.Hour))
		idleServer, idleClient := connect(t, "127.0.0.50:6443")
		server, client := connect(t, "127.0.0.50:6443")
		must(t, testFence().Until(0))

		idleServer.Close()
		idleClient.SetReadDeadline(time.Now().Add(10 * time.Second))
		if _, err := idleClient.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Errorf("timestamps %s: the client of a closed socket reads: %v", timestamps, err)
		}

		// This response leaves in one packet with the FIN, and is as long as the timestamps.
		raw, err := server.(*net.TCPConn).SyscallConn()
		must(t, err)
		must(t, raw.Control(func(fd uintptr) { must(t, syscall.Sendto(int(fd), make([]byte, 12), syscall.MSG_MORE, nil)) }))
		server.Close()
		if arrives(client, 100*time.Millisecond) {
			t.Errorf("timestamps %s: a response has left with the FIN", timestamps)
		}
	}
}

// TestFenceBesideGate: a renewal drops nothing from the queue, and a packet that is released too late does not leave.
func TestFenceBesideGate(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	f := testFence()
	must(t, f.Until(time.Hour))
	q, err := New(6443).Shut()
	must(t, err)
	defer q.Close()
	server, client := connect(t, "127.0.0.1:6443")
	packet := held(t, q, server, client)
	must(t, f.Until(time.Hour))
	if must(t, q.Pass(packet)); !arrives(client, time.Minute) {
		t.Error("a renewal has dropped a held packet")
	}
	packet = held(t, q, server, client)
	must(t, f.Until(0))
	if must(t, q.Pass(packet+100)); arrives(client, 100*time.Millisecond) {
		t.Error("a held packet has left after the lease")
	}
}

// TestFenceAndFirewall: a ruleset that was saved with the fence loads, and a renewal repairs a flush.
func TestFenceAndFirewall(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	f := testFence()
	server, client := connect(t, "127.0.0.1:6443")
	must(t, f.Until(time.Hour))
	if _, err := exec.LookPath("nft"); err == nil { // the emulated boards have none
		if out, err := exec.Command("sh", "-ec", `saved=$(nft list ruleset); echo "$saved"; nft flush ruleset; echo "$saved" | nft -f -`).CombinedOutput(); err != nil {
			t.Errorf("a saved firewall does not load: %v\n%s", err, out)
		}
		must(t, f.Until(time.Hour))
	}
	c := new(nftables.Conn)
	c.FlushRuleset()
	must(t, c.Flush())
	if HasFence() {
		t.Error("the flush is not noticed")
	}
	if must(t, f.Until(0)); !HasFence() || speaks(t, server, client) {
		t.Error("the fence is not back after a flush")
	}
	must(t, ProbeFence())
}

// TestAbortedLiftKeepsQueue: the kernel takes back the transaction of a killed process, as it does an invalid one.
func TestAbortedLiftKeepsQueue(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	q, err := New(6443).Shut()
	must(t, err)
	defer q.Close()
	server, client := connect(t, "127.0.0.1:6443")
	packet := held(t, q, server, client)
	server.Close()
	c := new(nftables.Conn)
	must(t, addOrphanResets(c, []uint16{6443}))
	c.DelTable(&nftables.Table{Family: nftables.TableFamilyINet, Name: "missing"})
	if c.Flush() == nil {
		t.Fatal("the transaction was not taken back")
	}
	must(t, q.Pass(packet))
	if !arrives(client, 10*time.Second) {
		t.Error("the held packet was dropped")
	}
}
