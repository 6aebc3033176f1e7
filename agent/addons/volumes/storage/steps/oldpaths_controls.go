//go:build !mutants

package steps

const (
	offSpreading  = false
	offFloor      = false
	offMountFirst = false
)
