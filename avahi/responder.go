package avahi

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"
)

// The library sends the addresses of a host only along with its services, and answers no query
// for a host alone. Two minutes after an announcement (the TTL of its addresses) the name could
// not be resolved any more, and a withdrawn service removes the addresses of its host. Nor does the
// library know subtypes, by which phones look for printers. And it compares names with their letter case.
// So this file answers for all three.

const (
	hostTTL   = 120         // seconds; RFC 6762, 10
	ptrTTL    = 4500        // likewise, for records without a host name
	legacyTTL = 10          // seconds, for clients without multicast DNS; RFC 6762, 6.7
	hostPause = time.Second // between two answers about a name; RFC 6762, 6
	probeWait = 250 * time.Millisecond
	mdnsPort  = 5353
	flushBit  = 1 << 15 // in a class: the answer is complete; in a question: answer by unicast
)

var mdnsGroup = net.UDPAddr{IP: net.IPv4(224, 0, 0, 251), Port: mdnsPort}

// hostSockets answers on each interface.
type hostSockets struct {
	conns    []*net.UDPConn
	hosts    records
	subtypes records
	services records
	all      atomic.Pointer[records] // those three
	wg       sync.WaitGroup
}

func (grandcat) answer(ifs []net.Interface) (hostAnswers, error) {
	h := &hostSockets{}
	h.all.Store(&records{})
	var errs []error
	for _, i := range ifs {
		c, err := listenMDNS(i)
		if err != nil {
			errs = append(errs, fmt.Errorf("listen for multicast DNS on %s: %w", i.Name, err))
			continue
		}
		h.conns = append(h.conns, c)
		h.wg.Go(func() { h.serve(c) })
	}
	if len(h.conns) == 0 {
		return nil, errors.Join(errs...)
	}
	return h, nil
}

// listenMDNS receives multicast DNS on one interface only.
func listenMDNS(i net.Interface) (*net.UDPConn, error) {
	c, err := net.ListenMulticastUDP("udp4", &i, &mdnsGroup)
	if err != nil {
		return nil, err
	}
	raw, err := c.SyscallConn()
	if err == nil {
		var serr error
		err = raw.Control(func(fd uintptr) {
			serr = errors.Join(
				unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MULTICAST_ALL, 0),
				unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MULTICAST_TTL, 255),
				unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MULTICAST_LOOP, 1)) // programs on this host also ask
		})
		err = errors.Join(err, serr)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func (h *hostSockets) set(hosts map[string][]netip.Addr) {
	was := h.hosts
	h.hosts = hostAnswersOf(hosts)
	h.publish()
	for name, all := range h.hosts {
		if !slices.EqualFunc(was[name], all, dns.IsDuplicate) {
			h.announce()
			return
		}
	}
}

func (h *hostSockets) setSubtypes(instances map[string][]string) {
	was := h.subtypes
	h.subtypes = subtypeAnswersOf(instances)
	h.publish()
	h.send(h.subtypes.since(was))
}

func (h *hostSockets) setServices(all []offer) {
	h.services = serviceAnswersOf(all)
	h.publish()
}

// publish lets the answers begin that hosts, subtypes and services hold now.
func (h *hostSockets) publish() {
	all := records{}
	maps.Copy(all, h.hosts)
	maps.Copy(all, h.subtypes)
	maps.Copy(all, h.services)
	h.all.Store(&all)
}

func (h *hostSockets) announce() { h.send(h.hosts.without(nil)) }

// keepTTL sets how long other hosts remember a service that changes its backend, in seconds.
// They forget a withdrawn one after one second, and avahi-daemon needs about as long to check
// whether the name is free.
const keepTTL = 10

func (h *hostSockets) keep(services []offer) {
	var out []dns.RR
	for _, o := range services {
		out = append(out, pointer(o.Type, o.instance(), keepTTL))
		for _, sub := range o.Subtypes {
			out = append(out, pointer(subtypeName(sub, o.Type), o.instance(), keepTTL))
		}
	}
	h.send(out)
}

// send announces records without a question.
func (h *hostSockets) send(all []dns.RR) {
	for part := range slices.Chunk(all, 10) { // so many fit into one packet
		m := &dns.Msg{Compress: true, Answer: part}
		m.Response, m.Authoritative = true, true
		p, err := m.Pack()
		if err != nil {
			continue
		}
		for _, c := range h.conns {
			c.WriteToUDP(p, &mdnsGroup) // the backend notices an interface that is gone
		}
	}
}

func (h *hostSockets) stop() {
	for _, c := range h.conns {
		c.Close()
	}
	h.wg.Wait()
}

func (h *hostSockets) serve(c *net.UDPConn) {
	buf := make([]byte, 9000) // RFC 6762, 17
	last := map[string]time.Time{}
	for {
		n, from, err := c.ReadFromUDPAddrPort(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			time.Sleep(probeWait) // the interface may be down; do not spin
			continue
		}
		all := *h.all.Load()
		if len(last) > 2*len(all) {
			clear(last)
		}
		answer := all.answer(buf[:n], from.Port() != mdnsPort, last, time.Now())
		if answer == nil {
			continue
		}
		to := mdnsGroup.AddrPort()
		if from.Port() != mdnsPort {
			to = from
		}
		c.WriteToUDPAddrPort(answer, to)
	}
}
