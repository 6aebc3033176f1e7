package hosts

import (
	"context"
	"io"
)

// Rivals has the paths of programs that relevo is compared with.
type Rivals struct{ Etcd, S3 string }

// BuildRivals builds etcd (test/etcd) and an S3 server (test/rivals), once.
func BuildRivals(ctx context.Context, out io.Writer) (r Rivals, err error) {
	if r.Etcd, err = Etcd(ctx, out); err == nil {
		r.S3, err = program{"test/rivals", "versitygw", "github.com/versity/versitygw/cmd/versitygw", "0", []string{"-ldflags=-s -w"}}.build(ctx, out)
	}
	return r, err
}

// keepalivedLayer adds keepalived to the base image. The race starts it where it is needed.
var keepalivedLayer = layer{
	name: "keepalived", packages: []string{"keepalived"}, script: `chroot "$root" systemctl disable --quiet keepalived.service`,
}
