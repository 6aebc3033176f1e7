package gate

import (
	"errors"
	"net"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
)

// isRefused reports whether a client at another address than the virtual IP is refused. Loopback does so at once.
func isRefused(network, address string) bool {
	from := map[string]net.Addr{"tcp": &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}, "udp": &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)}}[network]
	conn, err := (&net.Dialer{LocalAddr: from, Timeout: 200 * time.Millisecond}).Dial(network, address)
	if err == nil {
		defer conn.Close()
		conn.Write([]byte{1})
		conn.SetReadDeadline(time.Now().Add(200 * time.Millisecond))
		_, err = conn.Read(make([]byte, 1))
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

func awaitRefusal(t *testing.T, network, address string) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !isRefused(network, address); {
		if time.Now().After(end) {
			t.Fatalf("%s to %s is not refused", network, address)
		}
	}
}

func TestAddressGuard(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	// Port 443 goes to another address, like that of a pod.
	c := new(nftables.Conn)
	table := c.AddTable(&nftables.Table{Family: nftables.TableFamilyIPv4, Name: "services"})
	chain := c.AddChain(&nftables.Chain{Table: table, Name: "output", Type: nftables.ChainTypeNAT, Hooknum: nftables.ChainHookOutput, Priority: nftables.ChainPriorityNATDest})
	c.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: append(isTCP(expr.CmpOpEq), loadTransportBytes(2, 2), compare(expr.CmpOpEq, portBytes(443)...), &expr.Redir{})})
	must(t, c.Flush())
	closed := [][2]string{{"tcp", "127.0.0.50:81"}, {"tcp", "127.0.0.50:443"}, {"udp", "127.0.0.50:53"}}
	apiServer, apiClient := connect(t, "127.0.0.50:6443")

	g := AddressGuard{VIP: testVIP, Ports: []uint16{6443}}
	must(t, g.Set(time.Hour, time.Hour))
	for _, to := range closed {
		if isRefused(to[0], to[1]) {
			t.Errorf("%v is refused while the master may return", to)
		}
	}
	if server, client := connect(t, "127.0.0.50:80"); !speaks(t, server, client) {
		t.Error("a service is silent")
	}
	awaitRefusal(t, "tcp", "127.0.0.1:81")
	local := net.Dialer{LocalAddr: &net.TCPAddr{IP: testVIP.AsSlice()}, Timeout: time.Minute}
	if _, err := local.Dial("tcp", "127.0.0.50:6443"); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("this host's own client of the API gets %v", err)
	}
	if _, err := exec.LookPath("nft"); err == nil {
		out, err := exec.Command("sh", "-ec", "{ nft list table ip relevo_address; nft list table arp relevo_address; } | nft -c -f -").CombinedOutput()
		if err != nil {
			t.Errorf("a saved firewall would not load: %v\n%s", err, out)
		}
	}

	must(t, g.Set(time.Hour, time.Millisecond))
	for _, to := range closed {
		awaitRefusal(t, to[0], to[1])
	}
	if speaks(t, apiServer, apiClient) || isRefused("tcp", "127.0.0.50:6443") {
		t.Error("the API's port answers")
	}
	must(t, g.Set(time.Millisecond, 0))
	awaitRefusal(t, "tcp", "127.0.0.50:6443")

	must(t, g.Set(time.Hour, time.Hour))
	must(t, LiftAddressGuard())
	awaitRefusal(t, "tcp", "127.0.0.50:6443")
	if hasRules(guardChain) || hasRules(arpGuardChain) || len(setsOf(c, guardChains)) > 0 {
		t.Error("rules or sets are left")
	}
}
