package cloudy

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/hashicorp/memberlist"

	"relevo.dev/relevo/agent/util/wait"
)

// DefaultPort is the port of Cloudy's ring, tcp and udp.
const DefaultPort = 5000

// tagName is the tag with the list of services. Other tags (extraInfo, ipfssvc, …) are neither
// read nor written.
const tagName = "services"

// BridgeConfig configures a [Bridge].
type BridgeConfig struct {
	// Node is this host's name in the ring. Many boards there are called raspberrypi, so use
	// [NodeName].
	Node          string
	BindAddr      string // IP address to listen on; "" = 0.0.0.0
	Port          int    // tcp and udp; 0 = [DefaultPort]
	AdvertiseAddr string // IP address at which others reach this host; "" = BindAddr
	// Join lists members through which to enter the ring, as host or host:port. The bridge
	// tries them again and again while it is alone, and now and then if one of them is missing.
	Join []string
	Here Here // for the list
	// Ours reports whether a member is another agent of our cluster, whose services are already
	// known. nil = there are none.
	Ours func(node string) bool
	// Transport opens the network; nil = real sockets.
	Transport func(bindAddr string, port int) (memberlist.NodeAwareTransport, error)
	// Bound limits how many connections others may open on a transport; nil = no limit.
	Bound func(memberlist.NodeAwareTransport) memberlist.NodeAwareTransport
	Log   *slog.Logger
}

// NodeName returns a unique name for the ring, as long as addresses are unique there:
// relevo-HOST-ADDRESS-PORT. It has only letters, digits, dots and hyphens, as Serf requires
// where it checks names.
func NodeName(host string, at netip.AddrPort) string {
	name := fmt.Sprintf("relevo-%s-%s-%d", host, at.Addr().Unmap().WithZone(""), at.Port())
	name = strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r == '-' || r == '.' {
			return r
		}
		return '-'
	}, name)
	return name[max(0, len(name)-128):]
}

// Bridge makes this host a member of Cloudy's ring. It runs a second Serf without a key, with
// members and a port of its own, and shares only lists of services with our pool. Our pool
// accepts encrypted packets only, so the two cannot merge even if somebody joins one to the
// other.
type Bridge struct {
	cfg     BridgeConfig
	log     *slog.Logger
	changes chan struct{} // each channel holds one signal
	newTag  chan struct{}
	newList chan struct{}

	mu      sync.Mutex
	tag     string // to be written next
	left    []Left
	peers   map[string]*peer // living members except this one
	full    bool             // there are more members than peers has room for
	held    map[string]bool  // members that Serf keeps, also dead ones
	maxHeld int              // for held
	entries []Entry
	err     error
}

// NewBridge returns a bridge. It enters the ring with [Bridge.Run].
func NewBridge(cfg BridgeConfig) (*Bridge, error) {
	cfg.Port = cmp.Or(cfg.Port, DefaultPort)
	cfg.BindAddr = cmp.Or(cfg.BindAddr, "0.0.0.0")
	if cfg.Node == "" || cfg.Log == nil {
		return nil, errors.New("enter Cloudy's ring: node and log are needed")
	}
	if cfg.Port < 1 || cfg.Port > 65535 {
		return nil, fmt.Errorf("enter Cloudy's ring: port %d: 1 to 65535 is allowed", cfg.Port)
	}
	for _, a := range []string{cfg.BindAddr, cfg.AdvertiseAddr} {
		if _, err := netip.ParseAddr(a); a != "" && err != nil {
			return nil, fmt.Errorf("enter Cloudy's ring: address %q: an IP address is needed: %w", a, err)
		}
	}
	join := make([]string, len(cfg.Join))
	for i, a := range cfg.Join {
		var err error
		if join[i], err = withPort(a); err != nil {
			return nil, fmt.Errorf("enter Cloudy's ring: join %q: %w", a, err)
		}
	}
	cfg.Join = join
	return &Bridge{cfg: cfg, log: cfg.Log, changes: make(chan struct{}, 1), newTag: make(chan struct{}, 1), newList: make(chan struct{}, 1),
		peers: map[string]*peer{}, held: map[string]bool{}, maxHeld: maxHeld}, nil
}

// withPort adds the default port if addr has none.
func withPort(addr string) (string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		host, port = strings.Trim(addr, "[]"), strconv.Itoa(DefaultPort)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 {
		return "", fmt.Errorf("port %q: 1 to 65535 is allowed", port)
	}
	if host == "" || strings.ContainsAny(host, "[]/ ") || strings.Contains(host, ":") && !isIP(host) {
		return "", errors.New("host or host:port is needed")
	}
	return net.JoinHostPort(host, port), nil
}

func isIP(s string) bool {
	_, err := netip.ParseAddr(s)
	return err == nil
}

// Publish replaces the list of this host's public services, and returns those that do not fit.
// It returns at once: Run writes the tag if it changed, at most once in writePause.
func (b *Bridge) Publish(entries []Entry) []Left {
	tag, left := Encode(entries, b.cfg.Here, MaxTag)
	b.mu.Lock()
	b.tag, b.left = tag, left
	b.mu.Unlock()
	wait.Wake(b.newTag)
	return slices.Clone(left)
}

// Entries returns the services of all other living members, in a stable order.
func (b *Bridge) Entries() []Entry {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.entries)
}

// Changes signals that Entries or Status may have changed. One signal may stand for several
// changes.
func (b *Bridge) Changes() <-chan struct{} { return b.changes }

// BridgeStatus describes the state of a bridge.
type BridgeStatus struct {
	Members    int      // other living members
	Unreadable []string // members whose list has errors
	Entries    int
	Left       []Left // our services that are not in the list
	Err        error  // why this host is not in the ring
}

func (b *Bridge) Status() BridgeStatus {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := BridgeStatus{Members: len(b.peers), Entries: len(b.entries), Left: slices.Clone(b.left), Err: b.err}
	for node, p := range b.peers {
		if p.err != nil {
			s.Unreadable = append(s.Unreadable, node)
		}
	}
	slices.Sort(s.Unreadable)
	return s
}
