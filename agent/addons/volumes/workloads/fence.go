package workloads

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/hostfence"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/workloads/judge"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
)

// consentsName is the ConfigMap that has a [judge.Consent] for some [judge.Service.Key].
const consentsName = "relevo-fenced-services"

const (
	// demandPause lies between two readings of all pods, which change in bursts.
	demandPause = 5 * time.Second
	// demandAge limits how long a change goes unnoticed that touches no pod, such as a failed replica.
	demandAge = 5 * time.Minute
	// fencePatience is how long `protect` waits for the hosts' leases.
	fencePatience = time.Minute
)

func readConsents(ctx context.Context, client storage.Kubernetes) (map[string]judge.Consent, error) {
	var stored struct{ Data map[string]judge.Consent }
	err := client.Get(ctx, configMaps+"/"+consentsName, &stored)
	return stored.Data, err
}

// readReplicas asks Longhorn, if a volume is from there. Without its answer the rest is still of use.
func (s *Service) readReplicas(ctx context.Context, client storage.Kubernetes, c *judge.Cluster) {
	if !slices.ContainsFunc(c.Volumes, judge.Volume.OnLonghorn) {
		return
	}
	if err := client.Get(ctx, "/apis/longhorn.io/v1beta2/replicas"+fromCache, &struct{ Items any }{&c.Replicas}); err != nil {
		s.cluster.WarnOnce("cannot read which hosts have the replicas of Longhorn", err)
	}
}

// Run has the fences follow their services, and keeps pods with their hostPaths, whenever this host is the master.
func (s *Service) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		switch controller := s.storage.Controller(); {
		case s.cluster.Simulated || s.cluster.Phase() != lease.Master:
			wait.On(ctx, s.phases)
		case controller == nil || controller.Context().Err() != nil:
			wait.For(ctx, time.Second/2)
		default:
			var wg sync.WaitGroup
			wg.Go(func() { s.keepHostPaths(controller) })
			s.keepFences(controller.Context(), controller)
			wg.Wait()
		}
	}
	return nil
}

// keepFences tells a keeper which hosts need a fence. Without any consent it sleeps until there is one.
func (s *Service) keepFences(ctx context.Context, controller *storage.Controller) {
	keeper := hostfence.NewKeeper(controller, s.cluster.Log)
	defer keeper.Wait()
	var wg sync.WaitGroup
	defer wg.Wait()
	watchPods := sync.OnceFunc(func() { wg.Go(func() { controller.Kube.WakeOnChange(ctx, "/api/v1/pods", s.podsChanged) }) })
	used := s.fences.InUse() // A restore of the cluster may have taken the consents away, and left the leases.
	backoff := wait.Backoff{First: time.Second, Longest: time.Minute}
	for s.returnConsents(ctx, controller.Kube) != nil && wait.For(ctx, backoff.Next()) {
	}
	for ctx.Err() == nil {
		consents, err := readConsents(ctx, controller.Kube)
		used = used || len(consents) > 0
		if err == nil && used {
			err = s.demandFences(ctx, controller, keeper, consents)
		}
		switch {
		case err != nil:
			s.cluster.Log.Debug("cannot read which hosts need a fence", "err", err)
			wait.ForOr(ctx, backoff.Next(), s.consented)
			continue
		case len(consents) == 0:
			wait.On(ctx, s.consented)
		default:
			watchPods()
			wait.ForOr(ctx, demandPause, s.consented)
			wait.ForOr(ctx, demandAge, s.podsChanged)
		}
		backoff.Reset()
	}
}

func (s *Service) demandFences(ctx context.Context, controller *storage.Controller, keeper *hostfence.Keeper, consents map[string]judge.Consent) (err error) {
	client := controller.Kube
	c := &judge.Cluster{Consents: consents}
	if c.Hosts, err = s.readHosts(ctx, client); err != nil {
		return err
	}
	if c.Pods, err = readPods(ctx, client, &controller.Memo); err != nil {
		return err
	}
	if c.Volumes, _, err = readVolumes(ctx, client, &controller.Memo); err != nil {
		return err
	}
	s.readReplicas(ctx, client, c)
	wanted := judge.FencedHosts(c)
	var pods []hostfence.Pod
	for _, pod := range c.Pods {
		pods = append(pods, hostfence.NewPod(pod.NodePod, c.HasConsent(pod)))
	}
	var demands []hostfence.Demand
	for _, h := range c.Hosts {
		if h.Member {
			demands = append(demands, hostfence.Demand{Host: h.Name, Node: h.Node.Name, Wanted: wanted[h.Name]})
		}
	}
	keeper.Want(demands, pods)
	return nil
}

// fencePlan is the part of an order that changes consents. The zero value changes none.
type fencePlan struct {
	changes map[string]judge.Consent // by key; "" withdraws it
	refused map[string]string        // by key
	// needsFailover has the keys that are refused only for lack of an automatic failover.
	needsFailover map[string]bool
	digest        string
	ttl           time.Duration
	losses        []string // what the LAN would lose with each host
}

// errServesDHCP is an obstacle that --force overrides. The pod cannot be let through: it may be replaced meanwhile,
// and two servers would then give out the same addresses.
var errServesDHCP = errors.New("a pod there is a DHCP server, which would fall silent with it; --force accepts that")

// planFencesOn is [planFences] with what the hosts say. All are asked, since a fence follows its service.
func planFencesOn(ctx context.Context, hosts storage.Hosts, order api.Order, seen *judge.Cluster, selected []judge.Service) fencePlan {
	var surveys []hostSurvey
	for _, h := range seen.Hosts {
		if h.Member && *order.Fence {
			surveys = append(surveys, hostSurvey{host: h.Name})
		}
	}
	var wg sync.WaitGroup
	for i := range surveys {
		s := &surveys[i]
		wg.Go(func() { s.Survey, s.err = hostfence.AskSurvey(ctx, hosts, s.host) })
	}
	wg.Wait()
	p := planFences(order, seen, selected, func(host string) error {
		return cmp.Or(hostfence.Check(ctx, hosts, host), checkServers(surveys, host))
	})
	p.losses = describeLosses(surveys)
	return p
}

type hostSurvey struct {
	hostfence.Survey
	host string
	err  error
}

// checkServers fails unless a host is known to let its SSH and DHCP pass.
func checkServers(surveys []hostSurvey, host string) error {
	for _, s := range surveys {
		switch {
		case s.host != host:
		case s.err != nil:
			return fmt.Errorf("it has not told what it serves: %w", s.err)
		case s.PodServesDHCP:
			return errServesDHCP
		}
	}
	return nil
}

func describeLosses(surveys []hostSurvey) (lines []string) {
	for _, s := range surveys {
		if s.err != nil {
			lines = append(lines, fmt.Sprintf("what else stops while %s is silent is not known: %v", s.host, s.err))
		} else if len(s.Stops) > 0 {
			lines = append(lines, "while "+s.host+" is silent, this stops too: "+strings.Join(s.Stops, "; "))
		}
	}
	return lines
}

// planFences decides which of some services get or lose a fence, and leaves their consents in seen. check asks a host.
func planFences(order api.Order, seen *judge.Cluster, selected []judge.Service, check func(host string) error) fencePlan {
	p := fencePlan{changes: map[string]judge.Consent{}, refused: map[string]string{}, needsFailover: map[string]bool{}}
	var consent judge.Consent
	if *order.Fence && order.Force {
		consent = judge.Insisted
	} else if *order.Fence {
		consent = judge.Agreed
	}
	before := seen.Consents
	assume := func() {
		seen.Consents = map[string]judge.Consent{}
		maps.Copy(seen.Consents, before)
		maps.Copy(seen.Consents, p.changes)
	}
	for _, service := range selected {
		if had := before[service.Key]; had != consent && (had == "" || consent != judge.Agreed) {
			p.changes[service.Key] = consent
		}
	}
	assume()
	obstacles := map[string]error{} // by host
	for _, service := range judge.Services(seen) {
		if consent == "" || !slices.ContainsFunc(selected, func(s judge.Service) bool { return s.Key == service.Key }) {
			continue
		}
		if !service.Protection.Fence {
			delete(p.changes, service.Key)
			continue
		}
		host := service.Hosts[0]
		why := service.Protection.NoFence
		if _, asked := obstacles[host]; !asked && why == "" {
			obstacles[host] = check(host)
		}
		overridden := errors.Is(obstacles[host], errServesDHCP) && seen.Consents[service.Key] == judge.Insisted
		if err := obstacles[host]; err != nil && why == "" && !overridden {
			why = host + " cannot be fenced: " + err.Error()
		}
		if why != "" {
			p.refused[service.Key] = why
			p.needsFailover[service.Key] = service.Protection.FenceNeedsFailover
			delete(p.changes, service.Key)
		}
	}
	assume()
	sum := sha256.Sum256(fmt.Append(nil, p.changes))
	p.digest = fmt.Sprintf("%x-", sum[:4])
	return p
}

// beginFences stores the consents of a plan, and waits for the leases of the hosts.
func (s *Service) beginFences(ctx context.Context, controller *storage.Controller, order api.Order, p fencePlan, services []judge.Service) error {
	if order.DryRun || len(p.changes) == 0 {
		return nil
	}
	if order.Digest != "" && !strings.Contains(order.Digest, p.digest) {
		return api.NotBegun(errOutdated.Error())
	}
	data := map[string]any{}
	for key, consent := range p.changes {
		data[key] = nil
		if consent != "" {
			data[key] = consent
		}
	}
	if err := mergeConfigMap(ctx, controller.Kube, consentsName, data); err != nil {
		return fmt.Errorf("store which services have a fence: %w", err)
	}
	wait.Wake(s.consented)
	wait.Wake(s.podsChanged)
	ctx, cancel := context.WithTimeout(ctx, fencePatience)
	defer cancel()
	for _, service := range services {
		if p.changes[service.Key] == "" {
			continue
		}
		for controller.CheckHostFence(service.Hosts[0]) != nil && wait.For(ctx, time.Second/4) {
		}
		if err := controller.CheckHostFence(service.Hosts[0]); err != nil {
			p.refused[service.Key] = err.Error() + "; relevo keeps trying until you type " + api.ProtectCommand(service.Title+" --fence=false")
		}
	}
	return nil
}

// describe adds the change of a service's fence to its lines in the plan.
func (p fencePlan) describe(service judge.Service, lines []api.ServicePlan) []api.ServicePlan {
	line := api.ServicePlan{Title: service.Title, Outcome: lines[0].Outcome, Edit: lines[0].Edit}
	consent, changes := p.changes[service.Key]
	switch {
	case p.refused[service.Key] != "":
		line.Action = api.ProtectRefused
		line.Why = p.refused[service.Key]
		line.MayFailOver = p.needsFailover[service.Key]
	case !changes:
		return lines
	case consent == "":
		line.Action = api.ProtectUnfence
	default:
		line.Action = api.ProtectFence
		line.Host = service.Hosts[0]
		line.Price = []string{
			fmt.Sprintf("whichever host runs it falls silent as a whole, with all its other services, when it cannot reach most voters for %.0f s; it routes nothing, and only relevo and the host's own SSH, DHCP and DNS servers still answer", p.ttl.Seconds()),
			"once that host counts as lost, its pods are deleted, except those that wait for the data of a hostPath; the host reboots when it returns, and drops what it had not written to the network",
		}
		if others := service.Protection.AlsoStops; others != "" {
			line.Price = append(line.Price, others)
		}
		line.Price = append(line.Price, p.losses...)
		if lines[0].Action == api.ProtectNothing {
			line.Outcome = api.OutcomeMoves
		}
	}
	return append(slices.DeleteFunc(lines, func(l api.ServicePlan) bool { return l.Action == api.ProtectNothing }), line)
}
