package cli

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"
	"time"
)

func TestScreenCutsRows(t *testing.T) {
	var out bytes.Buffer
	s := &screen{rows: func() int { return 3 }}
	s.draw(&out, "1\n2\n3\n4\n5\n")
	if want := "\x1b[H1\x1b[K\r\n2\x1b[K\r\n(3 more lines)\x1b[K\x1b[J"; out.String() != want {
		t.Errorf("got %q", out.String())
	}
	out.Reset()
	if s.draw(&out, "1\n2\n3\n4\n5\n"); out.Len() > 0 {
		t.Error("drew the same again")
	}
	if s.draw(&out, "1\nII\n3\n4\n5\n"); out.String() != "\x1b[2;1HII\x1b[K" {
		t.Errorf("a line that changed: %q", out.String())
	}
	out.Reset()
	if s.draw(&out, "1\n"); out.String() != "\x1b[2;1H\x1b[J" {
		t.Errorf("fewer lines: %q", out.String())
	}
}

// TestWatch checks that --watch continues while the agent is away, restores the terminal, and
// exits with the code of the last answer.
func TestWatch(t *testing.T) {
	src := &fake{status: okStatus(), asked: make(chan struct{})}
	socket := serve(t, src)
	ctx, cancel := context.WithCancel(t.Context())
	var out bytes.Buffer
	code := make(chan int)
	go func() {
		code <- Run(ctx, []string{"--socket", socket, "status", "--watch"}, &App{Stdout: &out, Stderr: &out, Now: func() time.Time { return now },
			Env: func(string) string { return "" }, screen: &screen{rows: func() int { return 0 }}})
	}()
	<-src.asked
	src.set(okStatus(), errors.New("the agent restarts"))
	<-src.asked
	src.set(degradedStatus(), nil)
	<-src.asked
	<-src.asked // the answer before this one has been printed now
	cancel()
	if c := <-code; c != ExitDegraded {
		t.Errorf("code %d", c)
	}
	text := out.String()
	at := 0
	for _, want := range []string{"\x1b[?1049h", "OK", "relevo: ask the agent for status: the agent restarts", "DEGRADED", "\x1b[?25h\x1b[?1049l", "DEGRADED"} {
		i := strings.Index(text[at:], want)
		if i < 0 {
			t.Fatalf("%q is missing, or out of order, in\n%q", want, text)
		}
		at += i
	}
	if n := strings.Count(text, "\x1b[H"); n != 1 {
		t.Errorf("all was drawn %d times, want once, and then what changed", n)
	}
}
