package hosts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
)

// A machine has a fixed number of places for labs, which all processes share. The lock of a place is
// outside of the cache directory, because two processes can use different ones.
const (
	places    = 8
	placeLock = "/run/lock/rlv-lab-%d.lock"
)

// place is the right to run one lab. The lab's cgroup and directory are named after it, so the next lab there
// finds what a killed one has left, and never touches a living one.
type place struct {
	name string
	lock *os.File
}

// claimPlace waits for a free place among the first n. pattern names their locks.
func claimPlace(ctx context.Context, pattern string, n int) (p place, err error) {
	err = Until(ctx, "a place for a lab", func(context.Context) error {
		for i := range n {
			f, err := tryLock(fmt.Sprintf(pattern, i))
			if err == nil {
				p = place{fmt.Sprintf("rlv-%d", i), f}
			}
			if !errors.Is(err, errLocked) {
				return err
			}
		}
		return fmt.Errorf("%d labs run on this machine", n)
	})
	return p, err
}

// Reserve waits until no other lab runs on this machine, and leaves three places free until release is called.
// Measurements need that.
func Reserve(ctx context.Context) (release func(), err error) {
	var held []func()
	release = sync.OnceFunc(func() {
		for _, unlock := range held {
			unlock()
		}
	})
	for i := places - 1; i >= 0; i-- {
		unlock, err := lock(ctx, fmt.Sprintf(placeLock, i))
		if err != nil {
			release()
			return nil, err
		}
		if i < 3 {
			unlock()
		} else {
			held = append(held, unlock)
		}
	}
	return release, nil
}

var errLocked = errors.New("another test holds it")

// tryLock takes an exclusive lock on a file. It lasts until all copies of the file are closed.
func tryLock(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock: %w", err)
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		f.Close()
		if errors.Is(err, syscall.EWOULDBLOCK) {
			return nil, errLocked
		}
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}
	return f, nil
}

// lock waits for tryLock until ctx ends.
func lock(ctx context.Context, path string) (unlock func(), err error) {
	var f *os.File
	var failed error
	err = Until(ctx, "lock "+path, func(context.Context) error {
		if f, failed = tryLock(path); errors.Is(failed, errLocked) {
			return failed
		}
		return nil
	})
	if err = errors.Join(err, failed); err != nil {
		return nil, err
	}
	return func() { f.Close() }, nil
}
