package hosts

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"
)

// ErrTwoInstances is what [PodObserver.Take] finds.
var ErrTwoInstances = errors.New("two instances served")

// PodObserver records on which hosts a pod answers HTTP at some port. It probes each pod of a host from that host, so
// it also sees one that is cut off, or that Kubernetes has forgotten.
type PodObserver struct {
	stop   context.CancelFunc
	probes sync.WaitGroup

	mu      sync.Mutex
	answers []answer
	taken   time.Time // probes from before do not count
}

// ObservePods starts to probe the pods of all hosts. The caller ends it with Stop.
func (l *Lab) ObservePods(port uint16) *PodObserver {
	ctx, stop := context.WithCancel(context.Background())
	o := &PodObserver{stop: stop}
	for _, h := range l.hosts {
		o.probes.Go(func() {
			for tick := time.Tick(probeEvery); ctx.Err() == nil; <-tick {
				for _, ip := range h.PodAddresses() {
					o.probes.Go(func() { o.probe(ctx, h, netip.AddrPortFrom(ip, port)) })
				}
			}
		})
	}
	return o
}

func (o *PodObserver) probe(ctx context.Context, h *Host, at netip.AddrPort) {
	sent := time.Now()
	ctx, cancel := context.WithTimeout(ctx, probeEvery) // a kernel answers at once, or has dropped the packet
	defer cancel()
	conn, err := h.DialContext(ctx, "tcp", at.String())
	if err != nil {
		return
	}
	defer conn.Close()
	conn.SetDeadline(sent.Add(maxSilence))
	io.WriteString(conn, "HEAD / HTTP/1.0\r\n\r\n") // if that fails, so does the read
	if _, err := conn.Read(make([]byte, 512)); err == nil {
		o.mu.Lock()
		defer o.mu.Unlock()
		if sent.After(o.taken) {
			o.answers = append(o.answers, answer{host: h.Name, probe: at.Addr().String(), from: sent, to: time.Now()})
		}
	}
}

// Serving returns the hosts whose pod has answered a probe that was sent after some moment.
func (o *PodObserver) Serving(after time.Time) (hosts []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, a := range o.answers {
		if a.from.After(after) && !slices.Contains(hosts, a.host) {
			hosts = append(hosts, a.host)
		}
	}
	return hosts
}

// Take describes the answers since its last call, and forgets them. The pod may have moved in that time, but not back:
// the error is [ErrTwoInstances] if a host has answered both before and after another, however long its pause was.
func (o *PodObserver) Take() (periods string, err error) {
	o.mu.Lock()
	all := o.answers
	o.answers, o.taken = nil, time.Now()
	o.mu.Unlock()
	periods = describe("the pod", all)
	switch {
	case len(all) == 0:
		return "", errors.New("no pod has answered, so the probes prove nothing")
	case interleaved(all):
		return periods, fmt.Errorf("%w:\n%s", ErrTwoInstances, periods)
	}
	return periods, nil
}

// interleaved reports whether an answer lies between two of another host. The answers are in the order of their ends.
func interleaved(all []answer) bool {
	firstEnd, lastStart := map[string]time.Time{}, map[string]time.Time{}
	for _, a := range all {
		if firstEnd[a.host].IsZero() {
			firstEnd[a.host] = a.to
		}
		if a.from.After(lastStart[a.host]) {
			lastStart[a.host] = a.from
		}
	}
	return slices.ContainsFunc(all, func(a answer) bool {
		for host, end := range firstEnd {
			if host != a.host && end.Before(a.from) && a.to.Before(lastStart[host]) {
				return true
			}
		}
		return false
	})
}

// Stop ends the probes.
func (o *PodObserver) Stop() {
	o.stop()
	o.probes.Wait()
}

// PodAddresses returns the addresses that CNI has given to pods of the host. One that is off has none.
func (h *Host) PodAddresses() (all []netip.Addr) {
	dir := "/run/cni-addresses/pods"
	if h.lab.opts.realK3s() {
		dir = "/var/lib/cni/networks/cbr0"
	}
	path, err := h.Path(dir)
	if err != nil {
		return nil
	}
	entries, _ := os.ReadDir(path) // the first pod creates it
	for _, e := range entries {
		if ip, err := netip.ParseAddr(e.Name()); err == nil {
			all = append(all, ip)
		}
	}
	return all
}
