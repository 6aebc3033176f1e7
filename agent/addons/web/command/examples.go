// Package command has `relevo web`.
package command

// Examples returns the examples in the help of each command.
func Examples() map[string]string {
	return map[string]string{
		"relevo web": `
  sudo relevo web login`,
		"relevo web login": `
  sudo relevo web login
  sudo relevo web login kitchen --ttl 1y
  sudo relevo web login laptop --role admin --at pi1.local`,
	}
}
