// Package files mirrors a control plane's identity: certificates, keys, tokens, manifests.
//
// It knows which files make up an identity (Spec), and when it is complete. On the master a Scanner
// lists and serves them; there the package only reads. On the standby a Mirror keeps them by content,
// and writes only to its own directory. Install, on promotion, is the only function that writes to the
// places of the files themselves, and never outside the roots of the Spec (links.go says which
// symbolic links count as part of them):
//
//	files of the master → Scanner → (HTTP) → Mirror → Install → the same paths on the next master
//
// The files are secrets. Below a mirror they have mode 0600, in directories of mode 0700.
package files
