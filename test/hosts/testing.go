package hosts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// logsEnv names the directory for the journals of failed tests. The default is logs in the cache
// folder.
const logsEnv = "RELEVO_TEST_LOGS"

// reportedUnits lists the units whose last lines are printed when a test fails.
var reportedUnits = []string{"relevo.service", "kine.service", "kube-apiserver.service", K3sUnit, K3sAgentUnit}

// NewLab is [New] for a test. It skips the test on machines that cannot run hosts, and closes the
// lab at the end. After a failure it prints the last lines of the control plane's and relevo's
// journals, and saves the whole journals in a directory. Events of the hosts go to the test's log,
// with the seconds since the start.
func NewLab(t testing.TB, o Options) *Lab {
	t.Helper()
	l := OpenLab(t, o)
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
	l.Use(t)
	return l
}

// OpenLab is NewLab for a lab that several tests share. The caller closes it, and each test calls
// Use.
func OpenLab(t testing.TB, o Options) *Lab {
	t.Helper()
	user := &currentTest{t: t, start: time.Now()}
	if o.Log == nil {
		o.Log = user.log
	}
	l, err := New(t.Context(), o)
	if skip, ok := errors.AsType[*SkipError](err); ok {
		t.Skip("SKIPPED: " + skip.Reason)
	}
	if err != nil {
		t.Fatal(err)
	}
	l.test = user
	return l
}

// Use sends the lab's events and failure reports to t until t ends.
func (l *Lab) Use(t testing.TB) {
	l.test.set(t)
	t.Cleanup(func() {
		if t.Failed() {
			logHosts(t, l)
		}
		l.test.set(nil)
	})
}

// currentTest is the test that uses the lab now.
type currentTest struct {
	mu    sync.Mutex
	t     testing.TB // nil = none
	start time.Time
}

func (u *currentTest) set(t testing.TB) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if t != nil && u.t != t {
		u.start = time.Now()
	}
	u.t = t
}

func (u *currentTest) log(format string, args ...any) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.t != nil {
		u.t.Logf("%7.3f  %s", time.Since(u.start).Seconds(), fmt.Sprintf(format, args...))
	}
}

// logHosts prints the state and the last journal lines of each host after a failure, and saves the
// whole journals.
func logHosts(t testing.TB, l *Lab) {
	// The context of t has ended already.
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	for _, h := range l.Hosts() {
		if h.isSlow() { // or a command on it may hang
			if err := errors.Join(h.SetSpeed(Speed{}), h.ThawCard()); err != nil {
				t.Log(err)
			}
		}
		if text, err := h.Script(ctx, "ip -o address show scope global; ip neighbour; ss -Htn"); err == nil {
			t.Logf("--- %s, its addresses, neighbours and connections\n%s", h.Name, lastLines(text, 60))
		}
		for _, u := range reportedUnits {
			if text, err := h.Journal(ctx, u); err == nil && text != "" {
				t.Logf("--- %s, the end of %s\n%s", h.Name, u, lastLines(text, 40))
			}
		}
	}
	dir := os.Getenv(logsEnv)
	if dir == "" {
		dir = filepath.Join(l.Dir, "..", "..", "logs")
	}
	dir = filepath.Join(dir, strings.ReplaceAll(t.Name(), "/", "_")+time.Now().Format("-20060102-150405"))
	if err := l.Dump(ctx, dir, reportedUnits...); err != nil {
		t.Log(err)
	}
	t.Logf("the whole journals are in %s", dir)
}
