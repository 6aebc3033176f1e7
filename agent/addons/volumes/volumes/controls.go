//go:build !mutants

package volumes

func ignoresBackups() bool { return false }

func trustsView() bool { return false }
