// Package command has `relevo deploy`, `update`, `reboot`, `upgrade`, `poweroff` and `vip`.
package command

// Examples returns the examples in the help of each command.
func Examples() map[string]string {
	return map[string]string{
		"relevo deploy": `
  sudo relevo deploy k3s
  relevo deploy status`,
		"relevo deploy k3s": `
  sudo relevo deploy k3s --dry-run --standby pi2 --voter pi3 --vip 192.168.1.100
  relevo deploy k3s --download-to /media/usb --arch arm64
  sudo relevo deploy k3s --from /media/usb --yes`,
		"relevo deploy status": `
  relevo deploy status --watch`,
		"relevo deploy stop": `
  sudo relevo deploy stop`,
		"relevo deploy undo": `
  sudo relevo deploy undo pi3 --dry-run`,
		"relevo update": `
  relevo update
  sudo relevo update --apply`,
		"relevo update status": `
  relevo update status --watch`,
		"relevo update stop": `
  sudo relevo update stop`,
		"relevo poweroff": `
  sudo relevo poweroff --all
  sudo relevo poweroff --all --yes`,
		"relevo vip set": `
  sudo relevo vip set 192.168.178.250 --dry-run
  sudo relevo vip set 192.168.178.250`,
		"relevo vip status": `
  relevo vip status --watch`,
		"relevo vip stop": `
  sudo relevo vip stop`,
		"relevo reboot": `
  sudo relevo reboot pi2
  sudo relevo reboot --all --evict-limit 15m`,
		"relevo upgrade": `
  sudo relevo upgrade k3s`,
		"relevo upgrade k3s": `
  sudo relevo upgrade k3s --dry-run
  sudo relevo upgrade k3s 1.36.3 --from /media/usb`,
	}
}
