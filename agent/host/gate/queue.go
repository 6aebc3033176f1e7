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

// Queue has the packets that the rule holds. They are numbered in their order.
type Queue interface {
	// Next waits for more packets, and returns the number of the newest. After [ErrFlushed] it may be called again.
	Next(ctx context.Context) (uint32, error)
	// Pass lets all packets up to one go.
	Pass(packet uint32) error
	// Drain ends the holding, and lets all that waits go: as it is, or as resets if the control plane has stopped.
	Drain(stopped bool) error
	// Close drops what waits.
	Close()
}

// ErrFlushed means that another program had removed the rule. It is in force again.
var ErrFlushed = errors.New("another program has removed the rule from the firewall")

// maxHeld limits the packets in the queue. The kernel drops more, and TCP sends them again.
const maxHeld = 4096

type queue struct {
	gate    *Gate
	packets *nfqueue.Nfqueue
	changes *netlink.Conn // of nftables
	stop    context.CancelFunc
	watch   sync.WaitGroup

	mu    sync.Mutex // held while the rules are written again
	ended bool       // they must not be any more

	newest  atomic.Uint32
	arrived chan struct{}
	changed chan struct{}
	broke   chan error
}

func listen(g *Gate) (_ *queue, err error) {
	q := &queue{gate: g, arrived: make(chan struct{}, 1), changed: make(chan struct{}, 1), broke: make(chan error, 1)}
	if q.changes, err = netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{Groups: 1 << (unix.NFNLGRP_NFTABLES - 1)}); err != nil {
		return nil, err
	}
	// Without the flag the kernel cuts a large packet into pieces for the queue, and a list takes twice as long.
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
			// The fence changes all the time. An error means that messages were lost.
			if messages, err := q.changes.Receive(); err != nil || slices.ContainsFunc(messages, namesGate) {
				wait.Wake(q.changed)
			}
		}
	})
	return q, nil
}

func namesGate(m netlink.Message) bool { return bytes.Contains(m.Data, []byte(gateTable.Name)) }

func (q *queue) onPacket(a nfqueue.Attribute) int {
	if a.PacketID != nil {
		q.newest.Store(*a.PacketID)
		wait.Wake(q.arrived)
	}
	return 0
}

func (q *queue) onError(err error) int {
	if errors.Is(err, unix.ENOENT) { // a verdict found no packet: the kernel drops them when a hook or a link goes
		return 0
	}
	q.broke <- err
	return 1
}

func (q *queue) Next(ctx context.Context) (uint32, error) {
	for {
		select {
		case <-ctx.Done():
			return 0, ctx.Err()
		case err := <-q.broke:
			return 0, err
		case <-q.arrived:
			return q.newest.Load(), nil
		case <-q.changed:
			if err := q.mend(); err != nil {
				return 0, err
			}
		}
	}
}

// mend puts the rules back if they are gone.
func (q *queue) mend() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.ended || q.gate.whole() {
		return nil
	}
	return cmp.Or(q.gate.writeRules(), ErrFlushed)
}

func (q *queue) end() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.ended = true
}

func (q *queue) Pass(packet uint32) error { return q.packets.SetVerdictBatch(packet, nfqueue.NfAccept) }

// Drain empties the chain and keeps it: with the chain the kernel would drop what waits.
func (q *queue) Drain(stopped bool) error {
	q.end()
	if stopped {
		if err := silence(); err != nil {
			return err
		}
	}
	c := new(nftables.Conn)
	c.FlushChain(holding)
	return errors.Join(c.Flush(), q.Pass(q.newest.Load()+1<<30))
}

func (q *queue) Close() {
	q.end()
	q.stop()
	q.packets.Close()
	q.changes.Close()
	q.watch.Wait()
}
