package setup

import (
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"strconv"
	"strings"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/sanitize"
	"relevo.dev/relevo/agent/util/yamledit"
)

// portOfMembers returns the gossip port of a cluster by the addresses that a member told, its own first. Every
// release tells them. 0 = there are none.
func portOfMembers(addrs []string) int {
	if len(addrs) == 0 {
		return 0
	}
	_, text, _ := net.SplitHostPort(addrs[0])
	port, _ := strconv.ParseUint(text, 10, 16)
	return int(port)
}

// withGossipPort adds the port to an invitation. It stands behind the armour, as in stored invitations and where
// the previous release reads it: an invitation with an unknown field is refused.
func withGossipPort(invitation []byte, port int) []byte {
	if port == config.DefaultGossipPort {
		return invitation
	}
	return fmt.Appendf(invitation, "Gossip port: %d\n", port)
}

// portOfInvitation returns the gossip port of the cluster that has made an invitation.
func portOfInvitation(text []byte) int {
	if m := regexp.MustCompile(`Gossip\s+port:\s*(\d+)`).FindSubmatch(plaintext.Decode(text)); m != nil {
		if port, err := strconv.ParseUint(string(m[1]), 10, 16); err == nil && port > 0 {
			return int(port)
		}
	}
	return config.DefaultGossipPort
}

// newPort returns the gossip port for a new configuration: the cluster's, unless it is not known or that
// configuration needs it for something else. Members reach each other on different ports, too.
func (p *target) newPort() int {
	if _, err := config.Parse(strings.NewReader(fmt.Sprintf("cluster: x\nnode: x\ngossip: {port: %d}\n", p.port)), ""); err != nil {
		return config.DefaultGossipPort
	}
	return p.port
}

// adoptPort writes the cluster's gossip port into a configuration that was there before and names none. Else the
// hosts of its `join:` list would be looked for at the wrong port, and a firewall would not let the others in.
func (p *target) adoptPort(out io.Writer) {
	if p.existing == nil || p.port == 0 || p.port == p.existing.Gossip.Port {
		return
	}
	err := durable.Edit(p.Config, func(text []byte) ([]byte, error) { return textWithGossipPort(text, p.Config, p.port) })
	if err != nil {
		fmt.Fprintf(out, "The cluster's gossip port is %d, and this host keeps %d, since %s was not changed: %s. To use the same, write `port: %[1]d` under `gossip:` there, then run `sudo systemctl restart relevo`.\n\n",
			p.port, p.existing.Gossip.Port, p.Config, sanitize.Printable(err.Error()))
		return
	}
	p.portAdded = true
}

func textWithGossipPort(text []byte, path string, port int) ([]byte, error) {
	lines := fmt.Sprintf("# The cluster's port for gossip, tcp and udp.\ngossip:\n  port: %d\n", port)
	return textWithKey(text, path, "gossip.port", lines, errors.New("it names a port of its own"))
}

// textWithKey adds the lines for a key to a configuration, and leaves the other lines as they are. It returns errIsSet
// if the text has the key.
func textWithKey(text []byte, path, key, lines string, errIsSet error) ([]byte, error) {
	text = config.Editable(text)
	if yamledit.Has(text, strings.Split(key, ".")...) {
		return nil, errIsSet
	}
	text, err := yamledit.Merge(text, lines)
	if err != nil {
		return nil, err
	}
	if _, err := config.ParseEdited(text, path, key); err != nil {
		return nil, err
	}
	return text, nil
}
