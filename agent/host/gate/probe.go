package gate

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// ErrNotProbed means that a probe could not run, which says nothing about the kernel's modules.
var ErrNotProbed = errors.New("cannot create a network namespace for the test")

// Probe returns why this kernel cannot hold an API's responses, or nil. It installs the gate's rules in a new network
// namespace, so the rules and the queue of a running master are not touched. That needs CAP_SYS_ADMIN.
func Probe() error {
	return inNewNamespace(func() error {
		queue, err := New(6443).Shut()
		if err != nil {
			return err
		}
		queue.Close()
		return nil
	})
}

// ProbeFence returns why this kernel cannot silence the API when a lease ends, or nil. It sets a fence for an example
// port and address in a new network namespace, so a running master is not touched.
func ProbeFence() error {
	fence := Fence{Ports: []uint16{6443}, VIP: netip.AddrFrom4([4]byte{192, 0, 2, 1}), Clock: func() time.Duration { return 0 }}
	return inNewNamespace(func() error { return fence.Until(time.Second) })
}

// inNewNamespace runs probe in a new, empty network namespace.
func inNewNamespace(probe func() error) error {
	result := make(chan error)
	go func() { result <- probeOnThread(probe) }()
	return <-result
}

// probeOnThread moves the current thread into a new network namespace, runs probe, and moves the thread back. It needs a
// goroutine of its own: if the thread cannot move back, it stays locked, and ends with the goroutine.
func probeOnThread(probe func() error) error {
	runtime.LockOSThread()
	original, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNotProbed, err)
	}
	defer original.Close()
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("%w: %w", ErrNotProbed, err)
	}
	defer func() { // move back, since this may be the main thread, which never ends, and whose namespace /proc/net shows
		if unix.Setns(int(original.Fd()), unix.CLONE_NEWNET) == nil {
			runtime.UnlockOSThread()
		}
	}()
	return probe()
}
