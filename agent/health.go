package agent

import (
	"path/filepath"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/systemd"
)

// healthConfig says what the monitor measures on this host, and with which limits.
func (a *agent) healthConfig() health.Config {
	c := health.Config{Root: a.opts.HealthRoot, DataDir: a.cluster.Config.DataDir, Clock: a.cluster.Clock, Thresholds: a.opts.Health, Units: a.opts.Units, Probe: a.cluster.Config.Health.Probe}
	if p := a.cluster.Config.Candidate; p != nil {
		c.ExtraDirs = []string{filepath.Dir(p.ControlPlane.Datastore.Data())}
	}
	if c.Thresholds == (health.Thresholds{}) {
		c.Thresholds = thresholds(a.cluster.Config.Health)
	}
	if c.Units == nil && a.opts.Host == nil {
		c.Units = systemd.NewManager()
	}
	if p := a.cluster.Config.Candidate; p != nil && c.Units != nil {
		c.Units = controlplane.Failures{Systemd: c.Units, Units: p.ControlPlane.Units, StandbyUnits: p.ControlPlane.StandbyUnits, Phase: a.cluster.Phase}
	}
	return c
}

// thresholds translates the limits of the configuration.
func thresholds(c config.Health) health.Thresholds {
	t := health.DefaultThresholds()
	share := func(percent int) float64 { return float64(percent) / 100 }
	t.DiskFreeShare, t.DiskFreeBytes = share(c.DiskFreePercent), float64(c.DiskFreeMB)*(1<<20)
	t.InodesFreeShare, t.MemoryFreeShare = share(c.InodesFreePercent), share(c.MemoryFreePercent)
	t.SlowWriteSeconds, t.DriveErrors, t.WornPercent = c.SlowWrite.Seconds(), float64(c.DriveErrors), float64(c.WornPercent)
	t.HotCelsius, t.MemoryStallPercent = float64(c.HotCelsius), float64(c.MemoryStallPercent)
	t.UnsyncedFor, t.JumpSeconds = c.UnsyncedFor, c.ClockJump.Seconds()
	t.CarrierChanges, t.LinkErrorShare, t.WeakDBm = float64(c.CarrierChanges), share(c.LinkErrorPercent), float64(c.WeakSignalDBm)
	return t
}
