package kinetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
	"relevo.dev/relevo/test/ports"
)

// Program returns the path of kine: $RELEVO_TEST_KINE, or that of test/kine. Building it takes minutes, so
// tests that call it have the build tag e2e.
func Program(t testing.TB) string {
	t.Helper()
	if p := os.Getenv("RELEVO_TEST_KINE"); p != "" {
		return p
	}
	p, err := hosts.Kine(t.Context(), os.Stderr)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// Programs returns Program, and with SLOW=1 also the kine of k3s 1.36.3 and the newest, by their versions.
func Programs(t testing.TB) map[string]string {
	t.Helper()
	programs := map[string]string{"default": Program(t)}
	if os.Getenv("SLOW") == "" {
		return programs
	}
	for _, version := range []string{"v0.16.4", "v0.18.0"} {
		p, err := hosts.KineRelease(t.Context(), os.Stderr, version)
		if err != nil {
			t.Fatal(err)
		}
		programs[version] = p
	}
	return programs
}

// Server is a running kine with a client.
type Server struct {
	t    testing.TB
	cmd  *exec.Cmd
	done chan struct{} // closed when kine has ended
	*Client
	Address string           // host:port
	revs    map[string]int64 // newest revision of each key that exists
}

// Start runs kine on a database until the test ends or Kill is called. Unless args say
// otherwise it compacts often, and keeps little.
func Start(t testing.TB, program, path string, args ...string) *Server {
	t.Helper()
	addr := ports.Loopback(t)
	log, err := os.Create(path + ".log")
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	s := &Server{t: t, Client: NewClient(addr, nil), Address: addr, revs: map[string]int64{}}
	s.cmd = exec.Command(program, append([]string{"--endpoint", "sqlite://" + path + "?_journal=WAL&cache=shared&_busy_timeout=30000", "--listen-address", addr,
		"--metrics-bind-address", "0", "--compact-interval", "300ms", "--compact-min-retain", "50", "--compact-batch-size", "100"}, args...)...)
	s.cmd.Stdout = log
	s.cmd.Stderr = log
	if err := s.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	s.done = make(chan struct{})
	go func() {
		_ = s.cmd.Wait() // it was killed, or its log tells why it ended
		close(s.done)
	}()
	t.Cleanup(s.Kill)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		var d net.Dialer
		c, err := d.DialContext(ctx, "tcp", addr)
		if err == nil {
			c.Close()
			return s
		}
		select {
		case <-s.done:
			cancel()
		case <-ctx.Done():
			text, _ := os.ReadFile(path + ".log")
			t.Fatalf("kine does not listen: %v\n%s", err, text)
		case <-tick.C:
		}
	}
}

// Kill ends kine at once, as a power cut would.
func (s *Server) Kill() {
	_ = s.cmd.Process.Kill() // fails if kine has ended
	<-s.done
}

// Put creates or updates a key and returns the revision.
func (s *Server) Put(key, value string) int64 {
	s.t.Helper()
	rev, err := s.Client.Put(s.t.Context(), key, value, s.revs[key])
	if err != nil && s.revs[key] == 0 {
		// kine creates a deleted key in three statements, and refuses if a compaction takes the deletion's row
		// between them. That row is gone now. A key that does exist is refused again.
		rev, err = s.Client.Put(s.t.Context(), key, value, 0)
	}
	if err != nil {
		s.t.Fatal(err)
	}
	s.revs[key] = rev
	return rev
}

// Delete deletes a key, if it exists.
func (s *Server) Delete(key string) {
	s.t.Helper()
	if s.revs[key] == 0 {
		return
	}
	if _, err := s.Client.Delete(s.t.Context(), key, s.revs[key]); err != nil {
		s.t.Fatal(err)
	}
	delete(s.revs, key)
}

// CPU returns the CPU time that kine has used, in steps of 10 ms.
func (s *Server) CPU() time.Duration {
	s.t.Helper()
	d, err := CPU(s.cmd.Process.Pid)
	if err != nil {
		s.t.Fatal(err)
	}
	return d
}

// CPU returns the CPU time that a process has used, in steps of 10 ms.
func CPU(pid int) (time.Duration, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0, err
	}
	fields := strings.Fields(string(b[bytes.LastIndexByte(b, ')')+1:])) // state is field 3 of proc(5)
	user, err1 := strconv.Atoi(fields[11])                              // utime, field 14
	system, err2 := strconv.Atoi(fields[12])                            // stime, field 15
	return time.Duration(user+system) * 10 * time.Millisecond, errors.Join(err1, err2)
}

// Known returns the newest revision of each key that exists.
func (s *Server) Known() map[string]int64 { return maps.Clone(s.revs) }

// Adopt replaces the server's record of the existing keys, for a database that another server has written. See Known.
func (s *Server) Adopt(known map[string]int64) { s.revs = maps.Clone(known) }

// PID returns the process ID of kine.
func (s *Server) PID() int { return s.cmd.Process.Pid }
