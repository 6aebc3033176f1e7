// Package controlplane runs and inspects the control plane of this host: a list of systemd
// units.
//
// [Units] starts them in order and stops them in reverse. It also writes a drop-in for each,
// which lets nothing start the unit without the lease. [Inspector] finds what would go wrong if
// this host had to take over: a missing program, another version than on the master, or a
// configuration that does not fit.
//
// The package speaks to systemd, and reads programs and their configuration. It writes the
// drop-ins and the variables for a start, and updates this host's address in the settings. Its
// results are [Facts] for the other hosts and [Obstacle]s for people.
//
// With kind k3s the control plane is one unit, and another unit runs while the host is a
// standby. Both have KillMode=process: when one is stopped or killed, the k3s process ends,
// which is the API, the datastore and the controllers in one. The containers of this node keep
// running, like those on any other node.
package controlplane
