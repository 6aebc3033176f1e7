//go:build !mutants

package backup

const offKeySharing = false
