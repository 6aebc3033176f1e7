package status

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"sync"
	"syscall"
	"time"

	"relevo.dev/relevo/agent/util/wait"
)

// When many hosts have just gone, gossip still calls them alive, and a status would wait for each as for a slow one.
// Their kernels tell the two apart: that of a slow host answers a connection attempt at once. One that does not is mute.

const (
	// fewSilent members always get the full time. Mute ones may only have a bad moment on Wi-Fi.
	fewSilent = 8
	// muteAfter is when the members without an answer are probed. Most have answered by then.
	muteAfter = 100 * time.Millisecond
	// A probe lasts for muteLimit, and has muteTries attempts, since TCP would repeat a lost SYN only after a second.
	muteLimit = 550 * time.Millisecond
	muteTries = 3
	muteRetry = 150 * time.Millisecond
	// muteSlack is how late a probe may end. A later one may have missed the answer, because this host was held up.
	muteSlack = 100 * time.Millisecond
	// muteKnockLimit takes the place of knockLimit for mute members.
	muteKnockLimit = 100 * time.Millisecond
)

var errMute = fmt.Errorf("it has answered none of %d connection attempts within %v", muteTries, muteLimit)

// patience tells how long mute members are waited for.
type patience int

const (
	awaitMute patience = iota
	skipMute           // if there are more than fewSilent
)

// openCalls holds the calls that wait for a summary. The zero value is ready to use.
type openCalls struct {
	mu     sync.Mutex
	byNode map[string]openCall
}

type openCall struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
}

// run makes the call to a member, which giveUpMute can end.
func (o *openCalls) run(ctx context.Context, node string, call func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	o.mu.Lock()
	if o.byNode == nil {
		o.byNode = map[string]openCall{}
	}
	o.byNode[node] = openCall{ctx, cancel}
	o.mu.Unlock()
	return call(ctx)
}

// knocker opens a connection to a member, and closes it.
type knocker func(ctx context.Context, node string, limit time.Duration) error

// giveUpMute ends the calls to mute members with errMute, unless they are few.
func (o *openCalls) giveUpMute(knock knocker) {
	o.mu.Lock()
	open := maps.Clone(o.byNode)
	o.mu.Unlock()
	maps.DeleteFunc(open, func(_ string, call openCall) bool { return call.ctx.Err() != nil })
	if len(open) <= fewSilent {
		return
	}
	mute := make(chan openCall, len(open))
	var wg sync.WaitGroup
	for node, call := range open {
		wg.Go(func() {
			if isMute(call.ctx, node, knock) {
				mute <- call
			}
		})
	}
	wg.Wait()
	close(mute)
	if len(mute) > fewSilent {
		for call := range mute {
			call.cancel(errMute)
		}
	}
}

// isMute probes a member. It reports false at the first sign of life, in any doubt, and when ctx ends.
func isMute(ctx context.Context, node string, knock knocker) bool {
	ctx, acquit := context.WithCancel(ctx)
	defer acquit()
	end := time.Now().Add(muteLimit)
	var wg sync.WaitGroup
	for try := range time.Duration(muteTries) {
		wg.Go(func() {
			if wait.For(ctx, try*muteRetry) && !isUnanswered(knock(ctx, node, time.Until(end))) {
				acquit()
			}
		})
	}
	wg.Wait()
	return ctx.Err() == nil && time.Since(end) < muteSlack
}

// isUnanswered reports whether a connection attempt has failed for want of any packet from the other host.
func isUnanswered(err error) bool {
	failure, _ := errors.AsType[net.Error](err)
	return errors.Is(err, syscall.EHOSTUNREACH) || (failure != nil && failure.Timeout())
}
