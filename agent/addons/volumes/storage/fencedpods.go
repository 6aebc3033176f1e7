package storage

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"net/netip"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/lease"
)

// Calls of the master about the lease of a volume. Package volumelease answers them.
const (
	PathLeasePods      = "/v1/volumes/lease/cover"     // takes a [FencedPods], and succeeds when a lease covers its pods
	PathLeaseWitness   = "/v1/volumes/lease/witness"   // takes a [LeaseQuestion]
	PathLeaseSurrender = "/v1/volumes/lease/surrender" // takes a [Surrender]
)

// maxFencedPods pods of each lease fit into one call.
const maxFencedPods = 64

// FencedPods tells the primary of a volume which pods it has to silence when its lease expires.
type FencedPods struct {
	Name     string         `json:"name"`
	Revision steps.Revision `json:"revision"`
	Voters   []string       `json:"voters"`
	Pods     []FencedPod    `json:"pods,omitempty"`

	NodeBoot     string        `json:"node_boot,omitempty"`      // the boot that its kubelet reports
	CopyFreshFor time.Duration `json:"copy_fresh_for,omitempty"` // until the copy is older than --max-loss

	// These are only for the lease of a whole host (rule H6 in package hostfence).
	PodList   json.RawMessage `json:"pod_list,omitempty"`   // with one, a lease that has ended resumes only after a check
	CheckedAt lease.Time      `json:"checked_at,omitempty"` // when the master began one that was passed, by the host's clock
}

// Surrender asks the primary of a volume to end its lease now. It succeeds when the pods are frozen.
type Surrender struct {
	Pods *FencedPods `json:"pods,omitempty"` // nil only asks for the reply
}

// SurrenderReply answers a [Surrender].
type SurrenderReply struct {
	DiskFailed bool `json:"disk_failed,omitempty"` // Whoever has the gossip key can forge the tag that says the same.
}

// FencedPod identifies one pod to the packet filter and the cgroup freezer.
type FencedPod struct {
	UID       string       `json:"uid"`
	Addresses []netip.Addr `json:"addresses,omitempty"`

	unreported time.Time // see [plan.Pod]
}

// LeaseQuestion asks a voter when it last heard the host of a volume.
type LeaseQuestion struct {
	Name string `json:"name"`
	Host string `json:"host"`
}

// UIDs returns the UID of each pod.
func (f FencedPods) UIDs() (all []string) {
	for _, p := range f.Pods {
		all = append(all, p.UID)
	}
	return all
}

// Addresses returns the IP addresses of all pods.
func (f FencedPods) Addresses() (all []netip.Addr) {
	for _, p := range f.Pods {
		all = append(all, p.Addresses...)
	}
	return all
}

// Checksums returns a checksum of each pod that has an IP address. Lease renewals carry these checksums to tell the
// voters which pods are fenced; a pod without an address cannot be fenced yet.
func (f FencedPods) Checksums() (all []uint32) {
	for _, p := range f.Pods {
		if len(p.Addresses) > 0 {
			all = append(all, p.checksum())
		}
	}
	return all
}

// checksum stands for the pod's UID and addresses in a lease renewal.
func (p FencedPod) checksum() uint32 { return crc32.ChecksumIEEE(fmt.Append(nil, p.UID, p.Addresses)) }

// podsToFence returns the workload's pods on the primary with their addresses, sorted by UID.
func (c *Controller) podsToFence(ctx context.Context, record *plan.Record) (all []FencedPod, err error) {
	pods, err := c.workloadOf(record.Name).Pods(ctx, record)
	for _, pod := range pods {
		if pod.Spec.NodeName != record.Primary.Node {
			continue
		}
		fenced := FencedPod{UID: pod.Metadata.UID}
		if pod.Status.StartTime == "" && len(pod.Status.PodIPs) == 0 {
			fenced.unreported, _ = time.Parse(time.RFC3339, pod.Metadata.CreationTimestamp) // Without it, it may have started.
		}
		for _, ip := range pod.Status.PodIPs {
			// The address of a pod in the host's network is the host's own.
			if address, err := netip.ParseAddr(ip.IP); err == nil && !pod.Spec.HostNetwork {
				fenced.Addresses = append(fenced.Addresses, address)
			}
		}
		all = append(all, fenced)
	}
	slices.SortStableFunc(all, func(a, b FencedPod) int { return strings.Compare(a.UID, b.UID) })
	if len(all) > maxFencedPods {
		return nil, fmt.Errorf("more than %d pods use its data", maxFencedPods)
	}
	return all, err
}

// prepareFailover keeps a healthy primary ready for a failover. It sends the primary the pods, with their IP addresses,
// that the primary must silence if its lease expires. It then returns what would block a failover: the pods could not
// start on the copy target, or one has no address yet. The list is sent before these checks, because an outdated list
// could silence an unrelated pod that has been given a listed address.
func (c *Controller) prepareFailover(ctx context.Context, record *plan.Record, revision steps.Revision) error {
	ctx = kube.WithView(ctx) // A failover reads the pods afresh, and waits unless the lease names those.
	pods, err := c.podsToFence(ctx, record)
	if err != nil {
		return err
	}
	node, err := c.primaryNode(ctx, record)
	if err != nil {
		return err
	}
	fenced := FencedPods{
		Name:     record.Name,
		Revision: revision,
		Voters:   c.Hosts.VoterNames(),
		Pods:     pods,
		NodeBoot: node.Boot,
	}
	if record.Copy != nil {
		fenced.CopyFreshFor = record.AutoFailover.MaxLoss - c.Hosts.Now().Sub(copyCurrentAt(record, c.stateOf(record.Name)))
	}
	if err := c.Hosts.Call(ctx, record.Primary.Host, PathLeasePods, fenced, nil); err != nil {
		return fmt.Errorf("%s holds no lease: %w", record.Primary.Host, err)
	}
	// Skip the check during a failover, to spare the API, and for an unreachable target, which is reported elsewhere.
	if !record.Work.IsAutoFailover() && c.Hosts.Alive(record.CopyTarget.Host) {
		err = c.checkFailoverTarget(ctx, record, record.CopyTarget)
	}
	if err == nil && record.NeedsHostFence() {
		return c.CheckHostFence(record.Primary.Host)
	}
	podLacksAddress := len(fenced.Checksums()) < len(pods) // Checksums leaves out the pods without an address.
	if err == nil && podLacksAddress {
		return errors.New("one of its pods has not started, and has no address to fence")
	}
	return err
}

// ReadLeaseTerms reads a workload's record from this host's disk, below root. It returns the revision, and the terms by
// which a voter grants a lease: which host is the primary, whether it needs a lease, and whether that is revoked. found
// is false if the record is missing or damaged. A deleted workload leaves a tombstone, a revision without content,
// which counts as found and has zero terms.
func ReadLeaseTerms(root, name string) (_ steps.Revision, _ plan.LeaseTerms, found bool) {
	state := steps.ReadState(root, name)
	if saved := decodeSavedRecord(name, state); saved != nil {
		return state.Revision, saved.Record.LeaseTerms(), true
	}
	return state.Revision, plan.LeaseTerms{}, isTombstone(state)
}
