package storage

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"net/netip"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/storage/plan"
	"relevo.dev/relevo/agent/storage/steps"
)

// Calls of the master about the lease of a volume. Package volumelease answers them.
const (
	PathLeaseCover   = "/v1/volumes/lease/cover"   // takes a [Cover], and succeeds when a lease covers its pods
	PathLeaseWitness = "/v1/volumes/lease/witness" // takes a [LeaseQuestion]
)

// maxCovered pods of each lease fit into one call.
const maxCovered = 64

// Cover tells the host of a volume which pods its lease is for.
type Cover struct {
	Name     string         `json:"name"`
	Revision steps.Revision `json:"revision"`
	Voters   []string       `json:"voters"`
	Pods     []CoveredPod   `json:"pods,omitempty"`
}

// CoveredPod is one of them.
type CoveredPod struct {
	UID       string       `json:"uid"`
	Addresses []netip.Addr `json:"addresses,omitempty"`
}

// LeaseQuestion asks a voter when it last heard the host of a volume.
type LeaseQuestion struct {
	Name string `json:"name"`
	Host string `json:"host"`
}

// UIDs returns those of the pods.
func (c Cover) UIDs() (all []string) {
	for _, p := range c.Pods {
		all = append(all, p.UID)
	}
	return all
}

// Addresses returns those of the pods.
func (c Cover) Addresses() (all []netip.Addr) {
	for _, p := range c.Pods {
		all = append(all, p.Addresses...)
	}
	return all
}

// Sums returns a checksum of each pod that has an address.
func (c Cover) Sums() (all []uint32) {
	for _, p := range c.Pods {
		if len(p.Addresses) > 0 {
			all = append(all, p.sum())
		}
	}
	return all
}

func (p CoveredPod) sum() uint32 { return crc32.ChecksumIEEE(fmt.Append(nil, p.UID, p.Addresses)) }

// coveredPods returns the pods of a record on the host of its data.
func (t *Term) coveredPods(ctx context.Context, r *plan.Record) (all []CoveredPod, err error) {
	pods, err := t.workload(r.Name).Pods(ctx, r)
	for _, p := range pods {
		if p.Spec.NodeName != r.On.Node {
			continue
		}
		covered := CoveredPod{UID: p.Metadata.UID}
		for _, ip := range p.Status.PodIPs {
			// The address of a pod in the host's network is the host's own.
			if address, err := netip.ParseAddr(ip.IP); err == nil && !p.Spec.HostNetwork {
				covered.Addresses = append(covered.Addresses, address)
			}
		}
		all = append(all, covered)
	}
	slices.SortFunc(all, func(a, b CoveredPod) int { return strings.Compare(a.UID, b.UID) })
	if len(all) > maxCovered {
		return nil, fmt.Errorf("more than %d pods use its data", maxCovered)
	}
	return all, err
}

// cover succeeds when the host of the data holds a lease for all its pods. If they cannot fail over, it still keeps
// the list current: an address that a pod has given up may go to any other.
func (t *Term) cover(ctx context.Context, r *plan.Record, revision steps.Revision) error {
	pods, err := t.coveredPods(ctx, r)
	if err != nil {
		return err
	}
	c := Cover{r.Name, revision, t.Hosts.VoterNames(), pods}
	if err := t.Hosts.Call(ctx, r.On.Host, PathLeaseCover, c, nil); err != nil {
		return fmt.Errorf("%s holds no lease: %w", r.On.Host, err)
	}
	if !r.Work.Automatic() && t.Hosts.Alive(r.Second.Host) { // Else the API is busy, or the obstacle is plain.
		err = t.checkSecond(ctx, r, r.Second)
	}
	if err == nil && len(c.Sums()) < len(pods) {
		return errors.New("its lease does not cover a new pod yet")
	}
	return err
}

// ReadTerms returns those of the record that the master has stored below a root.
func ReadTerms(root, name string) (_ steps.Revision, _ plan.Terms, found bool) {
	s := steps.ReadState(root, name)
	if w := decodeTestimony(name, s); w != nil {
		return s.Revision, w.Record.Terms(), true
	}
	return s.Revision, plan.Terms{}, s.Content == nil && s.Revision != steps.Revision{}
}
