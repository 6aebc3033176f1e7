//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// component is the part of a host that a fault hits.
type component int

const (
	hitsResources component = iota
	hitsAgent
	hitsNetwork
	hitsLAN // as hitsNetwork, but it adds to the other fault
	hitsFirewall
	hitsProcesses
	hitsPower
)

// slowFault is a fault of one slow host. The round heals the network and boots hosts afterwards.
type slowFault struct {
	name   string
	hits   component
	weight int           // how often it is drawn
	onset  time.Duration // about how long it takes to be felt
	cause  func(context.Context, victim) error
	repair string // a script for afterwards, where a person would have to act
}

// victim is the host of a fault.
type victim struct {
	*node
	lab    *hosts.Lab
	others []*hosts.Host
	lasts  context.Context // ends when the fault is to end
}

// errCommand marks a command that failed on a host, as it may under the other fault.
var errCommand = errors.New("a command failed")

func asCommand(err error) error {
	if err != nil {
		return fmt.Errorf("%w: %w", errCommand, err)
	}
	return nil
}

func scriptFault(script string) func(context.Context, victim) error {
	return func(ctx context.Context, v victim) error {
		_, err := v.Script(ctx, script)
		return asCommand(err)
	}
}

var slowFaults = []slowFault{
	{name: "busy card", hits: hitsResources, weight: 3, cause: func(ctx context.Context, v victim) error { return asCommand(v.WriteBulk(ctx, 150)) }},
	{name: "stalled card", hits: hitsResources, weight: 3, cause: func(_ context.Context, v victim) error {
		err := v.SetSpeed(hosts.Stalled)
		<-v.lasts.Done()
		return errors.Join(err, v.SetSpeed(hosts.ClassA1))
	}},
	{name: "memory leak", hits: hitsResources, weight: 2, onset: 10 * time.Second, cause: func(_ context.Context, v victim) error { return asCommand(v.LeakMemory(v.lasts)) }},
	{name: "agent restart", hits: hitsAgent, weight: 2, cause: scriptFault("systemctl restart --no-block relevo")},
	{name: "agent stop", hits: hitsAgent, weight: 1, cause: scriptFault("systemctl stop --no-block relevo"), repair: "systemctl start --no-block relevo"},
	{name: "agent kill", hits: hitsAgent, weight: 1, cause: scriptFault("systemctl kill --kill-whom=main --signal=KILL relevo")},
	{name: "agent freeze", hits: hitsAgent, weight: 1, cause: scriptFault("systemctl kill --kill-whom=main --signal=STOP relevo")},
	{name: "agent reinstall", hits: hitsAgent, weight: 1, cause: scriptFault("dpkg -i /root/relevo.deb"),
		repair: `[ "$(dpkg-query -Wf '${Status}' relevo)" = "install ok installed" ] || dpkg -i /root/relevo.deb`},
	{name: "partition", hits: hitsNetwork, weight: 2, cause: func(ctx context.Context, v victim) error { return v.drop(ctx, 100, 100) }},
	{name: "one-way partition", hits: hitsNetwork, weight: 1, cause: func(ctx context.Context, v victim) error { return v.drop(ctx, 100, 0) }},
	{name: "packet loss", hits: hitsNetwork, weight: 1, cause: func(ctx context.Context, v victim) error { return v.drop(ctx, 20, 20) }},
	{name: "firewall flush", hits: hitsFirewall, weight: 1, cause: scriptFault("nft flush ruleset")},
	{name: "host freeze", hits: hitsProcesses, weight: 1, cause: func(ctx context.Context, v victim) error {
		err := v.Freeze(v.lasts)
		if v.lasts.Err() != nil {
			err = nil // all are frozen but a process that waits for the card
		}
		<-v.lasts.Done()
		return errors.Join(err, v.Thaw(ctx))
	}},
	{name: "power cut", hits: hitsPower, weight: 3, cause: func(ctx context.Context, v victim) error { return v.PowerCut(ctx) }},
}

// drop loses percentages of the packets to and from the other members. Clients still reach the host.
func (v victim) drop(ctx context.Context, sent, received int) (err error) {
	for _, other := range v.others {
		err = errors.Join(err, v.lab.Loss(ctx, v.Host, other, sent), v.lab.Loss(ctx, other, v.Host, received))
	}
	return err
}

// The roles of hosts at the start of a round.
const (
	onMaster  = "master"
	onStandby = "standby"
	onVoter   = "voter"
)

// plannedFault is a fault with its place and time.
type plannedFault struct {
	slowFault
	role  string
	after time.Duration
}

// faultPair is the plan of a round.
type faultPair struct {
	faults []plannedFault
	length time.Duration
}

func (p faultPair) String() string {
	a, b := p.faults[0], p.faults[1]
	return fmt.Sprintf("%s on %s, %s on %s", a.name, a.role, b.name, b.role)
}

func (p faultPair) hits(what component, role string) bool {
	return slices.ContainsFunc(p.faults, func(f plannedFault) bool { return f.hits == what && f.role == role })
}

// faultPool has each fault on each role, as often as its weight says.
func faultPool(faults []slowFault, roles ...string) (pool []plannedFault) {
	for _, f := range faults {
		for _, role := range slices.Repeat(roles, f.weight) {
			pool = append(pool, plannedFault{slowFault: f, role: role})
		}
	}
	return pool
}

// drawFaults returns two faults whose description contains a text. Together they last longer than the lease.
func drawFaults(r *rand.Rand, pool []plannedFault, text string) (faultPair, error) {
	for range 1_000_000 {
		first, second := pool[r.IntN(len(pool))], pool[r.IntN(len(pool))]
		if second.onset > first.onset {
			first, second = second, first
		}
		second.after = first.onset + time.Duration(500+r.IntN(3500))*time.Millisecond
		p := faultPair{[]plannedFault{first, second}, second.after + time.Duration(8+r.IntN(9))*time.Second}
		// A host that is off or frozen would not notice the second one.
		void := first.role == second.role && (first.name == second.name || first.hits == hitsPower || first.hits == hitsProcesses) ||
			first.hits == hitsNetwork && second.hits == hitsNetwork // its rules would replace those of the first
		if !void && strings.Contains(p.String(), text) {
			return p, nil
		}
	}
	return faultPair{}, fmt.Errorf("no pair of faults matches FAULT=%q; give a part of a name like %q", text, "busy card on master, agent restart on master")
}
