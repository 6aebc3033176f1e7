// Package localtraffic warns of Services with externalTrafficPolicy: Local. A host drops their packets unless it runs
// one of their pods, so they fall silent at the virtual IP when the master changes or the pod moves.
package localtraffic

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/addons/masterloop"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	servicesPath = kube.CoreV1 + "/services"
	// accepted, as "true" on a Service, says that no client reaches it at the virtual IP.
	accepted = "relevo.dev/local-traffic"
	// settleTime lets a chart create all its Services, and a load balancer give them addresses.
	settleTime  = 10 * time.Second
	maxProblems = 8
)

// Checker follows the Services while this host is the master.
type Checker struct {
	cluster  *cluster.Directory
	loop     masterloop.Loop
	problems atomic.Pointer[[]api.Problem]
}

// New returns the Checker of an agent.
func New(directory *cluster.Directory) *Checker {
	return &Checker{cluster: directory, loop: masterloop.New(directory)}
}

// Problems returns the warnings, for `relevo status`.
func (c *Checker) Problems() []api.Problem {
	if problems := c.problems.Load(); problems != nil {
		return *problems
	}
	return nil
}

// Run works until ctx ends.
func (c *Checker) Run(ctx context.Context) error {
	c.loop.Run(ctx, c.follow)
	return nil
}

// follow checks after each change of a Service. It polls only while one has the policy, since its pods may change.
func (c *Checker) follow(ctx context.Context, client *kube.Client) {
	if !c.cluster.VIP().IsValid() {
		return
	}
	defer c.problems.Store(nil)
	changed := make(chan struct{}, 1)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { client.WakeOnChange(ctx, servicesPath, changed) })
	for wait.On(ctx, changed) {
		for wait.For(ctx, settleTime) && c.check(ctx, client) {
			wait.ForOr(ctx, time.Minute, changed)
		}
	}
}

// check updates the problems, and reports whether they can change although no Service does.
func (c *Checker) check(ctx context.Context, client *kube.Client) (again bool) {
	var services kube.APIServiceList
	if err := client.Get(ctx, servicesPath, &services); err != nil {
		c.cluster.WarnOnce("Services are not checked for externalTrafficPolicy: Local", err)
		return true
	}
	addresses := []string{c.cluster.VIP().String()}
	for _, member := range c.cluster.KnownMembers() {
		addresses = append(addresses, member.Addr)
	}
	var problems []api.Problem
	for _, service := range services.Items {
		if !dependsOnHost(service, addresses) || len(problems) == maxProblems {
			continue
		}
		again = true
		everywhere, err := runsEverywhere(ctx, client, service)
		if err != nil {
			return true
		}
		if !everywhere {
			problems = append(problems, problemOf(service))
		}
	}
	c.problems.Store(&problems)
	return again
}

// dependsOnHost reports whether a Service has the policy, and is reached at one of the hosts' addresses. A load
// balancer with addresses of its own, such as MetalLB, moves them to a host that has a pod.
func dependsOnHost(service kube.APIService, hostAddresses []string) bool {
	if service.Spec.Policy != "Local" || service.Annotations[accepted] == "true" {
		return false
	}
	addresses := slices.Clone(service.Spec.ExternalIPs)
	for _, ingress := range service.Status.LoadBalancer.Ingress {
		addresses = append(addresses, ingress.IP)
	}
	return len(addresses) == 0 || slices.ContainsFunc(addresses, func(a string) bool { return slices.Contains(hostAddresses, a) })
}

// runsEverywhere reports whether each Node that takes pods has one of the Service, as with a DaemonSet.
func runsEverywhere(ctx context.Context, client *kube.Client, service kube.APIService) (bool, error) {
	nodes, err := client.NodeList(ctx)
	if err != nil {
		return false, err
	}
	var list struct{ Items []kube.APISlice }
	path := kube.DiscoveryV1 + "/namespaces/" + service.Namespace + "/endpointslices?labelSelector=kubernetes.io/service-name=" + service.Name
	if err := client.Get(ctx, path, &list); err != nil {
		return false, err
	}
	hasPod := map[string]bool{}
	for _, slice := range list.Items {
		for _, endpoint := range slice.Endpoints {
			hasPod[endpoint.NodeName] = true
		}
	}
	return len(hasPod) > 1 && !slices.ContainsFunc(nodes, func(n kube.Node) bool { return n.Closed == "" && !hasPod[n.Name] }), nil
}

func problemOf(service kube.APIService) api.Problem {
	name := service.Namespace + "/" + service.Name
	kubectl := "`kubectl -n " + service.Namespace
	return api.Problem{
		Severity: api.Warning,
		Code:     api.CodeServiceLocal,
		Values:   api.Values{Name: name},
		What:     "the Service " + name + " answers at the virtual IP only while its pod runs on the master",
		Why:      "it has externalTrafficPolicy: Local, so a host without its pod drops its packets",
		Do: "set externalTrafficPolicy: Cluster in its manifest or chart, which hides the clients' addresses from it; if no client uses the virtual IP, type " +
			kubectl + " annotate service " + service.Name + " " + accepted + "=true`",
	}
}
