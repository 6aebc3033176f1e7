package cluster

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"time"
)

func TestReach(t *testing.T) {
	ours, theirs := net.Pipe()
	refused := errors.New("no route to host")
	for _, want := range []error{refused, nil} {
		d := &Directory{Dial: func(context.Context, string, string) (net.Conn, error) { return ours, want }}
		if err := d.ProbeTCP(t.Context(), "10.0.0.1:1", time.Second); err != want {
			t.Errorf("%v, want %v", err, want)
		}
	}
	theirs.SetReadDeadline(time.Now().Add(time.Second))
	if _, err := theirs.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("the connection is still open: %v", err)
	}
}
