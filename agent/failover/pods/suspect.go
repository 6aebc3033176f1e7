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

// suspect is one absence of a host.
type suspect struct {
	*Mover
	member       gossip.Member
	deposed      bool
	since        time.Time
	servingSince time.Time
	failed       atomic.Bool // in gossip
	returned     atomic.Bool
	outcome      atomic.Pointer[verdict] // for [Mover.CheckLost]

	client    Kubernetes
	node      kube.Node
	renewTime string    // of the Node lease
	renewSeen time.Time // when that value was first read
	verdict   verdict
	loss      api.HostLoss
	awaited   map[string][]string // by namespace, the controllers that need a ready pod
	wasReady  map[string]bool     // by UID

	creating     bool // relevo creates the replacements
	lostSince    time.Time
	original     []kube.NodePod // before the first deletion
	nextReplace  time.Time      // see replaceIfBlocked
	replacePause time.Duration
}

func (s *suspect) run(ctx context.Context) {
	// Gossip may never give a deposed master up. Its next absence is a new one then.
	defer func() { s.returned.CompareAndSwap(false, s.deposed && !s.failed.Load()) }()
	connect := func() (err error) {
		if s.client, err = s.connect(); err != nil {
			s.warn(err)
		}
		return err
	}
	if wait.Retry(ctx, defaultToleration, connect) != nil {
		return
	}
	defer s.client.Close()
	s.awaited = map[string][]string{}
	s.wasReady = map[string]bool{}
	s.poll(ctx, s.step)
	if s.verdict.final() && s.renewTime != "" {
		s.spared.Store(s.member.Node, s.renewTime)
	}
	if s.loss.At.IsZero() {
		s.cluster.Log.Info("leaving the pods of an absent host to Kubernetes", "node", s.member.Node, "why", s.verdict)
		return
	}
	if len(s.wasReady) > 0 || s.loss.Replaced > 0 { // else it had no pods, or an earlier master has dealt with them
		s.recordLoss(ctx)
	}
	s.poll(ctx, s.gossipAgrees)
}

// gossipAgrees keeps the verdict on a deposed master until gossip has given it up, or it is back. Gossip's report would
// otherwise count as a new absence, and the host's volumes would wait for a second verdict.
func (s *suspect) gossipAgrees(ctx context.Context) (bool, error) {
	if !s.deposed || s.failed.Load() || s.returned.Load() {
		return true, nil
	}
	v, err := s.judge(ctx)
	return v != lost, err
}

// recordLoss adds the loss to the history, and later when its services were back.
func (s *suspect) recordLoss(ctx context.Context) {
	s.poll(ctx, s.save)
	if len(s.awaited) == 0 || !s.poll(ctx, s.servicesBack) {
		return
	}
	s.loss.BackAt = s.cluster.Now().UTC()
	s.timeline.Note("sees a ready pod of each workload that it moved from %s", s.member.Node)
	s.poll(ctx, s.save)
}

// poll repeats a step until it is done, ever more slowly. It gives up when Kubernetes acts by itself, which a
// webhook may have kept it from.
func (s *suspect) poll(ctx context.Context, step func(context.Context) (done bool, err error)) bool {
	unblocked := s.since
	for {
		done, err := step(ctx)
		if s.noteWebhook(ctx, s.client, s.member.Node, err) {
			unblocked = time.Now()
		}
		if done && err == nil {
			return true
		}
		if err != nil && ctx.Err() == nil {
			s.warn(err)
		}
		pause := min(pollInterval+time.Since(s.since)/20, longestPoll)
		if time.Since(unblocked) > defaultToleration || !wait.For(ctx, pause) {
			return false
		}
	}
}

func (s *suspect) warn(err error) {
	s.cluster.WarnOnce("cannot fail over the pods of "+s.member.Node+"; Kubernetes does so after its own timeouts", err)
}

// step decides anew before each action.
func (s *suspect) step(ctx context.Context) (done bool, err error) {
	if s.returned.Load() {
		return true, nil
	}
	if s.verdict, err = s.judge(ctx); err == nil {
		s.outcome.Store(new(s.verdict))
		s.judged.Store(s.member.Node, s)
	}
	if err != nil || s.verdict != lost {
		return s.verdict.final() || s.verdict == renewing && !s.failed.Load(), err
	}
	if s.loss.At.IsZero() || s.node.NotReady == "" {
		starting := s.controlPlaneStarts()
		if err := s.withdraw(ctx); err != nil || !s.deposed {
			return false, s.replaceIfBlocked(ctx, err)
		}
		return s.replaceAhead(ctx, starting)
	}
	// The scheduler goes by the taint, and could choose the lost host again until that is there.
	if !s.node.Unheard {
		return false, s.awaitTaint(ctx)
	}
	return true, s.replace(ctx)
}

// judge gathers the evidence. It troubles the voters only if the verdict depends on them.
func (s *suspect) judge(ctx context.Context) (verdict, error) {
	v, err := s.judgeWith(ctx, s.lastSurvey())
	if v != unconfirmed {
		return v, err
	}
	return s.judgeWith(ctx, s.askVoters(ctx, surveyLife))
}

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
	if s.node.Architecture == "" { // no kubelet has ever reported, so none would undo a mark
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
		paused: s.cluster.Quorum.State().Pause.Phase != quorum.Running, planned: s.cluster.Excused(s.member).Lasting(), deposed: s.deposed,
		spared: sparedAt == lease.RenewTime, leaseAge: s.leaseAge(lease), leaseDuration: lease.Duration, serving: serving,
		voters: votes.voters, witnesses: votes.witnesses[s.member.Node],
	}
	unreachable := map[string]bool{}
	for _, member := range s.members() {
		if votes.witnesses[member.Node] > 0 {
			unreachable[NodeOf(member, names, nodes).Name] = true
		}
	}
	e.nodes, e.othersDown = countOutage(nodes, s.node.Name, unreachable, s.since)
	// The voters know only the agent's address. The kubelet may use another network.
	if addr := s.node.Address; e.witnesses > 0 && addr != "" && addr != s.member.Addr && !s.unreachable(ctx, addr, kubeletPort) {
		e.witnesses = 0
	}
	return decide(e), nil
}

// leaseAge does not depend on the kubelet's clock. The API server shares that of this host, and if it is set back,
// the time for which the lease was seen unchanged still grows.
func (s *suspect) leaseAge(lease kube.NodeLease) time.Duration {
	if s.renewSeen.IsZero() || lease.RenewTime != s.renewTime {
		s.renewTime = lease.RenewTime
		s.renewSeen = time.Now()
	}
	if lease.Written.IsZero() {
		return time.Since(s.renewSeen)
	}
	return max(time.Since(s.renewSeen), time.Since(lease.Written))
}

// NodeOf returns the Node of a host, or one without a name. names has the Nodes of earlier masters.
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

// withdraw takes all pods of the host out of the endpoints.
func (s *suspect) withdraw(ctx context.Context) error {
	pods, err := s.client.NodePods(ctx, s.node.Name)
	if err != nil {
		return err
	}
	for _, pod := range pods {
		if pod.Ready {
			s.wasReady[pod.UID] = true
			s.noteServing(pod)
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

// refuseConnections ends the wait of an API server that starts. It is not ready until each aggregated API has answered
// or timed out, and k3s starts nothing else meanwhile. A stock k3s has metrics-server on its first master.
func (s *suspect) refuseConnections(pods []kube.NodePod) {
	if s.host.Refuse == nil || !s.controlPlaneStarts() {
		return
	}
	var addresses []netip.Addr
	for _, pod := range pods {
		addresses = append(addresses, pod.Addresses...)
	}
	if err := s.host.Refuse(addresses, discoveryTimeout); err != nil {
		s.cluster.WarnOnce("the API server may wait some seconds for the pods of "+s.member.Node, err)
	}
}

// noteServing records the controller of a ready pod, so that the loss can be blamed if the next pod does not start.
func (s *suspect) noteServing(pod kube.NodePod) {
	owner := pod.Namespace + "/" + pod.Owner.Name
	if pod.Ready && pod.Owner.Name != "" && len(s.loss.Serving) < maxServing && !slices.Contains(s.loss.Serving, owner) {
		s.loss.Serving = append(s.loss.Serving, owner)
	}
}

// servicesBack asks for one ready pod of each workload, since anti-affinity may leave no host for the last replica.
func (s *suspect) servicesBack(ctx context.Context) (bool, error) {
	for namespace, owners := range s.awaited {
		ready, err := s.client.ReadyOwners(ctx, namespace)
		if err != nil || slices.ContainsFunc(owners, func(owner string) bool { return !slices.Contains(ready, owner) }) {
			return false, err
		}
		delete(s.awaited, namespace)
	}
	return true, nil
}

func (s *suspect) save(ctx context.Context) (bool, error) {
	return true, s.record(ctx, s.client, s.loss)
}
