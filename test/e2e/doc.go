// Package e2e tests relevo as users see it: four hosts (package hosts) with systemd and avahi, the
// .deb installed by apt, a real kube-apiserver on kine, and clients that keep writing while the
// master is lost.
//
//   - cluster_test.go: a cluster, set up as in the README; deb_test.go: the package
//   - shared_test.go: tests that share a cluster, in their order; sharedcluster_test.go: how they share it
//   - clients_test.go: a client that remembers its acknowledged writes; writers_test.go: several, also for kine itself; informer_test.go: a client with a cache
//   - failover_test.go: power cut of the master; blackout_test.go: power cut of all hosts
//   - loss_test.go: which writes a failover under load loses; switchover_test.go: planned changes, which lose none
//   - guest_test.go: a member that sees the cluster and decides nothing
//   - recover_test.go: the only voter is lost for good
//   - fence_test.go: the agent of the master fails, its host does not
//   - kubernetes_test.go: Services of Kubernetes in avahi-browse on another host
//   - orders_test.go: pause, step-down, failover, acknowledge, remove
//   - singlefaults_test.go: faults, with all checks after each; random_test.go draws them; flood_test.go: one of them
//   - slowhosts_test.go: the main job on slow hosts; nemesis_test.go: two faults at a time there, from slowfaults_test.go
//   - network_test.go: a host without avahi-daemon, and hosts with new addresses
//   - freeze_test.go: the master freezes until another host has the lease
//   - package_test.go: install, upgrade, purge; removal_test.go: Kubernetes goes on without relevo
//   - manual_test.go: docs/k3s.md, typed line by line; manual_units_test.go: the procedures for own units
//   - bench_test.go, bench_idle_test.go, bench_replica_test.go: measurements, with the build tag bench (`make bench`)
//
// The tests need root and the build tag e2e. `make e2e` runs them.
package e2e
