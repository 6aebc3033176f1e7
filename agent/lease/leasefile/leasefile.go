// Package leasefile keeps the lease in a file below /run. The agent writes it. The fence, the
// ExecCondition= of the control-plane units and a restarted agent read it, so they know the
// lease without the agent. The file lies on tmpfs: after a reboot it is gone, as the lease is.
//
// The package touches only the file and CLOCK_BOOTTIME.
package leasefile

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/lease"
)

// DefaultPath lies below /run/relevo, which tmpfiles.d creates at boot.
const DefaultPath = "/run/relevo/lease"

// Forever is the deadline while the cluster is paused.
const Forever = lease.Forever

// maxSize limits the file, which holds a term, times, and the names of some units.
const maxSize = 8 << 10

// Lease is the right of this host to run the control plane, and what the fence needs to enforce
// it.
type Lease struct {
	Node     string
	Term     uint64
	Deadline time.Duration // on this host's CLOCK_BOOTTIME
	TTL      time.Duration
	Units    []string   // in the order in which they start
	VIP      netip.Addr // belongs to the host that has the lease; invalid = there is none
	// Start lets units start. It is false while the agent stops them.
	Start bool
}

// Boottime reads CLOCK_BOOTTIME, which counts suspend and which nobody can set.
func Boottime() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		// Linux has had it since 2.6.39; without it no lease can be kept.
		panic("CLOCK_BOOTTIME: " + err.Error())
	}
	return time.Duration(ts.Nano())
}

// Held reports whether a unit may start at now: the lease is valid, and neither the agent nor
// the fence stops the units or is about to.
func (l Lease) Held(now time.Duration) bool { return l.Term != 0 && l.Start && now < l.StopAt() }

// StopAt returns when the fence begins to stop the units. It is the same moment as in the agent
// (rule S5 in package lease).
func (l Lease) StopAt() time.Duration { return l.Deadline - lease.Timings{TTL: l.TTL}.StopBefore() }

// KillAt returns when the fence kills the units that still run.
func (l Lease) KillAt() time.Duration { return l.Deadline - lease.Timings{TTL: l.TTL}.KillBefore() }

// ExitWait returns how long the fence leaves the virtual IP to the processes that it has killed.
func (l Lease) ExitWait() time.Duration { return lease.Timings{TTL: l.TTL}.ExitWait() }

// WaitUntil returns when the fence stops units that the kernel has silenced.
func (l Lease) WaitUntil() time.Duration { return l.Deadline + lease.Timings{TTL: l.TTL}.SilentWait() }

// Write replaces the file in one step, so that a reader never sees half of it. It does not
// sync: tmpfs has no disk.
func Write(path string, l Lease) error {
	var b strings.Builder
	vip := ""
	if l.VIP.IsValid() {
		vip = l.VIP.String()
	}
	fmt.Fprintf(&b, "term=%d\ndeadline=%d\nttl=%d\nnode=%s\nunits=%s\nvip=%s\nstart=%t\n", l.Term, int64(l.Deadline), int64(l.TTL), l.Node, strings.Join(l.Units, " "), vip, l.Start)
	tmp := path + ".new"
	if err := os.WriteFile(tmp, []byte(b.String()), 0o600); err != nil {
		if errors.Is(err, unix.ENOSPC) && writeReserved(path, b.String()) == nil {
			return nil
		}
		return fmt.Errorf("write the lease: %w", err)
	}
	if err := os.Rename(tmp, path); err != nil {
		return fmt.Errorf("write the lease: %w", err)
	}
	return nil
}

// waitSuffix names an empty file beside the lease; see [AllowWait]. The lease file itself cannot get a new key, because
// the previous release refuses unknown keys, as parse does.
const waitSuffix = ".waits"

// AllowWait records whether the units may keep running after the lease in path has ended, while the kernel silences
// them.
func AllowWait(path string, allowed bool) error { return setMarker(path+waitSuffix, allowed) }

// MayWait reports whether the units may keep running, silenced by the kernel, after the lease in path has ended. See
// [AllowWait].
func MayWait(path string) bool { return hasMarker(path + waitSuffix) }

// barSuffix names another empty file beside the lease; see [BarUnits].
const barSuffix = ".barred"

// BarUnits records whether the units must stay down although the lease in path is valid. They must while a promotion
// puts the datastore in place: they would serve outdated data, and acknowledge writes that are then set aside with it.
// [Lease.Start] cannot express this, because the virtual IP depends on it too.
func BarUnits(path string, barred bool) error { return setMarker(path+barSuffix, barred) }

// UnitsBarred reports whether the units must stay down although the lease in path is valid. See [BarUnits].
func UnitsBarred(path string) bool { return hasMarker(path + barSuffix) }

// setMarker creates or removes an empty file, whose existence is the information.
func setMarker(path string, present bool) error {
	if present {
		return os.WriteFile(path, nil, 0o600)
	}
	return remove(path)
}

func hasMarker(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// MarkAsleep is called by the lease watch before it sleeps. It makes [WatchAsleep] report true until wake is called.
// The mark is a file lock, so it ends with the process. It has no effect unless [MayWait] is true.
func MarkAsleep(path string) (wake func()) {
	f, err := os.Open(path + waitSuffix)
	if err != nil {
		return func() {}
	}
	_ = unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_RDLCK}) // if this fails, the agent merely replaces the watch
	return func() { f.Close() }
}

// WatchAsleep reports whether the lease watch sleeps, and so will read the lease in path again before it stops any
// unit.
func WatchAsleep(path string) bool {
	f, err := os.Open(path + waitSuffix)
	if err != nil {
		return false
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}

// Remove deletes the lease and the mark of [AllowWait]. The file is renamed to the spare file (see [Reserve]), so that
// its page of tmpfs stays reserved for the next lease. It is no error if there is no lease.
func Remove(path string) error {
	err := AllowWait(path, false)
	if os.Rename(path, path+spareSuffix) == nil {
		return err
	}
	return errors.Join(err, remove(path))
}

func remove(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("delete the lease file: %w", err)
	}
	return nil
}

// Read reads the file. The error wraps fs.ErrNotExist if there is no lease.
func Read(path string) (Lease, error) {
	f, err := os.Open(filepath.Clean(path))
	if err != nil {
		return Lease{}, err
	}
	defer f.Close()
	l, err := parse(f)
	if err != nil {
		return Lease{}, fmt.Errorf("the lease file %s is damaged: %w", path, err)
	}
	return l, nil
}

// parse reads the lines "key=value" of the file. Each key must occur exactly once. A damaged file is an error, and so
// counts as no lease.
func parse(r io.Reader) (Lease, error) {
	var l Lease
	seen := map[string]bool{}
	scanner := bufio.NewScanner(io.LimitReader(r, maxSize))
	for line := 1; scanner.Scan(); line++ {
		key, value, ok := strings.Cut(scanner.Text(), "=")
		if !ok || seen[key] {
			return Lease{}, fmt.Errorf("line %d: %q", line, scanner.Text())
		}
		seen[key] = true
		var err error
		switch key {
		case "term":
			l.Term, err = strconv.ParseUint(value, 10, 64)
		case "deadline":
			err = parseNanos(value, &l.Deadline)
		case "ttl":
			err = parseNanos(value, &l.TTL)
		case "node":
			l.Node = value
		case "units":
			l.Units = strings.Fields(value)
		case "vip":
			if value != "" {
				l.VIP, err = netip.ParseAddr(value)
			}
		case "start":
			l.Start = value == "true"
		default:
			err = errors.New("unknown key")
		}
		if err != nil {
			return Lease{}, fmt.Errorf("line %d: %q: %w", line, scanner.Text(), err)
		}
	}
	if err := scanner.Err(); err != nil {
		return Lease{}, err
	}
	for _, key := range []string{"term", "deadline", "ttl", "node", "units", "vip", "start"} {
		if !seen[key] {
			return Lease{}, fmt.Errorf("%s is missing", key)
		}
	}
	if l.Term == 0 || l.TTL <= 0 || l.Node == "" {
		return Lease{}, errors.New("it is empty")
	}
	return l, nil
}

// parseNanos parses a number of nanoseconds, which must not be negative, into d.
func parseNanos(s string, d *time.Duration) error {
	n, err := strconv.ParseInt(s, 10, 64)
	if err == nil && n < 0 {
		err = errors.New("negative")
	}
	*d = time.Duration(n)
	return err
}
