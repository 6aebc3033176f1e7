package api

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestClientExplains(t *testing.T) {
	c := NewClient(filepath.Join(t.TempDir(), "none"))
	if _, err := c.Status(t.Context()); !errors.Is(err, ErrNotRunning) || !strings.Contains(err.Error(), "systemctl start relevo") {
		t.Errorf("no socket: %v", err)
	}
	for _, why := range []error{nil, errors.New("it is starting")} {
		c.Absent = func() error { return why }
		if _, err := c.Status(t.Context()); errors.Is(err, ErrNotRunning) != (why == nil) || why != nil && err != why {
			t.Errorf("no socket, since %v: %v", why, err)
		}
	}
	if err := c.explain("status", &net.OpError{Op: "dial", Err: fs.ErrPermission}); !errors.Is(err, ErrNotAllowed) || !strings.Contains(err.Error(), "group") {
		t.Errorf("no permission: %v", err)
	}
	if err := c.explain("status", os.ErrDeadlineExceeded); !strings.Contains(err.Error(), "no answer in time") {
		t.Errorf("timeout: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := c.Status(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled: %v", err)
	}
}
