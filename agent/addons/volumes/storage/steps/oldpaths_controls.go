//go:build !mutants

package steps

const offSpreading, offFloor = false, false
