// Package command has `relevo domain`.
package command

// Examples returns the examples in the help of each command.
func Examples() map[string]string {
	return map[string]string{
		"relevo domain": `
  relevo domain
  sudo relevo domain invite`,
		"relevo domain list": `
  relevo domain list -o json`,
		"relevo domain invite": `
  sudo relevo domain invite
  sudo relevo domain invite --at home.example.org:7947 --as grandma`,
		"relevo domain accept": `
  sudo relevo domain accept relevo1mfrggzdf…
  sudo relevo domain accept relevo1mfrggzdf… --as ann`,
		"relevo domain revoke": `
  sudo relevo domain revoke school`,
	}
}
