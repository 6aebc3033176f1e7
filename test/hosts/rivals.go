package hosts

// keepalivedLayer adds keepalived to the base image. The race starts it where it is needed.
var keepalivedLayer = layer{
	name: "keepalived", packages: []string{"keepalived"}, script: `chroot "$root" systemctl disable --quiet keepalived.service`,
}
