// Package simulation tests storage, volumelease, volumes and apps together: the real controller, lease holders, voters
// and steps, on real directories, with a simulated Kubernetes, network and packet filter.
package simulation
