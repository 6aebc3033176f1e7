// Package simulation tests storage, volumes and apps together: the real reconciler and the real steps, on real
// directories, with a simulated Kubernetes.
package simulation
