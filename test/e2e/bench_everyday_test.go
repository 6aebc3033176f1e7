//go:build e2e && bench

package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

const (
	everydayPace = 250 * time.Millisecond
	shortestGap  = time.Second // between two writes that counts as time without one
)

// slowRival is a control plane on slow hosts.
type slowRival struct {
	key, name string
	relevo    *options // nil = it has no agent
	setUp     func(*race)
	steady    func(*race) // without relevo; n1 serves afterwards
	single    bool        // it cannot survive a power cut
	fixed     bool        // its standby may not borrow the virtual IP
}

var slowRivals = []slowRival{
	{key: "relevo", name: "relevo", relevo: &options{}},
	{key: "fixed", name: "relevo without borrowing", relevo: &options{}, fixed: true},
	{key: "short", name: "relevo, lease of 3 s", relevo: &options{ttl: 3 * time.Second}},
	{key: "k3s", name: "relevo with k3s", relevo: &options{k3s: k3sVersion}},
	{key: "etcd", name: "3 × etcd, keepalived", setUp: raceEtcd, steady: steadyEtcd},
	{key: "single", name: "1 server", setUp: raceSingle, steady: func(r *race) { r.waitAPI(r.c.nodes[0]) }, single: true},
}

func raceSingle(r *race) {
	r.boot()
	var err error
	r.c.kube, err = r.c.lab.InstallKube(within(r.c.t, 10*time.Minute), r.c.nodes[0].Host)
	ok(r.c.t, err)
	r.takeVirtualIP(r.c.nodes[0])
}

// everydayRun is the sequence of events for one rival.
type everydayRun struct {
	slowRival
	c *cluster

	silence          map[string]sample // seconds without a write, by kind of event
	fresh, kept      map[string]sample // seconds without an answer of another service, for new and open connections
	longest          map[string]sample // seconds between two writes of the patient client
	probes, unready  int               // questions to the standby, and answers that rule a failover out
	stops            map[string]int    // of a master that kept its power
	bare             sample            // seconds for a start of the single server's control plane
	acked, lost      int
	voter, candidate float64 // the most MB that an agent had locked
}

func newEverydayRun(v slowRival) *everydayRun {
	return &everydayRun{slowRival: v, stops: map[string]int{},
		silence: map[string]sample{}, fresh: map[string]sample{}, kept: map[string]sample{}, longest: map[string]sample{}}
}

// everyday plays one sequence of everyday events and power cuts against each rival.
func (b *bench) everyday(p func(string, ...any)) {
	plan := planEveryday(b.t)
	var runs []*everydayRun
	for key := range strings.SplitSeq(plan.rivals, ",") {
		i := slices.IndexFunc(slowRivals, func(v slowRival) bool { return v.key == key })
		if i < 0 {
			b.t.Fatalf("RIVALS has %q; choose among relevo,fixed,short,k3s,etcd,single", key)
		}
		runs = append(runs, newEverydayRun(slowRivals[i]))
	}
	complete := 0
	for _, r := range runs {
		b.t.Run(r.key, func(t *testing.T) {
			r.start(t)
			if r.single {
				r.bare = bareStarts(t, r.c.nodes[0])
			}
			for i, e := range plan.sequence {
				if !r.single || !e.cutsPower() {
					r.play(i, e)
				}
			}
			complete++
		})
	}
	if plan.trial || b.t.Failed() || complete < len(runs) {
		p = func(format string, args ...any) { fmt.Printf(format+"\n", args...) }
	}
	writeEveryday(p, plan, runs)
}

func (r *everydayRun) start(t *testing.T) {
	if r.relevo != nil {
		r.c = newCluster(t, onSlowHosts(*r.relevo))
		return
	}
	profiles := onSlowHosts(options{}).profiles()
	if !r.single {
		profiles["n3"] = profiles["n1"] // it runs a control plane, too
	}
	r.c = &cluster{t: t, lab: hosts.NewLab(t, hosts.Options{Slow: profiles, Kube: true, Keepalived: !r.single})}
	r.setUp(&race{c: r.c})
	r.settle()
	ok(t, r.c.lab.Throttle(stepContext(t)))
}

// settle waits until the rival is ready for the next event, and returns its hosts by role.
func (r *everydayRun) settle() map[string]*node {
	c := r.c
	if r.relevo == nil {
		r.steady(&race{c: c})
		return map[string]*node{onMaster: c.nodes[0], onStandby: c.nodes[1], onArbiter: c.nodes[2]}
	}
	c.waitHealed()
	c.waitSteady(3 * time.Minute)
	master := c.waitHealed()
	roles := map[string]*node{onMaster: master, onStandby: c.nodes[1-slices.Index(c.nodes, master)]}
	ok(c.t, hosts.Until(within(c.t, time.Minute), "an arbiter beside the master", func(ctx context.Context) error {
		s, err := master.status(ctx)
		if err != nil || s.Quorum.Leader == "" || s.Quorum.Leader == master.Name {
			return errors.Join(err, fmt.Errorf("the arbiter is %q", s.Quorum.Leader))
		}
		roles[onArbiter] = c.node(s.Quorum.Leader)
		return nil
	}))
	return roles
}

// play causes one event under writes, which go on until the rival has settled again.
func (r *everydayRun) play(number int, e everydayEvent) {
	c, t := r.c, r.c.t
	roles := r.settle()
	if r.relevo == nil {
		e.faults = slices.DeleteFunc(slices.Clone(e.faults), func(f plannedFault) bool { return f.hits == hitsAgent })
	}
	if r.fixed {
		roles[onStandby].must(t, forbidBorrowing)
	}
	defer serveEcho(t, c.nodes...)()
	service := c.startEchoClients(hosts.VIP)
	process := r.apiProcess(roles[onMaster])
	ws := writers{
		c.startWriterWith(fmt.Sprint("patient", number), everydayPace, creator(c.client(c.outsider(), 30*time.Second))),
		c.startWriterWith(fmt.Sprint("hasty", number), everydayPace, c.reconnectingCreator()),
	}
	ws[0].waitFor(t, 8, 2*time.Minute)
	if r.relevo != nil {
		defer r.probeFailover(roles[onStandby])()
	}
	begin := time.Now()
	notes := c.causeFaults(e.faultPair, roles)
	if e.cutsPower() { // the host stays off until another one serves
		ws[1].waitFor(t, 8, 5*time.Minute)
		// keepalived returns the address to that host, whose boot does not start the service again.
		service.waitAnswers(t)
		service.stop()
	}
	c.repairHosts(e.faultPair, roles)
	r.settle()
	ws[1].waitFor(t, 20, 5*time.Minute)
	ws.end()
	if !e.cutsPower() {
		service.waitAnswers(t)
		service.stop()
	}

	_, fresh := gaps(service.fresh)
	_, kept := gaps(service.kept)
	r.fresh[e.name] = append(r.fresh[e.name], fresh)
	r.kept[e.name] = append(r.kept[e.name], kept)
	notes += fmt.Sprintf("; another port: %.1f s for new connections, %.1f s for open ones, %d resets", fresh, kept, service.reset)
	silence := ws.silenceAfter(begin).Seconds()
	r.silence[e.name] = append(r.silence[e.name], silence)
	r.longest[e.name] = append(r.longest[e.name], ws[0].gap.Seconds())
	if !e.cutsPower() && r.apiProcess(roles[onMaster]) != process {
		r.stops[e.name]++
		notes += "; the master was stopped"
	}
	r.lost, r.acked = r.lost+len(ws.check(c, c.outsider())), r.acked+ws.count()
	if r.relevo != nil {
		r.voter = max(r.voter, c.voter().agentMemory(t).locked)
		r.candidate = max(r.candidate, c.nodes[0].agentMemory(t).locked, c.nodes[1].agentMemory(t).locked)
	}
	t.Logf("everyday: %s %02d %s: %.1f s without a write, the longest %.1f s%s", r.key, number+1, e.name, silence, ws[0].gap.Seconds(), notes)
}

// apiProcess returns a text that changes when the API server of a host stops or starts.
func (r *everydayRun) apiProcess(n *node) string {
	units := hosts.Units
	if r.relevo != nil {
		units = r.relevo.units()
	}
	return n.must(r.c.t, "systemctl show -p MainPID,InvocationID "+units[len(units)-1])
}

// reconnectingCreator gives a write one second, and then takes a new connection. So TCP's backoff does not prolong an outage.
func (c *cluster) reconnectingCreator() create {
	var current create
	return func(ctx context.Context, name string) (uint64, error) {
		if current == nil {
			current = creator(c.client(c.outsider(), time.Second))
		}
		version, err := current(ctx, name)
		if err != nil {
			current = nil
		}
		return version, err
	}
}

// silenceAfter adds up the gaps in which none of the stopped writers had a write acknowledged.
func (ws writers) silenceAfter(last time.Time) (sum time.Duration) {
	var times []time.Time
	for _, w := range ws {
		for _, a := range w.acked {
			if a.at.After(last) {
				times = append(times, a.at)
			}
		}
	}
	slices.SortFunc(times, time.Time.Compare)
	for _, at := range times {
		if gap := at.Sub(last); gap > shortestGap {
			sum += gap
		}
		last = at
	}
	return sum
}

func writeEveryday(p func(string, ...any), plan everydayPlan, runs []*everydayRun) {
	row := func(what string, cell func(*everydayRun) string) {
		for _, r := range runs {
			what += " | " + cell(r)
		}
		p("| %s |", what)
	}
	row("", func(r *everydayRun) string { return r.name })
	p("|%s", strings.Repeat("---|", len(runs)+1))
	for _, e := range plan.kinds {
		row(e.name, func(r *everydayRun) string {
			s := r.silence[e.name]
			if len(s) == 0 {
				return "–"
			}
			cell := fmt.Sprintf("%.1f (%.1f)", s.at(0.5), s.at(1))
			if n := r.stops[e.name]; n > 0 {
				cell += fmt.Sprintf(", stopped in %d of %d", n, len(s))
			}
			return cell
		})
	}
	total := func(withCuts bool) func(*everydayRun) string {
		return func(r *everydayRun) string {
			if withCuts && r.single {
				return "–"
			}
			sum := 0.0
			for _, e := range plan.kinds {
				for _, seconds := range r.silence[e.name] {
					if withCuts || !e.cutsPower() {
						sum += seconds
					}
				}
			}
			return fmt.Sprintf("%.0f", sum)
		}
	}
	row("**all everyday events, s**", total(false))
	row("**the whole sequence, s**", total(true))
	row(fmt.Sprintf("bare start of the control plane, s: median of %d", bareRuns), func(r *everydayRun) string {
		if !r.single {
			return "–"
		}
		return fmt.Sprintf("%.1f", r.bare.at(0.5))
	})
	row("stops of a live master", func(r *everydayRun) string {
		stops := 0
		for _, n := range r.stops {
			stops += n
		}
		return fmt.Sprint(stops)
	})
	row("acknowledged writes lost", func(r *everydayRun) string { return fmt.Sprintf("%d of %d", r.lost, r.acked) })
	row("locked memory on this architecture, MB: voter, candidate", func(r *everydayRun) string {
		if r.relevo == nil {
			return "–"
		}
		return fmt.Sprintf("%.0f, %.0f", r.voter, r.candidate)
	})
	p("\nThe same for a TCP server at another port of the virtual IP, which the hosts' limits do not slow. Medians for new connections, and for open ones.\n")
	row("", func(r *everydayRun) string { return r.name })
	p("|%s", strings.Repeat("---|", len(runs)+1))
	for _, e := range plan.kinds {
		row(e.name, func(r *everydayRun) string {
			if len(r.fresh[e.name]) == 0 {
				return "–"
			}
			return fmt.Sprintf("%.1f, %.1f", r.fresh[e.name].at(0.5), r.kept[e.name].at(0.5))
		})
	}
}
