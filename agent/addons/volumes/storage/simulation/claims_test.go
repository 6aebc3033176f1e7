package simulation

import (
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/test/scratch"
)

// switchVolume makes a change that may give the pod another volume, whose own log it then has to find.
func (o *operator) switchVolume(change func()) {
	before := o.volumeOf(claimName).Metadata.Name
	change()
	if after := o.volumeOf(claimName).Metadata.Name; after != before {
		o.logs[before] = o.written
		o.written, o.copied = o.logs[after], ""
	}
}

// uninstall deletes the StatefulSet, and then its claim.
func (o *operator) uninstall() {
	o.tell("uninstall")
	o.Uninstalled = true
	o.control()
	o.pass(10 * time.Second)
	o.switchVolume(func() { o.deleteClaim(claimName) })
}

func (o *operator) install(host string) {
	o.tell("install on %s", host)
	o.Uninstalled = false
	o.switchVolume(func() { o.provision(claimName, host) })
}

func (o *operator) claimNames() (names []string) {
	for key := range o.Objects {
		if path.Dir(key) == claimsPath {
			names = append(names, path.Base(key))
		}
	}
	slices.Sort(names)
	return names
}

// settle follows the advice of the status. Then each claim has to lead to its own data, which its copy has, too.
func (o *operator) settle() {
	o.pass(2 * time.Minute)
	for tries := 0; len(o.service.Problems()) > 0 && o.violation == ""; tries++ {
		p := o.service.Problems()[0]
		if o.follow(p.Why + ": " + p.Do); tries > 3 {
			o.violate("NOT HEALTHY: %+v", p)
		}
		o.pass(3 * time.Minute)
	}
	if !o.Uninstalled && len(o.containers) != 1 {
		o.violate("NO POD")
	}
	list, _ := o.volumes().List(o.t.Context(), false, 0)
	for _, claim := range o.claimNames() {
		v := o.volumeOf(claim)
		owns := func(dir string) bool {
			owner, _ := os.ReadFile(dir + "/owner")
			return string(owner) == v.Metadata.Name
		}
		if !slices.ContainsFunc(o.machines, func(h *machine) bool {
			return len(v.Nodes([]kube.Node{o.node(h.name)}, nil)) == 1 && owns(h.run+v.Path())
		}) {
			o.violate("NOT ITS DATA: the claim %s has %+v", claim, v)
		}
		protected := slices.ContainsFunc(list.Volumes, func(row api.Volume) bool { return row.Claim == claim && row.Protected })
		if protected && !slices.ContainsFunc(o.machine(o.record().Copy.Place.Host).glob("copies/*/data/"+claim), owns) {
			o.violate("NO COPY of the claim %s", claim)
		}
	}
}

func (o *operator) changeClaims() {
	host, replica := o.machines[o.IntN(4)].name, fmt.Sprint("data-notes-", 1+o.IntN(2))
	switch dice := o.IntN(14); {
	case dice < 2:
		o.backUp()
	case dice < 5:
		o.restoreCluster(o.IntN(len(o.backups)))
	case dice < 8 && o.Uninstalled:
		o.install(host)
	case dice < 7:
		o.uninstall()
	case dice < 10 && o.Objects[claimsPath+"/"+replica] == "":
		o.tell("%s on %s", replica, host)
		o.provision(replica, host)
	case dice < 10:
		o.tell("%s is deleted", replica)
		o.deleteClaim(replica)
	case dice < 12:
		o.types("volume move notes --to " + host)
	default:
		o.types("volume " + []string{"protect notes", "unprotect notes", "protect notes --exclude " + replica, "protect notes --include " + replica}[o.IntN(4)])
	}
}

// TestClaimSequences creates and deletes claims on several hosts, between backups and restores.
func TestClaimSequences(t *testing.T) {
	for seed := range scratch.Seeds(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			violation := simulate(t, seed, "", func(o *operator) {
				o.useNamespace()
				o.backUp()
				o.must("volume protect notes")
				o.backUp()
				for n := 0; n < 25 && o.violation == ""; n++ {
					o.changeClaims()
					o.pass([]time.Duration{time.Duration(1+o.IntN(8)) * time.Second, 40 * time.Second}[min(1, o.IntN(3))])
					if o.write(); o.IntN(6) == 0 {
						o.settle()
					}
				}
				o.settle()
			})
			if violation != "" {
				t.Error(violation)
			}
		})
	}
}

func TestRestoreBringsDeletedClaimsBack(t *testing.T) {
	for name, between := range map[string]func(*operator){
		"deleted":     func(*operator) {},
		"unprotected": func(o *operator) { o.must("volume unprotect notes") },
		"installed again": func(o *operator) {
			o.install("n2")
			o.startsOn("n2")
			o.write()
		},
		"installed again and moved": func(o *operator) {
			o.install("n2")
			o.startsOn("n2")
			o.must("volume move notes")
		},
	} {
		for _, release := range []string{"this release", "one that notes no former claims"} {
			t.Run(name+", by "+release, func(t *testing.T) {
				volumeScenario(t, func(o *operator) {
					o.must("volume protect notes --copy-on n3")
					o.backUp()
					o.uninstall()
					o.pass(time.Minute)
					if release != "this release" {
						o.forgetFormerClaims()
					}
					between(o)
					o.restoreCluster(0)
					o.runs(1, "n2")
					o.settle()
					o.lists(fmt.Sprint("data-notes-0 n2 ", name != "unprotected"))
				})
			})
		}
	}
}

// forgetFormerClaims rewrites the record as older releases have stored it.
func (o *operator) forgetFormerClaims() {
	r := asObject(o.record())
	delete(r, "former")
	var stored map[string]any
	o.Objects[o.names().Record].decode(&stored)
	data := stored["data"].(map[string]any)
	data["record.json"] = encode(r)
	data["revision.json"] = strings.Replace(data["revision.json"].(string), `"digest":"`, `"digest":"old`, 1)
	o.Objects[o.names().Record] = encode(stored)
	o.failOver()
	o.pass(10 * time.Second)
}

// TestRestoreInterruptsTheOnlyClaim: until that claim has joined, the data directory is empty or missing, and no
// data is lost.
func TestRestoreInterruptsTheOnlyClaim(t *testing.T) {
	for _, host := range []string{"n2", "n4"} {
		t.Run(host, func(t *testing.T) {
			volumeScenario(t, func(o *operator) {
				o.must("volume protect notes --copy-on n3")
				o.backUp()
				o.uninstall()
				o.pass(time.Minute)
				o.install(host)
				for len(o.record().Claims) == 0 {
					o.passBriefly(time.Millisecond)
				}
				o.passBriefly(20 * time.Millisecond)
				o.restoreCluster(0)
				for range 60 {
					o.pass(time.Second)
					for _, p := range o.service.Problems() {
						if p.Code == api.CodeAppData {
							o.violate("FALSE ALARM: %+v", p)
						}
					}
				}
				o.settle()
			})
		})
	}
}

// TestRestoreAfterUnprotectAvoidsALostHost: that host was away when the protection ended, so it still has its outdated
// data, to which the volume in the backup leads.
func TestRestoreAfterUnprotectAvoidsALostHost(t *testing.T) {
	volumeScenario(t, func(o *operator) {
		o.backUp()
		o.must("volume protect notes --copy-on n3")
		o.must("volume copy notes")
		o.types("lost n2")
		o.pass(time.Minute)
		o.write()
		o.must("volume unprotect notes")
		o.set(o.machine("n2"), up)
		o.pass(time.Minute)
		o.restoreCluster(0)
		o.runs(1, "n3")
		if held := o.machine("n2").glob("held"); len(held) > 0 {
			o.violate("n2 still hides %v", held)
		}
	})
}
