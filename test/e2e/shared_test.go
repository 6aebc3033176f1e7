//go:build e2e

package e2e

import "testing"

// Setting a cluster up costs more than most tests do. So the tests of each group here share one, and run in this
// order. The groups run beside each other.

// TestOutages takes the master away.
func TestOutages(t *testing.T) {
	s := share(t, commonOptions)
	s.run("Switchover", switchoverTests)
	s.run("Failover", failoverTest)
	s.run("Synchronous", synchronousTest)
	s.run("Freeze", freezeTest)
	s.run("KernelFence", kernelFenceTest)
	s.run("Blackout", blackoutTest)
	s.runSlow("OldImage", oldImageTest)
	s.runSlow("ByHand", byHandTest)
	s.runSlow("SlowDatastore", slowDatastoreTest)
	s.runSlow("Vacuum", unitsVacuumTest)
	s.runSlow("Foreign", foreignTest)
}

// TestUse uses what a cluster offers.
func TestUse(t *testing.T) {
	s := share(t, commonOptions)
	s.run("Web", webTest)
	s.runSlow("KubernetesServices", serviceTests)
	s.runSlow("Replica", replicaTests)
	s.run("Backup", func(t *testing.T, c *cluster) { backupTests(t, c, commonOptions) }) // last, because it loses the cluster
}

// TestUpkeep restarts agents, and changes settings, keys, names, addresses and the package.
func TestUpkeep(t *testing.T) {
	o := commonOptions
	o.ttl = longLease
	s := share(t, o)
	s.run("Journald", journaldTest)
	s.run("Bugreport", bugreportTests)
	s.run("Restart", restartTests)
	s.run("Settings", settingsTests)
	s.runSlow("Rotate", rotateTests)
	s.runSlow("Rename", renameTests)
	s.runSlow("Network", networkTests)
	s.run("Package", packageTests) // last, because it removes relevo from the hosts
}

// TestK3s adopts k3s.
func TestK3s(t *testing.T) {
	s := share(t, options{k3s: k3sVersion, extra: "max_failovers: 100\n"})
	s.run("Rehearsal", k3sRehearsalTest)
	s.run("Failover", k3sFailoverTest)
	s.run("Vacuum", k3sVacuumTest)
}
