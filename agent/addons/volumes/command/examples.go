// Package command has `relevo app`, `volume` and `workloads`.
package command

// Examples returns the examples in the help of each command.
func Examples() map[string]string {
	return map[string]string{
		"relevo app": `
  relevo app
  relevo app gitea
  sudo relevo app install gitea`,
		"relevo app install": `
  sudo relevo app install gitea
  sudo relevo app install pigallery2 --on pi2:/mnt/usb --copy-on pi3:/mnt/usb
  sudo relevo app install mosquitto --set-file ADMIN_PASSWORD=secret.txt --yes`,
		"relevo app update": `
  sudo relevo app update gitea --dry-run
  sudo relevo app update gitea --https
  sudo relevo app update gitea --host git --domains`,
		"relevo app ca": `
  sudo relevo app ca >relevo.crt`,
		"relevo app stop": `
  sudo relevo app stop gitea`,
		"relevo app start": `
  sudo relevo app start gitea`,
		"relevo app log": `
  sudo relevo app log gitea`,
		"relevo app move": `
  sudo relevo app move gitea --to pi3`,
		"relevo app copy": `
  sudo relevo app copy gitea --every 15m`,
		"relevo app restore": `
  sudo relevo app restore gitea --dry-run
  sudo relevo app restore gitea --from /media/usb/relevo-home-20261226T020000Z.tar.gz`,
		"relevo workloads protect": `
  sudo relevo workloads protect --all
  sudo relevo workloads protect vaultwarden wiki/db --dry-run`,
		"relevo workloads accept-loss": `
  sudo relevo workloads accept-loss
  sudo relevo workloads accept-loss nodered`,
		"relevo volume protect": `
  sudo relevo volume protect wiki
  sudo relevo volume protect wiki --copy-on pi3:/mnt/usb --every 15m`,
		"relevo volume adopt": `
  sudo relevo volume adopt flows/nodered-data pi2:/srv/nodered`,
		"relevo volume unprotect": `
  sudo relevo volume unprotect wiki`,
		"relevo volume move": `
  sudo relevo volume move wiki --to pi3
  sudo relevo volume move default/vaultwarden`,
		"relevo volume copy": `
  sudo relevo volume copy wiki`,
		"relevo volume restore": `
  sudo relevo volume restore wiki --dry-run
  sudo relevo volume restore wiki --copy pi3/6`,
		"relevo volume cancel": `
  sudo relevo volume cancel wiki`,
		"relevo app remove": `
  sudo relevo app remove gitea
  sudo relevo app remove gitea --purge`,
		"relevo app check": `
  relevo app check /etc/relevo/apps/notes`,
	}
}
