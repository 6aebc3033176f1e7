package simulation

import (
	"testing"
	"time"
)

// startUnreported has the stranded pod start and write, while Kubernetes shows nothing of that.
func (o *operator) startUnreported() {
	o.machine("n3").slowHook = true
	o.machine("n3").noDevice = false
	o.runKubelets()
	if len(o.containers) != 1 {
		o.violate("the container has not started")
	}
	o.write()
}

// endForGood ends the container, and lets no other start on its host.
func (o *operator) endForGood() {
	o.machine("n3").noDevice = true
	o.kill(func(*container) bool { return true })
}

// keepsWrites brings the first host back, which must not get the volume.
func (o *operator) keepsWrites() {
	newest := o.written
	o.set(o.machine("n2"), up)
	o.pass(3 * time.Minute)
	if host := o.record().Primary.Host; o.written != newest || host == "n2" {
		o.violate("WRITES UNDONE: it has %q on %s, and had %q", o.written, host, newest)
	}
}

func runsUnreported(o *operator) {
	o.strand()
	o.startUnreported()
	o.keepsWrites()
}

func TestUsedCopyStays(t *testing.T) {
	for name, script := range map[string]func(*operator){
		"the use is stored while the first host is away": func(o *operator) {
			o.startUnreported()
			o.pass(time.Minute)
			if o.record().ReturnTo.Host != "" {
				o.violate("the record still has the way back")
			}
		},
		"no master has seen the container": func(o *operator) {
			o.startUnreported()
			o.endForGood()
			o.failOver()
			o.keepsWrites()
		},
		"it starts while it is deleted": func(o *operator) {
			o.set(o.machine("n2"), up)
			for i := 0; i < 2000 && !o.Pod.Deleting; i++ {
				o.passBriefly(time.Second / 4)
				if !o.Pod.Deleting {
					o.runKubelets()
				}
			}
			if !o.Pod.Deleting {
				o.violate("no return has begun")
			}
			o.Pod.Deleting = false // Its kubelet has not heard of that yet.
			o.Labelled["n3"] = true
			o.startUnreported()
			o.Labelled["n3"] = false
			o.Pod.Deleting = true
			o.keepsWrites()
		},
	} {
		violation := simulate(t, 0, "", func(o *operator) {
			o.strand()
			script(o)
		})
		if violation != "" {
			t.Errorf("%s: %s", name, violation)
		}
	}
}
