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

// Kubernetes tidies the API up after a promotion: the leases of controllers that are gone, and the Node
// objects of earlier masters.
type Kubernetes interface {
	takeover.Cluster
	Nodes(ctx context.Context) ([]kube.Node, error)
	// Lost lists the hosts, by relevo's names, whose Node objects are marked as lost.
	Lost(ctx context.Context) ([]string, error)
	// MarkOff marks the Node of a host as out of service, so that Kubernetes frees its pods and volumes. addr finds a
	// Node of another name. It refuses while the host answers.
	MarkOff(ctx context.Context, host, addr, why string) error
	// Answers reports whether the marked Node of a host answers at its address.
	Answers(ctx context.Context, host string) bool
	// Returned removes the mark of a host that is back.
	Returned(ctx context.Context, host string) error
}

// kubeCluster is the real [Kubernetes].
type kubeCluster struct {
	api   *kubeAPI
	units []string
	kind  controlplane.Traits // k3s and kubeadm label the Nodes of servers
	now   func() time.Time
}

// nodeNames returns the names of hosts in Kubernetes. A host that noted none there has the same name.
func (k *kubeCluster) nodeNames(ctx context.Context, c *kube.Client, hosts ...string) (map[string]string, error) {
	noted, err := c.NodeNames(ctx)
	out := map[string]string{}
	for _, h := range hosts {
		out[h] = h
		if n := noted[h]; n != "" {
			out[h] = n
		}
	}
	return out, err
}

// ClearLeases clears the leases for which [reasonToClear] finds a reason.
func (k *kubeCluster) ClearLeases(ctx context.Context, s takeover.Succession) (string, error) {
	if len(s.Holders) == 0 {
		return "", nil
	}
	c, err := k.api.connect(false)
	if err != nil {
		return "", err
	}
	names, err := k.nodeNames(ctx, c, s.Holders...)
	if err != nil {
		return "", err
	}
	leases, err := c.Leases(ctx)
	if err != nil {
		return "", err
	}
	var did []string
	var errs []error
	for _, l := range leases {
		why := reasonToClear(l, s, names, k.units, k.now())
		if why == "" {
			continue
		}
		if err := c.ClearLease(ctx, l); err != nil {
			errs = append(errs, err)
			continue
		}
		did = append(did, fmt.Sprintf("lease %s of %s cleared (%s)", l.Name, l.Host(), why))
	}
	return strings.Join(did, "; "), errors.Join(errs...)
}

// reasonToClear tells why the holder of a lease is surely gone; "" = it may live:
//
//   - It is a unit of the control plane (the lease kube-scheduler, the unit
//     kube-scheduler.service) of a host that held an earlier term: that unit is stopped,
//     or the term could not have been given away.
//   - Its host is off: a fence device has confirmed that.
//   - Its host was lost, and it has not renewed for as long as the lease lasts.
//
// Whatever else runs on a host that gave its term back lives on, and keeps its lease. names maps the
// holders of earlier terms to their names in Kubernetes.
func reasonToClear(l kube.Lease, s takeover.Succession, names map[string]string, units []string, now time.Time) string {
	is := func(host string) bool {
		short, _, _ := strings.Cut(strings.ToLower(names[host]), ".")
		return l.Host() == host || l.Host() == short
	}
	earlier := slices.ContainsFunc(slices.Sorted(maps.Keys(names)), is)
	previous := s.Previous != "" && is(s.Previous)
	switch {
	case earlier && slices.Contains(units, l.Name+".service"):
		return "its control plane is stopped"
	case previous && s.Fenced:
		return "its host is off"
	case previous && !s.Planned && l.Expired(now):
		return "its host is lost, and it has expired"
	}
	return ""
}

// moveServerLabels removes the labels of a server from the Nodes of earlier masters. k3s only sets them, and
// would wait for these hosts when it rotates the keys of its secrets. kubeadm sets them once, so this host's own
// Node gets them here.
func (k *kubeCluster) moveServerLabels(ctx context.Context, c *kube.Client, names map[string]string) (did []string, err error) {
	var errs []error
	role := kube.RoleOfK3s
	switch {
	case k.kind.Pods:
		role = kube.RoleOfKubeadm
		errs = append(errs, c.Server(ctx, k.api.kubeNode()))
	case !k.kind.OneProgram:
		return nil, nil
	}
	for _, host := range slices.Sorted(maps.Keys(names)) {
		was, err := c.NoServer(ctx, names[host], role)
		if was {
			did = append(did, "node "+names[host]+" not labelled as a server any more")
		}
		errs = append(errs, err)
	}
	return did, errors.Join(errs...)
}

// MarkLost marks the Node of a master that did not give its term back, and removes this host's own mark.
func (k *kubeCluster) MarkLost(ctx context.Context, s takeover.Succession) (string, error) {
	c, err := k.api.connect(false)
	if err != nil {
		return "", err
	}
	if k.api.kubeNode != nil {
		if err := c.Unmark(ctx, k.api.kubeNode()); err != nil {
			return "", err
		}
	}
	earlier := slices.Clone(s.Holders)
	if s.Previous != "" && !slices.Contains(earlier, s.Previous) { // the history is limited, and may not have it any more
		earlier = append(earlier, s.Previous)
	}
	if len(earlier) == 0 {
		return "", nil
	}
	names, err := k.nodeNames(ctx, c, earlier...)
	if err != nil {
		return "", err
	}
	did, failed := k.moveServerLabels(ctx, c, names)
	if s.Previous == "" || s.Planned {
		return strings.Join(did, "; "), failed
	}
	name := names[s.Previous]
	there, err := c.MarkLost(ctx, name, s.Previous, fmt.Sprintf("term %d: %s", s.Term, s.Reason), s.Fenced)
	switch {
	case err != nil || !there:
	case s.Fenced:
		did = append(did, "node "+name+" marked as lost and out of service")
	default:
		did = append(did, "node "+name+" marked as lost")
	}
	return strings.Join(did, "; "), errors.Join(failed, err)
}

func (k *kubeCluster) Nodes(ctx context.Context) ([]kube.Node, error) {
	c, err := k.api.connect(false)
	if err != nil {
		return nil, err
	}
	return c.NodeList(ctx)
}

// Lost lists the hosts whose Nodes are marked.
func (k *kubeCluster) Lost(ctx context.Context) ([]string, error) {
	c, err := k.api.connect(false)
	if err != nil {
		return nil, err
	}
	lost, err := c.Lost(ctx)
	return slices.Sorted(maps.Keys(lost)), err
}

func (k *kubeCluster) MarkOff(ctx context.Context, host, addr, why string) error {
	c, err := k.api.connect(false)
	if err != nil {
		return err
	}
	names, _ := k.nodeNames(ctx, c, host) // without the canary it has its own name
	nodes, err := c.NodeList(ctx)
	i := slices.IndexFunc(nodes, func(n kube.Node) bool { return n.Name == names[host] })
	if i < 0 {
		i = slices.IndexFunc(nodes, func(n kube.Node) bool { return n.Address == addr && addr != "" })
	}
	switch {
	case err != nil:
		return err
	case i < 0:
		return fmt.Errorf("Kubernetes has no Node of %[1]s: `kubectl get nodes` lists them. If it was deleted while a volume still waits for it, "+
			"type `echo '{\"apiVersion\":\"v1\",\"kind\":\"Node\",\"metadata\":{\"name\":%[2]q}}' | kubectl create -f -` and try again", host, names[host])
	case kubeletAnswers(ctx, nodes[i].Address):
		return fmt.Errorf("%s is on, since it answers at %s: if only its agent has stopped, type `sudo systemctl restart relevo` there; otherwise switch it off first, or two could write the same data", host, nodes[i].Address)
	}
	return c.MarkOff(ctx, nodes[i].Name, host, why)
}

// kubeletAnswers reports whether a host is on. A refused connection says so, too.
func kubeletAnswers(ctx context.Context, addr string) bool {
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", net.JoinHostPort(addr, "10250"))
	if err == nil {
		conn.Close()
	}
	return addr != "" && (err == nil || errors.Is(err, syscall.ECONNREFUSED))
}

func (k *kubeCluster) Answers(ctx context.Context, host string) bool {
	c, err := k.api.connect(false)
	if err != nil {
		return false
	}
	nodes, _ := c.NodeList(ctx)
	return slices.ContainsFunc(nodes, func(n kube.Node) bool { return n.Labels[kube.LostMaster] == host && kubeletAnswers(ctx, n.Address) })
}

// Returned removes the mark of a host that is back.
func (k *kubeCluster) Returned(ctx context.Context, host string) error {
	c, err := k.api.connect(false)
	if err != nil {
		return err
	}
	lost, err := c.Lost(ctx)
	if err != nil || lost[host] == "" {
		return err
	}
	return c.Unmark(ctx, lost[host])
}
