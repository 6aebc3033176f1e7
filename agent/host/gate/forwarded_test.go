package gate

import (
	"net"
	"net/netip"
	"testing"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"relevo.dev/relevo/agent/host/sockets"
)

// TestForwardedPort: the agent can tell a port that is forwarded, which the fence would not silence.
func TestForwardedPort(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	l, err := net.Listen("tcp", ":7000")
	must(t, err)
	defer l.Close()
	check := func(address string) error {
		return sockets.CheckNotForwarded(t.Context(), netip.MustParseAddrPort(address))
	}
	must(t, check("127.0.0.1:7000"))
	must(t, check("127.0.0.1:6443")) // nothing listens

	c := new(nftables.Conn)
	table := c.AddTable(&nftables.Table{Family: nftables.TableFamilyIPv4, Name: "forward"})
	chain := c.AddChain(&nftables.Chain{Table: table, Name: "output", Type: nftables.ChainTypeNAT, Hooknum: nftables.ChainHookOutput, Priority: nftables.ChainPriorityNATDest})
	c.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: append(isTCP(expr.CmpOpEq), loadTransportBytes(2, 2), compare(expr.CmpOpEq, portBytes(6443)...),
		&expr.Immediate{Register: 1, Data: portBytes(7000)}, &expr.Redir{RegisterProtoMin: 1})})
	if err := c.Flush(); err != nil {
		t.Skipf("this kernel forwards no port: %v", err)
	}
	if check("127.0.0.1:6443") == nil {
		t.Error("the forwarded port passes the check")
	}
}
