// Package etcd reads, copies and restores the datastore of a single etcd, as kubeadm sets it up.
//
// etcd keeps one bbolt database, in which each change is an entry under its revision. Beside the entries it keeps a
// write-ahead log and a membership, which belong to one host. So only the entries are copied:
//
//	running etcd → Connect    ┐
//	stopped etcd → OpenMember ┼→ Reader → (the caller) → Copy → Install → data directory of the next master
//	replica      → OpenFile   ┘
//
// The parts are:
//
//   - Connect reads a running etcd through its JSON gateway, because nobody else may open the database then.
//   - OpenFile reads a database that no etcd has open. OpenMember adds the changes that are only in etcd's log.
//   - Copy is the only writer of the standby's replica, which is itself a database of etcd without members.
//     An etcd that starts on it makes itself the only member of a new cluster.
//   - Aside, Install and Bump turn a replica into the data directory of the next master.
//
// The package knows nothing of hosts, masters and streams.
package etcd
