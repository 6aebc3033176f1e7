package simulation

import (
	"os"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
)

// fillHost makes one host the only full one, and gives the master time to act.
func (o *operator) fillHost(host string) {
	for _, h := range o.machines {
		h.full = h.name == host
	}
	o.control()
	o.pass(2 * time.Minute)
}

// replace puts an empty host in the place of another, whose containers are left as they are.
func (o *operator) replace(host string) {
	h := o.machine(host)
	o.written = o.copies["n3/2"] // The later writes go with the disk.
	os.RemoveAll(h.root)
	o.set(h, up)
}

func TestFullHostAdvisesMove(t *testing.T) {
	scenario(t, func(o *operator) {
		o.fillHost("n2")
		o.reports(api.CodeAppDown, "`sudo relevo app move notes`")
		for _, h := range o.machines {
			os.Remove(h.run + device)
		}
		o.fillHost("n2")
		if p := o.service.Problems(); len(p) != 1 || p[0].Remedies != "make-room" {
			o.violate("without a host to move to: %+v", p)
		}
		o.machine("n2").full = false
		o.control()
		o.pass(6 * time.Second)
		if p := o.service.Problems(); len(p) > 0 {
			o.violate("with room again: %+v", p)
		}
	})
}

func fillsEachHost(o *operator) {
	o.useNamespace()
	o.protectWithFailover()
	o.write()
	o.fillHost("n2")
	o.pass(3 * time.Minute)
	if len(o.containers) != 1 || o.containers[0].Node != "n3" {
		o.violate("it does not run on n3")
	}
	o.reports(api.CodeAppFailover, "--copy-on") // Its second host is the full one now.
	o.failOver()
	o.fillHost("n3")
	if o.record().Primary.Host != "n3" {
		o.violate("FLAPPING")
	}
	o.reports(api.CodeAppDown, "`sudo relevo volume move notes`")
}

func replacedWhileCutOff(o *operator) {
	o.must("app install notes --on n2 --copy-on n3")
	o.must("app copy notes")
	o.set(o.machine("n2"), cutOff)
	o.pass(10 * time.Second)
	o.replace("n2")
	o.pass(time.Minute)
	if o.record().Primary.Host != "n2" {
		o.violate("UNVOUCHED: it was restored, and the old host may run")
	}
	o.reports(api.CodeAppData, "`sudo relevo app restore notes`")
}

func TestReplacementGetsWhatWasTiedToTheHost(t *testing.T) {
	scenario(t, func(o *operator) {
		os.Remove(o.machine("n3").run + device)
		o.types("lost n2")
		o.pass(30 * time.Second)
		o.replace("n2")
		o.machine("n2").noNode = true
		o.pass(20 * time.Second)
		o.reports(api.CodeAppData, "deploy k3s")
		o.failOver()
		o.machine("n2").noNode = false
		o.runs(1, "n2")
	})
}

func TestDeviceOfRemovedHost(t *testing.T) {
	scenario(t, func(o *operator) {
		for _, h := range o.machines {
			os.Remove(h.run + device)
		}
		o.types("lost n2")
		o.set(o.machine("n2"), left)
		o.pass(30 * time.Second)
		o.reports(api.CodeAppWaitsRestore, "give another host what it needs")
		o.machine("n2").noNode = true // Its mark goes with it.
		o.machine("n4").putFile(device)
		o.pass(70 * time.Second)
		o.reports(api.CodeAppWaitsRestore, "`sudo relevo app restore notes` starts it on n4")
		o.types("app restore notes")
		o.runs(1, "n4")
	})
}

func TestStuckStepIsReported(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.must("volume protect notes --copy-on n3")
		o.webhookDown = true
		o.types("lost n2")
		o.pass(2 * time.Minute)
		o.reports(api.CodeAppStuck, "failed calling webhook")
		o.webhookDown = false
		o.runs(1, "n3")
	})
}
