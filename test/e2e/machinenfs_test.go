//go:build e2e && booted

package e2e

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// TestMachineNFS cuts off a kernel whose NFS client has unwritten pages. They must never arrive, although their pod is
// dead, the cable returns, and the host goes down.
func TestMachineNFS(t *testing.T) {
	l := newFencedDiary(t, hosts.Options{Machine: "n2"}, machineLease)
	pc := l.nodes[1]
	if r := l.waitDiaryArmed(t); r.host != pc {
		t.Fatalf("the diary runs on %s", r.host.Name)
	}
	pc.must(t, "findmnt -t nfs4")
	pc.must(t, hangScript)
	setCables(t, (*hosts.Host).LinkDown, pc)
	l.waitWriter(t, pc)

	number := func(n *node, script string) int {
		value, err := strconv.Atoi(n.must(t, script))
		ok(t, err)
		return value
	}
	const size = "cat " + hosts.NASDir + "/n2.* | wc -c"
	writer := pc.must(t, "pgrep -of 'dear diar[y]'")
	stored := number(l.nas, size)
	if written := number(pc, "awk '/^pos/ { print $2 }' /proc/"+writer+"/fdinfo/3"); written <= stored {
		t.Fatalf("%d bytes are written, and %d stored: the test proves nothing", written, stored)
	}
	pc.must(t, "kill -KILL "+writer)
	setCables(t, (*hosts.Host).LinkUp, pc)
	l.sleep(t, 150*time.Second) // longer than TCP's and NFS's longest pause between two attempts
	pc.must(t, "systemctl kill --kill-whom=main --signal=CONT relevo")
	ok(t, hosts.Until(within(t, 3*time.Minute), "the reboot, at which qemu ends", func(context.Context) error {
		if pc.On() {
			return errors.New("it is on")
		}
		return nil
	}))
	ok(t, pc.PowerCut(stepContext(t)))
	ok(t, pc.Boot(within(t, 10*time.Minute)))
	l.waitDiaryArmed(t)
	l.checkWriters(t)
	if now := number(l.nas, size); now != stored {
		t.Errorf("the old writer's file has grown from %d to %d bytes", stored, now)
	}
}
