package systemd

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Notifier reports the state of this service to systemd. Without systemd it does nothing.
type Notifier struct {
	socket   string // "" = there is no systemd
	watchdog bool   // systemd expects signs of life

	mu        sync.Mutex
	status    string        // the last status line
	lastPulse time.Time     // when the last sign of life was sent
	timeout   time.Duration // the watchdog timeout that systemd was last given
}

// NewNotifier reads the environment that systemd gives to a service with Type=notify.
func NewNotifier() *Notifier {
	n := &Notifier{}
	if s := os.Getenv("NOTIFY_SOCKET"); s != "" && (s[0] == '/' || s[0] == '@') {
		n.socket = s
	}
	pid := os.Getenv("WATCHDOG_PID")
	forThisProcess := pid == "" || pid == strconv.Itoa(os.Getpid())
	usec, err := strconv.ParseInt(os.Getenv("WATCHDOG_USEC"), 10, 64)
	n.watchdog = err == nil && usec > 0 && forThisProcess
	return n
}

// send sends a notification, and blocks while systemd's queue is full. It ignores errors: systemd notices a silent
// service by itself.
func (n *Notifier) send(state string) { _ = n.sendWith(state, 0) }

// sendWith sends a notification with the given flags of sendto(2). Without systemd it does nothing.
func (n *Notifier) sendWith(state string, flags int) error {
	if n.socket == "" {
		return nil
	}
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	for {
		if err := unix.Sendto(fd, []byte(state), flags, &unix.SockaddrUnix{Name: n.socket}); err != unix.EINTR {
			return err
		}
	}
}

// Ready reports that the service works.
func (n *Notifier) Ready() { n.send("READY=1") }

// Stopping reports that the service is about to end.
func (n *Notifier) Stopping() { n.send("STOPPING=1") }

// ExtendTimeout gives the service at least d more to finish its start or its stop.
func (n *Notifier) ExtendTimeout(d time.Duration) {
	n.send(fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", d.Microseconds()))
}

// Reloading reports that the service reads its configuration. Ready ends that state.
func (n *Notifier) Reloading() {
	var ts unix.Timespec
	unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts)
	n.send(fmt.Sprintf("RELOADING=1\nMONOTONIC_USEC=%d", ts.Nano()/1000))
}

// Status sets the line that `systemctl status` shows. It sends a line only if it has changed.
func (n *Notifier) Status(s string) {
	s = strings.ReplaceAll(s, "\n", " ")
	n.mu.Lock()
	same := s == n.status
	n.status = s
	n.mu.Unlock()
	if !same {
		n.send("STATUS=" + s)
	}
}

// Pulse sends systemd's watchdog a sign of life from the main loop. next is how long systemd may wait for the following
// one. It replaces WatchdogSec=, because the loop may have reason to run less often than that.
// While next stays the same, Pulse notifies systemd only four times in that period.
//
// Pulse never blocks: systemd reads nothing while it is paged out, and the loop renews the lease. If systemd's queue is
// full, the next call tries again.
func (n *Notifier) Pulse(next time.Duration) {
	if !n.watchdog {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	state := "WATCHDOG=1"
	switch {
	case next != n.timeout:
		state = fmt.Sprintf("WATCHDOG_USEC=%d\n%s", next.Microseconds(), state)
	case time.Since(n.lastPulse) < next/4:
		return
	}
	if n.sendWith(state, unix.MSG_DONTWAIT) == nil {
		n.lastPulse = time.Now()
		n.timeout = next
	}
}
