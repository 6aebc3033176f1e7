package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/lease/leasefile"
)

// keptConfig keeps a master running when its configuration file has a mistake.
//
// An agent that cannot start with its configuration exits, so that `systemctl restart` fails
// and prints the reason. Without an agent the lease would run out seconds later, and a typing
// error would stop the control plane. So when systemd restarts the agent by itself, it falls
// back to the last configuration that worked, as long as this host holds the lease.
//
// The copies lie beside the lease, on tmpfs: a boot removes both.
type keptConfig struct {
	path  string
	dir   string // of the lease file; "" = never fall back
	clock func() time.Duration

	text    []byte // content of the file
	other   bool   // there is an older configuration that worked, and a lease to keep
	instead bool   // the older configuration is in use
	up      bool   // the agent has started
}

const maxKept = 1 << 20

func (k *keptConfig) good() string    { return filepath.Join(k.dir, "config.good") }
func (k *keptConfig) refused() string { return filepath.Join(k.dir, "config.refused") }

// load reads the configuration file, or returns the last configuration that worked: instead is
// true then.
func (k *keptConfig) load() (cfg *config.Config, instead bool, err error) {
	if k.dir == "" {
		cfg, err = config.LoadForPeople(k.path)
		return cfg, false, err
	}
	if k.text, err = os.ReadFile(k.path); err != nil || len(k.text) > maxKept {
		k.text = nil // loadConfig reports the reason; a missing file counts as a wrong one
	}
	refused, rerr := os.ReadFile(k.refused())
	good, gerr := os.ReadFile(k.good())
	l, lerr := leasefile.Read(filepath.Join(k.dir, filepath.Base(leasefile.DefaultPath)))
	k.other = gerr == nil && lerr == nil && k.clock() < l.Deadline && !bytes.Equal(good, k.text)
	if k.other && rerr == nil && bytes.Equal(refused, k.text) {
		if cfg, err := config.Parse(bytes.NewReader(good), k.good()); err == nil {
			k.instead = true
			return cfg, true, nil
		}
	}
	cfg, err = config.LoadForPeople(k.path)
	return cfg, false, k.ended(err)
}

// runs records that the agent has started. After that a restart by hand fails and prints the
// reason again.
func (k *keptConfig) runs() {
	if k.up = true; k.dir == "" {
		return
	}
	_ = os.Remove(k.refused())
	if !k.instead && k.text != nil {
		_ = os.WriteFile(k.good(), k.text, 0o600) // if this fails, the next mistake stops the control plane
	}
}

// ended records which configuration the agent could not start with, and returns err. If it was
// the older one, the next start tries the file again.
func (k *keptConfig) ended(err error) error {
	switch {
	case err == nil || k.up || k.dir == "":
	case k.instead:
		_ = os.Remove(k.refused())
	default:
		_ = os.WriteFile(k.refused(), k.text, 0o600)
	}
	return err
}
