//go:build mutants

package spread

var switchedOff string

func off(name string) bool { return name == switchedOff }
