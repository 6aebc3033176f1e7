//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

const (
	echoPort = ":7000"
	// noGuard fails if a host has rules for a borrowed address.
	noGuard = "! nft list ruleset | sed -n '/relevo_address/,/^}/p' | grep drop"
)

// serveEcho runs a service on some hosts until stop is called, or a host boots. It sends its host's name of two
// bytes, and then returns what it gets.
func serveEcho(t *testing.T, nodes ...*node) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var serving sync.WaitGroup
	for _, n := range nodes {
		var l net.Listener
		ok(t, n.Do(func() (err error) {
			l, err = (&net.ListenConfig{KeepAlive: -1}).Listen(ctx, "tcp4", echoPort)
			return err
		}))
		context.AfterFunc(ctx, func() { l.Close() })
		serving.Go(func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				serving.Go(func() {
					defer conn.Close()
					defer context.AfterFunc(ctx, func() { conn.Close() })()
					io.WriteString(conn, n.Name)
					io.Copy(struct{ io.Writer }{conn}, struct{ io.Reader }{conn}) // splice would keep pipes
				})
			}
		})
	}
	stop = func() {
		cancel()
		serving.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// dialEcho connects to that service from the bridge, and returns the name of its host.
func (c *cluster) dialEcho(ctx context.Context, address string, limit time.Duration) (net.Conn, string, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	conn, err := c.lab.DialContext(ctx, "tcp", address+echoPort)
	if err != nil {
		return nil, "", err
	}
	name := make([]byte, 2)
	conn.SetDeadline(time.Now().Add(limit))
	if _, err := io.ReadFull(conn, name); err != nil {
		conn.Close()
		return nil, "", err
	}
	return conn, string(name), nil
}

// echo sends a byte, and waits for its return.
func echo(conn net.Conn, limit time.Duration) error {
	conn.SetDeadline(time.Now().Add(limit))
	_, err := conn.Write([]byte{1})
	if err == nil {
		_, err = conn.Read(make([]byte, 1))
	}
	return err
}

// waitEchoOf returns a connection to the virtual IP, as soon as a certain host takes it.
func (c *cluster) waitEchoOf(n *node) (conn net.Conn) {
	c.t.Helper()
	ok(c.t, hosts.Until(stepContext(c.t), n.Name+" to serve the virtual IP", func(ctx context.Context) (err error) {
		var name string
		if conn, name, err = c.dialEcho(ctx, hosts.VIP, 200*time.Millisecond); err == nil && name != n.Name {
			conn.Close()
			return errors.New(name + " does")
		}
		return err
	}))
	c.t.Cleanup(func() { conn.Close() })
	return conn
}

// checkBorrowed checks that a standby's address does not pass for a master: not with a server at the API's port, nor
// for a probe from another host, if there is one. The standby's status has to name it.
func (c *cluster) checkBorrowed(t *testing.T, standby, other *node) {
	t.Helper()
	apiAddress := fmt.Sprintf("%s:%d", hosts.VIP, hosts.APIPort)
	var server net.Listener
	err := standby.Do(func() (err error) {
		server, err = net.Listen("tcp4", apiAddress)
		return err
	})
	if !errors.Is(err, syscall.EADDRINUSE) { // a hot standby has one
		ok(t, err)
	}
	if conn, err := c.lab.DialContext(within(t, 300*time.Millisecond), "tcp", apiAddress); err == nil {
		conn.Close()
		t.Error("the borrowed address leads to the API's port")
	}
	if server != nil {
		server.Close()
	}
	var checks sync.WaitGroup
	defer checks.Wait()
	if other != nil {
		checks.Go(func() {
			if out, err := other.Run(stepContext(t), "arping", "-D", "-c", "1", "-w", "1", "-I", "eth0", hosts.VIP); err != nil {
				t.Errorf("a probe finds the borrowed address: %s %v", out, err)
			}
		})
	}
	if out := standby.must(t, "relevo status || true"); !strings.Contains(out, standby.Name+" serves it meanwhile") {
		t.Errorf("the status does not name the borrower:\n%s", out)
	}
}

func waitAddressGone(t *testing.T, n *node) {
	t.Helper()
	n.waitPrints(t, "[ -z \"$(ip -o address show to "+hosts.VIP+")\" ] && "+noGuard+" && echo clean", "clean")
}

// borrowAndReturn needs a long lease, and n1 as the master. n2 serves the virtual IP while the master's link is away,
// and an open connection to the master survives that.
func (c *cluster) borrowAndReturn(t *testing.T) {
	n1, n2 := c.nodes[0], c.nodes[1]
	c.waitSteady(time.Minute)
	serveEcho(t, c.nodes[:3]...)
	open := c.waitEchoOf(n1)
	ok(t, n1.LinkDown(stepContext(t)))
	c.waitEchoOf(n2)
	if err := echo(open, 100*time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a connection to the master gets %v from the standby", err)
	}
	c.checkBorrowed(t, n2, c.voter())
	ok(t, n1.LinkUp(stepContext(t)))
	c.waitEchoOf(n1)
	ok(t, echo(open, time.Minute))
	waitAddressGone(t, n2)
	c.waitReady(time.Minute, n1.Name, c.term)
}

// borrowForGood needs two hosts, with n1 as the master. n2 serves the virtual IP while n1 is off.
func (c *cluster) borrowForGood(t *testing.T) {
	n1, n2 := c.nodes[0], c.nodes[1]
	serveEcho(t, n1, n2)
	open := c.waitEchoOf(n1)
	cut := c.powerOff(n1)
	c.waitEchoOf(n2)
	t.Logf("n2 serves the virtual IP after %.1f s", time.Since(cut).Seconds())
	c.checkBorrowed(t, n2, nil)
	if err := echo(open, 2*time.Minute); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("a connection to the lost master ends with %v", err)
	}
	t.Logf("a connection to n1 is reset after %.1f s", time.Since(cut).Seconds())

	n2.must(t, "systemctl stop relevo; "+noGuard)
	waitAddressGone(t, n2)
	n2.must(t, "systemctl start --no-block relevo")
	c.waitEchoOf(n2)

	t.Log("the kernel ends address and rules of an agent that cannot run")
	n2.setFrozen(t, "relevo.service", "1")
	n2.waitPrints(t, "[ -z \"$(ip -o address show to "+hosts.VIP+")\" ] && ! nft list table ip relevo_address | grep expires && echo ended", "ended")
	n2.must(t, "systemctl kill --signal=KILL relevo || true")
	n2.setFrozen(t, "relevo.service", "0")
	c.waitEchoOf(n2)

	ok(t, n1.Boot(within(t, 2*time.Minute)))
	serveEcho(t, n1)
	c.waitEchoOf(n1)
	waitAddressGone(t, n2)
}
