package gate

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/florianl/go-nfqueue/v2"
	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent/util/wait"
)

// Queue gives access to the packets that the gate holds. The kernel numbers them in the order of their arrival.
type Queue interface {
	// Next waits for more packets, and returns the number of the newest. After [ErrFlushed] it may be called again.
	Next(ctx context.Context) (uint32, error)
	// Pass releases all packets up to and including the given number.
	Pass(packet uint32) error
	// Drain stops holding packets, and releases all that are queued: unchanged, or as resets if the control plane has
	// stopped.
	Drain(stopped bool) error
	// Close drops the packets that are still queued.
	Close()
}

// ErrFlushed means that another program had removed the gate's rules, and that they have been restored.
var ErrFlushed = errors.New("another program has removed the rule from the firewall")

// maxHeld limits the packets in the queue. The kernel drops any further ones, and TCP retransmits them.
const maxHeld = 4096

// queue is the real [Queue]. It also watches nftables, to restore the gate's rules if another program removes them.
type queue struct {
	gate    *Gate
	packets *nfqueue.Nfqueue
	changes *netlink.Conn // receives the notifications of nftables
	stop    context.CancelFunc
	watch   sync.WaitGroup

	mu    sync.Mutex // held while the rules are restored
	ended bool       // the rules must not be restored any more

	newest  atomic.Uint32 // the number of the newest queued packet
	arrived chan struct{} // a packet was queued
	changed chan struct{} // the gate's table may have changed
	failed  chan error    // reading the queue has failed for good
}

// openQueue binds to the gate's netfilter queue, and subscribes to the changes of nftables.
func openQueue(g *Gate) (_ *queue, err error) {
	q := &queue{gate: g, arrived: make(chan struct{}, 1), changed: make(chan struct{}, 1), failed: make(chan error, 1)}
	if q.changes, err = netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{Groups: 1 << (unix.NFNLGRP_NFTABLES - 1)}); err != nil {
		return nil, err
	}
	// Without the GSO flag the kernel segments large packets for the queue, and a list request takes twice as long.
	q.packets, err = nfqueue.Open(&nfqueue.Config{NfQueue: queueNumber, MaxQueueLen: maxHeld, Copymode: nfqueue.NfQnlCopyMeta, Flags: nfqueue.NfQaCfgFlagGSO})
	if err != nil {
		return nil, errors.Join(err, q.changes.Close())
	}
	var ctx context.Context
	ctx, q.stop = context.WithCancel(context.Background())
	err = errors.Join(q.packets.SetOption(netlink.NoENOBUFS, true), q.packets.Con.SetReadBuffer(2<<20))
	if err == nil {
		err = q.packets.RegisterWithErrorFunc(ctx, q.onPacket, q.onError)
	}
	if err != nil {
		q.Close()
		return nil, err
	}
	q.watch.Go(func() {
		for ctx.Err() == nil {
			// Other tables are ignored, since the fence's change all the time. An error means that messages were lost.
			if messages, err := q.changes.Receive(); err != nil || slices.ContainsFunc(messages, mentionsGateTable) {
				wait.Wake(q.changed)
			}
		}
	})
	return q, nil
}

// mentionsGateTable reports whether a notification of nftables contains the name of the gate's table.
func mentionsGateTable(m netlink.Message) bool { return bytes.Contains(m.Data, []byte(gateTable.Name)) }

// onPacket is nfqueue's callback for each queued packet. Its result 0 tells nfqueue to keep reading.
func (q *queue) onPacket(a nfqueue.Attribute) int {
	if a.PacketID != nil {
		q.newest.Store(*a.PacketID)
		wait.Wake(q.arrived)
	}
	return 0
}

// onError is nfqueue's callback for errors. It returns 0 to keep reading, and 1 to stop.
func (q *queue) onError(err error) int {
	if errors.Is(err, unix.ENOENT) { // a verdict found no packet: the kernel drops them when a hook or a link is removed
		return 0
	}
	q.failed <- err
	return 1
}

// Next waits until the kernel has queued more packets, and returns the number of the newest. If another program removes
// the gate's rules meanwhile, Next restores them and returns [ErrFlushed].
func (q *queue) Next(ctx context.Context) (uint32, error) {
	for {
		select {
		case <-ctx.Done():
			return 0, ctx.Err()
		case err := <-q.failed:
			return 0, err
		case <-q.arrived:
			return q.newest.Load(), nil
		case <-q.changed:
			if err := q.restoreRules(); err != nil {
				return 0, err
			}
		}
	}
}

// restoreRules reinstalls the gate's rules if any are missing, and then returns [ErrFlushed].
func (q *queue) restoreRules() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.ended || q.gate.isIntact() {
		return nil
	}
	return cmp.Or(q.gate.writeRules(), ErrFlushed)
}

// stopRestoring keeps restoreRules from reinstalling the rules from now on.
func (q *queue) stopRestoring() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.ended = true
}

func (q *queue) Pass(packet uint32) error { return q.packets.SetVerdictBatch(packet, nfqueue.NfAccept) }

// Drain empties the gate's chain, and releases the queued packets. If the control plane has stopped, they leave as TCP
// resets, since no standby has confirmed them. It keeps the chain itself, because the kernel drops all queued packets
// when a chain is deleted.
func (q *queue) Drain(stopped bool) error {
	q.stopRestoring()
	if stopped {
		if err := resetUnsent(); err != nil {
			return err
		}
	}
	conn := new(nftables.Conn)
	conn.FlushChain(holdChain)
	const unseenPackets = 1 << 30 // a margin that also covers the packets that onPacket has not seen yet
	return errors.Join(conn.Flush(), q.Pass(q.newest.Load()+unseenPackets))
}

func (q *queue) Close() {
	q.stopRestoring()
	q.stop()
	q.packets.Close()
	q.changes.Close()
	q.watch.Wait()
}
