package hosts

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/florianl/go-nfqueue/v2"
	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"golang.org/x/sys/unix"
)

// Delay holds back all IP packets that the host sends to others for d, until end is called. It does that itself, in a
// packet queue, because not every kernel has netem.
func (h *Host) Delay(d time.Duration) (end func() error, err error) {
	h.lab.opts.Log("%s: its packets take %v", h.Name, d)
	var queue *nfqueue.Nfqueue
	var firewall *nftables.Conn
	if err := h.Do(func() (err error) {
		if queue, err = nfqueue.Open(&nfqueue.Config{MaxQueueLen: 1 << 14, Copymode: nfqueue.NfQnlCopyMeta}); err != nil {
			return err
		}
		if firewall, err = nftables.New(nftables.AsLasting()); err != nil {
			queue.Close()
		}
		return err
	}); err != nil {
		return nil, fmt.Errorf("delay the packets of %s: %w", h.Name, err)
	}
	table := firewall.AddTable(&nftables.Table{Family: nftables.TableFamilyINet, Name: "delay"})
	chain := firewall.AddChain(&nftables.Chain{
		Table: table, Name: "out", Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookPostrouting, Priority: nftables.ChainPriorityLast,
	})
	eth0 := make([]byte, unix.IFNAMSIZ)
	copy(eth0, "eth0")
	firewall.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: []expr.Any{
		&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1},
		&expr.Cmp{Register: 1, Data: eth0},
		&expr.Target{Name: "NFQUEUE", Info: new(xt.Unknown(make([]byte, 8)))}, // queue 0
	}})

	ctx, cancel := context.WithCancel(context.Background())
	var held sync.WaitGroup
	hold := func(packet nfqueue.Attribute) int {
		// The verdict includes all earlier packets, so that timers cannot change the order. It finds none if a later one was first.
		held.Go(func() { time.Sleep(d); _ = queue.SetVerdictBatch(*packet.PacketID, nfqueue.NfAccept) })
		return 0
	}
	end = func() error {
		firewall.DelTable(table)
		err := firewall.Flush()
		cancel()
		err = errors.Join(err, queue.Close(), firewall.CloseLasting())
		held.Wait()
		return err
	}
	if err := errors.Join(queue.RegisterWithErrorFunc(ctx, hold, func(error) int { return 0 }), firewall.Flush()); err != nil {
		return nil, errors.Join(fmt.Errorf("delay the packets of %s: %w", h.Name, err), end())
	}
	return end, nil
}
