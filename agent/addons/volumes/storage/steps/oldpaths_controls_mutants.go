//go:build mutants

package steps

// These keep the mounts of stand-ins from other namespaces, leave out their floor, and mount them only after the move, so
// that a test can prove that this is noticed.
var offSpreading, offFloor, offMountFirst bool
