package avahi

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/godbus/dbus/v5"
)

// The names on the bus, and the constants of Avahi (avahi-common/defs.h).
const (
	busName              = "org.freedesktop.Avahi"
	serverInterface      = busName + ".Server"
	groupInterface       = busName + ".EntryGroup"
	browserInterface     = busName + ".ServiceBrowser"
	typeBrowserInterface = busName + ".ServiceTypeBrowser"
	resolverInterface    = busName + ".ServiceResolver"

	serverRunning    = 2
	groupRegistering = 1
	groupEstablished = 2
	groupCollision   = 3
	groupFailure     = 4
	anyInterface     = int32(-1)
	anyProtocol      = int32(-1)
	protoIPv4        = int32(0)
	protoIPv6        = int32(1)
	defaultDomain    = "" // .local
	noFlags          = uint32(0)
	flagUnique       = uint32(1)      // AVAHI_PUBLISH_UNIQUE
	flagsSilent      = uint32(64 | 4) // AVAHI_PUBLISH_UPDATE, _NO_ANNOUNCE
	flagsLocal       = uint32(8 | 16) // AVAHI_LOOKUP_RESULT_LOCAL, _OUR_OWN
)

const (
	busTimeout = 5 * time.Second // for D-Bus itself
	// callTimeout limits a call to avahi-daemon. While a whole LAN boots, the daemon of a slow host is half a minute
	// behind, and a caller that gives up and starts over only adds to its work.
	callTimeout = 2 * time.Minute
	// slowCall is the time of a call from which avahi-daemon counts as overloaded. Calls normally take milliseconds.
	slowCall  = 500 * time.Millisecond
	inboxSize = 2048 // signals
)

// bus is a connection to D-Bus. One goroutine makes the calls and reads the signals, so it
// always sees a signal of an object after the reply that created the object.
type bus struct {
	conn  *dbus.Conn
	inbox *inbox
	stop  context.CancelFunc
}

// inbox queues signals in their order, up to inboxSize.
type inbox struct {
	signals chan *dbus.Signal
	full    chan struct{} // closed when a signal was lost
	once    sync.Once
}

func newInbox() *inbox {
	return &inbox{signals: make(chan *dbus.Signal, inboxSize), full: make(chan struct{})}
}

// DeliverSignal queues a signal. The reader of the connection calls it, so it must not wait.
func (in *inbox) DeliverSignal(_, _ string, s *dbus.Signal) {
	select {
	case in.signals <- s:
	default:
		in.once.Do(func() { close(in.full) })
	}
}

// dialBus connects to D-Bus. The connection ends with ctx.
func dialBus(ctx context.Context, cfg Config) (*bus, error) {
	ctx, stop := context.WithCancel(ctx)
	// This ends the attempt if the bus accepts the connection but does not answer.
	timeout := time.AfterFunc(busTimeout, stop)
	in := newInbox()
	dial := cfg.dial
	if dial == nil {
		dial = cfg.connectBus
	}
	conn, err := dial(ctx, in)
	if err == nil && !timeout.Stop() {
		conn.Close()
		err = fmt.Errorf("no answer within %v", busTimeout)
	}
	if err != nil {
		stop()
		return nil, fmt.Errorf("connect to D-Bus: %w", err)
	}
	return &bus{conn: conn, inbox: in, stop: stop}, nil
}

// connectBus connects to the configured D-Bus, and delivers its signals to in.
func (cfg Config) connectBus(ctx context.Context, in *inbox) (*dbus.Conn, error) {
	opts := []dbus.ConnOption{dbus.WithContext(ctx), dbus.WithSignalHandler(in)}
	if cfg.BusAddress == "" {
		return dbus.ConnectSystemBus(opts...)
	}
	return dbus.Connect(cfg.BusAddress, opts...)
}

func (b *bus) close() {
	b.conn.Close()
	b.stop()
}

// closed returns a channel that is closed when the connection breaks.
func (b *bus) closed() <-chan struct{} { return b.conn.Context().Done() }

var (
	errBusLost = errors.New("D-Bus closed the connection")
	errFlooded = errors.New("D-Bus sent more signals than relevo could handle")
)

// call calls avahi-daemon. It never starts avahi-daemon.
func (b *bus) call(ctx context.Context, path dbus.ObjectPath, method string, args ...any) *dbus.Call {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return b.conn.Object(busName, path).CallWithContext(ctx, method, dbus.FlagNoAutoStart, args...)
}

// newObject asks avahi-daemon to create an object.
func (b *bus) newObject(ctx context.Context, method string, args ...any) (path dbus.ObjectPath, err error) {
	err = b.call(ctx, "/", serverInterface+"."+method, args...).Store(&path)
	return path, err
}

// avahiErrorName returns the name that avahi-daemon gave to an error, such as CollisionError. It
// returns "" if the error did not come from avahi-daemon; then the next call fails as well.
func avahiErrorName(err error) string {
	if busErr, ok := errors.AsType[dbus.Error](err); ok {
		if name, ok := strings.CutPrefix(busErr.Name, busName+"."); ok {
			return name
		}
	}
	return ""
}
