package step

import (
	"context"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/util/wait"
)

// Starting a unit costs ten times as much as a look at a small volume, and a hundred volumes need 200 looks a minute.
// So the process of a step with [Step.Shared] stays for a moment, and takes further such steps: the agent sends it an
// ID on a socket. A shared step locks its order while it runs, since it has no unit whose state would tell that.

const (
	// sharedIdle is how long the process waits for another step.
	sharedIdle = 3 * time.Second
	// sharedLife is how long it takes steps at all. Then an upgrade, or a masked unit, has its effect.
	sharedLife = time.Minute
	// handOverLimit is how long either side waits for the other.
	handOverLimit = time.Second
)

func sharedSocket(dir string) string { return filepath.Join(dir, "shared.sock") }
func stopFile(dir, id string) string { return filepath.Join(dir, id+".stop") }

// handOver offers a step to a process that is running, and reports whether that has taken it.
func handOver(dir, id string) bool {
	conn, err := net.DialTimeout("unix", sharedSocket(dir), handOverLimit)
	if err != nil {
		return false
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(handOverLimit)) // It fails only for a closed connection.
	if _, err := io.WriteString(conn, id); err != nil || conn.(*net.UnixConn).CloseWrite() != nil {
		return false
	}
	_, err = conn.Read(make([]byte, 1))
	return err == nil
}

// runsShared reports whether a shared step is running.
func runsShared(dir, id string) bool { return isLocked(orderFile(dir, id)) }

type sharedRunner struct {
	dir  string
	list map[string]Step
	log  io.Writer
	wg   sync.WaitGroup
}

// serve runs the process's own step and those that are handed over, and returns when all have ended.
func (s *sharedRunner) serve(ctx context.Context, id string) {
	defer s.wg.Wait()
	// [Units.Stop] stops the unit of a step that has not locked its order. No other step may be in it then.
	if !s.begin(ctx, id) || Exists(stopFile(s.dir, id)) {
		return
	}
	// Without the socket each step gets a unit, so no error below needs a report.
	lock, err := os.OpenFile(sharedSocket(s.dir)+".lock", os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return
	}
	defer lock.Close()
	if unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil {
		return
	}
	_ = os.Remove(sharedSocket(s.dir)) // A process that was killed has left it.
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: sharedSocket(s.dir)})
	if err != nil {
		return
	}
	defer listener.Close()
	defer context.AfterFunc(ctx, func() { listener.Close() })()
	for began := time.Now(); time.Since(began) < sharedLife; {
		_ = listener.SetDeadline(time.Now().Add(sharedIdle))
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		s.accept(ctx, conn)
	}
}

// accept begins the step that a connection names, and answers with a byte if it has.
func (s *sharedRunner) accept(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(handOverLimit))
	id, err := io.ReadAll(io.LimitReader(conn, maxID+1))
	if err == nil && ValidID(string(id)) && s.begin(ctx, string(id)) {
		_, _ = conn.Write([]byte{'y'}) // If that is late, the agent starts a unit, which finds the step taken.
	}
}

// begin runs a step in a goroutine. It reports false if the step is not shared, or another process has taken it.
func (s *sharedRunner) begin(ctx context.Context, id string) bool {
	var o Order
	if readJSON(orderFile(s.dir, id), &o) != nil || !s.list[o.Name].Shared {
		return false
	}
	lock, err := os.Open(orderFile(s.dir, id))
	if err != nil {
		return false
	}
	// This waits for the end of another process's attempt, or of the agent's look at the lock.
	if wait.Retry(ctx, handOverLimit, func() error { return unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) }) != nil || hasEnded(s.dir, id) {
		lock.Close()
		return false
	}
	ctx, cancel := context.WithCancel(ctx)
	s.wg.Go(func() {
		defer cancel()
		for !Exists(stopFile(s.dir, id)) && wait.For(ctx, AwaitLimit/2) {
		}
	})
	s.wg.Go(func() {
		defer lock.Close()
		defer cancel()
		_ = carryOut(ctx, s.dir, id, o, s.list, s.log) // Without an outcome, the agent reports that the step was killed.
	})
	return true
}
