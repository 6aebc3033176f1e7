package avahi

import (
	"context"
	"io"
	"log"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/grandcat/zeroconf"
)

// mdns is what the package needs of a library for multicast DNS.
type mdns interface {
	// register announces a service on a host label until stop is called.
	register(o offer, label string, addrs []netip.Addr, ifs []net.Interface) (stop func(), err error)
	// browse asks for a type, and calls onEntry with every answer until ctx ends. For AllTypes the
	// entries have only a type.
	browse(ctx context.Context, typ string, ifs []net.Interface, onEntry func(Entry)) error
	// newResponder starts a responder on the interfaces.
	newResponder(ifs []net.Interface) (responder, error)
	// deny answers with the current NSEC records beside avahi-daemon, until ctx ends.
	deny(ctx context.Context, current func() records) error
}

// responder answers queries for host labels and subtypes, which the library does not.
type responder interface {
	// probe asks the LAN for host labels, and returns those that another device has.
	probe(ctx context.Context, hosts map[string]netip.Addr) (taken map[string]bool)
	// setHosts declares the addresses of each host label.
	setHosts(hosts map[string][]netip.Addr)
	// setSubtypes declares the services of each subtype, both as names in DNS without .local.
	setSubtypes(instances map[string][]string)
	// setServices declares the services, each with the label of its host.
	setServices(all []offer)
	announce() // sends the addresses without a query
	// keep makes other hosts remember services for some seconds after their withdrawal, so that
	// another backend or host can take them over.
	keep(services []offer)
	stop()
}

// grandcat is the library github.com/grandcat/zeroconf.
type grandcat struct{}

// silenceLibrary keeps the library's messages about malformed packets out of the log. The
// library writes to the global logger.
var silenceLibrary = sync.OnceFunc(func() { log.SetOutput(filteredWriter{log.Writer(), "zeroconf"}) })

// filteredWriter passes messages on to w, except those that contain word.
type filteredWriter struct {
	w    io.Writer
	word string
}

func (f filteredWriter) Write(p []byte) (int, error) {
	if strings.Contains(string(p), f.word) {
		return len(p), nil
	}
	return f.w.Write(p)
}

func (grandcat) register(o offer, label string, addrs []netip.Addr, ifs []net.Interface) (func(), error) {
	silenceLibrary()
	ips := make([]string, 0, len(addrs))
	for _, a := range addrs {
		ips = append(ips, a.String())
	}
	// The library keeps the slice, so it gets its own.
	ifs = slices.Clone(ifs)
	srv, err := zeroconf.RegisterProxy(escapeLabel(o.Name), o.Type, "local.", libraryPort(o.Port), label, ips, wireTXT(o.TXT), ifs)
	if err != nil {
		return nil, err
	}
	return srv.Shutdown, nil
}

// libraryPort returns a port that the library accepts. The library refuses 0, but sends only the lower
// 16 bits, so 65536 stands for 0.
func libraryPort(port int) int {
	if port == 0 {
		return 1 << 16
	}
	return port
}

// wireTXT returns texts in the form that the library expects: escaped, and one empty text if
// there is none (RFC 6763).
func wireTXT(txt []string) []string {
	if len(txt) == 0 {
		return []string{""}
	}
	escaped := make([]string, 0, len(txt))
	for _, t := range txt {
		escaped = append(escaped, strings.ReplaceAll(t, `\`, `\\`))
	}
	return escaped
}

func (grandcat) browse(ctx context.Context, typ string, ifs []net.Interface, onEntry func(Entry)) error {
	silenceLibrary()
	r, err := zeroconf.NewResolver(zeroconf.SelectIPTraffic(zeroconf.IPv4), zeroconf.SelectIfaces(ifs))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan *zeroconf.ServiceEntry, 64)
	if err := r.Browse(ctx, typ, "local.", answers); err != nil {
		return err
	}
	// The library closes the channel when ctx ends, and hangs if nobody reads until then. It
	// remembers every answer, so after too many it is stopped.
	received := 0
	for answer := range answers {
		received++
		if received > maxEntries {
			cancel()
			continue
		}
		readAnswer(typ, answer, onEntry)
	}
	return nil
}

// maxAddrs limits the addresses of one service.
const maxAddrs = 8

// readAnswer converts an answer of the library, and calls onEntry with one entry per IPv4 address. For [AllTypes] it
// calls onEntry once, with an entry that has only a type.
func readAnswer(typ string, answer *zeroconf.ServiceEntry, onEntry func(Entry)) {
	if typ == AllTypes {
		if t := WithoutLocal(answer.Instance); ValidType(t) {
			onEntry(Entry{Type: t})
		}
		return
	}
	entry := Entry{Name: unescape(answer.Instance), Type: typ, Host: unescape(WithoutLocal(answer.HostName)), Port: answer.Port}
	for _, t := range answer.Text[:min(len(answer.Text), maxTexts)] {
		entry.TXT = append(entry.TXT, unescape(t))
	}
	for _, ip := range answer.AddrIPv4[:min(len(answer.AddrIPv4), maxAddrs)] {
		if addr, ok := netip.AddrFromSlice(ip); ok {
			entry.Addr = addr.Unmap()
			onEntry(entry)
		}
	}
}
