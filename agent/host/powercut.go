package host

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"relevo.dev/relevo/agent/replica/etcd"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/health"
)

// BeforeStart is called before the control plane starts, or, with running, when it was found running. Before a real
// start it adapts the settings to this host, and repairs the file with relevo's notes beside etcd's database. It then
// records that the datastore is in use during this boot.
//
// If the host went down while the control plane was running, BeforeStart raises the revisions, because the newest ones,
// which clients have seen, may not have reached the disk. That is impossible if the control plane is running already.
// The record of the earlier boot then stays, so that the next start finds it.
func (d *Dataset) BeforeStart(ctx context.Context, term uint64, running bool) error {
	if d.adaptSettings != nil && !running {
		d.adaptSettings(ctx)
	}
	if d.Etcd != nil && !running {
		if err := etcd.RepairNotes(d.Etcd.Dir); err != nil {
			d.log.Warn("standbys cannot follow without the notes beside etcd's database", "err", err)
		}
	}
	currentBoot, recordedBoot, err := d.bootRecord.read()
	if err != nil || recordedBoot == currentBoot {
		return err
	}
	if wentDown := recordedBoot != ""; wentDown {
		if running {
			return nil
		}
		if err := d.bumpAfterPowerCut(ctx, term, currentBoot); err != nil {
			return err
		}
	}
	return d.bootRecord.write(currentBoot)
}

// WentDown reports whether the datastore may lack acknowledged writes, because the host went down while the control
// plane was running. It is never true for etcd, which syncs each write before it acknowledges it.
func (d *Dataset) WentDown() bool {
	currentBoot, recordedBoot, err := d.bootRecord.read()
	return d.Etcd == nil && err == nil && recordedBoot != "" && recordedBoot != currentBoot
}

// bumpAfterPowerCut raises the revisions within term after the host went down, so that no revision that a client has
// seen is used again. boot is the ID of the current boot.
func (d *Dataset) bumpAfterPowerCut(ctx context.Context, term uint64, boot string) error {
	if _, err := os.Stat(d.store().ownFile()); errors.Is(err, fs.ErrNotExist) {
		return nil // the control plane had not created the datastore yet
	}
	d.source.Pause()
	defer d.source.Resume()
	if err := d.forgetEarlierClusterJump(ctx, term); err != nil {
		return err
	}
	from, to, err := d.store().bumpAfterPowerCut(ctx, term, boot)
	if err != nil || to == 0 {
		return err
	}
	d.log.Warn("this host went down under the control plane: revisions jump, so that none that a client has seen is given out again", "term", term, "from", from, "to", to)
	return nil
}

// AfterStop is called after the control plane has stopped. It syncs the datastore, and then deletes the record that it
// is in use. The record of an earlier boot stays, because the revisions still have to be raised for it.
func (d *Dataset) AfterStop(context.Context) error {
	currentBoot, recordedBoot, err := d.bootRecord.read()
	if err != nil || recordedBoot != currentBoot {
		return err
	}
	if err := d.store().sync(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("bring the datastore to the disk: %w", err)
	}
	return d.bootRecord.remove()
}

// bootRecord is a file with the ID of the boot in which the control plane uses the datastore. It is written before a
// start, and deleted after a clean stop. If it names an earlier boot, the host went down while the datastore was in use.
//
// Only that loses writes. The kernel still writes to disk what a killed program has written, so nothing is lost as long
// as the boot is the same.
type bootRecord struct {
	path string
	boot func() (string, error) // returns the ID of the current boot
}

func bootID() (string, error) { return health.BootID("/") }

// read returns the ID of the current boot, and the ID of the boot in which the control plane was last started, from the
// file. recorded is "" if the control plane was stopped cleanly since.
func (r *bootRecord) read() (current, recorded string, err error) {
	if current, err = r.boot(); err != nil {
		return "", "", err
	}
	content, err := os.ReadFile(r.path)
	if errors.Is(err, fs.ErrNotExist) {
		return current, "", nil
	}
	if err != nil {
		return "", "", fmt.Errorf("find out whether the control plane was stopped in order: %w", err)
	}
	if recorded = strings.TrimSpace(string(content)); recorded == "" {
		recorded = "unknown" // an SD card that loses writes can leave an empty file
	}
	return current, recorded, nil
}

// write records that the control plane uses the datastore in the given boot.
func (r *bootRecord) write(boot string) error {
	if err := durable.Replace(r.path, []byte(boot+"\n"), 0o600); err != nil {
		return fmt.Errorf("note that the control plane runs: %w", err)
	}
	return nil
}

// renew writes the ID of the current boot to the file, in place of any earlier one.
func (r *bootRecord) renew() error {
	boot, err := r.boot()
	if err != nil {
		return err
	}
	return r.write(boot)
}

// remove deletes the file, which means that the control plane was stopped cleanly.
func (r *bootRecord) remove() error {
	if err := os.Remove(r.path); err != nil {
		return fmt.Errorf("note that the control plane was stopped in order: %w", err)
	}
	return nil
}
