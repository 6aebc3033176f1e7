package gate

import (
	"testing"
	"time"
)

func TestProbeLeavesTheHostAlone(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	must(t, Probe())
	g := New(6443)
	if g.IsShut() {
		t.Fatal("the probe has shut the gate of a standby")
	}

	q, err := g.Shut()
	must(t, err)
	defer q.Close()
	server, client := connect(t, "127.0.0.1:6443")
	packet := held(t, q, server, client)
	must(t, Probe())
	if arrives(client, 10*time.Millisecond) {
		t.Fatal("the probe has released a response of the master")
	}
	must(t, q.Pass(packet))
	if !arrives(client, time.Minute) {
		t.Error("the probe has dropped a response of the master")
	}
}
