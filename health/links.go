package health

import (
	"bytes"
	"context"
	"errors"
	"strings"

	"golang.org/x/sys/unix"
)

// link locates a network interface.
type link struct {
	name                   string
	statePath, changesPath string // paths; "" = /sys does not show the link
	speed                  Value
}

// maxLinks limits the length of a report.
const maxLinks = 8

var (
	errNoLinks = errors.New("no network interface has hardware behind it")
	errNoNet   = errors.New("there is no /proc/net/dev")
)

// findLinks adds the network interfaces that have hardware to the inventory: a Kubernetes node has dozens of others.
// A container may have none; then all but lo count.
//
// /proc/net shows the network of this process. /sys may show that of the process which mounted
// it. So /proc/net decides which links there are, and /sys only adds details.
func (m *Monitor) findLinks() {
	names := m.linkNames()
	for _, needsHardware := range []bool{true, false} {
		for _, name := range names {
			if name == "lo" || len(m.inventory.links) == maxLinks {
				continue
			}
			dir := "/sys/class/net/" + name
			if !needsHardware || m.files.exists(dir+"/device") {
				m.inventory.links = append(m.inventory.links, m.inspectLink(name, dir))
			}
		}
		if len(m.inventory.links) > 0 {
			return
		}
	}
}

// inspectLink returns the inventory's entry for the interface whose directory in /sys is dir.
func (m *Monitor) inspectLink(name, dir string) link {
	found := link{name: name}
	if m.files.exists(dir) {
		found.statePath = dir + "/operstate"
		found.changesPath = dir + "/carrier_changes"
	}
	// Mbit/s; -1 or an error while it is down, and for Wi-Fi.
	if mbit, ok := m.files.readValue(dir + "/speed").Get(); ok && mbit > 0 && mbit < 1e6 {
		found.speed = Of(mbit * 1e6)
	}
	return found
}

// linkNames returns the interfaces in the network of this process, in the kernel's order.
func (m *Monitor) linkNames() []string {
	text, err := m.files.read("/proc/net/dev")
	if err != nil {
		return nil
	}
	var names []string
	for line, remaining := cutLine(text); line != nil; line, remaining = cutLine(remaining) {
		if len(names) == maxEntries {
			break
		}
		if name, _, ok := cutLinkName(line); ok && isValidLinkName(name) {
			names = append(names, string(name))
		}
	}
	return names
}

// cutLinkName splits a line of /proc/net/dev or /proc/net/wireless into the interface's name and its columns.
func cutLinkName(line []byte) (name, columns []byte, ok bool) {
	name, columns, ok = bytes.Cut(line, []byte{':'})
	return bytes.TrimLeft(name, " "), columns, ok
}

// isValidLinkName reports whether name can be that of an interface, and so may become part of a path.
func isValidLinkName(name []byte) bool {
	return len(name) > 0 && len(name) < unix.IFNAMSIZ && !bytes.ContainsAny(name, "/ \t|") && name[0] != '.'
}

// collectLinks reports the state and the counters of each link in the inventory.
func (m *Monitor) collectLinks(_ context.Context, r *Report) error {
	if len(m.inventory.links) == 0 {
		return errNoLinks
	}
	r.Links = make([]Link, len(m.inventory.links))
	for i, source := range m.inventory.links {
		r.Links[i] = m.readLinkState(source)
	}
	text, err := m.files.read("/proc/net/dev")
	if err != nil {
		m.markStale()
		return replaceNotExist(err, errNoNet)
	}
	for line, remaining := cutLine(text); line != nil; line, remaining = cutLine(remaining) {
		name, columns, ok := cutLinkName(line)
		for i := range r.Links {
			if ok && string(name) == m.inventory.links[i].name {
				parseLinkCounters(columns, &r.Links[i])
			}
		}
	}
	for i := range r.Links {
		if !r.Links[i].Packets.known {
			m.markStale() // the link has disappeared
		}
	}
	return nil
}

// readLinkState returns what /sys shows of a link: whether it is up, its speed and how often its carrier has changed.
func (m *Monitor) readLinkState(source link) Link {
	result := Link{Name: printable(source.name, unix.IFNAMSIZ), Speed: source.speed}
	if source.statePath == "" {
		return result
	}
	text, err := m.files.read(source.statePath)
	if err != nil {
		m.markStale()
		return result
	}
	switch state, _ := cutLine(text); string(state) {
	case "up":
		result.Up = Yes
	case "down", "lowerlayerdown", "notpresent", "dormant":
		result.Up = No
		result.Speed = Value{}
	}
	if changes, ok := m.files.readValue(source.changesPath).Get(); ok && changes >= 0 {
		result.CarrierChanges = Of(changes)
	}
	return result
}

// parseLinkCounters sets the counters of a link from its columns in /proc/net/dev.
func parseLinkCounters(columns []byte, to *Link) {
	var counters [12]float64
	if parseNumbers(columns, counters[:]) < len(counters) {
		return
	}
	// Each direction begins with bytes, packets, errors and drops.
	received := counters[:8]
	sent := counters[8:]
	to.Received = Of(received[0])
	to.Sent = Of(sent[0])
	to.Packets = Of(received[1] + sent[1])
	to.Errors = Of(received[2] + sent[2])
	to.Drops = Of(received[3] + sent[3])
}

// isWireless reports whether a link has a name that the kernel and systemd give to Wi-Fi.
func isWireless(name string) bool { return strings.HasPrefix(name, "wl") }
