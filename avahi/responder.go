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
	hostTTL             = 120                    // seconds; RFC 6762, 10
	ptrTTL              = 4500                   // seconds, for records without a host name; RFC 6762, 10
	legacyTTL           = 10                     // seconds, for clients without multicast DNS; RFC 6762, 6.7
	answerInterval      = time.Second            // between two answers with a record; RFC 6762, 6
	probeAnswerInterval = 250 * time.Millisecond // between two answers to probes for a name
	mdnsPort            = 5353
	maxPacketSize       = 9000    // RFC 6762, 17
	typesPerName        = 3       // of the records of one name
	flushBit            = 1 << 15 // in a class: the answer is complete; in a question: answer by unicast
)

var mdnsGroup = net.UDPAddr{IP: net.IPv4(224, 0, 0, 251), Port: mdnsPort}

// socketResponder implements [responder] with one socket on each interface.
type socketResponder struct {
	conns    []*net.UDPConn
	hosts    records
	subtypes records
	services records
	all      atomic.Pointer[records]   // hosts, subtypes and services together, for the goroutines that answer
	probing  atomic.Pointer[hostProbe] // nil unless a probe waits for answers
	wg       sync.WaitGroup
}

// newResponder starts a responder without records. It fails only if it can listen on none of the interfaces.
func (grandcat) newResponder(ifs []net.Interface) (responder, error) {
	r := &socketResponder{}
	r.all.Store(&records{})
	var errs []error
	for _, iface := range ifs {
		conn, err := listenMDNS(iface)
		if err != nil {
			errs = append(errs, fmt.Errorf("listen for multicast DNS on %s: %w", iface.Name, err))
			continue
		}
		r.conns = append(r.conns, conn)
		r.wg.Go(func() { r.serve(conn) })
	}
	if len(r.conns) == 0 {
		return nil, errors.Join(errs...)
	}
	return r, nil
}

// listenMDNS opens a socket that receives multicast DNS on one interface only.
func listenMDNS(iface net.Interface) (*net.UDPConn, error) {
	conn, err := net.ListenMulticastUDP("udp4", &iface, &mdnsGroup)
	if err != nil {
		return nil, err
	}
	raw, err := conn.SyscallConn()
	if err == nil {
		var sockoptErr error
		err = raw.Control(func(fd uintptr) {
			sockoptErr = errors.Join(
				unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MULTICAST_ALL, 0),
				unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MULTICAST_TTL, 255), // RFC 6762, 11
				unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MULTICAST_LOOP, 1))  // programs on this host also ask
		})
		err = errors.Join(err, sockoptErr)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// setHosts replaces the addresses of the host labels, and announces the differences.
func (r *socketResponder) setHosts(hosts map[string][]netip.Addr) {
	previous := r.hosts
	r.hosts = addressRecords(hosts)
	r.mergeRecords()
	for name, all := range r.hosts {
		if !slices.EqualFunc(previous[name], all, dns.IsDuplicate) {
			r.send(all) // whole, because each record flushes the others of its name
		}
		delete(previous, name)
	}
	r.send(records{}.changesSince(previous))
}

// setSubtypes replaces the instances of the subtypes, and announces the differences.
func (r *socketResponder) setSubtypes(instances map[string][]string) {
	previous := r.subtypes
	r.subtypes = subtypeRecords(instances)
	r.mergeRecords()
	r.send(r.subtypes.changesSince(previous))
}

func (r *socketResponder) setServices(all []offer) {
	r.services = serviceRecords(all)
	r.mergeRecords()
}

// mergeRecords makes the current hosts, subtypes and services visible to the goroutines that answer queries.
func (r *socketResponder) mergeRecords() {
	all := records{}
	maps.Copy(all, r.hosts)
	for name, denial := range denials(r.hosts, systemLabel()) {
		all[name] = slices.Concat(all[name], denial)
	}
	maps.Copy(all, r.subtypes)
	maps.Copy(all, r.services)
	r.all.Store(&all)
}

// announce sends all address records without being asked.
func (r *socketResponder) announce() { r.send(r.hosts.without(nil)) }

// keepTTL sets how long other hosts remember a service that changes its backend, in seconds.
// They forget a withdrawn one after one second, and avahi-daemon needs about as long to check
// whether the name is free.
const keepTTL = 10

// keep announces the PTR records of services with keepTTL, which overrides the goodbye that the library has sent.
func (r *socketResponder) keep(services []offer) {
	var pointers []dns.RR
	for _, o := range services {
		pointers = append(pointers, ptrRecord(o.Type, o.instance(), keepTTL))
		for _, sub := range o.Subtypes {
			pointers = append(pointers, ptrRecord(subtypeName(sub, o.Type), o.instance(), keepTTL))
		}
	}
	r.send(pointers)
}

// recordsPerPacket is how many records surely fit into one packet.
const recordsPerPacket = 10

// send multicasts records on every interface without being asked.
func (r *socketResponder) send(all []dns.RR) {
	for chunk := range slices.Chunk(all, recordsPerPacket) {
		r.multicast(newResponse(chunk))
	}
}

func (r *socketResponder) multicast(message *dns.Msg) {
	packet, err := message.Pack()
	if err != nil {
		return
	}
	for _, conn := range r.conns {
		conn.WriteToUDP(packet, &mdnsGroup) // the backend notices an interface that is gone
	}
}

func (r *socketResponder) stop() {
	for _, conn := range r.conns {
		conn.Close()
	}
	r.wg.Wait()
}

// serve answers the queries that arrive on conn until it is closed.
func (r *socketResponder) serve(conn *net.UDPConn) {
	buf := make([]byte, maxPacketSize)
	lastAnswered := map[string]time.Time{}
	for {
		n, from, err := conn.ReadFromUDPAddrPort(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			time.Sleep(probeAnswerInterval) // the interface may be down; do not spin
			continue
		}
		if probe := r.probing.Load(); probe != nil {
			probe.hear(buf[:n])
		}
		current := *r.all.Load()
		if len(lastAnswered) > 2*typesPerName*len(current) { // most of its names have been withdrawn
			clear(lastAnswered)
		}
		legacy := from.Port() != mdnsPort
		response := current.answer(buf[:n], legacy, lastAnswered, time.Now())
		if response == nil {
			continue
		}
		to := mdnsGroup.AddrPort()
		if legacy {
			to = from
		}
		conn.WriteToUDPAddrPort(response, to)
	}
}
