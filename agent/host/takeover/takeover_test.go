package takeover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// host records what is done to it, and fails or hangs where the test says so.
type host struct {
	mu     sync.Mutex
	did    []string
	fail   string // this step fails
	active bool
	stuck  int           // number of stops that do not work
	waits  chan struct{} // stops wait for it; Kill closes it
	term   uint64        // of the master that the copy was made from; 0 = no copy
	own    OwnData
	hang   string // this step waits, and ignores its context, until disk is closed
	disk   chan struct{}
	lost   bool // the answer to a stop never arrives
	gone   bool // the datastore
}

var errBroken = errors.New("broken")

func (h *host) do(name string) error {
	if name == h.hang {
		<-h.disk
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if name == h.fail {
		return errBroken
	}
	h.did = append(h.did, name)
	return nil
}

func (h *host) Verify(context.Context) error               { return h.do("verify") }
func (h *host) SetAside(_ context.Context, t uint64) error { return h.do(fmt.Sprint("aside ", t)) }
func (h *host) DescribeOwn(context.Context) (OwnData, error) {
	own := h.own
	own.Exists = !h.gone
	return own, nil
}
func (h *host) Install(_ context.Context, t uint64) (string, error) {
	if err := h.do(fmt.Sprint("install ", t)); err != nil {
		return "", err
	}
	h.own, h.term = OwnData{InstalledBy: t, ContentTerm: h.term}, 0 // it was moved
	return "took a file away", nil
}
func (h *host) Bump(_ context.Context, t, from uint64) error {
	return h.do(fmt.Sprint("bump ", from, "→", t))
}
func (h *host) BeforeStart(_ context.Context, t uint64, runs bool) error {
	return h.do(fmt.Sprint("begin ", t, map[bool]string{true: " under it"}[runs]))
}
func (h *host) AfterStop(context.Context) error          { return h.do("end") }
func (h *host) CopyTerm(context.Context) (uint64, error) { return h.term, nil }

func (h *host) Claim(context.Context, uint64) error { return h.do("claim") }
func (h *host) Release(context.Context) error       { return h.do("release") }
func (h *host) Announce(context.Context) error      { return h.do("announce") }

func (h *host) WaitReady(context.Context) error      { return h.do("readyz") }
func (h *host) Canary(context.Context, uint64) error { return h.do("canary") }

type plane struct{ *host }

func (p plane) Start(context.Context) error { return p.do("start") }
func (p plane) Kill(context.Context) error {
	if p.waits != nil {
		close(p.waits)
	}
	return p.do("kill")
}
func (p plane) EnterStandby(context.Context) error { return p.do("enter standby") }
func (p plane) LeaveStandby(context.Context) error { return p.do("leave standby") }
func (p plane) Stop(ctx context.Context) error {
	if p.waits != nil {
		<-p.waits
	}
	p.mu.Lock()
	if p.stuck > 0 {
		p.stuck--
	} else {
		p.active = false
	}
	p.mu.Unlock()
	if p.lost {
		<-ctx.Done()
		return ctx.Err()
	}
	return p.do("stop")
}

func (p plane) AnyActive(context.Context) (bool, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.active, nil
}

// newTakeover returns a Takeover on the journal at path, as a new process does.
func newTakeover(t *testing.T, path string, h *host) *Takeover {
	t.Helper()
	j, err := OpenJournal(path, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return New(Config{ControlPlane: plane{h}, Data: h, Address: h, API: h, StartTimeout: time.Minute, Journal: j, Log: slog.New(slog.DiscardHandler)})
}

// done lists what was done, without the claim, which runs in parallel with other steps.
func (h *host) done() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return strings.Join(slices.DeleteFunc(slices.Clone(h.did), func(s string) bool { return s == "claim" }), ", ")
}

const whole = "verify, aside 2, install 2, bump 1→2, leave standby, begin 2, start, readyz, canary"

func TestPromote(t *testing.T) {
	path := filepath.Join(t.TempDir(), "journal")
	h := &host{term: 1}
	steps, err := newTakeover(t, path, h).Promote(t.Context(), 2, false)
	if err != nil || h.done() != whole || !slices.Contains(h.did, "claim") {
		t.Fatalf("%v: %s", err, h.done())
	}
	if i := slices.IndexFunc(steps, func(r StepRecord) bool { return r.Did != "" }); i < 0 || steps[i].Name != "install" || steps[i].Did != "took a file away" {
		t.Errorf("what the installation took away is not told: %+v", steps)
	}
	if _, s := Summary(steps); !strings.Contains(s, "vip ") {
		t.Error(s)
	}
	// The agent restarts within the term: nothing is restored a second time.
	again := &host{term: 1}
	if _, err := newTakeover(t, path, again).Promote(t.Context(), 2, true); err != nil || again.done() != "leave standby, begin 2, start, readyz, canary" {
		t.Errorf("%v: %s", err, again.done())
	}
	// The same host follows itself, after a term of another host that never served.
	next := &host{term: 1}
	if _, err := newTakeover(t, path, next).Promote(t.Context(), 4, true); err != nil || next.done() != "bump 2→4, leave standby, begin 4, start, readyz, canary" {
		t.Errorf("%v: %s", err, next.done())
	}
	if _, err := newTakeover(t, path, &host{}).Promote(t.Context(), 3, false); err == nil {
		t.Error("an older term was promoted")
	}
}

// TestBeginUnderIt checks that BeforeStart learns of a control plane that was found running.
func TestBeginUnderIt(t *testing.T) {
	h := &host{active: true}
	if _, err := newTakeover(t, filepath.Join(t.TempDir(), "journal"), h).Promote(t.Context(), 1, true); err != nil || h.done() != "leave standby, begin 1 under it, start, readyz, canary" {
		t.Errorf("%v: %s", err, h.done())
	}
}

// TestFirstMaster checks that a control plane that ran before relevo is taken over as it is.
func TestFirstMaster(t *testing.T) {
	h := &host{}
	if _, err := newTakeover(t, filepath.Join(t.TempDir(), "journal"), h).Promote(t.Context(), 1, true); err != nil || h.done() != "leave standby, begin 1, start, readyz, canary" {
		t.Errorf("%v: %s", err, h.done())
	}
}

// TestFirstMasterFails checks that the revisions of a first master that never served do not
// jump: there may be no datastore yet in which they could.
func TestFirstMasterFails(t *testing.T) {
	path := filepath.Join(t.TempDir(), "journal")
	for term := range uint64(3) {
		if _, err := newTakeover(t, path, &host{fail: "start"}).Promote(t.Context(), term+1, true); !errors.Is(err, errBroken) {
			t.Fatal(err)
		}
	}
	h := &host{}
	if _, err := newTakeover(t, path, h).Promote(t.Context(), 4, true); err != nil || h.done() != "leave standby, begin 4, start, readyz, canary" {
		t.Errorf("%v: %s", err, h.done())
	}
	if _, err := newTakeover(t, path, h).Promote(t.Context(), 5, true); err != nil || !slices.Contains(h.did, "bump 4→5") {
		t.Errorf("once it has served revisions jump: %v: %s", err, h.done())
	}
}

// TestCutOff cuts a promotion off at each step and continues it in a new process. Every durable
// step must be done once, and in order.
func TestCutOff(t *testing.T) {
	for _, fail := range []string{"verify", "aside 2", "install 2", "bump 1→2", "leave standby", "begin 2", "start", "claim", "readyz", "canary"} {
		t.Run(fail, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "journal")
			h := &host{term: 1, fail: fail}
			if _, err := newTakeover(t, path, h).Promote(t.Context(), 2, false); !errors.Is(err, errBroken) || !strings.Contains(err.Error(), "term 2") {
				t.Fatalf("%v", err)
			}
			h.fail = ""
			if _, err := newTakeover(t, path, h).Promote(t.Context(), 2, false); err != nil {
				t.Fatal(err)
			}
			for _, once := range []string{"aside 2", "install 2", "bump 1→2"} {
				if n := len(slices.DeleteFunc(slices.Clone(h.did), func(s string) bool { return s != once })); n != 1 {
					t.Errorf("%s was done %d times: %s", once, n, h.done())
				}
			}
			if i, j := slices.Index(h.did, "aside 2"), slices.Index(h.did, "install 2"); i > j {
				t.Errorf("the old data was put aside after the new came: %s", h.done())
			}
			if !strings.HasSuffix(h.done(), "readyz, canary") {
				t.Errorf("it did not come to its end: %s", h.done())
			}
		})
	}
}

// TestDemote checks that a demotion goes on until nothing runs, whatever fails.
func TestDemote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &host{active: true, stuck: 5}
		tk := newTakeover(t, filepath.Join(t.TempDir(), "journal"), h)
		if err := tk.Demote(t.Context()); err != nil {
			t.Fatal(err)
		}
		if n := strings.Count(h.done(), "stop"); n != 6 || h.active || !strings.HasSuffix(h.done(), "release") {
			t.Errorf("%d stops: %s", n, h.done())
		}
		// Cancelled by the end of the agent, it does not claim to have stopped the control
		// plane.
		h = &host{active: true, stuck: 1 << 30}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := newTakeover(t, filepath.Join(t.TempDir(), "journal"), h).Demote(ctx); err == nil {
			t.Errorf("%v: %s", err, h.done())
		}
	})
}

// TestStopGrace checks that units that wait for their clients are killed, and others are not.
func TestStopGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &host{active: true, waits: make(chan struct{})}
		tk := newTakeover(t, filepath.Join(t.TempDir(), "journal"), h)
		tk.StopGrace = 2 * time.Second
		begin := time.Now()
		if err := tk.Demote(t.Context()); err != nil || h.active || time.Since(begin) != tk.StopGrace || !slices.Contains(h.did, "kill") {
			t.Errorf("%v after %v: %s", err, time.Since(begin), h.done())
		}
		h = &host{active: true}
		tk = newTakeover(t, filepath.Join(t.TempDir(), "journal"), h)
		tk.StopGrace = 2 * time.Second
		if err := tk.Demote(t.Context()); err != nil || slices.Contains(h.did, "kill") {
			t.Errorf("%v: %s", err, h.done())
		}
	})
}

// TestDemoteEnds checks that only what still runs counts. A lost answer, a unit that was
// removed, or an address that cannot be released does not keep the term on a host that runs
// nothing.
func TestDemoteEnds(t *testing.T) {
	for name, h := range map[string]*host{
		"no answer": {active: true, lost: true}, "no unit": {fail: "stop"}, "the address stays": {active: true, fail: "release"},
		"the address stays, and the units stop late": {active: true, fail: "release", stuck: 2 * addressTries},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				tk := newTakeover(t, filepath.Join(t.TempDir(), "journal"), h)
				tk.StopGrace = 2 * time.Second
				if err := tk.Demote(ctx); err != nil || h.active {
					t.Errorf("%v: %s", err, h.done())
				}
			})
		})
	}
}

// TestHang checks that a promotion abandons a step that hangs. When the disk answers after all,
// the abandoned promotion does not continue. The next one waits until the step has ended.
func TestHang(t *testing.T) {
	for i, step := range []string{"verify", "aside 2", "install 2", "bump 1→2", "leave standby", "begin 2"} {
		t.Run(step, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := &host{term: 1, hang: step, disk: make(chan struct{})}
				tk := newTakeover(t, filepath.Join(t.TempDir(), "journal"), h)
				ctx := t.Context()
				if i%2 == 0 { // cancelled instead of timed out
					c, cancel := context.WithCancel(ctx)
					time.AfterFunc(time.Second, cancel)
					ctx = c
				}
				begin := time.Now()
				ended := make(chan error, 1)
				go func() {
					_, err := tk.Promote(ctx, 2, false)
					ended <- err
				}()
				select {
				case err := <-ended:
					if err == nil {
						t.Error("it ended well")
					}
				case <-time.After(10 * time.Minute):
					t.Errorf("after %v it still waits", time.Since(begin))
				}
				if !strings.Contains(tk.DescribeHungStep(), "hanging for") {
					t.Errorf("it is not reported: %q", tk.DescribeHungStep())
				}
				if _, err := tk.Promote(t.Context(), 3, false); err == nil || !strings.Contains(err.Error(), "hanging for") {
					t.Errorf("another one began beside it: %v", err)
				}
				before := h.done()
				close(h.disk)
				synctest.Wait()
				if got := strings.TrimPrefix(strings.TrimPrefix(h.done(), before), ", "); got != step {
					t.Errorf("it went on with %q", got)
				}
				if tk.DescribeHungStep() != "" {
					t.Error(tk.DescribeHungStep())
				}
				h.hang = ""
				if _, err := tk.Promote(t.Context(), 3, false); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// TestDatastoreGone checks that a host that served does not start with an empty datastore,
// which the standbys would copy.
func TestDatastoreGone(t *testing.T) {
	path := filepath.Join(t.TempDir(), "journal")
	if _, err := newTakeover(t, path, &host{gone: true}).Promote(t.Context(), 1, true); err != nil {
		t.Fatalf("a new cluster has none: %v", err)
	}
	h := &host{gone: true}
	if _, err := newTakeover(t, path, h).Promote(t.Context(), 1, true); err == nil || h.done() != "" {
		t.Errorf("%v: %s", err, h.done())
	}
}

// TestDamagedJournal checks that a damaged journal does not keep a host from starting, and is
// kept.
func TestDamagedJournal(t *testing.T) {
	path := filepath.Join(t.TempDir(), "journal")
	if j, err := OpenJournal(path, slog.New(slog.DiscardHandler)); err != nil || j.Lost() {
		t.Errorf("a new host: %+v, %v", j, err)
	}
	for _, text := range []string{"", "{", `{"term":"x"}`, `{"term":1}{"term":2}`, `{"term":1,"new":true}`} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		j, err := OpenJournal(path, slog.New(slog.DiscardHandler))
		if err != nil || j.Term != 0 || j.LoadOwnTerm() != 0 || !j.Lost() {
			t.Errorf("%q: %+v, %v", text, j, err)
		}
		if j, err := OpenJournal(path, slog.New(slog.DiscardHandler)); err != nil || !j.Lost() {
			t.Errorf("%q, started again: %+v, %v", text, j, err)
		}
		if b, err := os.ReadFile(path + ".damaged"); err != nil || string(b) != text {
			t.Errorf("%q is kept as %q, %v", text, b, err)
		}
	}
}

func FuzzJournal(f *testing.F) {
	f.Add(`{"term":2,"steps":[{"name":"aside","took_ns":1}],"own_term":1}`)
	f.Add(`{"term":2,"finished":true}`)
	path := filepath.Join(f.TempDir(), "journal")
	f.Fuzz(func(t *testing.T, text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		j, err := OpenJournal(path, slog.New(slog.DiscardHandler))
		if err != nil || len(j.Steps) > maxJournalSize {
			t.Errorf("%v, or more steps than the file has room for", err)
		}
	})
}

// TestClaimBeforeDatastore: a slow card does not keep the virtual IP from the services that need no API.
func TestClaimBeforeDatastore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &host{term: 1, hang: "verify", disk: make(chan struct{})}
		go func() {
			defer close(h.disk)
			synctest.Wait()
			if !slices.Equal(h.did, []string{"claim"}) {
				t.Errorf("while the replica is verified, the host has done %q", h.did)
			}
		}()
		if _, err := newTakeover(t, filepath.Join(t.TempDir(), "journal"), h).Promote(t.Context(), 2, false); err != nil {
			t.Error(err)
		}
	})
}
