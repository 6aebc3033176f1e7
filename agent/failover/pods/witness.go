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
	// surveyLife is how long the voters' answers count.
	surveyLife = 3 * time.Second
)

// testimony covers all hosts, because gossip reports hosts that failed together one by one.
type testimony struct {
	Unreachable []string `json:"unreachable"`
}

// survey sums up the testimonies. A voter of an older release gives none.
type survey struct {
	at        time.Time
	voters    int
	witnesses map[string]int // by host, the voters that cannot reach it
}

func (m *Mover) handleWitness(ctx context.Context, from string, _ cluster.Empty) (testimony, error) {
	if from != m.cluster.Quorum.State().Holder {
		return testimony{}, fmt.Errorf("%s is not the master", from)
	}
	return m.testify(ctx), nil
}

func (m *Mover) testify(ctx context.Context) (out testimony) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, member := range m.members() {
		wg.Go(func() {
			if !m.unreachable(ctx, member.Addr, member.Tags[cluster.TagPeerPort], kubeletPort) {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			out.Unreachable = append(out.Unreachable, member.Node)
		})
	}
	wg.Wait()
	return out
}

// unreachable reports whether nothing answers at any of the ports. A refusal is an answer: the kernel sends it, however
// busy the host is, and pods outlive their kubelet. A fault of this host, such as a missing route, proves nothing.
func (m *Mover) unreachable(ctx context.Context, addr string, ports ...string) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var wg sync.WaitGroup
	for i := range probeAttempts {
		wg.Go(func() {
			err := m.cluster.Reach(ctx, net.JoinHostPort(addr, ports[i%len(ports)]), probeTimeout-time.Duration(i)*probeStagger)
			var netErr net.Error
			timedOut := errors.As(err, &netErr) && netErr.Timeout()
			if !timedOut && !errors.Is(err, syscall.EHOSTUNREACH) {
				cancel()
			}
		})
		if !wait.For(ctx, probeStagger) {
			break
		}
	}
	wg.Wait()
	return ctx.Err() == nil
}

// lastSurvey returns an empty survey if the last one is too old.
func (m *Mover) lastSurvey() survey {
	last := m.survey.Load()
	if last == nil || time.Since(last.at) > surveyLife {
		return survey{}
	}
	return *last
}

// askVoters makes a new survey, unless the last one is younger than maxAge.
func (m *Mover) askVoters(ctx context.Context, maxAge time.Duration) survey {
	m.surveying <- struct{}{}
	defer func() { <-m.surveying }()
	if last := m.lastSurvey(); time.Since(last.at) < maxAge {
		return last
	}
	servers, err := m.cluster.Servers()
	if err != nil {
		return survey{}
	}
	result := survey{witnesses: map[string]int{}}
	testimonies := make([]testimony, len(servers))
	cancels := map[string]context.CancelFunc{}
	var wg sync.WaitGroup
	for i, server := range servers {
		if !server.Voter {
			continue
		}
		result.voters++
		if server.Node == m.cluster.Config.Node {
			continue
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		cancels[server.Node] = cancel
		wg.Go(func() {
			if err := m.cluster.AskVoter(ctx, server.Node, PathWitness, cluster.Empty{}, &testimonies[i]); err != nil {
				testimonies[i] = testimony{}
			}
		})
	}
	own := m.testify(ctx)
	for _, host := range own.Unreachable {
		if cancel := cancels[host]; cancel != nil { // its answer will not come
			cancel()
		}
	}
	wg.Wait()
	if ctx.Err() != nil {
		return survey{}
	}
	if m.cluster.IsVoter(m.cluster.Config.Node) {
		testimonies = append(testimonies, own)
	}
	for _, t := range testimonies {
		slices.Sort(t.Unreachable)
		for _, host := range slices.Compact(t.Unreachable) {
			result.witnesses[host]++
		}
	}
	result.at = time.Now()
	m.survey.Store(&result)
	return result
}

// surveyAhead keeps a survey at hand while the control plane starts, so that the old master's pods can leave the
// endpoints with the first writes.
func (m *Mover) surveyAhead(ctx context.Context) {
	deposed := m.deposed()
	for deposed != "" && m.askVoters(ctx, 0).witnesses[deposed] > 0 && wait.For(ctx, surveyLife/3) {
	}
}
