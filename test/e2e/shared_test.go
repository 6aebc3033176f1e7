//go:build e2e

package e2e

import "testing"

// These tests share a cluster and run in this order. Each first waits until the cluster has a
// master and ready standbys.

func TestSwitchover(t *testing.T)         { switchoverTests(t, sharedCluster(t, commonOptions)) }
func TestFailover(t *testing.T)           { failoverTest(t, sharedCluster(t, commonOptions)) }
func TestWeb(t *testing.T)                { webTest(t, sharedCluster(t, commonOptions)) }
func TestKubernetesServices(t *testing.T) { serviceTests(t, sharedCluster(t, commonOptions)) }
func TestReplica(t *testing.T)            { replicaTests(t, sharedCluster(t, commonOptions)) }
func TestRotate(t *testing.T)             { rotateTests(t, sharedCluster(t, commonOptions)) }
func TestRename(t *testing.T)             { renameTests(t, sharedCluster(t, commonOptions)) }
func TestFreeze(t *testing.T)             { freezeTest(t, sharedCluster(t, commonOptions)) }
func TestBlackout(t *testing.T)           { blackoutTest(t, sharedCluster(t, commonOptions)) }
func TestNetwork(t *testing.T)            { networkTests(t, sharedCluster(t, commonOptions)) }
func TestNemesis(t *testing.T)            { runFaults(t) }

// TestPackage comes last, because it removes relevo from the hosts.
func TestPackage(t *testing.T) {
	packageTests(t, sharedCluster(t, commonOptions))
	ok(t, closeShared())
}
