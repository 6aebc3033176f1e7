package pods

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/cluster/quorum"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	pollInterval = 300 * time.Millisecond
	longestPoll  = 15 * time.Second
	// discoveryTimeout is how long the API server waits for an aggregated API.
	discoveryTimeout = 5 * time.Second
)

// suspect follows one absence of a host, from the suspicion until its pods are replaced or left to Kubernetes.
type suspect struct {
	*Mover
	member       gossip.Member
	deposed      bool                    // it was the master until its lease ran out
	since        time.Time               // when the suspicion began
	servingSince time.Time               // when this master's API began to serve
	failed       atomic.Bool             // gossip shows the host as failed
	returned     atomic.Bool             // this absence is over
	outcome      atomic.Pointer[verdict] // for [Mover.CheckLost]

	client    Kubernetes
	node      kube.Node
	renewTime string    // of the Node lease
	renewSeen time.Time // when that value was first read
	verdict   verdict
	loss      api.HostLoss        // the entry for the history; At is zero until the pods are withdrawn
	awaited   map[string][]string // by namespace, the controllers that need a ready pod
	wasReady  map[string]bool     // by UID, the pods that were ready when they were withdrawn

	creating     bool           // relevo creates the replacements, see replaceBeforeControllers
	lostSince    time.Time      // when the pods were withdrawn from the endpoints
	original     []kube.NodePod // the Node's pods before the first deletion
	nextReplace  time.Time      // see replaceIfBlocked
	replacePause time.Duration
}

// run judges the suspect until there is a final verdict. If the host is lost, it fails its pods over and records that.
func (s *suspect) run(ctx context.Context) {
	// Gossip may never mark a deposed master as failed, and then reports no return either. End its absence here in
	// that case, so that a later failure starts a new suspect.
	defer func() { s.returned.CompareAndSwap(false, s.deposed && !s.failed.Load()) }()
	connect := func() (err error) {
		if s.client, err = s.connect(); err != nil {
			s.warnFailure(err)
		}
		return err
	}
	if wait.Retry(ctx, defaultToleration, connect) != nil {
		return
	}
	defer s.client.Close()
	s.awaited = map[string][]string{}
	s.wasReady = map[string]bool{}
	s.poll(ctx, s.advanceFailover)
	if s.verdict.isFinal() && s.renewTime != "" {
		s.spared.Store(s.member.Node, s.renewTime)
	}
	if s.loss.At.IsZero() {
		s.cluster.Log.Info("leaving the pods of an absent host to Kubernetes", "node", s.member.Node, "why", s.verdict)
		return
	}
	if len(s.wasReady) > 0 || s.loss.Replaced > 0 { // else it had no pods, or an earlier master has dealt with them
		s.recordLoss(ctx)
	}
	s.poll(ctx, s.gossipCaughtUp)
}

// gossipCaughtUp reports whether this suspect can end. The verdict on a deposed master has to be kept until gossip marks
// the host as failed, or the host is back. Gossip's late report would otherwise count as a new absence, and the host's
// volumes would wait for a second verdict.
func (s *suspect) gossipCaughtUp(ctx context.Context) (bool, error) {
	if !s.deposed || s.failed.Load() || s.returned.Load() {
		return true, nil
	}
	v, err := s.judge(ctx)
	return v != lost, err
}

// recordLoss adds the loss to the history, and updates it once the moved workloads are ready again.
func (s *suspect) recordLoss(ctx context.Context) {
	s.poll(ctx, s.saveLoss)
	if len(s.awaited) == 0 || !s.poll(ctx, s.workloadsRecovered) {
		return
	}
	s.loss.BackAt = s.cluster.Now().UTC()
	s.timeline.Note("sees a ready pod of each workload that it moved from %s", s.member.Node)
	s.poll(ctx, s.saveLoss)
}

// poll repeats step, ever more slowly, and reports whether it got done without an error. It gives up defaultToleration
// after the suspicion began, when Kubernetes acts by itself. That time starts again whenever a webhook blocks the
// step, since the webhook blocks Kubernetes too.
func (s *suspect) poll(ctx context.Context, step func(context.Context) (done bool, err error)) bool {
	lastBlocked := s.since
	for {
		done, err := step(ctx)
		if s.trackWebhookProblem(ctx, s.client, s.member.Node, err) {
			lastBlocked = time.Now()
		}
		if done && err == nil {
			return true
		}
		if err != nil && ctx.Err() == nil {
			s.warnFailure(err)
		}
		pause := min(pollInterval+time.Since(s.since)/20, longestPoll)
		if time.Since(lastBlocked) > defaultToleration || !wait.For(ctx, pause) {
			return false
		}
	}
}

func (s *suspect) warnFailure(err error) {
	s.cluster.WarnOnce("cannot fail over the pods of "+s.member.Node+"; Kubernetes does so after its own timeouts", err)
}

// advanceFailover judges the suspect again and, if it is lost, takes the next step: it withdraws the pods from the
// endpoints, waits for the Node's taint, or replaces the pods. done means that no further step is needed.
func (s *suspect) advanceFailover(ctx context.Context) (done bool, err error) {
	if s.returned.Load() {
		return true, nil
	}
	if s.verdict, err = s.judge(ctx); err == nil {
		s.outcome.Store(new(s.verdict))
		s.judged.Store(s.member.Node, s)
	}
	if err != nil || s.verdict != lost {
		isAlive := s.verdict == renewing && !s.failed.Load()
		return s.verdict.isFinal() || isAlive, err
	}
	if withdrawn := !s.loss.At.IsZero() && s.node.NotReady != ""; !withdrawn {
		starting := s.isControlPlaneStarting()
		if err := s.withdrawPods(ctx); err != nil || !s.deposed {
			return false, s.replaceIfBlocked(ctx, err)
		}
		return s.replaceBeforeControllers(ctx, starting)
	}
	// Unheard means that the Node has the unreachable taint. Until then the scheduler could choose the lost host again.
	if !s.node.Unheard {
		return false, s.awaitTaint(ctx)
	}
	return true, s.replacePods(ctx)
}

// judge returns the current verdict on the suspect. It surveys the voters only if the verdict depends on them.
func (s *suspect) judge(ctx context.Context) (verdict, error) {
	v, err := s.judgeWith(ctx, s.lastSurvey())
	if v != unconfirmed {
		return v, err
	}
	return s.judgeWith(ctx, s.surveyVoters(ctx, surveyMaxAge))
}

// judgeWith reads the suspect's Node and its lease, and decides on them and the voters' survey. It updates s.node
// and s.loss.LastHeard.
func (s *suspect) judgeWith(ctx context.Context, votes survey) (verdict, error) {
	nodes, err := s.client.NodeList(ctx)
	if err != nil {
		return "", err
	}
	names, err := s.client.NodeNames(ctx)
	if err != nil {
		return "", err
	}
	s.node = NodeOf(s.member, names, nodes)
	if s.node.Architecture == "" { // no kubelet has ever reported, so none would mark the Node as ready again
		return noNode, nil
	}
	serving := time.Since(s.servingSince)
	lease, err := s.client.NodeLease(ctx, s.node.Name)
	if err != nil {
		return "", err
	}
	if !lease.Written.IsZero() {
		s.loss.LastHeard = s.cluster.Now().Add(-time.Since(lease.Written)).UTC()
	}
	sparedAt, _ := s.spared.Load(s.member.Node)
	e := evidence{
		paused:        s.cluster.Quorum.State().Pause.Phase != quorum.Running,
		planned:       s.cluster.ExcusedAbsence(s.member).OutlastsRestart(),
		deposed:       s.deposed,
		spared:        sparedAt == lease.RenewTime,
		leaseAge:      s.observeLeaseAge(lease),
		leaseDuration: lease.Duration,
		serving:       serving,
		voters:        votes.voters,
		witnesses:     votes.witnesses[s.member.Node],
	}
	unreachable := map[string]bool{}
	for _, member := range s.otherMembers() {
		if votes.witnesses[member.Node] > 0 {
			unreachable[NodeOf(member, names, nodes).Name] = true
		}
	}
	e.nodes, e.othersDown = countOutage(nodes, s.node.Name, unreachable, s.since)
	// The voters know only the agent's address. The kubelet may use another network.
	hasOtherAddress := s.node.Address != "" && s.node.Address != s.member.Addr
	if e.witnesses > 0 && hasOtherAddress && !s.isUnreachable(ctx, s.node.Address, kubeletPort) {
		e.witnesses = 0
	}
	return decideVerdict(e), nil
}

// observeLeaseAge returns the time since the kubelet renewed its Node lease, and remembers when it first saw that
// renewal. It does not depend on the kubelet's clock: the API server, which stamps the write, shares this host's clock.
// In case that clock is set back, the result is at least the time for which the lease was seen unchanged.
func (s *suspect) observeLeaseAge(lease kube.NodeLease) time.Duration {
	if s.renewSeen.IsZero() || lease.RenewTime != s.renewTime {
		s.renewTime = lease.RenewTime
		s.renewSeen = time.Now()
	}
	if lease.Written.IsZero() {
		return time.Since(s.renewSeen)
	}
	return max(time.Since(s.renewSeen), time.Since(lease.Written))
}

// NodeOf returns the Node of a host, or one without a name if none matches. names maps the hosts that have been the
// master to their Nodes.
func NodeOf(host gossip.Member, names map[string]string, nodes []kube.Node) kube.Node {
	for _, matches := range []func(kube.Node) bool{
		func(n kube.Node) bool { return n.Name == names[host.Node] },
		func(n kube.Node) bool { return n.Name == host.Node },
		func(n kube.Node) bool { return n.Address == host.Addr },
		func(n kube.Node) bool { return strings.HasPrefix(n.Name, host.Node+".") },
	} {
		if i := slices.IndexFunc(nodes, matches); i >= 0 {
			return nodes[i]
		}
	}
	return kube.Node{}
}

// withdrawPods marks the suspect's Node and pods as unreachable, which takes the pods out of the endpoints.
func (s *suspect) withdrawPods(ctx context.Context) error {
	pods, err := s.client.NodePods(ctx, s.node.Name)
	if err != nil {
		return err
	}
	for _, pod := range pods {
		if pod.Ready {
			s.wasReady[pod.UID] = true
			s.recordServing(pod)
		}
	}
	s.refuseConnections(pods)
	if err := s.client.MarkUnreachable(ctx, s.node.Name, pods); err != nil {
		return err
	}
	s.lostSince = time.Now()
	s.loss.Node = s.member.Node
	s.loss.At = s.cluster.Now().UTC()
	s.cluster.Log.Warn("a host is lost: its pods leave the endpoints", "node", s.member.Node, "pods", len(s.wasReady))
	s.timeline.Note("takes the pods of %s out of the endpoints", s.member.Node)
	if !s.deposed {
		return nil
	}
	// The controller manager of a new master still has to win its election and fill its caches.
	return s.client.WithdrawEndpoints(ctx, s.node.Name)
}

// refuseConnections has the kernel refuse connections to the given pods while the control plane starts. The API server
// is not ready until each aggregated API has answered or timed out, and k3s starts nothing else meanwhile. A stock k3s
// has such an API, metrics-server, on its first master.
func (s *suspect) refuseConnections(pods []kube.NodePod) {
	if s.host.RefuseConnections == nil || !s.isControlPlaneStarting() {
		return
	}
	var addresses []netip.Addr
	for _, pod := range pods {
		addresses = append(addresses, pod.Addresses...)
	}
	if err := s.host.RefuseConnections(addresses, discoveryTimeout); err != nil {
		s.cluster.WarnOnce("the API server may wait some seconds for the pods of "+s.member.Node, err)
	}
}

// recordServing records the controller of a ready pod, so that a failed replacement can be attributed to this loss.
func (s *suspect) recordServing(pod kube.NodePod) {
	owner := pod.Namespace + "/" + pod.Owner.Name
	if pod.Ready && pod.Owner.Name != "" && len(s.loss.Serving) < maxServing && !slices.Contains(s.loss.Serving, owner) {
		s.loss.Serving = append(s.loss.Serving, owner)
	}
}

// workloadsRecovered reports whether each workload in s.awaited has a ready pod, and drops the namespaces that are
// done. One pod is enough, since anti-affinity may leave no host for the last replica.
func (s *suspect) workloadsRecovered(ctx context.Context) (bool, error) {
	for namespace, owners := range s.awaited {
		ready, err := s.client.ReadyOwners(ctx, namespace)
		if err != nil || slices.ContainsFunc(owners, func(owner string) bool { return !slices.Contains(ready, owner) }) {
			return false, err
		}
		delete(s.awaited, namespace)
	}
	return true, nil
}

// saveLoss writes s.loss to the history. It has the form of a step for poll.
func (s *suspect) saveLoss(ctx context.Context) (bool, error) {
	return true, s.storeLoss(ctx, s.client, s.loss)
}
