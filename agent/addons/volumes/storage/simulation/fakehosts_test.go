package simulation

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"net/netip"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/hostfence"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/util/wait"
)

// The world is the reconciler's [hosts].

func (w *world) Self() string                                  { return w.master.name }
func (*world) Now() time.Time                                  { return time.Now() }
func (*world) IsVoter(name string) bool                        { return name != "n4" }
func (*world) IsGuest(string) bool                             { return false }
func (w *world) WasRemoved(name string) bool                   { return w.machine(name).state == left }
func (*world) ResolveLocal(context.Context, string) netip.Addr { return netip.Addr{} }

// n3 and n4 are members.
func (*world) IsServer(name string) bool { return name < "n3" }
func (w *world) SealingCA() string       { return "the CA" }

func (w *world) Seal(name string, state steps.State) (steps.Seal, error) {
	return steps.Seal{CA: w.SealingCA(), Signature: fmt.Appendf(nil, "%s %v %x", name, state.Revision, crc32.ChecksumIEEE(state.Content))}, nil
}

func (w *world) IsSealed(name string, state steps.State) bool {
	want, _ := w.Seal(name, state)
	return bytes.Equal(state.Seal.Signature, want.Signature)
}

func (*world) ProbeTCP(context.Context, string, time.Duration) error { return nil }
func (*world) WarnOnce(string, error)                                {}
func (*world) CanFence(context.Context) bool                         { return false }
func (*world) SwitchOff(context.Context, string) error               { return errors.ErrUnsupported }
func (*world) Marked() <-chan struct{}                               { return nil }

func (w *world) Member(name string) (gossip.Member, bool) {
	h := w.machine(name)
	if w.Alive(name) {
		return gossip.Member{Node: name, Status: gossip.Alive, Tags: h.tags}, true
	}
	return gossip.Member{Node: name, Status: gossip.Failed, Tags: h.tags}, h.name != ""
}

func (w *world) Alive(name string) bool {
	h := w.machine(name)
	return h.state == up || time.Now().Before(h.noticedAt)
}

func (w *world) KnownMembers() (all []gossip.Member) {
	for _, h := range w.machines {
		m, _ := w.Member(h.name)
		all = append(all, m)
	}
	return all
}

func (w *world) Ask(ctx context.Context, host, name string, args, result any) error {
	w.inCall(ctx, host, name)
	return w.call(ctx, questionPatience, host, name, args, result)
}

func (w *world) call(ctx context.Context, patience time.Duration, host, name string, args, result any) error {
	if !w.answers(ctx, w.machine(host), patience) || ctx.Err() != nil {
		return jobs.ErrSilent
	}
	for w.machine(host).diskHangs {
		if !wait.For(ctx, 1001*time.Millisecond) {
			return ctx.Err()
		}
	}
	if h := w.machine(host); name == steps.Store && (h.storeFails || h.storeDelay > 0 && !wait.For(ctx, h.storeDelay)) {
		return errors.New("input/output error")
	}
	if h := w.machine(host); name == steps.Keep && h.refusesCopies {
		h.refusedCopies++
		return errors.New("no space left on device")
	}
	if delay := w.machine(host).keepDelay; name == steps.Keep && delay > 0 && !wait.For(ctx, delay) {
		return ctx.Err()
	}
	if name == hostfence.Prepare {
		w.machine(host).whole.prepared = true
		return nil
	}
	return w.runStep(ctx, w.machine(host), name, args.(steps.Args), result)
}

// Do takes time before and after the step, in which its host or the master can be lost.
func (w *world) Do(ctx context.Context, host string, o step.Order, args, result any) ([]string, error) {
	const latency = 333 * time.Millisecond
	wait.For(ctx, latency)
	w.inCall(ctx, host, o.Name)
	err := w.call(ctx, stepPatience, host, o.Name, args, result)
	if errors.Is(err, jobs.ErrSilent) && w.cut != nil {
		return nil, err
	}
	w.inCall(ctx, host, "the answer to "+o.Name)
	if !wait.For(ctx, latency) || !w.answers(ctx, w.machine(host), stepPatience) {
		err = jobs.ErrSilent
	}
	if aside, _ := result.(*string); err == nil && o.Name == steps.Retire && *aside != "" { // A real step reports this itself.
		return []string{"has put its former data aside, in " + steps.Dir(args.(steps.Args).Name, "") + "/" + *aside}, nil
	}
	return nil, err
}
