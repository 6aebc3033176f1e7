package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/podspec"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

// This file finds out whether the pods of a workload could start on another host. [plan.JudgeStart] decides.

// targetReport is what the last check has found of the host to which a workload would fail over.
type targetReport struct {
	host string
	at   time.Time
	plan.Prospect
	// unsuitable means that another host might do better. A host that is only cordoned or booting is not unsuitable.
	unsuitable bool
	checked    bool // the check has got far enough to tell that
}

// unsuitableError is the error of a check whose report is unsuitable.
type unsuitableError struct{ error }

// checkFailoverTarget returns why a workload could not fail over to place, or nil if it could. It leaves the details
// in the worker's state.
func (c *Controller) checkFailoverTarget(ctx context.Context, record *plan.Record, place plan.Place) error {
	report, err := c.examineTarget(kube.WithView(ctx), record, place) // checkRecoverable reads afresh.
	c.mu.Lock()
	defer c.mu.Unlock()
	if w := c.workers[record.Name]; w != nil {
		// A check that has failed disproves nothing.
		if last := w.state.target; report.checked || !last.unsuitable || last.host != place.Host {
			w.state.target = report
		}
	}
	if err == nil && report.Lacks != "" && !offTargetCheck {
		err = errors.New(report.Lacks)
	}
	if err != nil && report.unsuitable {
		return unsuitableError{err}
	}
	return err
}

// examineTarget fails unless the primary can silence the pods, they need no data that the copy lacks, and the
// scheduler would put them on the host of place. It then reports what that host has for them.
func (c *Controller) examineTarget(ctx context.Context, record *plan.Record, place plan.Place) (targetReport, error) {
	report := targetReport{host: place.Host, at: time.Now()}
	templates, uncopied, err := c.findUncopied(ctx, record, place)
	if err != nil {
		return report, err
	}
	if why := templates.WhyUnfenceable(); why != "" && !record.NeedsHostFence() {
		return report, errors.New(why)
	}
	if uncopied != "" {
		return report, errors.New(uncopied)
	}
	if place.Host == "" {
		return report, errors.New("no other host takes its copies")
	}
	host, err := c.schedulerView(ctx, record, place)
	if err != nil {
		return report, err
	}
	if why := cmp.Or(host.Unavailable, host.Pinned); why != "" {
		report.unsuitable = host.Pinned != "" || host.Full
		report.checked = report.unsuitable
		return report, errors.New(cannotStart(place, why))
	}
	report.Prospect, err = c.askAndJudge(ctx, record, templates.Needs(), place)
	report.unsuitable = report.Lacks != ""
	report.checked = err == nil
	return report, err
}

// findUncopied returns the pod templates of a workload, and why they need data that a copy at place lacks, or "".
func (c *Controller) findUncopied(ctx context.Context, record *plan.Record, place plan.Place) (podspec.Templates, string, error) {
	workload := c.workloadOf(record.Name)
	templates, err := workload.Templates(ctx, record)
	if err != nil {
		return nil, "", err
	}
	pinnedByVolume, err := workload.WhyPinned(ctx, record, place)
	return templates, cmp.Or(templates.HostPathWarning(), pinnedByVolume), err
}

// askAndJudge is judgeHost for a host that has not been surveyed.
func (c *Controller) askAndJudge(ctx context.Context, record *plan.Record, needs podspec.Needs, place plan.Place) (plan.Prospect, error) {
	host := plan.HostInfo{Place: place}
	if len(needs.Paths) > 0 || pullsAlways(needs) { // Otherwise Kubernetes knows all, and no root step is needed.
		args := steps.Args{Name: record.Name, Disk: place.Disk, HostPaths: pathsOf(needs)}
		release := c.takeStepTurn(ctx, record)
		err := c.Hosts.Ask(ctx, place.Host, steps.Look, args, &host.Facts)
		release()
		if err != nil {
			return plan.Prospect{}, fmt.Errorf("ask %s what it has for the pods: %w", place.Host, err)
		}
	}
	return c.judgeHost(ctx, record, needs, host)
}

// knownLack returns what a host is known to lack for the pods of a workload, or "". A check that fails knows of nothing.
func (c *Controller) knownLack(ctx context.Context, record *plan.Record, place plan.Place) string {
	templates, err := c.workloadOf(record.Name).Templates(ctx, record)
	if err != nil || !Usable(c.Hosts, place.Host) {
		return ""
	}
	prospect, _ := c.askAndJudge(ctx, record, templates.Needs(), place)
	return prospect.Lacks
}

// schedulerView returns whether the Node of place takes new pods (Unavailable), and those of a workload (Pinned).
func (c *Controller) schedulerView(ctx context.Context, record *plan.Record, place plan.Place) (plan.HostInfo, error) {
	nodes, err := c.Kube.NodeList(ctx)
	if err != nil {
		return plan.HostInfo{}, err
	}
	hosts := []plan.HostInfo{{Place: place, NodeName: place.Node}}
	// No address is needed, since the Node's name is known, and no pods, since judgeHost checks the memory.
	addNodeInfo(&hosts[0], "", nodes, nil)
	err = c.workloadOf(record.Name).MarkUnfitHosts(ctx, record, hosts, nodes)
	return hosts[0], err
}

func pathsOf(needs podspec.Needs) (paths []string) {
	for _, needed := range needs.Paths {
		paths = append(paths, needed.Path)
	}
	return paths
}

func pullsAlways(needs podspec.Needs) bool {
	return slices.ContainsFunc(needs.Images, func(image podspec.Image) bool { return image.Policy == podspec.PullAlways })
}

// markLacking sets Lacks for the surveyed hosts on which the pods would not start.
func (c *Controller) markLacking(ctx context.Context, record *plan.Record, needs podspec.Needs, hosts []plan.HostInfo) error {
	for i, host := range hosts {
		if host.Unavailable != "" || host.Host == record.Primary.Host || len(needs.Images) == 0 {
			continue
		}
		prospect, err := c.judgeHost(ctx, record, needs, host)
		if err != nil {
			return err
		}
		hosts[i].Lacks = prospect.Lacks
	}
	return nil
}

// judgeHost adds what Kubernetes knows of a host to its own facts, and compares that with the needs of a workload.
func (c *Controller) judgeHost(ctx context.Context, record *plan.Record, needs podspec.Needs, host plan.HostInfo) (plan.Prospect, error) {
	var node struct{ Status plan.NodeStatus }
	err := c.Kube.Get(ctx, "/api/v1/nodes/"+host.Node, &node)
	offer := node.Status.Offer(host.Host)
	offer.Paths = host.HostPaths
	offer.LastPull = record.Pulls[host.Host]
	offer.Resolvers = host.Resolvers
	if err == nil && len(needs.Requests) > 0 {
		err = c.addLoads(ctx, &offer, record, host.Node)
	}
	if err == nil && pullsAlways(needs) {
		err = c.addOwnDNS(ctx, &offer, record, needs)
	}
	if err != nil {
		return plan.Prospect{}, err
	}
	return plan.JudgeStart(needs, offer), nil
}

// addLoads fills in what the pods on a Node request, and which other workloads would arrive there first. Of those that
// fail over together, the order of the names decides.
func (c *Controller) addLoads(ctx context.Context, offer *plan.Offer, record *plan.Record, node string) error {
	loads, err := c.loads.get(ctx, c.Kube)
	if err != nil {
		return err
	}
	offer.Requested = loads.on(node)
	records := c.knownRecords()
	slices.SortStableFunc(records, func(a, b plan.Record) int { return strings.Compare(a.Name, b.Name) })
	for _, other := range records {
		wouldMove := other.NeedsLease() &&
			other.Name < record.Name &&
			other.Primary.Host == record.Primary.Host &&
			other.CopyTarget.Host == offer.Host &&
			!c.stateOf(other.Name).target.unsuitable
		hasMoved := other.Primary.Host == offer.Host && other.LastRecovery != nil
		if !wouldMove && !hasMoved {
			continue
		}
		// A pod that is on its way is listed on the old Node, or on none.
		namespace := c.namesOf(other.Name).Namespace
		rival := plan.Rival{Subject: api.AppSubject(other.Name), Requests: loads.of(&other, namespace, record.Primary.Node)}
		offer.Rivals = append(offer.Rivals, rival)
	}
	return nil
}

// addOwnDNS fills in whether a workload is a DNS server, and its addresses.
func (c *Controller) addOwnDNS(ctx context.Context, offer *plan.Offer, record *plan.Record, needs podspec.Needs) error {
	var services kube.APIServiceList
	if err := c.Kube.Get(ctx, "/api/v1/namespaces/"+c.namesOf(record.Name).Namespace+"/services", &services); err != nil {
		return err
	}
	const dnsPort = 53
	primary, _ := c.Hosts.Member(record.Primary.Host)
	offer.OwnAddresses = []string{c.VIP, primary.Addr}
	offer.ServesDNS = needs.Requests[podspec.PortPrefix+"53/UDP"] > 0
	for _, service := range services.Items {
		for _, port := range service.Spec.Ports {
			if port.Port != dnsPort {
				continue
			}
			offer.ServesDNS = true
			offer.OwnAddresses = slices.Concat(offer.OwnAddresses, service.Spec.ExternalIPs, []string{service.Spec.ClusterIP})
			for _, ingress := range service.Status.LoadBalancer.Ingress {
				offer.OwnAddresses = append(offer.OwnAddresses, ingress.IP)
			}
		}
	}
	return nil
}

// podLoad is what one pod requests.
type podLoad struct {
	namespace, node string
	claims          []string
	requests        podspec.Resources
}

type podLoads []podLoad

// on returns what the pods on a Node request.
func (l podLoads) on(node string) podspec.Resources {
	sum := podspec.Resources{}
	for _, pod := range l {
		if pod.node == node {
			sum.Add(pod.requests)
		}
	}
	return sum
}

// of returns what the pods of a record request that are on a Node, or on none.
func (l podLoads) of(record *plan.Record, namespace, node string) podspec.Resources {
	sum := podspec.Resources{}
	isOwn := func(claim string) bool { return slices.Contains(record.ClaimNames(), claim) }
	for _, pod := range l {
		belongs := pod.namespace == namespace && (api.AppService(record.Name) == "" || slices.ContainsFunc(pod.claims, isOwn))
		if belongs && (pod.node == node || pod.node == "") {
			sum.Add(pod.requests)
		}
	}
	return sum
}

// loadCache has the requests of all pods. The guards share it, since the list is the largest that relevo reads.
type loadCache struct {
	mu     sync.Mutex
	readAt time.Time
	loads  podLoads // never changed once it is returned
}

func (l *loadCache) get(ctx context.Context, client Kubernetes) (podLoads, error) {
	const life = 30 * time.Second
	l.mu.Lock()
	loads := l.loads
	fresh := time.Since(l.readAt) < life
	l.mu.Unlock()
	if fresh {
		return loads, nil
	}
	var pods struct{ Items podspec.Templates }
	if err := client.Get(ctx, "/api/v1/pods?fieldSelector=status.phase!=Failed,status.phase!=Succeeded", &pods); err != nil {
		return nil, err
	}
	loads = podLoads{}
	for _, pod := range pods.Items {
		load := podLoad{namespace: pod.Metadata.Namespace, node: pod.Spec.NodeName, requests: pod.Requests()}
		for _, volume := range pod.Spec.Volumes {
			load.claims = append(load.claims, volume.PersistentVolumeClaim.ClaimName)
		}
		loads = append(loads, load)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.loads = loads
	l.readAt = time.Now()
	return loads, nil
}

// forget is for the start of a command, since the operator may just have made room.
func (l *loadCache) forget() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.readAt = time.Time{}
}

// targetReport returns the last report about the record's copy target, or the zero value.
func (s workerState) targetReport(record *plan.Record) targetReport {
	if s.target.host != record.CopyTarget.Host || !record.NeedsLease() {
		return targetReport{}
	}
	return s.target
}

// seekBetterTarget replaces a copy target on which the pods could not start, if another host could run them and the
// operator has not named the present one. It reports whether it has changed the record. A survey runs a root step on
// each host, so it is rare, except while a host has just returned.
func (t *Task) seekBetterTarget(ctx context.Context) bool {
	record := t.Record
	pause := time.Hour
	if t.Hosts.Now().Sub(t.Hosts.LastReturn()) < RetryAfter {
		pause = time.Minute
	}
	unsuitable := t.controller.stateOf(record.Name).targetReport(record).unsuitable
	if !unsuitable || record.CopyTargetPinned || time.Since(t.worker.targetSoughtAt) < pause {
		return false
	}
	t.worker.targetSoughtAt = time.Now()
	target, why, err := t.chooseCopyTarget(ctx)
	if err != nil || why != nil || target.Host == record.CopyTarget.Host {
		return false
	}
	t.Warn("its copies now go to " + target.Host + ", since its pods could not start on " + record.CopyTarget.Host)
	record.CopyTarget = target
	record.AddPlace(target)
	t.worker.targetSoughtAt = time.Time{} // Only a pull will show whether the new one can get the images.
	return true
}
