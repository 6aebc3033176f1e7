package pods

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/cluster"
	"relevo.dev/relevo/agent/util/wait"
)

const (
	kubeletPort = "10250"
	// A probe opens several connections, since TCP repeats a lost SYN only after a second.
	probeAttempts = 6
	probeStagger  = 100 * time.Millisecond
	probeTimeout  = 1200 * time.Millisecond
	// surveyMaxAge is how long the voters' answers count.
	surveyMaxAge = 3 * time.Second
)

// witnessReport lists the hosts that one voter cannot reach. It covers all hosts, because gossip reports hosts that
// failed together one by one.
type witnessReport struct {
	Unreachable []string `json:"unreachable"`
}

// survey sums up the reports of the voters.
type survey struct {
	at        time.Time
	voters    int
	witnesses map[string]int // by host, the voters that cannot reach it
}

// handleWitness reports to the master which members this host cannot reach.
func (m *Mover) handleWitness(ctx context.Context, from string, _ cluster.Empty) (witnessReport, error) {
	if from != m.cluster.Quorum.State().Holder {
		return witnessReport{}, fmt.Errorf("%s is not the master", from)
	}
	return m.probeMembers(ctx), nil
}

// probeMembers probes all other members at once, and returns those of which neither the agent nor the kubelet answers.
func (m *Mover) probeMembers(ctx context.Context) (report witnessReport) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, member := range m.otherMembers() {
		wg.Go(func() {
			if !m.isUnreachable(ctx, member.Addr, member.Tags[cluster.TagPeerPort], kubeletPort) {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			report.Unreachable = append(report.Unreachable, member.Node)
		})
	}
	wg.Wait()
	return report
}

// isUnreachable reports whether nothing answers at any of the ports. A refused connection counts as an answer: the
// host's kernel still runs, and so may its pods, even without a kubelet. After a local error, such as a missing route,
// it also returns false, since that proves nothing about the other host.
func (m *Mover) isUnreachable(ctx context.Context, addr string, ports ...string) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var wg sync.WaitGroup
	for i := range probeAttempts {
		wg.Go(func() {
			timeout := probeTimeout - time.Duration(i)*probeStagger // so that all attempts end together
			err := m.cluster.ProbeTCP(ctx, net.JoinHostPort(addr, ports[i%len(ports)]), timeout)
			var netErr net.Error
			timedOut := errors.As(err, &netErr) && netErr.Timeout()
			if !timedOut && !errors.Is(err, syscall.EHOSTUNREACH) {
				cancel() // the host is not proven unreachable
			}
		})
		if !wait.For(ctx, probeStagger) {
			break
		}
	}
	wg.Wait()
	return ctx.Err() == nil
}

// lastSurvey returns the last survey, or an empty one if that is older than surveyMaxAge.
func (m *Mover) lastSurvey() survey {
	last := m.survey.Load()
	if last == nil || time.Since(last.at) > surveyMaxAge {
		return survey{}
	}
	return *last
}

// surveyVoters asks all voters which hosts they cannot reach, unless the last survey is younger than maxAge. It returns
// an empty survey if the voters are not known or ctx ends.
func (m *Mover) surveyVoters(ctx context.Context, maxAge time.Duration) survey {
	m.surveying.Lock()
	defer m.surveying.Unlock()
	if last := m.lastSurvey(); time.Since(last.at) < maxAge {
		return last
	}
	servers, err := m.cluster.Servers()
	if err != nil {
		return survey{}
	}
	voters := 0
	reports := make([]witnessReport, len(servers))
	cancels := map[string]context.CancelFunc{}
	var wg sync.WaitGroup
	for i, server := range servers {
		if !server.Voter {
			continue
		}
		voters++
		if server.Node == m.cluster.Config.Node {
			continue
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		cancels[server.Node] = cancel
		wg.Go(func() {
			if err := m.cluster.AskVoter(ctx, server.Node, PathWitness, cluster.Empty{}, &reports[i]); err != nil {
				reports[i] = witnessReport{}
			}
		})
	}
	ownReport := m.probeMembers(ctx)
	for _, host := range ownReport.Unreachable {
		if cancel := cancels[host]; cancel != nil { // its answer will not come
			cancel()
		}
	}
	wg.Wait()
	if ctx.Err() != nil {
		return survey{}
	}
	if m.cluster.IsVoter(m.cluster.Config.Node) {
		reports = append(reports, ownReport)
	}
	result := survey{at: time.Now(), voters: voters, witnesses: countWitnesses(reports)}
	m.survey.Store(&result)
	return result
}

// countWitnesses returns for each host the number of reports that list it as unreachable.
func countWitnesses(reports []witnessReport) map[string]int {
	witnesses := map[string]int{}
	for _, report := range reports {
		slices.Sort(report.Unreachable)
		for _, host := range slices.Compact(report.Unreachable) {
			witnesses[host]++
		}
	}
	return witnesses
}

// keepSurveyFresh repeats the survey for as long as a deposed master is unreachable, until ctx ends. It runs while the
// control plane starts, so that the old master's pods can leave the endpoints with the first writes.
func (m *Mover) keepSurveyFresh(ctx context.Context) {
	deposed := m.deposedMaster()
	for deposed != "" && m.surveyVoters(ctx, 0).witnesses[deposed] > 0 {
		if !wait.For(ctx, surveyMaxAge/3) {
			return
		}
	}
}
