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
	cfg             Config
	static          staticInfo // read once
	system          system     // system calls; replaced in tests
	writes          writeStats
	measureRequests chan chan struct{} // see MeasureNow

	roundMu       sync.Mutex // one round at a time; guards all below
	files         *fileReader
	inventory     inventory
	cpu           cpuTimes
	kills         killCounter
	lastClocks    clockReading
	voltage       underVoltage
	throttleCount Value // the throttling counter of an x86 processor in the last round
	driveTimes    map[string]driveTimes
	driveHeat     driveHeat
	writeTries    map[string]*writeTry // by device
	judge         *Judge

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
		cfg.Probe = max(cfg.Probe, minProbeInterval)
	}
	if cfg.Thresholds == (Thresholds{}) {
		cfg.Thresholds = DefaultThresholds()
	}
	m := &Monitor{
		cfg:             cfg,
		files:           openRoot(cfg.Root),
		system:          realSystem(cfg.Root),
		driveTimes:      map[string]driveTimes{},
		writeTries:      map[string]*writeTry{},
		judge:           NewJudge(cfg.Thresholds),
		thresholds:      cfg.Thresholds,
		measureRequests: make(chan chan struct{}),
	}
	m.driveHeat = newDriveHeat(m.files)
	m.static = m.readStatic()
	m.conditions = m.judge.Conditions()
	return m
}

// Run measures at once and then every Interval, until ctx ends. It calls changed, if not nil,
// after each round, with the report and the conditions whose status has changed.
func (m *Monitor) Run(ctx context.Context, changed func(Report, []Change)) error {
	var probes sync.WaitGroup
	defer probes.Wait()
	roundTicker := time.NewTicker(m.cfg.Interval)
	defer roundTicker.Stop()
	var voltageTicks <-chan time.Time // nil until the host is known to have a voltage alarm
	lastProbe := m.cfg.Clock()
	var request chan struct{} // of MeasureNow, closed when the round is over; nil = nobody waits for it
	for {
		report, changes := m.collect(ctx, request != nil)
		if changed != nil && ctx.Err() == nil {
			changed(report, changes)
		}
		if request != nil {
			close(request)
		}
		if now := m.cfg.Clock(); m.cfg.Probe > 0 && now-lastProbe >= m.cfg.Probe && m.writes.idle() {
			lastProbe = now
			probes.Go(m.probeDisk)
		}
		if voltageTicks == nil && m.hasVoltageAlarm() {
			voltageTicker := time.NewTicker(voltagePollInterval)
			defer voltageTicker.Stop()
			voltageTicks = voltageTicker.C
		}
		var ok bool
		if request, ok = m.waitForRound(ctx, roundTicker.C, voltageTicks); !ok {
			return nil
		}
	}
}

// waitForRound polls the voltage alarm until the next round is due. It returns the request of MeasureNow, if one has
// made the round due. ok is false if ctx has ended.
func (m *Monitor) waitForRound(ctx context.Context, roundTicks, voltageTicks <-chan time.Time) (request chan struct{}, ok bool) {
	for {
		select {
		case <-ctx.Done():
			return nil, false
		case <-voltageTicks:
			m.pollVoltageAlarm()
		case <-roundTicks:
			return nil, true
		case request = <-m.measureRequests:
			return request, true
		}
	}
}

// MeasureNow makes Run measure at once, for a person who has just repaired something. A condition that depends on a
// current value ends without the usual delay if the value is good. It reports whether the round finished before ctx ended.
func (m *Monitor) MeasureNow(ctx context.Context) bool {
	done := make(chan struct{})
	select {
	case m.measureRequests <- done:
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
	name    string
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
	{"mmc", (*Monitor).collectWearAndErrors},
	{"writes", (*Monitor).collectWrites},
	{"temperature", (*Monitor).collectTemperature},
	{"cooling", (*Monitor).collectCooling},
	{"fans", (*Monitor).collectFans},
	{"drive temperature", (*Monitor).collectDriveHeat},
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

// collect runs one round: it calls every collector, judges the report and stores the results. onDemand means that a
// person waits for them.
func (m *Monitor) collect(ctx context.Context, onDemand bool) (Report, []Change) {
	m.roundMu.Lock()
	defer m.roundMu.Unlock()
	now := m.cfg.Clock()
	m.refreshInventory(now)
	r := Report{Board: m.static.board, Boot: m.static.boot, MemoryCgroup: m.static.memoryCgroup}
	r.At, r.Clock.Step = m.readClocks()
	r.Power.SupplyAmperes = m.static.supply
	for _, c := range collectors {
		if err := c.collect(m, ctx, &r); err != nil {
			r.Unknown = append(r.Unknown, Unknown{What: c.name, Why: printable(err.Error(), 200)})
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	r.Traffic = traffic(&m.latest, &r)
	m.judge.thresholds = m.thresholds
	m.judge.onDemand = onDemand
	changes := m.judge.Observe(now, &r)
	m.latest = r
	m.conditions = m.judge.Conditions()
	m.day = m.day.withReport(now, r, changes)
	return r, changes
}
