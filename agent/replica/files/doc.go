// Package files mirrors a control plane's identity: certificates, keys, tokens, manifests.
//
// A Spec defines which files make up an identity, and when the identity is complete. On the master a Scanner lists and
// serves the files; there the package only reads. On the standby a Mirror stores them by their checksums, and writes
// only to its own directory. Install, at a promotion, is the only function that writes to the files' real paths. It
// never writes outside the roots of the Spec (links.go says which symbolic links count as part of them):
//
//	files of the master → Scanner → (HTTP) → Mirror → Install → the same paths on the next master
//
// The files are secrets. Below a mirror they have mode 0600, in directories of mode 0700.
package files
