//go:build mutants

package steps

// These keep the mounts of stand-ins from other namespaces, and leave out their floor, so that a test can prove that
// this is noticed.
var offSpreading, offFloor bool
