package hosts

import (
	"context"
	"io"
)

// Rivals has the paths of programs that relevo is compared with.
type Rivals struct{ Etcd, S3 string }

// BuildRivals builds etcd and an S3 server (test/rivals), once.
func BuildRivals(ctx context.Context, out io.Writer) (r Rivals, err error) {
	if r.Etcd, err = Etcd(ctx, out); err == nil {
		r.S3, err = build(ctx, out, "test/rivals", goBuild+` "$PWD/versitygw" github.com/versity/versitygw/cmd/versitygw`)
		r.S3 += "/versitygw"
	}
	return r, err
}

// keepalivedLayer adds keepalived to the base image. The race starts it where it is needed.
var keepalivedLayer = layer{
	name: "keepalived", packages: []string{"keepalived"}, script: `chroot "$root" systemctl disable --quiet keepalived.service`,
}
