package sockets

import (
	"os"
	"slices"
	"strings"
)

// Cache lists the established connections of a port for a caller that asks often. For each listing the kernel walks its
// whole hash table of connections, which is large even if it is empty. So Cache requests a new listing only after the
// kernel's TCP counters have changed. It is not safe for concurrent use.
type Cache struct {
	Port uint16

	counters string // as read before list was made; "" = unknown
	list     []Socket
}

// Established returns the connections. The caller must not change the list.
func (c *Cache) Established() ([]Socket, error) {
	table, _ := os.ReadFile("/proc/net/snmp") // Without the counters, each call makes a list.
	return c.establishedAt(parseCounters(string(table)))
}

// establishedAt returns the cached list if it was made at the same counters, and otherwise asks the kernel for a new
// one.
func (c *Cache) establishedAt(counters string) ([]Socket, error) {
	if counters != "" && counters == c.counters {
		return c.list, nil
	}
	list, err := List(c.Port, Established)
	if err != nil {
		return nil, err
	}
	c.counters = counters
	c.list = list
	return list, nil
}

// parseCounters returns how many TCP connections were accepted so far and how many are open, on all ports, as a text to
// compare. It returns "" if the table lacks one of the numbers.
func parseCounters(table string) string {
	var rows [][]string // names, then values
	for line := range strings.Lines(table) {
		if strings.HasPrefix(line, "Tcp:") {
			rows = append(rows, strings.Fields(line))
		}
	}
	if len(rows) != 2 || len(rows[0]) != len(rows[1]) {
		return ""
	}
	accepted := slices.Index(rows[0], "PassiveOpens")
	open := slices.Index(rows[0], "CurrEstab")
	if accepted < 0 || open < 0 {
		return ""
	}
	return rows[1][accepted] + " " + rows[1][open]
}
