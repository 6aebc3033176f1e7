package health

import (
	"context"
	"sync"
	"time"
)

// Config configures a Monitor. The zero value measures this host every 10 seconds.
type Config struct {
	// Root replaces / in tests: /proc, /sys, /run and /etc are read below it.
	Root string
	// DataDir is the directory with the agent's state. Its file system and drive are measured
	// in addition to those of /. "" = only those of /.
	DataDir string
	// ExtraDirs lists other directories that this host must be able to write. They need not exist
	// yet.
	ExtraDirs []string
	// Interval is the time between two rounds of [Monitor.Run]; default 10 s.
	Interval time.Duration
	// Probe sets how often the monitor writes 4 KiB to DataDir and measures how long that takes
	// to reach the disk; 0 = never, otherwise at least 10 minutes. [Monitor.Writing] explains
	// the default, never.
	Probe time.Duration
	// Units lists the failed systemd units; nil = they stay unknown.
	Units UnitLister
	// Thresholds of the conditions; the zero value stands for [DefaultThresholds].
	Thresholds Thresholds
	// Now returns the wall clock; default time.Now. Clock returns a monotonic clock, which
	// measures durations and shows when the wall clock was set; default: the time since New.
	Now   func() time.Time
	Clock func() time.Duration
}

// Monitor measures the host, and judges the results.
type Monitor struct {
	cfg    Config
	static static // read once
	system system // system calls; replaced in tests
	writes writing
	asked  chan chan struct{} // see MeasureNow

	round      sync.Mutex // one round at a time; guards all below
	files      *files
	inventory  inventory
	cpu        cpuTimes
	kills      killCounter
	lastClocks clockStep
	voltage    underVoltage
	packages   Value // the throttling counter of an x86 processor in the last round
	driveTimes map[string]driveTimes
	tries      map[string]*writeTry // by device
	judge      *Judge

	mu         sync.Mutex
	latest     Report
	day        Day
	conditions []Condition
	thresholds Thresholds
}

// New returns a Monitor. It reads what does not change: the board, and the reason of the boot.
func New(cfg Config) *Monitor {
	if cfg.Interval <= 0 {
		cfg.Interval = 10 * time.Second
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Clock == nil {
		start := time.Now()
		cfg.Clock = func() time.Duration { return time.Since(start) }
	}
	if cfg.Probe > 0 {
		cfg.Probe = max(cfg.Probe, minProbe)
	}
	if cfg.Thresholds == (Thresholds{}) {
		cfg.Thresholds = DefaultThresholds()
	}
	m := &Monitor{cfg: cfg, files: openRoot(cfg.Root), system: realSystem(cfg.Root), driveTimes: map[string]driveTimes{}, tries: map[string]*writeTry{},
		judge: NewJudge(cfg.Thresholds), thresholds: cfg.Thresholds, asked: make(chan chan struct{})}
	m.static = m.readStatic()
	m.conditions = m.judge.Conditions()
	return m
}

// Run measures at once and then every Interval, until ctx ends. It calls changed, if not nil,
// after each round, with the report and the conditions whose status has changed.
func (m *Monitor) Run(ctx context.Context, changed func(Report, []Change)) error {
	var probes sync.WaitGroup
	defer probes.Wait()
	t := time.NewTicker(m.cfg.Interval)
	defer t.Stop()
	var peek <-chan time.Time // ticks between the rounds if there is a voltage alarm
	probed := m.cfg.Clock()
	var asked chan struct{} // closed when the round is over; nil = nobody waits for it
	for {
		r, changes := m.collect(ctx, asked != nil)
		if changed != nil && ctx.Err() == nil {
			changed(r, changes)
		}
		if asked != nil {
			close(asked)
			asked = nil
		}
		if now := m.cfg.Clock(); m.cfg.Probe > 0 && now-probed >= m.cfg.Probe && m.writes.idle() {
			probed = now
			probes.Go(m.probe)
		}
		if peek == nil && m.hasVoltage() {
			p := time.NewTicker(voltagePoll)
			defer p.Stop()
			peek = p.C
		}
		for again := true; again; {
			select {
			case <-ctx.Done():
				return nil
			case <-peek:
				m.peekVoltage()
			case <-t.C:
				again = false
			case asked = <-m.asked:
				again = false
			}
		}
	}
}

// MeasureNow has Run measure at once, for a person who has just mended something. A condition that
// goes by a present value ends without the usual delay if the value is good. It reports whether that
// was done before ctx ended.
func (m *Monitor) MeasureNow(ctx context.Context) bool {
	done := make(chan struct{})
	select {
	case m.asked <- done:
	case <-ctx.Done():
		return false
	}
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false
	}
}

// Latest returns the newest report. Its At is zero before the first round.
func (m *Monitor) Latest() Report {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.latest
}

// Conditions returns the conditions after the newest report, each type once. The caller must
// not change them.
func (m *Monitor) Conditions() []Condition {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.conditions
}

// SetThresholds sets the thresholds from the next round on.
func (m *Monitor) SetThresholds(t Thresholds) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.thresholds = t
}

// collector fills a part of the report. It leaves an unknown value unknown, never zero, and its
// error says why.
type collector struct {
	what    string
	collect func(*Monitor, context.Context, *Report) error
}

// collectors lists the collectors in the order in which they run.
var collectors = []collector{
	{"uptime", (*Monitor).collectUptime},
	{"cpu", (*Monitor).collectCPU},
	{"cpu frequency", (*Monitor).collectFrequency},
	{"load", (*Monitor).collectLoad},
	{"pressure", (*Monitor).collectPressure},
	{"memory", (*Monitor).collectMemory},
	{"swap", (*Monitor).collectSwap},
	{"disk", (*Monitor).collectDisks},
	{"ext4", (*Monitor).collectExt4},
	{"drive", (*Monitor).collectDrives},
	{"mmc", (*Monitor).collectMMC},
	{"writes", (*Monitor).collectWrites},
	{"temperature", (*Monitor).collectTemperature},
	{"cooling", (*Monitor).collectCooling},
	{"under-voltage", (*Monitor).collectVoltage},
	{"throttling", (*Monitor).collectThrottling},
	{"links", (*Monitor).collectLinks},
	{"wifi", (*Monitor).collectWiFi},
	{"clock", (*Monitor).collectClock},
	{"units", (*Monitor).collectUnits},
	{"agent", (*Monitor).collectSelf},
}

// Collect measures and judges once. Values that are differences, such as CPU, are the mean
// since the previous round, so they are unknown in the first one. It never fails: a value that
// cannot be measured is unknown.
func (m *Monitor) Collect(ctx context.Context) (Report, []Change) { return m.collect(ctx, false) }

// collect does that. asked tells that a person waits for the result.
func (m *Monitor) collect(ctx context.Context, asked bool) (Report, []Change) {
	m.round.Lock()
	defer m.round.Unlock()
	now := m.cfg.Clock()
	m.takeInventory(now)
	r := Report{Board: m.static.board, Boot: m.static.boot, MemoryCgroup: m.static.memoryCgroup}
	r.At, r.Clock.Step = m.readClocks()
	r.Power.SupplyAmperes = m.static.supply
	for _, c := range collectors {
		if err := c.collect(m, ctx, &r); err != nil {
			r.Unknown = append(r.Unknown, Unknown{What: c.what, Why: printable(err.Error(), 200)})
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	r.Traffic = traffic(&m.latest, &r)
	m.judge.thresholds, m.judge.asked = m.thresholds, asked
	changes := m.judge.Observe(now, &r)
	m.latest, m.conditions, m.day = r, m.judge.Conditions(), m.day.with(now, r, changes)
	return r, changes
}
