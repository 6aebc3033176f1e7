package sockets

import (
	"net"
	"os"
	"testing"
)

// listen returns a cache for a new port, and a function that opens a connection to that port.
func listen(t *testing.T) (*Cache, func()) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	connect := func() {
		client, err := net.Dial("tcp", listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { client.Close() })
		server, err := listener.Accept()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { server.Close() })
	}
	return &Cache{Port: listener.Addr().(*net.TCPAddr).AddrPort().Port()}, connect
}

func TestCacheListsEachNewConnection(t *testing.T) {
	cache, connect := listen(t)
	for want := range 4 {
		if list, err := cache.Established(); err != nil || len(list) != want {
			t.Fatalf("got %v, %v; want %d connections", list, err, want)
		}
		connect()
	}
}

func TestCacheAsksUnlessCountersAreUnchanged(t *testing.T) {
	cache, connect := listen(t)
	for i, step := range []struct {
		counters string
		want     int
	}{{"1 1", 1}, {"1 1", 1}, {"2 1", 3}, {"", 4}, {"", 5}} {
		connect()
		if list, err := cache.establishedAt(step.counters); err != nil || len(list) != step.want {
			t.Errorf("step %d: got %v, %v; want %d connections", i, list, err, step.want)
		}
	}
}

func TestParseCounters(t *testing.T) {
	for table, want := range map[string]string{
		"Ip: CurrEstab\nIp: 9\nTcp: ActiveOpens PassiveOpens CurrEstab\nTcp: 5 6 7\n": "6 7",
		"Tcp: ActiveOpens CurrEstab\nTcp: 5 7\n":                                      "",
		"Tcp: PassiveOpens CurrEstab\nTcp: 6\n":                                       "",
		"":                                                                            "",
	} {
		if got := parseCounters(table); got != want {
			t.Errorf("parseCounters(%q) = %q, want %q", table, got, want)
		}
	}
	table, err := os.ReadFile("/proc/net/snmp")
	if err != nil || parseCounters(string(table)) == "" {
		t.Errorf("this kernel's table has no counters: %v\n%s", err, table)
	}
}
