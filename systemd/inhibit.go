package systemd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	godbus "github.com/godbus/dbus/v5"
)

// systemd-logind, which can delay a shutdown.
const (
	login1        = "org.freedesktop.login1"
	login1Path    = "/org/freedesktop/login1"
	login1Manager = login1 + ".Manager"
)

// connectSystemBus connects to the system's D-Bus. The caller closes the connection.
func connectSystemBus(ctx context.Context) (*godbus.Conn, error) {
	conn, err := dialWithin(ctx, func(lifetime context.Context) (*godbus.Conn, error) {
		return godbus.ConnectSystemBus(godbus.WithContext(lifetime))
	})
	if err != nil {
		return nil, fmt.Errorf("reach D-Bus: %w", err)
	}
	return conn, nil
}

// Shutdowns holds a delay lock of logind, and calls beforeShutdown when the host is about to be
// switched off or restarted. The host waits until beforeShutdown returns, or until logind's delay has
// passed, which also ends the context of beforeShutdown. onLocked gets the length of that delay as soon as
// the lock is held. who and why describe the lock in `systemd-inhibit --list`.
//
// Shutdowns returns when ctx ends, or with an error when it cannot wait any more.
func Shutdowns(ctx context.Context, who, why string, onLocked func(maxDelay time.Duration), beforeShutdown func(context.Context)) error {
	conn, err := connectSystemBus(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	err = conn.AddMatchSignalContext(ctx, godbus.WithMatchInterface(login1Manager), godbus.WithMatchMember("PrepareForShutdown"))
	if err != nil {
		return fmt.Errorf("wait for shutdowns: %w", err)
	}
	signals := make(chan *godbus.Signal, 8)
	conn.Signal(signals)
	maxDelay, err := inhibitDelay(ctx, conn)
	if err != nil {
		return err
	}
	lock, err := inhibit(ctx, conn, who, why)
	if err != nil {
		return err
	}
	defer func() { lock.Close() }()
	onLocked(maxDelay)
	for {
		select {
		case <-ctx.Done():
			return nil
		case s, ok := <-signals:
			switch {
			case !ok:
				return errors.New("wait for shutdowns: the connection to D-Bus ended")
			case s.Name != login1Manager+".PrepareForShutdown" || len(s.Body) != 1:
				continue
			}
			if shuttingDown, _ := s.Body[0].(bool); shuttingDown {
				delayCtx, cancel := context.WithTimeout(ctx, maxDelay)
				beforeShutdown(delayCtx)
				cancel()
				lock.Close()
				continue
			}
			// The shutdown was cancelled: take the lock again for the next one.
			lock.Close()
			if lock, err = inhibit(ctx, conn, who, why); err != nil {
				return err
			}
		}
	}
}

// inhibit takes a lock that delays a shutdown. Closing the returned file releases it.
func inhibit(ctx context.Context, conn *godbus.Conn, who, why string) (*os.File, error) {
	var fd godbus.UnixFD
	err := conn.Object(login1, login1Path).CallWithContext(ctx, login1Manager+".Inhibit", 0, "shutdown", who, why, "delay").Store(&fd)
	if err != nil {
		return nil, fmt.Errorf("ask logind to wait before a shutdown: %w", err)
	}
	return os.NewFile(uintptr(fd), "inhibitor"), nil
}

// inhibitDelay asks logind how long a delay lock can hold up a shutdown. More than an hour is an error.
func inhibitDelay(ctx context.Context, conn *godbus.Conn) (time.Duration, error) {
	var v godbus.Variant
	logind := conn.Object(login1, login1Path)
	err := logind.CallWithContext(ctx, "org.freedesktop.DBus.Properties.Get", 0, login1Manager, "InhibitDelayMaxUSec").Store(&v)
	if err != nil {
		return 0, fmt.Errorf("ask logind how long it waits: %w", err)
	}
	usec, ok := v.Value().(uint64)
	if !ok || usec > uint64(time.Hour.Microseconds()) {
		return 0, fmt.Errorf("ask logind how long it waits: %v", v)
	}
	return time.Duration(usec) * time.Microsecond, nil
}

// Patience returns how long logind waits for the holders of a delay lock (InhibitDelayMaxSec=
// in logind.conf).
func Patience(ctx context.Context) (time.Duration, error) {
	conn, err := connectSystemBus(ctx)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	return inhibitDelay(ctx, conn)
}

// inhibitor is an entry of logind's ListInhibitors.
type inhibitor struct {
	What, Who, Why, Mode string
	UID, PID             uint32
}

// Blockers returns the programs that ask logind not to switch off the host now, with their
// reasons.
func Blockers(ctx context.Context) ([]string, error) {
	conn, err := connectSystemBus(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	var list []inhibitor
	if err := conn.Object(login1, login1Path).CallWithContext(ctx, login1Manager+".ListInhibitors", 0).Store(&list); err != nil {
		return nil, fmt.Errorf("ask logind which programs block a shutdown: %w", err)
	}
	return describeBlockers(list), nil
}

// describeBlockers returns "who: why" for each inhibitor that blocks a shutdown.
func describeBlockers(list []inhibitor) (descriptions []string) {
	for _, i := range list {
		// What is a list, such as "shutdown:sleep".
		if i.Mode == "block" && slices.Contains(strings.Split(i.What, ":"), "shutdown") {
			descriptions = append(descriptions, fmt.Sprintf("%s: %s", i.Who, i.Why))
		}
	}
	return descriptions
}
