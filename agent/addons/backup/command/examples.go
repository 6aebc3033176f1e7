// Package command has `relevo backup` and `restore`.
package command

// Examples returns the examples in the help of each command.
func Examples() map[string]string {
	return map[string]string{
		"relevo backup": `
  sudo relevo backup /media/usb
  sudo relevo backup /media/usb --applications=false
  sudo relevo backup /media/usb --recipient age1ql3z7hjy… --nightly`,
		"relevo backup key": `
  sudo relevo backup key
  ssh pi3 sudo relevo backup key --confirm - <key.txt`,
		"relevo backup forget": `
  sudo relevo backup forget`,
		"relevo backup list": `
  relevo backup list
  sudo relevo backup list /media/usb`,
		"relevo backup prune": `
  sudo relevo backup prune --dry-run
  sudo relevo backup prune /media/usb --yes`,
		"relevo backup check": `
  sudo relevo backup check /media/usb/relevo-home-20261226T020000Z.tar.gz`,
		"relevo backup open": `
  sudo relevo backup open relevo-home-20261226T020000Z.tar.gz.age --key key.txt`,
		"relevo restore": `
  sudo relevo restore /media/usb/relevo-home-20261226T020000Z.tar.gz --dry-run
  sudo relevo restore relevo-home-20261226T020000Z.tar.gz.age --key key.txt`,
	}
}
