// Package browser drives Debian's Chromium for the tests of the web page.
//
// It speaks the DevTools protocol over a pipe. The libraries for that want a port, which cannot be reached when
// the browser is in the network of test hosts.
package browser

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// limit ends a test whose browser hangs. No test asserts how long a step takes.
const limit = 90 * time.Second

// Options configures a browser.
type Options struct {
	Hosts []string                 // it can reach no others, and the test fails if a page tries
	CA    []byte                   // PEM, installed as a person would; nil = none
	In    func(func() error) error // starts it in another network; nil = in this one
}

// Browser has one tab. The test fails on a script error, and on a violation of the page's policy.
type Browser struct {
	t       *testing.T
	axe     string
	to      *os.File
	answers chan message
	id      int
	session string
	ended   bool // before the test did

	mu       sync.Mutex
	requests []string
	failed   []string // requests that got an error or no response
	errors   []string
}

type message struct {
	ID            int
	Method        string
	Params        json.RawMessage
	Result, Error json.RawMessage
}

type params = map[string]any

// Start installs and starts a browser, which ends with the test. It skips the test if there can be none.
func Start(t *testing.T, o Options) *Browser {
	t.Helper()
	axe, err := hosts.EnsureBrowser(t.Context(), os.Stderr)
	if skip, ok := errors.AsType[*hosts.SkipError](err); ok {
		t.Skip("SKIPPED: no browser: " + skip.Reason)
	}
	b := &Browser{t: t, axe: axe, answers: make(chan message, 8)}
	b.must(err)
	home, err := os.MkdirTemp("", "relevo-browser-")
	b.must(err)
	if o.CA != nil {
		install := exec.Command("sh", "-ec", `mkdir -p "$0"; certutil -d "sql:$0" -N --empty-password; certutil -d "sql:$0" -A -a -t C,, -n relevo`, filepath.Join(home, ".pki/nssdb"))
		install.Stdin, install.Stderr = bytes.NewReader(o.CA), os.Stderr
		b.must(install.Run())
	}
	cmd := exec.Command("chromium", "--headless", "--remote-debugging-pipe", "--user-data-dir="+home, "--disable-gpu", "--disable-quic", "--no-first-run",
		"--disable-background-networking", "--disable-component-update", "--disable-sync", "--no-proxy-server", "--hide-scrollbars", "--password-store=basic",
		"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE "+strings.Join(o.Hosts, ", EXCLUDE "), "about:blank")
	if os.Geteuid() == 0 {
		cmd.Args = append(cmd.Args, "--no-sandbox") // it refuses root otherwise
	}
	in, to, errIn := os.Pipe()
	from, out, errOut := os.Pipe()
	b.must(errors.Join(errIn, errOut))
	b.to = to
	cmd.ExtraFiles = []*os.File{in, out}
	cmd.Env = append(os.Environ(), "HOME="+home, "TMPDIR="+home) // A killed browser leaves its temporary files.
	// Chromium 148 adds this variable while its other threads read the environment. At some sizes of the environment
	// glibc moves it for that, and the browser crashes.
	cmd.Env = append(cmd.Env, "FC_FONTATIONS=1")
	stderr, err := os.Create(filepath.Join(home, "stderr"))
	b.must(err)
	cmd.Stderr = stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if o.In == nil {
		o.In = func(f func() error) error { return f() }
	}
	b.must(errors.Join(o.In(cmd.Start), in.Close(), out.Close(), stderr.Close()))
	go b.read(from)
	t.Cleanup(func() {
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		cmd.Wait()
		if b.ended {
			text, _ := os.ReadFile(stderr.Name()) // The exit status tells enough without it.
			t.Logf("the browser has ended with %v, after writing:\n%s", cmd.ProcessState, text[max(0, len(text)-2000):])
		}
		to.Close()
		from.Close()
		for range b.answers {
		}
		// Its children may outlive it for a moment, and write. t.TempDir would try only once.
		ctx, cancel := context.WithTimeout(context.Background(), limit)
		defer cancel()
		b.must(hosts.Until(ctx, "the browser's profile to be removed", func(context.Context) error { return os.RemoveAll(home) }))
		for _, e := range b.errors {
			t.Errorf("the browser reports: %s", e)
		}
		for _, url := range b.requests {
			if !slices.ContainsFunc(o.Hosts, func(h string) bool { return strings.Contains(url, "://"+h+":") }) {
				t.Errorf("the page asked another host: %.200s", url)
			}
		}
	})
	var tab struct{ TargetID, SessionID string }
	b.Call("Target.createTarget", params{"url": "about:blank"}, &tab)
	b.Call("Target.attachToTarget", params{"targetId": tab.TargetID, "flatten": true}, &tab)
	b.session = tab.SessionID
	for _, domain := range []string{"Runtime", "Log", "Network"} {
		b.Call(domain+".enable", nil, nil)
	}
	b.Call("Performance.enable", params{"timeDomain": "threadTicks"}, nil)
	b.Screen(Tablet, "light")
	return b
}

func (b *Browser) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *Browser) read(from *os.File) {
	defer close(b.answers)
	for r := bufio.NewReader(from); ; {
		text, err := r.ReadBytes(0)
		var m message
		if err != nil || json.Unmarshal(text[:len(text)-1], &m) != nil {
			return
		}
		if m.ID != 0 {
			b.answers <- m
			continue
		}
		var event struct {
			Request struct{ URL string }
			Entry   struct{ Source, Level, Text, URL string }
		}
		json.Unmarshal(m.Params, &event)
		b.mu.Lock()
		switch {
		case m.Method == "Network.requestWillBeSent":
			b.requests = append(b.requests, event.Request.URL)
		case m.Method == "Runtime.exceptionThrown", event.Entry.Level == "error" && event.Entry.Source != "network": // tests make requests fail
			b.errors = append(b.errors, string(m.Params))
		case event.Entry.Level == "error":
			b.failed = append(b.failed, event.Entry.URL+": "+event.Entry.Text)
		}
		b.mu.Unlock()
	}
}

// Call sends one command of the protocol, and decodes its result into out unless that is nil.
func (b *Browser) Call(method string, in map[string]any, out any) {
	b.t.Helper()
	b.must(b.call(method, in, out))
}

func (b *Browser) call(method string, in params, out any) error {
	b.id++
	text, err := json.Marshal(struct {
		ID      int    `json:"id"`
		Method  string `json:"method"`
		Params  params `json:"params,omitempty"`
		Session string `json:"sessionId,omitempty"`
	}{b.id, method, in, b.session})
	b.must(err)
	_, err = b.to.Write(append(text, 0))
	b.ended = err != nil
	b.must(err)
	select {
	case m := <-b.answers:
		b.ended = m.ID != b.id
		if b.ended || m.Error != nil {
			return errors.New(method + ": " + cmp.Or(string(m.Error), "the browser has ended"))
		}
		if out != nil {
			return json.Unmarshal(m.Result, out)
		}
	case <-time.After(limit):
		b.t.Fatalf("the browser does not answer %s", method)
	}
	return nil
}
