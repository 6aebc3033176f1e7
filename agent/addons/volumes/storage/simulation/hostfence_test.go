package simulation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/volumes/hostfence"
	"relevo.dev/relevo/agent/addons/volumes/volumelease"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/test/scratch"
)

type worldFences struct {
	hostNetwork bool     // the pod has it, and its record relies on the fence of its host
	fenced      []string // the hosts that are to have a fence; nil = none ever was
	wantFences  func(hosts ...string)
	diary       diary
}

type machineFence struct {
	whole       wholeFence
	bypass      error  // why the fence would not cover it
	missesVoter string // whom the renewals of its own lease do not reach, or "all"
	grantsInCut bool   // as a voter, so that the others keep their fences
	fencedBoot  string // in its Node
	tainted     bool   // by the fence
	unreachable
}

// wholeFence is what a machine has of the fence until it loses power.
type wholeFence struct {
	prepared      bool
	silentFrom    lease.Time // 0 = its kernel has no rules
	rebooting     bool
	silentAtTaint bool // when Kubernetes gave its kubelet up
	superseded    bool // a replacement of its pod has started, and it must not be heard again
}

// fenceAgent is the real holder and the real voter of a machine's own lease. It is also their kernel and network.
type fenceAgent struct {
	*leaseAgent
	holder *hostfence.Holder
	voter  *hostfence.Voter
}

func (h *machine) bootID(n int) string { return fmt.Sprint(h.name, "-", n) }
func (h *machine) isSilent() bool {
	return h.whole.silentFrom != 0 && h.whole.silentFrom <= monotonic()
}

func newFenceAgent(agent *leaseAgent) *fenceAgent {
	h := agent.machine
	f := &fenceAgent{leaseAgent: agent, voter: hostfence.NewVoter(h.run+"/host-leases", monotonic)}
	f.holder = hostfence.NewHolder(f, volumelease.HolderConfig{Node: h.name, StateFile: h.run + "/" + h.bootID(h.boots),
		Timings: agent.world.VolumeLease(), Clock: monotonic, Log: slog.New(slog.DiscardHandler), Peers: f})
	return f
}

func (f *fenceAgent) Boot() string {
	if !f.machine.whole.prepared {
		return ""
	}
	return f.machine.bootID(f.machine.boots)
}

func (f *fenceAgent) Until(deadline lease.Time) error {
	f.machine.whole.silentFrom = deadline % lease.Forever
	return nil
}

func (f *fenceAgent) Covers() error { return f.machine.bypass }

func (f *fenceAgent) Reboot(context.Context) error {
	f.machine.whole.rebooting = true
	return nil
}

func (f *fenceAgent) PostJSON(ctx context.Context, node, _ string, in, out any) error {
	to := f.dial(ctx, node)
	if to == nil || node == f.machine.missesVoter || f.machine.missesVoter == "all" {
		return jobs.ErrSilent
	}
	return convert(to.whole.voter.Renew(ctx, f.machine.name, in.(lease.VolumeRound), f.world.VoterNames()), out)
}

func (f *fenceAgent) answer(ctx context.Context, in, out any) (err error) {
	var reply any
	switch in := in.(type) {
	case hostfence.Mandate:
		err = f.holder.Hold(ctx, in)
	case hostfence.Motion:
		if in.Action == hostfence.Revoke && (f.machine.storeFails || !wait.For(ctx, f.machine.storeDelay)) {
			return errors.New("input/output error")
		}
		reply, err = f.voter.Record(ctx, in)
	default:
		reply, err = f.holder.Status()
	}
	return errors.Join(err, convert(reply, out))
}

// keepFences runs the master's part for the hosts in w.fenced.
func (w *world) keepFences(ctx context.Context, wg *sync.WaitGroup) {
	keeper := hostfence.NewKeeper(w.service.Controller(), w.service.Log)
	w.wantFences = func(hosts ...string) {
		w.fenced = append([]string{}, hosts...)
		var demands []hostfence.Demand
		for _, h := range w.machines {
			demands = append(demands, hostfence.Demand{Host: h.name, Node: h.name, Wanted: slices.Contains(hosts, h.name)})
		}
		keeper.Want(demands, w.diary.summaries())
	}
	if w.fenced != nil {
		w.wantFences(w.fenced...)
	}
	wg.Go(func() {
		<-ctx.Done()
		keeper.Wait()
	})
}

func (k fakeKube) MarkFenced(ctx context.Context, node, _, boot string) error {
	return k.write(ctx, func() error {
		if k.node(node).Boot != boot {
			return errors.New("it has booted")
		}
		k.tell("%s is out of service", boot)
		k.machine(node).fencedBoot = boot
		k.machine(node).tainted = true
		k.diary.remove(node)
		if k.Pod != nil && k.Pod.Node == node {
			k.Pod = nil
		}
		return nil
	})
}

func (k fakeKube) Unmark(ctx context.Context, node string) error {
	return k.write(ctx, func() error {
		k.machine(node).tainted = false
		return nil
	})
}

// checkSharedStorage assumes the worst: each kernel holds writes until it ends, and no cut keeps it from the storage.
func (w *world) checkSharedStorage() {
	for _, h := range w.machines {
		if (h.fencedBoot == h.bootID(h.boots) || h.whole.superseded) && !h.isSilent() {
			w.violate("TWO WRITERS: %s is heard, and its pods were given to others", h.bootID(h.boots))
		}
	}
}

// live is pass in which hosts reboot when they ask to.
func (o *operator) live(d time.Duration) {
	for range d / time.Second {
		o.pass(time.Second)
		o.runDiary()
		for _, h := range o.machines {
			if state := h.state; h.whole.rebooting {
				o.set(h, poweredOff)
				o.set(h, up)
				o.set(h, state)
			}
		}
	}
}

// simulateFence runs a script with a pod in the network of n2. Both that host and n3, which has the copy, have a fence.
func simulateFence(t *testing.T, seed uint64, script func(o *operator, n2 *machine)) (violation string) {
	return simulate(t, seed, "", func(o *operator) {
		o.hostNetwork = true
		o.wantFences("n2", "n3")
		o.must("app install notes --on n2 --copy-on n3")
		o.must("app copy notes --auto-failover")
		o.expectArmed("n2", 0)
		script(o, o.machine("n2"))
		o.checkDisks()
	})
}

// expectArmed checks where the pod runs, how often n2 has booted, and that the next loss would be survived.
func (o *operator) expectArmed(host string, boots int) {
	o.live(150 * time.Second)
	all, _ := o.states()
	n2 := o.machine("n2")
	if o.record().Primary.Host != host || n2.boots != boots || n2.tainted || n2.isSilent() || !all[0].AutoFailover.Ready {
		o.violate("it is on %s with %+v; n2 is %+v", o.record().Primary.Host, all[0].AutoFailover, n2)
	}
}

func (o *operator) cutUntilMoved(h *machine) {
	o.set(h, cutOff)
	if o.live(45 * time.Second); !h.tainted || o.record().Primary.Host == h.name {
		o.violate("nothing has moved: %+v", o.service.Problems())
	}
}

func cutAndReturn(o *operator, n2 *machine) {
	o.cutUntilMoved(n2)
	o.crashLeases(n2)
	o.set(n2, up)
	o.expectArmed("n3", 1)
}

// fenceHazards has, by protection, a script that ends with two writers without it.
var fenceHazards = map[string]func(*operator, *machine){
	"rule":   cutAndReturn,
	"reboot": cutAndReturn,
	"revocation": func(o *operator, n2 *machine) {
		o.cutUntilMoved(n2)
		n2.reachesVoters = true
		o.live(10 * time.Second)
	},
	"admission": func(o *operator, n2 *machine) {
		o.cutUntilMoved(n2)
		for _, h := range []*machine{o.machine("n1"), o.machine("n3")} { // They stand for new voters.
			o.crashLeases(h)
			os.RemoveAll(h.run + "/host-leases")
			o.startLeases(h)
		}
		o.set(n2, up)
		o.expectArmed("n3", 1)
	},
	"check":                replaceWithoutMaster,
	"age of the check":     replaceAfterCheck,
	"eviction that is due": returnBeforeEviction,
	"early revocation":     scaleUpAndDown,
}

var fenceScenarios = map[string]func(*operator, *machine){
	"power cut of the master": func(o *operator, n2 *machine) {
		o.endTerm()
		o.beginTerm(n2)
		o.live(time.Minute)
		o.set(n2, poweredOff)
		o.live(45 * time.Second)
		o.set(n2, up)
		o.expectArmed("n3", 1)
	},
	"the switch reboots, and one port is late": func(o *operator, n2 *machine) {
		running := o.containers[0]
		o.set(n2, cutOff)
		o.set(o.machine("n3"), cutOff)
		o.live(time.Minute)
		o.set(o.machine("n3"), up)
		o.live(time.Minute)
		wasSilent := n2.isSilent()
		o.set(n2, up)
		if o.expectArmed("n2", 0); !wasSilent || o.containers[0] != running {
			o.violate("n2 was not silent, or its pod was restarted")
		}
	},
	"a voter returns that was off when the lease began": func(o *operator, n2 *machine) {
		n3 := o.machine("n3")
		o.set(n3, poweredOff)
		os.RemoveAll(n3.run + "/host-leases")
		o.live(35 * time.Second)
		n2.missesVoter = "n3"
		o.set(n3, up)
		if o.live(3 * time.Second); o.service.Controller().CheckHostFence("n2") == nil {
			o.violate("the fence counts as ready, although n3 could prove nothing")
		}
		n2.missesVoter = ""
		o.live(6 * time.Second)
		o.set(n2, poweredOff)
		if o.live(3 * time.Minute); !n2.tainted {
			o.violate("n2 is not fenced")
		}
		o.set(n2, up)
		o.expectArmed("n3", 1)
	},
	"a voter is long dead": func(o *operator, n2 *machine) {
		n3 := o.machine("n3")
		o.set(n3, poweredOff)
		if o.live(100 * time.Second); n2.whole.silentFrom == 0 {
			o.violate("the fence does not outlast a voter's reboot")
		}
		o.live(40 * time.Second)
		o.set(n2, cutOff)
		o.set(n3, up) // Its notes tell of leases with an end.
		if o.live(10 * time.Minute); n2.isSilent() || n2.tainted || o.silenced(o.containers[0]) || o.record().Primary.Host != "n2" {
			o.violate("n2 is fenced, or its volume has moved")
		}
		o.set(n2, up)
		o.expectArmed("n2", 0)
		cutAndReturn(o, n2)
	},
	"its agent stops": func(o *operator, n2 *machine) {
		n2.leases.whole.holder.Leave(o.t.Context())
		o.crashLeases(n2)
		o.set(n2, cutOff)
		if o.live(6 * time.Minute); n2.isSilent() || n2.tainted {
			o.violate("n2 is fenced")
		}
		o.set(n2, up)
		o.expectArmed("n2", 0)
	},
	"it boots without its agent": func(o *operator, n2 *machine) {
		o.set(n2, poweredOff)
		n2.kubeletBoot++
		o.waits("not fenced")
	},
	"its kubelet is heard after the lease": func(o *operator, n2 *machine) {
		o.set(n2, cutOff)
		n2.kubeletHeard = time.Now().Add(30 * time.Second)
		o.waits("not fenced")
	},
	"only one voter saves the revocation": func(o *operator, n2 *machine) {
		o.machine("n3").storeFails = true
		o.set(n2, cutOff)
		o.waits("not fenced")
		o.machine("n3").storeFails = false
		n2.missesVoter = "n1"
		o.set(n2, up)
		o.live(time.Minute)
		n2.missesVoter = "n3"
		if o.live(time.Minute); n2.boots != 1 {
			o.violate("n2 has not learnt of the revocation from n1")
		}
		n2.missesVoter = ""
		o.expectArmed("n2", 1)
	},
	"packets begin to bypass the rules": func(o *operator, n2 *machine) {
		n2.bypass = errors.New("Cilium")
		o.live(time.Minute)
		if all, _ := o.states(); n2.whole.silentFrom != 0 || !strings.Contains(all[0].AutoFailover.Why, "Cilium") {
			o.violate("the forecast is %+v", all[0].AutoFailover)
		}
		o.set(n2, cutOff)
		o.waits("not fenced")
	},
	"a volume without automatic failover stays": func(o *operator, n2 *machine) {
		o.must("app copy notes --auto-failover=false")
		o.set(n2, poweredOff)
		if o.waits(""); !n2.tainted {
			o.violate("n2 is not fenced")
		}
		o.set(n2, up)
		o.runs(1, "n2")
	},
	"the next master ends a fence that is not wanted": func(o *operator, n2 *machine) {
		o.fenced = []string{}
		o.failOver()
		o.live(10 * time.Second)
		if status, _ := n2.leases.whole.holder.Status(); status.Holds || n2.whole.silentFrom != 0 || o.machine("n4").whole.prepared {
			o.violate("n2 has %+v, or n4 was touched", status)
		}
	},
}

func TestHostFence(t *testing.T) {
	for _, scripts := range []map[string]func(*operator, *machine){fenceHazards, fenceScenarios} {
		for name, script := range scripts {
			if violation := simulateFence(t, 0, script); violation != "" {
				t.Errorf("%s: %s", name, violation)
			}
		}
	}
}

// TestHostFenceSequences runs random faults. Afterwards no host may be silent or out of service.
func TestHostFenceSequences(t *testing.T) {
	fenced := 0
	for seed := range scratch.Seeds(3) {
		violation := simulateFence(t, seed, func(o *operator, _ *machine) {
			o.wantFences("n1", "n2", "n3", "n4")
			o.startDiary("ReplicaSet", 30)
			for range 20 {
				o.disturbFailover()
				o.disturbDiary()
				o.live(time.Duration(1+o.IntN(60)) * time.Second)
			}
			o.bringHostsBack()
			o.live(time.Minute)
			for _, h := range o.machines {
				if err := o.service.Controller().CheckHostFence(h.name); h.isSilent() || h.tainted || err != nil {
					o.violate("%s has not recovered: %v", h.name, err)
				}
				if h.fencedBoot != "" {
					fenced++
				}
			}
		})
		if violation != "" {
			t.Errorf("seed %d: %s", seed, violation)
		}
	}
	if fenced == 0 {
		t.Error("no host was fenced, which proves nothing")
	}
}
