// Package rehearse tries a promotion on a standby, in a scratch directory, and measures how long it takes.
//
// It reads the standby's replica and mirrored identity, and writes only to the scratch directory, which it
// removes at the end. The result goes to the caller as a Report. There are two depths:
//
//   - Database: restore the replica, check it completely, jump its revisions as for the next term, and read
//     the canary that the last promotion wrote.
//   - Control plane: also start the programs of the host's own units, with their command lines. The paths
//     of the datastore and the identity in these are replaced by those in the scratch directory (see K3sServer
//     for k3s, which is one program). The API must become ready and serve the canary.
//
// The programs run in a sandbox (see Config.Sandbox): a network of their own without any other host, no
// folder to write to but the scratch directory, little memory, and a time limit. No other host can take them
// for the master, and nothing that they do reaches the cluster.
package rehearse
