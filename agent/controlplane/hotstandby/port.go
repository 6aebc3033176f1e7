package hotstandby

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
)

// table names relevo's table of nftables.
const table = "inet relevo_standby"

// ports are those of an API server and its datastore.
type ports struct {
	api, datastore int
	user           int // the uid of the API server
}

// closePorts makes the host answer as if nothing listened at the API's port, except to root and the API
// server itself. Nobody else on this host may read the datastore: it has every secret, and asks for no
// password. closePorts may be called again.
func closePorts(ctx context.Context, p ports) error {
	return nft(ctx, fmt.Sprintf(`table %[1]s
delete table %[1]s
table %[1]s {
	chain input {
		type filter hook input priority -300; policy accept;
		iifname != "lo" tcp dport %[2]d reject with tcp reset
	}
	chain output {
		type filter hook output priority -300; policy accept;
		oifname "lo" tcp dport { %[2]d, %[3]d } meta skuid != { 0, %[4]d } reject with tcp reset
	}
}
`, table, p.api, p.datastore, p.user))
}

// openPorts removes the rules of closePorts. It declares the table first, so that it also succeeds if there is none.
func openPorts(ctx context.Context) error {
	return nft(ctx, fmt.Sprintf("table %[1]s\ndelete table %[1]s\n", table))
}

// portsClosed reports whether closePorts is still in force: other programs may flush all tables.
func portsClosed(ctx context.Context) bool {
	return exec.CommandContext(ctx, nftPath, append([]string{"list", "chain"}, append(strings.Fields(table), "input")...)...).Run() == nil
}

const nftPath = "/usr/sbin/nft"

// nft applies rules as one transaction of nftables.
func nft(ctx context.Context, rules string) error {
	c := exec.CommandContext(ctx, nftPath, "-f", "-")
	c.Stdin = strings.NewReader(rules)
	if out, err := c.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %.200s", nftPath, err, out)
	}
	return nil
}
