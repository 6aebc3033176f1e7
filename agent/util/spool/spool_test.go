package spool

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestPromptReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue
		if err := q.Do(func() error { return io.ErrClosedPipe }); !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("got %v, want the error of the write", err)
		}
	})
}

// stalled takes nothing until open is closed.
type stalled struct {
	open  chan struct{}
	lines []string
}

func (s *stalled) Write(b []byte) (int, error) {
	<-s.open
	s.lines = append(s.lines, string(b))
	return len(b), nil
}

func TestStalledReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &stalled{open: make(chan struct{})}
		log := Logger(slog.New(slog.NewTextHandler(out, nil))).With("part", "p")
		begin, reused := time.Now(), []int{0}
		for i := range maxWaiting + 3 {
			reused[0] = i
			log.Info("line", "n", reused)
		}
		if waited := time.Since(begin); waited != patience {
			t.Errorf("all lines together waited for %v", waited)
		}
		close(out.open)
		synctest.Wait()
		log.Info("again")
		if len(out.lines) != maxWaiting+2 {
			t.Fatalf("%d lines were written", len(out.lines))
		}
		for i, line := range out.lines {
			want := fmt.Sprintf("part=p n=[%d]", i)
			switch i {
			case maxWaiting:
				want = "lines=3"
			case maxWaiting + 1:
				want = "msg=again part=p"
			}
			if !strings.HasSuffix(line, want+"\n") {
				t.Errorf("line %d is %q, want it to end in %q", i, line, want)
			}
		}
	})
}
