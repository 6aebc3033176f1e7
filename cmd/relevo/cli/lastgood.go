package cli

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease/leasefile"
)

// configFallback keeps a master running when its configuration file has a mistake.
//
// An agent that cannot start with its configuration exits, so that `systemctl restart` fails
// and prints the reason. Without an agent the lease would run out seconds later, and a typing
// error would stop the control plane. So when systemd restarts the agent by itself, it falls
// back to the last configuration that worked, as long as this host holds the lease. A file that would take a
// role away does so on any host: a template reaches all of them, and the master needs the others' votes.
//
// The last good and the last refused configuration are stored beside the lease, on tmpfs: a boot removes them all.
// The one that keeps a role survives a boot, see [config.Recorded].
type configFallback struct {
	path  string
	dir   string // of the lease file; "" = never fall back
	clock func() time.Duration

	text        []byte // see configText
	canFallBack bool   // there is an older configuration that worked, and a lease or a role to keep
	fellBack    bool   // the older configuration is in use
	started     bool   // the agent has started
}

func (f *configFallback) goodPath() string    { return filepath.Join(f.dir, config.LastGoodName) }
func (f *configFallback) refusedPath() string { return filepath.Join(f.dir, "config.refused") }

// load reads the configuration file. If the last start failed with the same content and this host may fall back, it
// returns the last configuration that worked, and fellBack is true.
func (f *configFallback) load() (cfg *config.Config, fellBack bool, err error) {
	cfg, err = config.LoadForAgent(f.path)
	err = config.WithHeading(err)
	if f.dir == "" {
		return cfg, false, err
	}
	f.text = configText(f.path)
	earlier := f.earlier(err)
	f.canFallBack = earlier != nil
	refused, refusedErr := os.ReadFile(f.refusedPath())
	if f.canFallBack && refusedErr == nil && bytes.Equal(refused, f.text) {
		f.fellBack = true
		return earlier, true, nil
	}
	return cfg, false, f.recordFailure(err)
}

// earlier returns the configuration to which this host may fall back, or nil. loadErr is what is wrong with the files.
func (f *configFallback) earlier(loadErr error) *config.Config {
	if errors.Is(loadErr, config.ErrRoleLost) {
		if cfg, err := config.Load(f.path); err == nil {
			return config.Recorded(cfg.DataDir)
		}
	}
	good, goodErr := os.ReadFile(f.goodPath())
	lease, leaseErr := leasefile.Read(filepath.Join(f.dir, filepath.Base(leasefile.DefaultPath)))
	holdsLease := leaseErr == nil && f.clock() < lease.Deadline
	if goodErr != nil || !holdsLease || bytes.Equal(good, f.text) {
		return nil
	}
	cfg, _ := config.Parse(bytes.NewReader(good), f.goodPath()) // nil if this release refuses it
	return cfg
}

// configText returns the configuration at path as one text, or nil if it cannot be read. If it has a mistake, the
// text only serves to recognise it.
func configText(path string) []byte {
	files, err := config.ReadFiles(path)
	if err != nil {
		return nil // load reports the reason; a missing file counts as a wrong one
	}
	text, err := files.Merged()
	if err != nil {
		return fmt.Append(nil, err)
	}
	return text
}

// recordStart records that the agent has started, and saves the file as the last good configuration unless the agent
// fell back. It forgets the refused one, so that the next manual restart fails and prints the reason again.
func (f *configFallback) recordStart() {
	f.started = true
	if f.dir == "" {
		return
	}
	_ = os.Remove(f.refusedPath())
	if !f.fellBack && f.text != nil {
		_ = os.WriteFile(f.goodPath(), f.text, 0o600) // if this fails, the next mistake stops the control plane
	}
}

// recordFailure saves the file as refused if err kept the agent from starting, and returns err. If even the fallback
// configuration failed, the next start tries the file again.
func (f *configFallback) recordFailure(err error) error {
	switch {
	case err == nil || f.started || f.dir == "": // There is nothing to record.
	case f.fellBack:
		_ = os.Remove(f.refusedPath())
	default:
		_ = os.WriteFile(f.refusedPath(), f.text, 0o600)
	}
	return err
}
