// Package revlog describes the datastore of a Kubernetes cluster as a log: rows in the order of their revisions, each a
// change of one key. It defines what the replication stream, the comparisons and the tools need to know of a datastore,
// whichever program keeps it. Rows have the columns of kine's table; package etcd tells what they mean for etcd.
//
// The package itself does no I/O.
package revlog
