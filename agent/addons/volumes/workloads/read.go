package workloads

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"

	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/workloads/judge"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/sanitize"
)

// fromCache lets the API server answer from its memory, which spares the datastore and the card.
const fromCache = "?resourceVersion=0"

// read collects all that package judge needs. The number of requests does not grow with that of the workloads.
func (s *Service) read(ctx context.Context, controller *storage.Controller) (*judge.Cluster, error) {
	c := &judge.Cluster{Refusals: s.refusals.recent()}
	client := controller.Kube
	memo := &controller.Memo
	ahead := s.cluster.ClockAhead(s.cluster.Config.Node) // The API server has this host's clock.
	if ahead != 0 {
		memo = nil // The times in the objects are changed below.
	}
	var err error
	if c.Controllers, err = readControllers(ctx, client, memo); err != nil || len(c.Controllers) == 0 { // An operator is one itself.
		return c, err
	}
	var podsErr, volumesErr, hostsErr, recordsErr, homesErr, consentsErr error
	var wg sync.WaitGroup
	wg.Go(func() { c.Pods, podsErr = readPods(ctx, client, memo) })
	wg.Go(func() {
		c.Volumes, c.Attached, volumesErr = readVolumes(ctx, client, memo)
		s.readReplicas(ctx, client, c)
	})
	wg.Go(func() { c.Consents, consentsErr = readConsents(ctx, client) })
	wg.Go(func() { c.Hosts, hostsErr = s.readHosts(ctx, client) })
	wg.Go(func() { c.Records, recordsErr = controller.Overviews(ctx) })
	wg.Go(func() { c.Losses, _ = s.mover.Losses(ctx) }) // They only explain an outage.
	wg.Go(func() { c.Homes, homesErr = readHomes(ctx, client) })
	wg.Go(func() {
		var err error
		if c.Network, err = readNetwork(ctx, client, controller.VIP); err != nil { // The rest of the list matters more.
			s.cluster.Log.Debug("cannot read how clients reach the services", "err", err)
		}
	})
	c.Outlook = controller.Outlook()
	wg.Wait()
	for i, h := range c.Hosts {
		if err := controller.CheckHostFence(h.Name); err != nil {
			c.Hosts[i].NoFence = err.Error()
		}
	}
	if ahead != 0 {
		for _, objects := range []any{&c.Controllers, &c.Pods, &c.Hosts} {
			sanitize.Shift(objects, -ahead)
		}
	}
	c.Now = s.cluster.Now()
	return c, cmp.Or(podsErr, volumesErr, hostsErr, recordsErr, homesErr, consentsErr)
}

func readControllers(ctx context.Context, client storage.Kubernetes, memo *kube.Memo) (all []judge.Controller, err error) {
	for _, kind := range []string{judge.Deployment, judge.StatefulSet} {
		decode := func(text json.RawMessage) (judge.Controller, error) { return judge.NewController(kind, text) }
		some, err := kube.List(ctx, client, memo, "/apis/apps/v1/"+strings.ToLower(kind)+"s"+fromCache, decode)
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	return all, nil
}

func readPods(ctx context.Context, client storage.Kubernetes, memo *kube.Memo) ([]judge.Pod, error) {
	const path = "/api/v1/pods" + fromCache + "&fieldSelector=status.phase!=Failed,status.phase!=Succeeded"
	return kube.List(ctx, client, memo, path, kube.Unmarshal[judge.Pod])
}

func readNetwork(ctx context.Context, client storage.Kubernetes, vip string) (judge.Network, error) {
	const group = "/apis/networking.k8s.io/v1"
	n := judge.Network{VIP: vip}
	for path, items := range map[string]any{"/api/v1/services": &n.Services, group + "/ingresses": &n.Ingresses, group + "/ingressclasses": &n.Classes} {
		if err := client.Get(ctx, path+fromCache, &struct{ Items any }{items}); err != nil {
			return judge.Network{}, err
		}
	}
	return n, nil
}

func readVolumes(ctx context.Context, client storage.Kubernetes, memo *kube.Memo) (volumes []judge.Volume, attached []string, err error) {
	if volumes, err = kube.List(ctx, client, memo, "/api/v1/persistentvolumes"+fromCache, kube.Unmarshal[judge.Volume]); err != nil {
		return nil, nil, err
	}
	var attachments struct {
		Items []struct {
			Spec struct {
				Source struct{ PersistentVolumeName string }
			}
		}
	}
	err = client.Get(ctx, "/apis/storage.k8s.io/v1/volumeattachments"+fromCache, &attachments)
	for _, item := range attachments.Items {
		attached = append(attached, item.Spec.Source.PersistentVolumeName)
	}
	return volumes, attached, err
}

func (s *Service) readHosts(ctx context.Context, client storage.Kubernetes) (hosts []judge.Host, err error) {
	nodes, err := client.NodeList(ctx)
	if err != nil {
		return nil, err
	}
	var capacities []judge.Capacity
	if err := client.Get(ctx, "/api/v1/nodes"+fromCache, &struct{ Items *[]judge.Capacity }{&capacities}); err != nil {
		return nil, err
	}
	known := slices.DeleteFunc(s.cluster.KnownMembers(), func(m gossip.Member) bool { return s.cluster.Port.Guest(m.Node) })
	members, replaced := membersByNode(known, nodes)
	for _, node := range nodes {
		host := judge.Host{Node: node, Name: node.Name}
		if i := slices.IndexFunc(capacities, func(c judge.Capacity) bool { return c.Metadata.Name == node.Name }); i >= 0 {
			host.Capacity = capacities[i]
		}
		if member, found := members[node.Name]; found {
			host.Name = member.Node
			host.Member = true
			host.Silent = member.Status != gossip.Alive
			host.Announced = s.cluster.AbsenceOf(member).Begun || member.Status == gossip.Left
			host.Excused = s.cluster.ExcusedAbsence(member).OutlastsRestart()
			host.Changed = s.cluster.StatusTimes.Since(member.Node)
		}
		host.Removed = !host.Member && (slices.Contains(replaced, node.Name) || s.cluster.Roster().WasRemoved(node.Name))
		if host.Silent || node.NotReady != "" {
			lease, err := client.NodeLease(ctx, node.Name)
			if err != nil {
				return nil, err
			}
			host.LastHeard = lease.Written
		}
		hosts = append(hosts, host)
	}
	return hosts, nil
}

// membersByNode finds the Node of each member. A replacement with another host name registers a new Node, and the one
// that is named like the member stays behind: replaced lists those.
func membersByNode(known []gossip.Member, nodes []kube.Node) (members map[string]gossip.Member, replaced []string) {
	members = map[string]gossip.Member{}
	for _, member := range known {
		members[pods.NodeOf(member, nil, nodes).Name] = member
	}
	for _, old := range nodes {
		member, found := members[old.Name]
		if !found || old.NotReady == "" || old.Address == member.Addr {
			continue
		}
		if i := slices.IndexFunc(nodes, func(n kube.Node) bool { return n.Address == member.Addr && members[n.Name].Node == "" }); i >= 0 {
			members[nodes[i].Name] = member
			delete(members, old.Name)
			replaced = append(replaced, old.Name)
		}
	}
	return members, replaced
}
