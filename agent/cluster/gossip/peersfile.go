package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/util/durable"
)

// Bounds of the file. A line has some 25 bytes.
const (
	maxPeers     = 256
	maxPeersFile = 64 << 10
)

// peersFile stores the members' last addresses, one a line: "10.0.0.1:7946 n1", the newest last. A
// new address replaces the member's old one.
type peersFile struct {
	path  string
	known []storedPeer
	dirty bool
}

type storedPeer struct {
	addr netip.AddrPort
	node string
}

// readPeers reads the file. If it is missing or cannot be read, the result is empty.
func readPeers(path string) (*peersFile, error) {
	p := &peersFile{path: path}
	if path == "" {
		return p, nil
	}
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return p, nil
	}
	if err != nil {
		return p, fmt.Errorf("read the addresses of the members: %w", err)
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxPeersFile))
	if err != nil {
		return p, fmt.Errorf("read the addresses of the members: %w", err)
	}
	p.parse(text)
	return p, nil
}

// parse reads the valid lines. A damaged line is no reason to forget the others, or to stop the
// agent.
func (p *peersFile) parse(text []byte) {
	for line := range bytes.Lines(text) {
		f := strings.Fields(string(line))
		if len(f) != 2 {
			continue
		}
		if a, err := netip.ParseAddrPort(f[0]); err == nil {
			p.add(a, f[1])
		}
	}
	p.dirty = false
}

// add notes that node is at addr.
func (p *peersFile) add(addr netip.AddrPort, node string) {
	addr = netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port())
	k := storedPeer{addr, node}
	if !addr.IsValid() || addr.Port() == 0 || addr.Addr().Zone() != "" || !validName(node) || slices.Contains(p.known, k) {
		return
	}
	p.known = slices.DeleteFunc(p.known, func(o storedPeer) bool { return o.node == node || o.addr == addr })
	p.known = append(p.known, k)
	if len(p.known) > maxPeers {
		p.known = p.known[1:]
	}
	p.dirty = true
}

// validName reports whether a name can be written to the file without breaking its format.
func validName(s string) bool {
	return s != "" && len(s) <= 128 && !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r >= 0x7f })
}

// save writes the file if the set has changed.
func (p *peersFile) save() error {
	if !p.dirty || p.path == "" {
		return nil
	}
	var text strings.Builder
	for _, k := range p.known {
		fmt.Fprintf(&text, "%s %s\n", k.addr, k.node)
	}
	if err := durable.Replace(p.path, []byte(text.String()), 0o600); err != nil {
		return fmt.Errorf("remember the addresses of the members: %w", err)
	}
	p.dirty = false
	return nil
}
