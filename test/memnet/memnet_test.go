package memnet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"relevo.dev/relevo/test/ports"
)

func TestCutAndHeal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := New()
		l, err := n.Listen("b:1")
		if err != nil {
			t.Fatal(err)
		}
		c, err := n.Dialer("a")(t.Context(), "tcp", "b:1")
		if err != nil {
			t.Fatal(err)
		}
		s, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		n.Cut("a", "b")
		fmt.Fprint(c, "hi")
		s.SetReadDeadline(time.Now().Add(time.Second))
		buf := make([]byte, 2)
		if _, err := s.Read(buf); err == nil {
			t.Error("a cut link delivered")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := n.Dialer("a")(ctx, "tcp", "b:1"); err == nil {
			t.Error("dialled over a cut link")
		}
		n.Heal("a", "b")
		s.SetReadDeadline(time.Time{})
		if _, err := io.ReadFull(s, buf); err != nil || string(buf) != "hi" {
			t.Errorf("after healing: %q, %v", buf, err)
		}
		n.Drop("a")
		if _, err := s.Read(buf); err != io.EOF {
			t.Errorf("after a drop: %v", err)
		}
		l.Close()
	})
}

// TestRefusalLooksReal holds the error for an absent server to that of the kernel.
func TestRefusalLooksReal(t *testing.T) {
	absent := ports.Loopback(t)
	_, kernel := net.Dial("tcp", absent)
	n := New()
	n.PowerOn("127.0.0.1")
	_, simulated := n.Dialer("a")(t.Context(), "tcp", absent)
	for _, err := range []error{kernel, simulated} {
		if op, ok := errors.AsType[*net.OpError](err); !ok || op.Op != "dial" || !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("%T: %[1]v", err)
		}
	}
	n.PowerOff("127.0.0.1")
	if _, err := n.Dialer("a")(t.Context(), "tcp", absent); !errors.Is(err, syscall.EHOSTUNREACH) {
		t.Errorf("a host without power: %v", err)
	}
}
