package spread

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/kube"
)

// Traefik is ready as soon as it answers its ping, and then returns 404 until it has read the Ingresses. The virtual IP
// leads to its own host's pod, so a switchover waits until that answers as the pod of another host does.

const (
	// routesPatience is how long missing routes hold up a switchover.
	routesPatience = 90 * time.Second
	// routesMemory is how long after the last check the next one begins a new wait.
	routesMemory = 5 * time.Minute
	// routesTimeout limits a check, which runs beside the other checks of a switchover.
	routesTimeout = 4 * time.Second
	// maxRoutes are probed. Traefik loads all Ingresses at once.
	maxRoutes = 3
)

// ingressPod is a pod of Traefik.
type ingressPod struct {
	Metadata struct{ DeletionTimestamp string }
	Spec     struct {
		NodeName   string
		Containers []struct {
			Ports []struct {
				Name          string
				ContainerPort int
			}
		}
	}
	Status struct {
		PodIP      string
		Conditions []podCondition
	}
}

type podCondition struct{ Type, Status string }

func (p ingressPod) isReady() bool {
	return slices.Contains(p.Status.Conditions, podCondition{"Ready", "True"})
}

// isSilent reports whether the pod has the usual entry point for HTTP, and does not answer there.
func (p ingressPod) isSilent(ctx context.Context) bool {
	return p.url("http") != "" && route{scheme: "http", path: "/"}.statusAt(ctx, p) == 0
}

// url returns the address of one of the two entry points that k3s's chart has, or "".
func (p ingressPod) url(scheme string) string {
	name := map[string]string{"http": "web", "https": "websecure"}[scheme]
	for _, container := range p.Spec.Containers {
		for _, port := range container.Ports {
			if port.Name == name && p.Status.PodIP != "" {
				return scheme + "://" + net.JoinHostPort(p.Status.PodIP, strconv.Itoa(port.ContainerPort))
			}
		}
	}
	return ""
}

// route is a request that an Ingress routes.
type route struct{ scheme, host, path string }

// routesWait is how long the routes of a host have been missing.
type routesWait struct {
	mu          sync.Mutex
	host        string
	since, last time.Time
}

// recordCheck records a check, and returns for how long it has had that result.
func (w *routesWait) recordCheck(host string, missing bool) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !missing || w.host != host || time.Since(w.last) > routesMemory {
		w.since = time.Now()
	}
	w.host = host
	w.last = time.Now()
	if !missing {
		w.host = ""
	}
	return time.Since(w.since)
}

// CheckRoutes returns an obstacle to a switchover to a host whose Traefik lacks its routes. After routesPatience that is
// only a warning. What cannot be read holds nothing up.
func (k *Keeper) CheckRoutes(ctx context.Context, host string) []api.Finding {
	controlPlane := k.cluster.Config.Candidate.ControlPlane
	if k.cluster.Simulated || controlPlane.Kind != config.KindK3s {
		return nil
	}
	client, err := kube.OpenMaster(controlPlane.API)
	if err != nil {
		return nil
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, routesTimeout)
	defer cancel()
	member, _ := k.cluster.Member(host)
	nodes, _ := client.NodeList(ctx)
	all, routes, _ := readIngress(ctx, client)
	return k.routes.findings(host, missingRoute(ctx, all, pods.NodeOf(member, nil, nodes).Name, routes))
}

// findings returns the findings for a host that lacks a route, or none if missing is "".
func (w *routesWait) findings(host, missing string) []api.Finding {
	waited := w.recordCheck(host, missing != "")
	if missing == "" {
		return nil
	}
	finding := api.Finding{
		Check:  "ingress",
		Result: api.FindingWrong,
		What:   "Traefik on " + host + " does not serve " + missing + " yet",
		Do:     "try again in a minute: it loads its routes after a start",
	}
	if waited > routesPatience {
		finding.Result = api.FindingWarning
		finding.Do = "`kubectl -n " + namespace + " logs deployment/traefik --all-pods` may show why"
	}
	return []api.Finding{finding}
}

// readIngress returns the pods of a Traefik that is spread, and some routes.
func readIngress(ctx context.Context, client *kube.Client) (all []ingressPod, routes []route, err error) {
	var traefik workload
	if err := client.Get(ctx, deploymentsPath+"/traefik", &traefik.live); err != nil || traefik.spreadReplicas() == 0 {
		return nil, nil, err
	}
	var labels []string
	for key, value := range traefik.live.Spec.Selector.MatchLabels {
		labels = append(labels, key+"="+value)
	}
	var podList struct{ Items []ingressPod }
	if err := client.Get(ctx, podsPath+"?fieldSelector=status.phase!=Failed&labelSelector="+strings.Join(labels, ","), &podList); err != nil {
		return nil, nil, err
	}
	var ingresses struct {
		Items []struct {
			Spec struct {
				IngressClassName string
				Rules            []struct {
					Host string
					HTTP struct{ Paths []struct{ Path string } }
				}
			}
		}
	}
	if err := client.Get(ctx, "/apis/networking.k8s.io/v1/ingresses", &ingresses); err != nil {
		return nil, nil, err
	}
	for _, ingress := range ingresses.Items {
		for _, rule := range ingress.Spec.Rules {
			ours := cmp.Or(ingress.Spec.IngressClassName, "traefik") == "traefik"
			if ours && len(rule.HTTP.Paths) > 0 && len(routes) < 2*maxRoutes {
				host := strings.Replace(rule.Host, "*", "any", 1)
				path := "/" + strings.TrimPrefix(rule.HTTP.Paths[0].Path, "/")
				routes = append(routes, route{"http", host, path}, route{"https", host, path})
			}
		}
	}
	return slices.DeleteFunc(podList.Items, func(p ingressPod) bool { return p.Metadata.DeletionTimestamp != "" }), routes, nil
}

// missingRoute returns a route that a pod on another Node serves, and the pod on node does not. It returns "" if there
// is none, or if node has no pod, so that its requests go to the others.
func missingRoute(ctx context.Context, all []ingressPod, node string, routes []route) string {
	own := slices.IndexFunc(all, func(p ingressPod) bool { return p.Spec.NodeName == node })
	if own < 0 || node == "" {
		return ""
	}
	missing := make([]string, len(routes))
	var wg sync.WaitGroup
	for i, r := range routes {
		wg.Go(func() {
			if !r.isServedBy(ctx, all[own]) && slices.ContainsFunc(all, func(p ingressPod) bool { return p.Spec.NodeName != node && r.isServedBy(ctx, p) }) {
				missing[i] = r.host + r.path
			}
		})
	}
	wg.Wait()
	return cmp.Or(missing...)
}

// isServedBy reports whether a pod answers the route's request with anything but 404.
func (r route) isServedBy(ctx context.Context, pod ingressPod) bool {
	status := r.statusAt(ctx, pod)
	return status != 0 && status != http.StatusNotFound
}

// statusAt returns the status with which a pod answers the route's request; 0 = it does not.
func (r route) statusAt(ctx context.Context, pod ingressPod) int {
	ctx, cancel := context.WithTimeout(ctx, routesTimeout/3)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodHead, pod.url(r.scheme)+r.path, nil)
	if err != nil {
		return 0
	}
	request.Host = r.host
	// Only the status is read, and nothing secret is sent, so the certificate does not matter.
	transport := http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true, ServerName: r.host}}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return 0
	}
	response.Body.Close()
	return response.StatusCode
}
