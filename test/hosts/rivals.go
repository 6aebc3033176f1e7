package hosts

import (
	"context"
	"io"
)

// S3Rival builds, once, an S3 server (test/rivals) and a kine that can use it. [Kine] has only the driver for SQLite.
func S3Rival(ctx context.Context, out io.Writer) (server, kine string, err error) {
	serverDir, err := build(ctx, out, "test/rivals", goBuild+` "$PWD/versitygw" github.com/versity/versitygw/cmd/versitygw`)
	if err != nil {
		return "", "", err
	}
	kineDir, err := build(ctx, out, "test/kine", goBuild+` "$PWD/kine" .`)
	if err != nil {
		return "", "", err
	}
	return serverDir + "/versitygw", kineDir + "/kine", nil
}

// keepalivedLayer adds keepalived to the base image. The race starts it where it is needed.
var keepalivedLayer = layer{
	name: "keepalived", packages: []string{"keepalived"}, script: `chroot "$root" systemctl disable --quiet keepalived.service`,
}
