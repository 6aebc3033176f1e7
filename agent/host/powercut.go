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

// Begin prepares the datastore for a start of the control plane. If the host went down while the control
// plane wrote, it raises the revisions: the newest, which clients have seen, may not have reached the
// disk. Below a control plane that runs already, nothing can be done; the note stays, and the next start
// finds it.
func (d *Dataset) Begin(ctx context.Context, term uint64, runs bool) error {
	if d.makeOwn != nil && !runs {
		d.makeOwn(ctx)
	}
	if d.Etcd != nil && !runs {
		if err := etcd.RepairNotes(d.Etcd.Dir); err != nil {
			d.log.Warn("standbys cannot follow without the notes beside etcd's database", "err", err)
		}
	}
	now, last, err := d.written.read()
	if err != nil || last == now || last != "" && runs {
		return err
	}
	if last != "" {
		if err := d.bumpAfterCut(ctx, term, now); err != nil {
			return err
		}
	}
	return d.written.write(now)
}

// WentDown reports whether the datastore may lack writes that it has acknowledged, since the host went down under
// it. etcd waits for the disk before it acknowledges one.
func (d *Dataset) WentDown() bool {
	now, last, err := d.written.read()
	return d.Etcd == nil && err == nil && last != "" && last != now
}

func (d *Dataset) bumpAfterCut(ctx context.Context, term uint64, boot string) error {
	if _, err := os.Stat(d.store().ownFile()); errors.Is(err, fs.ErrNotExist) {
		return nil // its program had not made it yet
	}
	d.source.Pause()
	defer d.source.Resume()
	if err := d.forgetEarlierJump(ctx, term); err != nil {
		return err
	}
	from, to, err := d.store().bumpAfterCut(ctx, term, boot)
	if err != nil || to == 0 {
		return err
	}
	d.log.Warn("this host went down under the control plane: revisions jump, so that none that a client has seen is given out again", "term", term, "from", from, "to", to)
	return nil
}

// End notes that the control plane has stopped, once all that it wrote is on the disk. A note of an
// earlier boot stays until the revisions were raised for it.
func (d *Dataset) End(context.Context) error {
	now, last, err := d.written.read()
	if err != nil || last != now {
		return err
	}
	if err := d.store().sync(); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("bring the datastore to the disk: %w", err)
	}
	return d.written.remove()
}

// bootNote keeps on disk in which boot of this host the control plane writes to the datastore. The note
// is written before a start and removed after an orderly stop. If it names an earlier boot, the host went
// down while the datastore was written to.
//
// Only that loses writes. What a killed program wrote is with the kernel, which brings it to the disk. So
// as long as the boot is the same, nothing is lost, whatever was killed.
type bootNote struct {
	path string
	boot func() (string, error) // returns an ID of the present boot
}

func bootID() (string, error) { return health.BootID("/") }

// read returns the present boot, and the one in which the datastore was written to last; "" = the
// control plane was stopped in order.
func (n *bootNote) read() (now, last string, err error) {
	if now, err = n.boot(); err != nil {
		return "", "", err
	}
	b, err := os.ReadFile(n.path)
	if errors.Is(err, fs.ErrNotExist) {
		return now, "", nil
	}
	if err != nil {
		return "", "", fmt.Errorf("find out whether the control plane was stopped in order: %w", err)
	}
	if last = strings.TrimSpace(string(b)); last == "" {
		last = "unknown" // a card that loses writes leaves an empty file
	}
	return now, last, nil
}

// write notes that the control plane writes to the datastore in this boot.
func (n *bootNote) write(boot string) error {
	if err := durable.Replace(n.path, []byte(boot+"\n"), 0o600); err != nil {
		return fmt.Errorf("note that the control plane runs: %w", err)
	}
	return nil
}

// renew replaces the note of an earlier boot by one of the present boot.
func (n *bootNote) renew() error {
	boot, err := n.boot()
	if err != nil {
		return err
	}
	return n.write(boot)
}

// remove notes that the control plane was stopped in order.
func (n *bootNote) remove() error {
	if err := os.Remove(n.path); err != nil {
		return fmt.Errorf("note that the control plane was stopped in order: %w", err)
	}
	return nil
}
