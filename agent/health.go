package agent

import (
	"path/filepath"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/systemd"
)

// healthConfig returns what the health monitor measures on this host, and its thresholds.
func (a *agent) healthConfig() health.Config {
	cfg := health.Config{
		Root:       a.opts.HealthRoot,
		DataDir:    a.cluster.Config.DataDir,
		Clock:      a.cluster.Clock,
		Thresholds: a.opts.Health,
		Units:      a.opts.Units,
		Probe:      a.cluster.Config.Health.Probe,
	}
	if cfg.Thresholds == (health.Thresholds{}) {
		cfg.Thresholds = healthThresholds(a.cluster.Config.Health)
	}
	if cfg.Units == nil && a.opts.Host == nil {
		cfg.Units = systemd.NewManager()
	}
	if candidate := a.cluster.Config.Candidate; candidate != nil {
		plane := &candidate.ControlPlane
		cfg.ExtraDirs = []string{filepath.Dir(plane.Datastore.Data())}
		if cfg.Units != nil {
			cfg.Units = controlplane.Failures{Systemd: cfg.Units, Units: plane.Units, StandbyUnits: plane.StandbyUnits,
				Phase: a.cluster.Phase}
		}
	}
	return cfg
}

// healthThresholds converts the health section of relevo.yaml to the monitor's thresholds.
func healthThresholds(c config.Health) health.Thresholds {
	share := func(percent int) float64 { return float64(percent) / 100 }
	t := health.DefaultThresholds()
	t.DiskFreeShare = share(c.DiskFreePercent)
	t.DiskFreeBytes = float64(c.DiskFreeMB) * (1 << 20)
	t.InodesFreeShare = share(c.InodesFreePercent)
	t.MemoryFreeShare = share(c.MemoryFreePercent)
	t.SlowWriteSeconds = c.SlowWrite.Seconds()
	t.DriveErrors = float64(c.DriveErrors)
	t.WornPercent = float64(c.WornPercent)
	t.HotCelsius = float64(c.HotCelsius)
	t.MemoryStallPercent = float64(c.MemoryStallPercent)
	t.UnsyncedFor = c.UnsyncedFor
	t.JumpSeconds = c.ClockJump.Seconds()
	t.CarrierChanges = float64(c.CarrierChanges)
	t.LinkErrorShare = share(c.LinkErrorPercent)
	t.WeakDBm = float64(c.WeakSignalDBm)
	return t
}
