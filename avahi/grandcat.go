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
	// browse asks for a type, and calls each with every answer until ctx ends. For AllTypes the
	// entries have only a type.
	browse(ctx context.Context, typ string, ifs []net.Interface, each func(Entry)) error
	// answer resolves host names, as set declares them, until stop is called.
	answer(ifs []net.Interface) (hostAnswers, error)
}

// hostAnswers answers queries for host labels and subtypes, which the library does not.
type hostAnswers interface {
	set(hosts map[string][]netip.Addr)
	// setSubtypes declares the services of each subtype, both as names in DNS without .local.
	setSubtypes(instances map[string][]string)
	// setServices declares the services, each with the label of its host.
	setServices(all []offer)
	announce() // sends the addresses without a query
	// keep has other hosts remember services for some seconds that are withdrawn here only
	// because another backend takes over.
	keep(services []offer)
	stop()
}

// grandcat is the library github.com/grandcat/zeroconf.
type grandcat struct{}

// silenceLibrary keeps the library's messages about malformed packets out of the log. The
// library writes to the global logger.
var silenceLibrary = sync.OnceFunc(func() { log.SetOutput(filteredWriter{log.Writer(), "zeroconf"}) })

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
	srv, err := zeroconf.RegisterProxy(presentation(o.Name), o.Type, "local.", libraryPort(o.Port), label, ips, wireTXT(o.TXT), slices.Clone(ifs))
	if err != nil {
		return nil, err
	}
	return srv.Shutdown, nil
}

// libraryPort returns a port that the library accepts. It refuses 0, and sends the lower 16 bits.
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
	out := make([]string, 0, len(txt))
	for _, t := range txt {
		out = append(out, strings.ReplaceAll(t, `\`, `\\`))
	}
	return out
}

func (grandcat) browse(ctx context.Context, typ string, ifs []net.Interface, each func(Entry)) error {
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
	for n := 0; ; n++ {
		a, ok := <-answers
		if !ok {
			return nil
		}
		if n == maxEntries {
			cancel()
		}
		if n < maxEntries {
			readAnswer(typ, a, each)
		}
	}
}

// maxAddrs limits the addresses of one service.
const maxAddrs = 8

func readAnswer(typ string, a *zeroconf.ServiceEntry, each func(Entry)) {
	if typ == AllTypes {
		if t := WithoutLocal(a.Instance); ValidType(t) {
			each(Entry{Type: t})
		}
		return
	}
	e := Entry{Name: unescape(a.Instance), Type: typ, Host: unescape(WithoutLocal(a.HostName)), Port: a.Port}
	for _, t := range a.Text[:min(len(a.Text), maxTexts)] {
		e.TXT = append(e.TXT, unescape(t))
	}
	for _, ip := range a.AddrIPv4[:min(len(a.AddrIPv4), maxAddrs)] {
		if addr, ok := netip.AddrFromSlice(ip); ok {
			e.Addr = addr.Unmap()
			each(e)
		}
	}
}
