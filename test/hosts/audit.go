package hosts

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Audit records which hosts run the control plane. It samples the cgroups of the units from outside
// every 50 ms, on one clock. A frozen host counts as not running. A host that has lost its lease may run beside
// the next master, as long as its API takes no connection.
type Audit struct {
	units []string
	start time.Time

	stop context.CancelFunc
	done chan struct{}

	mu      sync.Mutex
	spans   []Span
	open    map[string]int // index of each running host's span
	overlap []string
	heard   map[int]bool // the spans that overlap has
	samples int
	longest time.Duration // longest time between two samples
}

// Span is a period in which a host ran the control plane. Times count from the start of the audit.
type Span struct {
	Host     string
	From, To time.Duration // To is 0 while it still runs
	Frozen   bool          // the span began or ended with the host frozen or thawed
}

// auditEvery is far below the time that a control plane needs to start. A sample costs half a millisecond.
const auditEvery = 50 * time.Millisecond

// Audit starts an audit of the units. The caller ends it with Stop.
func (l *Lab) Audit(units ...string) *Audit {
	ctx, stop := context.WithCancel(context.Background())
	a := &Audit{units: units, start: time.Now(), stop: stop, done: make(chan struct{}), open: map[string]int{}, heard: map[int]bool{}}
	hosts := l.Hosts()
	go func() {
		defer close(a.done)
		t := time.NewTicker(auditEvery)
		defer t.Stop()
		last := time.Now()
		for {
			select {
			case <-ctx.Done():
				return
			case <-t.C:
			}
			a.sample(hosts)
			a.mu.Lock()
			a.samples++
			a.longest = max(a.longest, time.Since(last))
			a.mu.Unlock()
			last = time.Now()
		}
	}()
	return a
}

func (a *Audit) sample(hosts []*Host) {
	for _, h := range hosts {
		runs, frozen := h.runsControlPlane(a.units)
		a.mu.Lock()
		i, was := a.open[h.Name]
		now := time.Since(a.start)
		switch {
		case runs && !frozen && !was:
			a.open[h.Name] = len(a.spans)
			a.spans = append(a.spans, Span{Host: h.Name, From: now})
		case (!runs || frozen) && was:
			a.spans[i].To, a.spans[i].Frozen = now, frozen
			delete(a.open, h.Name)
		}
		a.mu.Unlock()
	}
	for _, h := range hosts {
		a.checkSilent(h)
	}
}

// checkSilent makes sure that the API of h takes no connection if another host has begun to run since. Only this
// goroutine changes the spans.
func (a *Audit) checkSilent(h *Host) {
	i, runs := a.open[h.Name]
	j := slices.IndexFunc(a.spans, func(s Span) bool { return runs && s.To == 0 && s.From > a.spans[i].From })
	if j < 0 || a.heard[i] {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), auditEvery) // a kernel answers at once, or has dropped the packet
	defer cancel()
	conn, err := h.DialContext(ctx, "tcp", fmt.Sprintf("127.0.0.1:%d", APIPort))
	if err != nil {
		return
	}
	conn.Close()
	if runs, frozen := h.runsControlPlane(a.units); !runs || frozen { // k3s's agent may have the port by now
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.heard[i] = true
	a.overlap = append(a.overlap, fmt.Sprintf("at %.3f s the API of %s takes connections, and %s has run the control plane since %.3f s",
		a.Since().Seconds(), h.Name, a.spans[j].Host, a.spans[j].From.Seconds()))
}

// runsControlPlane reports whether a unit's main program is running, and whether the host is
// frozen. Only a process with the unit's name counts, because ExecCondition runs in the unit's
// cgroup, too.
func (h *Host) runsControlPlane(units []string) (runs, frozen bool) {
	cg := h.lab.path(h.cgroup)
	for _, u := range units {
		procs, err := os.ReadFile(cg + "/init/payload/system.slice/" + u + "/cgroup.procs")
		if err != nil {
			continue
		}
		if u == PodsUnit { // in cgroup v2 containers leave the unit
			for _, file := range h.containerFiles("cgroup.procs") {
				more, _ := os.ReadFile(file) // it may have ended
				procs = append(procs, more...)
			}
		}
		if u != Units[0] && h.isHotStandby() {
			continue
		}
		for pid := range strings.FieldsSeq(string(procs)) {
			comm, err := os.ReadFile("/proc/" + pid + "/comm")
			name := strings.TrimSuffix(strings.TrimSpace(string(comm)), "-server") // a real k3s becomes k3s-server
			if err == nil && (u != PodsUnit && name+".service" == u || u == PodsUnit && (name == "etcd" || name == "kube-apiserver")) {
				v, err := cgroupEvent(cg, "frozen")
				return true, err == nil && v == "1"
			}
		}
	}
	return false, false
}

// isHotStandby reports whether the API server of a host reads the copy of the master's datastore, or
// waits for the host's own. Then it cannot acknowledge anything. Nor can one whose host has lost its power: the mark is
// out of reach some milliseconds before the last process is gone.
func (h *Host) isHotStandby() bool {
	pid, err := h.initPID()
	if err != nil {
		return true
	}
	run := "/proc/" + strconv.Itoa(pid) + "/root/run"
	_, err = os.Stat(run + "/relevo/hot")
	_, gone := os.Stat(run)
	return err == nil || gone != nil
}

// Running returns the hosts that run the control plane now.
func (a *Audit) Running() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	var out []string
	for h := range a.open {
		out = append(out, h)
	}
	slices.Sort(out)
	return out
}

// Stop ends the audit. The error lists each host that was heard after another had begun to run the control plane.
func (a *Audit) Stop() (spans []Span, err error) {
	a.stop()
	<-a.done
	if len(a.overlap) > 0 {
		err = fmt.Errorf("two hosts ran the control plane at once:\n%s\n%s", strings.Join(a.overlap, "\n"), a)
	}
	return a.spans, err
}

// Since returns the time since the start of the audit.
func (a *Audit) Since() time.Duration { return time.Since(a.start) }

// String lists the spans, one a line.
func (a *Audit) String() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	var b strings.Builder
	for _, s := range a.spans {
		to := "goes on"
		if s.To > 0 {
			to = fmt.Sprintf("to %8.3f s", s.To.Seconds())
		}
		if s.Frozen {
			to += " (frozen)"
		}
		fmt.Fprintf(&b, "%s ran the control plane from %8.3f s %s\n", s.Host, s.From.Seconds(), to)
	}
	fmt.Fprintf(&b, "%d samples, at most %v apart", a.samples, a.longest.Round(time.Millisecond))
	return b.String()
}
