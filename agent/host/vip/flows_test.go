package vip

import (
	"errors"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// forwardLocalPort forwards what the caller's host sends to port from, at any of its own addresses, to port to. That is
// the condition of a NodePort's rule.
func forwardLocalPort(from, to uint16) error {
	conn, err := nftables.New()
	if err != nil {
		return err
	}
	table := conn.AddTable(&nftables.Table{Family: nftables.TableFamilyIPv4, Name: "ports"})
	chain := conn.AddChain(&nftables.Chain{Table: table, Name: "output", Type: nftables.ChainTypeNAT,
		Hooknum: nftables.ChainHookOutput, Priority: nftables.ChainPriorityNATDest})
	conn.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: []expr.Any{
		&expr.Fib{Register: 1, FlagDADDR: true, ResultADDRTYPE: true},
		&expr.Cmp{Register: 1, Data: binaryutil.NativeEndian.PutUint32(unix.RTN_LOCAL)},
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2},
		&expr.Cmp{Register: 1, Data: binaryutil.BigEndian.PutUint16(from)},
		&expr.Immediate{Register: 1, Data: binaryutil.BigEndian.PutUint16(to)},
		&expr.Redir{RegisterProtoMin: 1},
	}})
	return conn.Flush()
}

// TestStaleFlows: a program that has sent to the address from one port reaches the forwarded port once the address is on
// its host. When the address leaves, the kernel forgets the flows that it had delivered locally.
func TestStaleFlows(t *testing.T) {
	for name, c := range map[string]struct{ take, leave func(*Address) error }{
		"claimed": {
			func(a *Address) error { return a.Claim(t.Context(), 1) },
			func(a *Address) error { return a.Release(t.Context()) },
		},
		"borrowed": {
			func(a *Address) error { return a.Retain(time.Hour) },
			func(a *Address) error { return a.Yield(t.Context(), nil) },
		},
		"removed by the fence": {
			func(a *Address) error { return a.Claim(t.Context(), 1) },
			func(a *Address) error {
				return errors.Join(Remove(t.Context(), labVIP, a.cfg.Log), a.Release(t.Context()))
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			_, hosts := bridgedLab(t, "10.77.0.1")
			h := hosts[0]
			var err error
			if h.run(func() { err = forwardLocalPort(514, 5514) }); err != nil {
				t.Skipf("this kernel forwards no port: %v", err)
			}
			var server *net.UDPConn
			var client, other net.Conn
			h.do(func() (err error) {
				if server, err = net.ListenUDP("udp4", &net.UDPAddr{Port: 5514}); err == nil {
					client, err = net.Dial("udp4", netip.AddrPortFrom(labVIP, 514).String())
				}
				return err
			})
			defer server.Close()
			defer client.Close()
			client.Write([]byte("before"))

			a := h.address(nil)
			h.start(a.runFlowCleanup)
			h.do(func() error { return c.take(a) })
			poll(t, "a datagram arrives", func() bool {
				client.Write([]byte("after")) // fails while the kernel refuses the stale flow
				server.SetReadDeadline(time.Now().Add(20 * time.Millisecond))
				_, err := server.Read(make([]byte, 16))
				return err == nil
			})

			h.do(func() (err error) {
				if other, err = net.Dial("udp4", netip.AddrPortFrom(labVIP, 5514).String()); err == nil {
					defer other.Close()
					_, err = other.Write([]byte("not forwarded"))
				}
				return err
			})
			h.do(func() error { return c.leave(a) })
			h.run(func() {
				poll(t, "only the forwarded flow is left", func() bool {
					flows, err := netlink.ConntrackTableList(netlink.ConntrackTable, unix.AF_INET)
					return err == nil && len(flows) == 1 && flows[0].Forward.DstPort == 514
				})
			})
		})
	}
}

// TestFlowsOfHolder: nothing is deleted while the address stays, in whichever form.
func TestFlowsOfHolder(t *testing.T) {
	_, hosts := bridgedLab(t, "10.77.0.1")
	h, ctx := hosts[0], t.Context()
	a := h.address(nil)
	h.do(func() error { return errors.Join(a.Release(ctx), a.Yield(ctx, nil)) })
	if len(a.cameOrLeft) > 0 {
		t.Error("flows are deleted on a host that never had the address")
	}
	h.do(func() error { return a.Retain(time.Hour) })
	<-a.cameOrLeft
	h.do(func() error {
		return errors.Join(a.Retain(time.Hour), a.Claim(ctx, 1), a.Yield(ctx, nil), a.Retain(time.Hour), a.Release(ctx))
	})
	if len(a.cameOrLeft) > 0 {
		t.Error("flows are deleted although the address has stayed")
	}
}

func TestWhichFlowsAreStale(t *testing.T) {
	const vip, pod, node = "10.77.0.100:53", "10.42.0.7:53", "10.77.0.2:53"
	for name, c := range map[string]struct {
		protocol      uint8
		to, replyFrom string
		state         uint8
		stale         bool
	}{
		"UDP":                    {unix.IPPROTO_UDP, vip, vip, 0, true},
		"UDP to a pod":           {unix.IPPROTO_UDP, vip, pod, 0, false},
		"UDP to another port":    {unix.IPPROTO_UDP, vip, "10.77.0.100:5353", 0, false},
		"UDP to another host":    {unix.IPPROTO_UDP, node, node, 0, false},
		"UDP through a Service":  {unix.IPPROTO_UDP, "10.43.0.10:53", vip, 0, false},
		"TCP without an answer":  {unix.IPPROTO_TCP, vip, vip, nl.TCP_CONNTRACK_SYN_SENT, true},
		"TCP that was connected": {unix.IPPROTO_TCP, vip, vip, nl.TCP_CONNTRACK_ESTABLISHED, false},
	} {
		to, from := netip.MustParseAddrPort(c.to), netip.MustParseAddrPort(c.replyFrom)
		flow := &netlink.ConntrackFlow{
			Forward: netlink.IPTuple{Protocol: c.protocol, DstIP: to.Addr().AsSlice(), DstPort: to.Port()},
			Reverse: netlink.IPTuple{Protocol: c.protocol, SrcIP: from.Addr().AsSlice(), SrcPort: from.Port()},
		}
		if c.protocol == unix.IPPROTO_TCP {
			flow.ProtoInfo = &netlink.ProtoInfoTCP{State: c.state}
		}
		if stale := (staleFlows{labVIP.AsSlice()}).MatchConntrackFlow(flow); stale != c.stale {
			t.Errorf("%s: stale is %v", name, stale)
		}
	}
}
