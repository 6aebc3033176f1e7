package gate

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
)

// inOwnNetwork runs the test again in a network namespace, and reports whether this is that run.
func inOwnNetwork(t *testing.T) bool {
	const mark = "RELEVO_TEST_OWN_NETWORK"
	if os.Getenv(mark) != "" {
		lo, err := netlink.LinkByName("lo")
		must(t, err)
		must(t, netlink.LinkSetUp(lo))
		return true
	}
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: network namespaces need root")
	}
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=2m")
	cmd.Env, cmd.SysProcAttr = append(os.Environ(), mark+"=1"), &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return false
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// connect returns both ends of a connection to an address, which only gets made if packets without data pass.
func connect(t *testing.T, address string) (server, client net.Conn) {
	t.Helper()
	return connectFrom(t, nil, address)
}

func connectFrom(t *testing.T, from net.Addr, address string) (server, client net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", address)
	must(t, err)
	defer l.Close()
	client, err = (&net.Dialer{LocalAddr: from, Timeout: time.Minute}).Dial("tcp", address)
	must(t, err)
	server, err = l.Accept()
	must(t, err)
	t.Cleanup(func() { server.Close(); client.Close() })
	return server, client
}

// arrives reports whether a byte arrives within a time.
func arrives(c net.Conn, within time.Duration) bool {
	c.SetReadDeadline(time.Now().Add(within))
	n, _ := c.Read(make([]byte, 1))
	return n == 1
}

// held writes a byte, and returns the number of its packet. Loopback delivers during the write what is not held.
func held(t *testing.T, q Queue, server, client net.Conn) uint32 {
	t.Helper()
	_, err := server.Write([]byte{1})
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	packet, err := q.Next(ctx)
	must(t, err)
	if arrives(client, 10*time.Millisecond) {
		t.Fatal("the answer was not held")
	}
	return packet
}

func TestGate(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	g := New(6443, 443)
	q, err := g.Shut()
	must(t, err)
	for _, address := range []string{"127.0.0.1:6443", "[::1]:6443", "127.0.0.1:443"} {
		server, client := connect(t, address)
		if client.Write([]byte{1}); !arrives(server, time.Minute) {
			t.Errorf("%s: the request is held", address)
		}
		if must(t, q.Pass(held(t, q, server, client))); !arrives(client, time.Minute) {
			t.Errorf("%s: the answer does not pass", address)
		}
	}
	server, client := connect(t, "127.0.0.1:6444")
	if server.Write([]byte{1}); !arrives(client, time.Minute) {
		t.Error("another port is held")
	}

	c := new(nftables.Conn)
	c.FlushRuleset()
	must(t, c.Flush())
	for err = nil; err == nil; {
		_, err = q.Next(t.Context())
	}
	if !errors.Is(err, ErrFlushed) {
		t.Fatalf("after a flush: %v", err)
	}
	server, client = connect(t, "127.0.0.1:6443")
	held(t, q, server, client)

	// The agent dies. The next one gets the answer again.
	if q.Close(); !g.IsShut() || arrives(client, 500*time.Millisecond) {
		t.Fatal("without an agent the gate is open")
	}
	q, err = g.Shut()
	must(t, err)
	_, err = q.Next(t.Context())
	must(t, err)
	must(t, q.Drain(false))
	if err := q.(*queue).restoreRules(); err != nil {
		t.Errorf("a reader that wakes after Drain has put the rule back: %v", err)
	}
	q.Close()
	if must(t, Open(false)); g.IsShut() || !arrives(client, time.Minute) {
		t.Error("the gate is not open")
	}
}

// TestLastWords: an API that has ended has left an answer. Its client gets a reset in the place of it, whether the agent
// opens the gate or the fence. The control is a gate that is just opened.
func TestLastWords(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	var ports []int
	for _, c := range []struct{ agent, stopped, unread bool }{{false, false, false}, {true, true, false}, {false, true, false}, {true, true, true}} {
		q, err := New(6443).Shut()
		must(t, err)
		server, client := connect(t, "127.0.0.1:6443")
		ports = append(ports, client.LocalAddr().(*net.TCPAddr).Port)
		held(t, q, server, client)
		if c.unread { // then the kernel keeps no socket
			client.Write([]byte{1})
		}
		if server.Close(); c.agent {
			must(t, Open(c.stopped)) // the fence comes first if the stop was slow
			must(t, q.Drain(c.stopped))
		}
		q.Close()
		must(t, Open(c.stopped))
		client.SetReadDeadline(time.Now().Add(20 * time.Second))
		if n, err := client.Read(make([]byte, 1)); (n == 0) != c.stopped || errors.Is(err, syscall.ECONNRESET) != c.stopped {
			t.Errorf("%+v: the client has read %d bytes: %v", c, n, err)
		}
	}
	for _, port := range ports { // a new client may have the port of one that was reset
		server, client := connectFrom(t, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2), Port: port}, "127.0.0.1:6443")
		if server.Write([]byte{1}); !arrives(client, time.Minute) {
			t.Error("the next API is not heard")
		}
	}
	if _, err := exec.LookPath("nft"); err == nil { // the emulated boards have none
		if out, err := exec.Command("sh", "-ec", "saved=$(nft list table inet relevo_late); nft flush ruleset; echo \"$saved\" | nft -f -").CombinedOutput(); err != nil {
			t.Errorf("a saved firewall does not load: %v\n%s", err, out)
		}
	}
}
