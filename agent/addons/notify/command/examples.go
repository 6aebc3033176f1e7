// Package command has `relevo notify`.
package command

// Examples returns the examples in the help of each command.
func Examples() map[string]string {
	return map[string]string{
		"relevo notify": `
  relevo notify
  sudo relevo notify add ntfy://ntfy.example.org/my-topic`,
		"relevo notify add": `
  sudo relevo notify add ntfy://ntfy.example.org/my-topic
  sudo relevo notify add --heartbeat https://monitor.example.org/ping/5f1c`,
		"relevo notify list": `
  relevo notify list -o json`,
		"relevo notify test": `
  sudo relevo notify test
  sudo relevo notify test mail`,
		"relevo notify remove": `
  sudo relevo notify remove 3fa91c`,
	}
}
