package host

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host/takeover"
	"relevo.dev/relevo/agent/kube"
)

// Kubernetes cleans up in the Kubernetes API after a promotion: the Leases of controllers that are gone, and the Nodes
// of earlier masters.
type Kubernetes interface {
	takeover.Cluster
	Nodes(ctx context.Context) ([]kube.Node, error)
	// LostHosts lists the hosts, by relevo's names, whose Node objects are marked as lost.
	LostHosts(ctx context.Context) ([]string, error)
	// MarkOutOfService marks the Node of a host as out of service, so that Kubernetes frees its pods and volumes. If no
	// Node has the host's name, the Node with the address addr is taken. It refuses while the host answers.
	// already means that the Node had the mark. The error is [ErrNoNodes] in a cluster without any.
	MarkOutOfService(ctx context.Context, host, addr, why string) (already bool, err error)
	// LostHostAnswers reports whether a host whose Node is marked as lost answers at that Node's address.
	LostHostAnswers(ctx context.Context, host string) bool
	// UnmarkLost removes the mark "lost" from the Node of a host that is back.
	UnmarkLost(ctx context.Context, host string) error
}

// ErrNoNodes means that no kubelet has registered, as where own units run only an API server.
var ErrNoNodes = errors.New("Kubernetes has no Nodes")

// kubeletPort is the default port of a kubelet.
const kubeletPort = "10250"

// kubeCluster is the real [Kubernetes].
type kubeCluster struct {
	kubeletPort string

	api   *kubeAPI
	units []string            // those whose Leases may be cleared; see controllerUnits
	kind  controlplane.Traits // decides which labels the Node of a master has
	now   func() time.Time
}

// nodeNames maps relevo's names of hosts to their Node names, which each master records in Kubernetes with the test
// write of its promotion. A host without such a record maps to its own name. The map is complete even if there is an
// error.
func (k *kubeCluster) nodeNames(ctx context.Context, client *kube.Client, hosts ...string) (map[string]string, error) {
	recorded, err := client.NodeNames(ctx)
	names := map[string]string{}
	for _, host := range hosts {
		names[host] = host
		if name := recorded[host]; name != "" {
			names[host] = name
		}
	}
	return names, err
}

// ClearLeases frees the leader-election Leases whose holders are certainly gone (see [reasonToClear]), so that this
// host's controllers need not wait for them to expire. succession names the earlier masters. It returns a description
// of what it cleared.
func (k *kubeCluster) ClearLeases(ctx context.Context, succession takeover.Succession) (string, error) {
	if len(succession.Holders) == 0 {
		return "", nil
	}
	client, err := k.api.connect(cachedClient)
	if err != nil {
		return "", err
	}
	names, err := k.nodeNames(ctx, client, succession.Holders...)
	if err != nil {
		return "", err
	}
	leases, err := client.Leases(ctx)
	if err != nil {
		return "", err
	}
	var cleared []string
	var errs []error
	for _, lease := range leases {
		why := reasonToClear(lease, succession, names, k.units, k.now())
		if why == "" {
			continue
		}
		if err := client.ClearLease(ctx, lease); err != nil {
			errs = append(errs, err)
			continue
		}
		cleared = append(cleared, fmt.Sprintf("lease %s of %s cleared (%s)", lease.Name, lease.Host(), why))
	}
	return strings.Join(cleared, "; "), errors.Join(errs...)
}

// reasonToClear returns why the holder of a Lease is certainly gone, or "" if it may be alive. The holder is gone if:
//
//   - it is a unit of the control plane on a host that held an earlier term (the Lease kube-scheduler belongs to the unit
//     kube-scheduler.service). That unit has stopped, or the term could not have passed to another host;
//   - it ran on the previous master, and the fence command has confirmed that this host is off;
//   - it ran on the previous master, that host was lost, and the Lease has expired.
//
// Any other program on a host that released its term is still running, and keeps its Lease. names maps the holders of
// earlier terms to their Node names.
func reasonToClear(lease kube.Lease, succession takeover.Succession, names map[string]string, units []string, now time.Time) string {
	isHeldOn := func(host string) bool {
		shortName, _, _ := strings.Cut(strings.ToLower(names[host]), ".")
		return lease.Host() == host || lease.Host() == shortName
	}
	onEarlierMaster := slices.ContainsFunc(slices.Sorted(maps.Keys(names)), isHeldOn)
	onPreviousMaster := succession.Previous != "" && isHeldOn(succession.Previous)
	switch {
	case onEarlierMaster && slices.Contains(units, lease.Name+".service"):
		return "its control plane is stopped"
	case onPreviousMaster && succession.Fenced:
		return "its host is off"
	case onPreviousMaster && !succession.Planned && lease.Expired(now):
		return "its host is lost, and it has expired"
	}
	return ""
}

// moveServerLabels removes the control-plane labels from the Nodes of the earlier masters in names, and describes each
// change. k3s never removes them, and would wait for these hosts when it rotates the keys of its Secrets. kubeadm sets
// the labels only once, so with kubeadm this host's own Node also gets them here.
func (k *kubeCluster) moveServerLabels(ctx context.Context, client *kube.Client, names map[string]string) (changes []string, err error) {
	var errs []error
	role := kube.RoleOfK3s
	switch {
	case k.kind.Pods: // kubeadm
		role = kube.RoleOfKubeadm
		errs = append(errs, client.Server(ctx, k.api.kubeNode()))
	case !k.kind.OneProgram: // neither kubeadm nor k3s, so there are no such labels
		return nil, nil
	}
	for _, host := range slices.Sorted(maps.Keys(names)) {
		removed, err := client.NoServer(ctx, names[host], role)
		if removed {
			changes = append(changes, "node "+names[host]+" not labelled as a server any more")
		}
		errs = append(errs, err)
	}
	return changes, errors.Join(errs...)
}

// MarkLost updates the Nodes after a promotion. It removes the mark "lost" from this host's Node, and the control-plane
// labels from those of earlier masters. If the change was no planned switchover, it marks the previous master's Node as
// lost. It returns a description of the changes.
func (k *kubeCluster) MarkLost(ctx context.Context, succession takeover.Succession) (string, error) {
	client, err := k.api.connect(cachedClient)
	if err != nil {
		return "", err
	}
	if k.api.kubeNode != nil {
		if err := client.Unmark(ctx, k.api.kubeNode()); err != nil {
			return "", err
		}
	}
	earlierMasters := slices.Clone(succession.Holders)
	if succession.Previous != "" && !slices.Contains(earlierMasters, succession.Previous) { // the history is limited, and may lack the previous master
		earlierMasters = append(earlierMasters, succession.Previous)
	}
	if len(earlierMasters) == 0 {
		return "", nil
	}
	names, err := k.nodeNames(ctx, client, earlierMasters...)
	if err != nil {
		return "", err
	}
	changes, labelsErr := k.moveServerLabels(ctx, client, names)
	if succession.Previous == "" || succession.Planned {
		return strings.Join(changes, "; "), labelsErr
	}
	name := names[succession.Previous]
	nodeExists, err := client.MarkLost(ctx, name, succession.Previous, fmt.Sprintf("term %d: %s", succession.Term, succession.Reason), succession.Fenced)
	switch {
	case err != nil || !nodeExists:
	case succession.Fenced:
		changes = append(changes, "node "+name+" marked as lost and out of service")
	default:
		changes = append(changes, "node "+name+" marked as lost")
	}
	return strings.Join(changes, "; "), errors.Join(labelsErr, err)
}

func (k *kubeCluster) Nodes(ctx context.Context) ([]kube.Node, error) {
	client, err := k.api.connect(cachedClient)
	if err != nil {
		return nil, err
	}
	return client.NodeList(ctx)
}

// LostHosts returns relevo's names of the hosts whose Nodes are marked as lost, sorted.
func (k *kubeCluster) LostHosts(ctx context.Context) ([]string, error) {
	client, err := k.api.connect(cachedClient)
	if err != nil {
		return nil, err
	}
	lost, err := client.Lost(ctx)
	return slices.Sorted(maps.Keys(lost)), err
}

// MarkOutOfService marks a host's Node as out of service, so that Kubernetes frees its pods and volumes. It finds the
// Node by the host's name, or else by the address addr. It refuses while the host answers, because two pods could then
// write the same data.
func (k *kubeCluster) MarkOutOfService(ctx context.Context, host, addr, why string) (already bool, err error) {
	client, err := k.api.connect(cachedClient)
	if err != nil {
		return false, err
	}
	names, _ := k.nodeNames(ctx, client, host) // after an error, the host's own name is used
	nodes, err := client.NodeList(ctx)
	i := slices.IndexFunc(nodes, func(n kube.Node) bool { return n.Name == names[host] })
	if i < 0 {
		i = slices.IndexFunc(nodes, func(n kube.Node) bool { return n.Address == addr && addr != "" })
	}
	switch {
	case err != nil:
		return false, err
	case len(nodes) == 0:
		return false, ErrNoNodes
	case i < 0:
		return false, fmt.Errorf("Kubernetes has no Node of %[1]s: `kubectl get nodes` lists them. If it was deleted while a volume still waits for it, "+
			"type `echo '{\"apiVersion\":\"v1\",\"kind\":\"Node\",\"metadata\":{\"name\":%[2]q}}' | kubectl create -f -` and try again", host, names[host])
	case k.kubeletAnswers(ctx, nodes[i].Address):
		// A new card cannot be told from an old one whose kubelet has stopped, and whose containers still run.
		return false, fmt.Errorf("%s is on, since it answers at %s: if only its agent has stopped, type `sudo systemctl restart relevo` there; "+
			"otherwise switch it off first, or two could write the same data. "+
			"If a new card or another device has that address now, unplug it, repeat this command, and plug it in again", host, nodes[i].Address)
	}
	return nodes[i].Off && !nodes[i].FenceTaint, client.MarkOff(ctx, nodes[i].Name, host, why)
}

// kubeletAnswers reports whether the host at addr is on, by connecting to the kubelet's port. A refused connection
// counts as an answer.
func (k *kubeCluster) kubeletAnswers(ctx context.Context, addr string) bool {
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", net.JoinHostPort(addr, k.kubeletPort))
	if err == nil {
		conn.Close()
	}
	return addr != "" && (err == nil || errors.Is(err, syscall.ECONNREFUSED))
}

// LostHostAnswers reports whether a host whose Node is marked as lost answers at that Node's address.
func (k *kubeCluster) LostHostAnswers(ctx context.Context, host string) bool {
	client, err := k.api.connect(cachedClient)
	if err != nil {
		return false
	}
	nodes, _ := client.NodeList(ctx)
	return slices.ContainsFunc(nodes, func(n kube.Node) bool { return n.Labels[kube.LostMaster] == host && k.kubeletAnswers(ctx, n.Address) })
}

// UnmarkLost removes the mark "lost" from the Node of a host that is back. It does nothing if the Node has no such mark.
func (k *kubeCluster) UnmarkLost(ctx context.Context, host string) error {
	client, err := k.api.connect(cachedClient)
	if err != nil {
		return err
	}
	lostNodes, err := client.Lost(ctx)
	if err != nil || lostNodes[host] == "" {
		return err
	}
	return client.Unmark(ctx, lostNodes[host])
}
