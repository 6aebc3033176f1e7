//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// The roles of a namespace's hosts.
const (
	onHost   = "host"
	onSecond = "second host"
)

func (r autoRoles) byName() map[string]*node {
	return map[string]*node{onHost: r.host, onSecond: r.second, onMaster: r.master, onVoter: r.voter}
}

func pullCable(ctx context.Context, v victim) error { return asCommand(v.LinkDown(ctx)) }

func cutPower(ctx context.Context, v victim) error { return v.PowerCut(ctx) }

// hostLosses make the host of the volumes miss its lease.
var hostLosses = []slowFault{
	{name: "cable", weight: 4, cause: pullCable},
	{name: "partition", weight: 2, cause: func(ctx context.Context, v victim) error { return v.drop(ctx, 100, 100) }},
	{name: "loss of all sent", weight: 1, cause: func(ctx context.Context, v victim) error { return v.drop(ctx, 100, 0) }},
	{name: "loss of all received", weight: 1, cause: func(ctx context.Context, v victim) error { return v.drop(ctx, 0, 100) }},
	{name: "power cut", weight: 1, hits: hitsPower, cause: cutPower},
	{name: "quick reboot", weight: 1, hits: hitsPower, cause: func(ctx context.Context, v victim) error { return errors.Join(v.PowerCut(ctx), v.PowerOn(ctx)) }},
	{name: "reboot without a network", weight: 1, hits: hitsPower, cause: func(ctx context.Context, v victim) error {
		return errors.Join(v.PowerCut(ctx), v.drop(ctx, 100, 100), v.PowerOn(ctx))
	}},
}

// secondFaults returns what happens besides.
func (l *autoLab) secondFaults() (all []plannedFault) {
	const dropIn = "/run/systemd/system/relevo.service.d/dead.conf"
	for _, f := range []slowFault{
		{name: "agent hung", cause: scriptFault(hangScript), repair: unhangScript},
		{name: "agent dead", cause: scriptFault("mkdir -p $(dirname " + dropIn + `); printf '[Service]\nRestart=no\n' >` + dropIn +
			"; systemctl daemon-reload; systemctl kill --kill-whom=main --signal=KILL relevo"),
			repair: "rm -f " + dropIn + "; systemctl daemon-reload; systemctl start --no-block relevo"},
		{name: "agent killed", cause: scriptFault("systemctl kill --kill-whom=main --signal=KILL relevo")},
		{name: "agent restart", cause: scriptFault("systemctl restart --no-block relevo")},
		{name: "agent stop", cause: scriptFault("systemctl stop --no-block relevo"), repair: "systemctl start --no-block relevo"},
	} {
		for _, role := range []string{onHost, onHost, onHost, onMaster, onVoter, onSecond} {
			all = append(all, plannedFault{slowFault: f, role: role})
		}
	}
	deletePod := l.deletePodFault("wiki", "wiki-0")
	return append(all, slices.Repeat([]plannedFault{
		{name: "power cut", hits: hitsPower, cause: cutPower, role: onMaster},
		{name: "pod deleted", cause: deletePod, onset: 3 * time.Second, role: onHost},
		{name: "firewall flush", cause: scriptFault("nft flush ruleset"), role: onHost},
	}, 4)...)
}

func (l *autoLab) deletePodFault(namespace, name string) func(context.Context, victim) error {
	return func(ctx context.Context, _ victim) error {
		pods := l.dynamicClient(hosts.VIP, l.lab, 5*time.Second).Resource(schema.GroupVersionResource{Version: "v1", Resource: "pods"})
		return asCommand(pods.Namespace(namespace).Delete(ctx, name, metav1.DeleteOptions{}))
	}
}

// healing is the moment from which the end of a round's faults is counted.
type healing string

const (
	afterLoss  healing = "the loss"
	afterMove  healing = "the start of the move"
	afterStart healing = "the new pod's first answer"
)

// autoRound is the plan of a round.
type autoRound struct {
	loss, other plannedFault
	heal        healing
	healAfter   time.Duration
}

func (p autoRound) String() string {
	return fmt.Sprintf("%s, %s on %s at %+.1f s, healed %.1f s after %s", p.loss.name, p.other.name, p.other.role, (p.other.after - p.loss.after).Seconds(), p.healAfter.Seconds(), p.heal)
}

// allowsMove reports whether the volume should move before the faults end. A fault of a voter delays that by minutes,
// an agent that stops in time lifts the fence, and a pod that was just starting is not known to be fenced.
func (p autoRound) allowsMove() bool {
	liftsFence := (p.other.name == "agent stop" || p.other.name == "agent restart") && p.other.after < p.loss.after+time.Second
	return p.heal == afterStart && p.loss.name != "quick reboot" && p.other.role == onHost && p.other.name != "pod deleted" && !liftsFence
}

// drawRound returns a plan whose description matches. With mustMove, it allows a move.
func (l *autoLab) drawRound(r *rand.Rand, wanted *regexp.Regexp, mustMove bool) (p autoRound, err error) {
	upTo := func(d time.Duration) time.Duration { return time.Duration(r.Int64N(int64(d))) }
	var losses []slowFault
	for _, f := range hostLosses {
		losses = append(losses, slices.Repeat([]slowFault{f}, f.weight)...)
	}
	others := l.secondFaults()
	for range 100_000 {
		p = autoRound{loss: plannedFault{slowFault: losses[r.IntN(len(losses))], role: onHost}, other: others[r.IntN(len(others))]}
		switch hostIsOff := p.loss.name == "power cut" && p.other.role == onHost; {
		case p.other.onset > 0:
			p.loss.after = upTo(p.other.onset)
		case hostIsOff || r.IntN(4) == 0:
			p.loss.after = upTo(2 * time.Second)
		default:
			p.other.after = upTo(l.lease * 3 / 2)
		}
		switch p.heal = []healing{afterLoss, afterMove, afterStart}[r.IntN(3)]; p.heal {
		case afterLoss:
			p.healAfter = max(p.other.after, l.lease*3/4) + upTo(l.lease/2)
		case afterMove:
			p.healAfter = upTo(2 * time.Second)
		case afterStart:
			p.healAfter = time.Second + upTo(2*time.Second)
		}
		if wanted.MatchString(p.String()) && (p.allowsMove() || !mustMove) {
			return p, nil
		}
	}
	return p, fmt.Errorf("no round matches FAULT=%q; give a part of a name like %q", wanted, "cable, agent hung on host")
}

// autoResult is the outcome of a round.
type autoResult struct {
	failed, two, moved, advised bool
	notes                       string
}

// TestAutoFailoverFaults takes the host of the wiki away, and causes a second fault, in NEMESIS=N rounds that up to four labs
// share. SEED=S repeats the faults of a run, and FAULT= is a regular expression for the names of rounds.
func TestAutoFailoverFaults(t *testing.T) {
	t.Parallel()
	wanted, err := regexp.Compile(os.Getenv("FAULT"))
	ok(t, err)
	seed, n := faultSeed(), randomRounds(2, 50)
	reportNemesis(t, "%d rounds, SEED=%d", n, seed)
	results := make([]*autoResult, n)
	var drawn atomic.Int64
	t.Cleanup(func() {
		reportNemesis(t, "total: %s; SEED=%d", sumAutoRounds(results), seed)
		moves := len(slices.DeleteFunc(results, func(r *autoResult) bool { return r == nil || !r.moved }))
		if n >= 50 && wanted.String() == "" && 5*moves < 3*n {
			t.Errorf("only %d of %d rounds have moved the volume, which proves too little", moves, n)
		}
	})
	playUntilFailure := func(t *testing.T) {
		l := newAutoWiki(t, hosts.Options{}, shortTTL)
		l.voter().types(t, "volume protect wiki -y --auto-failover", 0)
		for !t.Failed() {
			round := int(drawn.Add(1))
			if round > n {
				return
			}
			mustMove := round%4 != 0 && wanted.String() == ""
			plan, err := l.drawRound(rand.New(rand.NewPCG(seed, uint64(round))), wanted, mustMove)
			ok(t, err)
			r, begin := &autoResult{}, time.Now()
			l.run(fmt.Sprintf("%03d", round), func(t *testing.T) { l.playRound(t, plan, r) })
			r.failed, results[round-1] = t.Failed(), r
			reportNemesis(t, "%03d in %.0f s: %s: %+v", round, time.Since(begin).Seconds(), plan, *r)
		}
	}
	for range min((n+4)/5, 4) { // A lab for every five rounds, since each needs a set-up.
		t.Run("lab", func(t *testing.T) {
			t.Parallel()
			for before := int64(-1); drawn.Load() > before && drawn.Load() < int64(n); { // a set-up that fails is not repeated for ever
				before = drawn.Load()
				t.Run("cluster", playUntilFailure)
			}
		})
	}
}

func sumAutoRounds(all []*autoResult) string {
	count := func(is func(*autoResult) bool) int {
		return len(slices.DeleteFunc(slices.Clone(all), func(r *autoResult) bool { return r == nil || !is(r) }))
	}
	return fmt.Sprintf("%d rounds, %d failed; two instances served in %d; moved in %d; needed an advised command in %d", count(func(*autoResult) bool { return true }),
		count(func(r *autoResult) bool { return r.failed }), count(func(r *autoResult) bool { return r.two }),
		count(func(r *autoResult) bool { return r.moved }), count(func(r *autoResult) bool { return r.advised }))
}

// playRound causes the faults, and waits until the wiki serves its last copied text and could fail over again.
func (l *autoLab) playRound(t *testing.T, plan autoRound, result *autoResult) {
	before := l.waitArmed(t)
	// A flush also lets the API of a silenced master answer for a moment, which is a known limit of its fence.
	if plan.other.name == "firewall flush" && before.host == before.master {
		plan.other.cause = scriptFault("nft delete table inet relevo_volumes; nft delete table bridge relevo_volumes")
	}
	text := fmt.Sprint(time.Now().UnixNano())
	before.host.writeWiki(t, wikiData, text)
	before.master.repeat(t, "volume copy wiki", afterOutage)
	before = l.waitFenced(t)
	l.waitServing(t, before.host)
	t.Logf("%s: %s; %s", time.Now().Format("15:04:05.0"), before, plan)
	defer func() { // also if the wiki does not return
		periods, err := l.pods.Take()
		t.Log(periods)
		if result.two = errors.Is(err, hosts.ErrTwoInstances); err != nil {
			t.Error(err)
		}
	}()
	result.notes = l.causeRound(t, plan, before, l.waitHealing)
	result.advised = l.waitOrFollowAdvice(t)
	l.voter().repeat(t, "volume copy wiki --accept-loss", afterOutage)
	result.moved = l.waitArmed(t).host != before.host
	l.waitWiki(t, text)
	l.auditWiki(t, l.voter())
	l.acknowledge(t)
}

// causeRound returns when the faults are healed, with notes on how it went.
func (l *autoLab) causeRound(t *testing.T, plan autoRound, roles autoRoles, waitHealing func(context.Context, healing, autoRoles, time.Time) bool) (notes string) {
	ctx, byRole, begin := within(t, 5*time.Minute), roles.byName(), time.Now()
	faults := []plannedFault{plan.loss, plan.other}
	errs := make([]error, len(faults))
	var running sync.WaitGroup
	var power sync.Mutex // only one goroutine may switch a host
	for i, f := range faults {
		n := byRole[f.role]
		others := slices.DeleteFunc(l.hostsOf(l.nodes...), func(h *hosts.Host) bool { return h == n.Host })
		running.Go(func() {
			l.sleep(t, f.after)
			if f.hits == hitsPower {
				power.Lock()
				defer power.Unlock()
				if !n.On() {
					return
				}
			}
			t.Logf("%s: %s on %s", time.Now().Format("15:04:05.0"), f.name, n.Name)
			errs[i] = f.cause(ctx, victim{n, l.lab, others, ctx})
		})
	}
	l.sleep(t, plan.loss.after)
	patience := 7 * l.lease / 4
	if plan.allowsMove() {
		patience = 5 * l.lease
	}
	if waitHealing(within(t, patience), plan.heal, roles, begin) {
		l.sleep(t, plan.healAfter)
	} else {
		notes = "healed without it"
		if plan.allowsMove() { // The log has to tell why.
			roles.second.says(t, "status")
			roles.second.says(t, "workloads")
		}
	}
	running.Wait()
	t.Logf("%s: the faults end", time.Now().Format("15:04:05.0"))
	ok(t, l.lab.Heal(ctx))
	for _, n := range l.nodes {
		if n.On() {
			ok(t, n.LinkUp(ctx))
		}
	}
	if off := slices.DeleteFunc(l.hostsOf(l.nodes...), (*hosts.Host).On); len(off) > 0 {
		ok(t, l.lab.Boot(ctx, off...))
	}
	for i, f := range faults {
		if f.repair != "" {
			byRole[f.role].waitPrints(t, f.repair+"; echo repaired", "repaired") // the host may still be booting
		}
		if !errors.Is(errs[i], errCommand) {
			ok(t, errs[i])
			continue
		}
		t.Log(errs[i])
		notes += "; " + f.name + " did not complete"
	}
	return notes
}

// waitHealing reports whether a moment has come before ctx ended.
func (l *autoLab) waitHealing(ctx context.Context, moment healing, roles autoRoles, begin time.Time) bool {
	for tick := time.Tick(250 * time.Millisecond); ctx.Err() == nil; <-tick {
		if moment == afterLoss || slices.ContainsFunc(l.pods.Serving(begin), func(name string) bool { return name != roles.host.Name }) {
			return true
		}
		for _, n := range l.nodes {
			if moment != afterMove || n == roles.host {
				continue
			}
			ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond) // its agent may hang
			a, err := n.protected(ctx)
			cancel()
			if err == nil && (a.Board != roles.host.Name || a.Work != nil && a.Work.Verb != api.VerbAppCopy) {
				return true
			}
		}
	}
	return false
}

var volumeAdvice = regexp.MustCompile("`sudo relevo (volume (?:restore|move|protect|cancel) wiki[^`]*)`")

// waitOrFollowAdvice waits for the wiki. If that does not return by itself, it types what `relevo status` advises.
func (l *autoLab) waitOrFollowAdvice(t *testing.T) (advised bool) {
	master := l.node(l.waitMaster(5*time.Minute, "", 0).Master.Node)
	if hosts.Until(within(t, 3*time.Minute), "the wiki", func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := l.visitor("", "").request(ctx, http.MethodGet, wikiURL+"pages/text", "")
		return err
	}) == nil {
		return false
	}
	said, _ := master.says(t, "status")
	advice := volumeAdvice.FindStringSubmatch(strings.Join(strings.Fields(said), " "))
	if advice == nil {
		t.Fatal("the wiki does not return, and status has no advice")
	}
	master.types(t, advice[1]+" -y", 0)
	return true
}
