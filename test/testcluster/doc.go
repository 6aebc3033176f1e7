// Package testcluster runs whole agents in one process, for test/integration and agent/addons. The agents are real, with
// Raft, gossip and certificates. Time (testing/synctest), the network (test/memnet) and the boards are not.
//
//   - world.go starts the hosts, cuts links, and waits for a state of the cluster. A method named after a state
//     waits for it: Ready, Steady, Enrolled, Keyed, Missed.
//   - host.go has a board: its power switch, its agent, and what can go wrong with it. parts.go and disk.go have
//     what it gives its agent in place of systemd, Kubernetes and the datastore. files.go has a datastore and an
//     identity in real files.
//   - steps.go has what people do on a host, such as joining.
//   - internals.go reads inside running agents.
//   - lan.go carries announcements, and intruder.go runs programs that are no agents.
//
// Most tests begin with [Founded]: a cluster with a master whose loss it would survive. The first letter of a
// host's name says what the host may be: n a candidate with a vote, v a voter, m neither. Raft gives three
// hosts a vote, or one, or five.
package testcluster
