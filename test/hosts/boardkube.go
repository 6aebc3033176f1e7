package hosts

import (
	"context"
	"fmt"
	"io"
	"os"
	"path"
	"strings"
)

// kineARM64Script is datastoresScript for kine alone on arm64. It compresses the program for a board's small boot partition.
const kineARM64Script = `mkdir src; cd src; cp "$1/go.mod" "$1/go.sum" "$1/main.go" .
go mod vendor
sed -i '\#/pkg/drivers/#{/sqlite/!d}' vendor/github.com/k3s-io/kine/pkg/endpoint/init.go
GOARCH=arm64 CC=aarch64-linux-gnu-gcc CGO_ENABLED=1 CGO_CFLAGS=-O1 go build -trimpath -tags=sqlite_omit_load_extension,netgo,osusergo \
	-ldflags='-s -w -linkmode external -extldflags "-static"' -o ../kine .
cd ..; rm -rf src; gzip kine`

// KineARM64 returns kine for [ARM64], compressed with gzip. It builds it at the first call on a machine.
func KineARM64(ctx context.Context, out io.Writer) ([]byte, error) {
	need := map[string]string{"aarch64-linux-gnu-gcc": "gcc-aarch64-linux-gnu"}
	if _, err := os.Stat("/usr/aarch64-linux-gnu/include/stdlib.h"); err != nil {
		need["the C library of arm64"] = "libc6-dev-arm64-cross"
	}
	if err := Install(ctx, out, need); err != nil {
		return nil, err
	}
	dir, err := build(ctx, out, "test/kine", kineARM64Script)
	if err != nil {
		return nil, err
	}
	return os.ReadFile(dir + "/kine.gz")
}

// forwarder takes the place of kube-apiserver on a board.
const forwarder = `#!/bin/sh
[ "$1" != --version ] || exec echo Kubernetes %[3]s
exec socat TCP-LISTEN:%[1]d,fork,reuseaddr,nodelay TCP:%[2]s:%[1]d,nodelay
`

// InstallKube gives a running board the [Units], with the kine.gz on its boot partition. An emulated API server would
// take minutes to start. So the board's unit only forwards its port to api, which serves the board's kine with the
// identity of master.
func (b *Board) InstallKube(ctx context.Context, api, master *Host) error {
	const program = "/usr/local/bin/kube-apiserver"
	script := fmt.Sprintf("mkdir -p %s %s; gunzip </boot/firmware/kine.gz >%s; rm /boot/firmware/kine.gz\n", path.Dir(kineProgram), path.Dir(Datastore), kineProgram)
	for file, text := range map[string]string{
		"/etc/systemd/system/" + Units[0]: kineUnit + KineOnLAN,
		"/etc/systemd/system/" + Units[1]: apiServerUnit + "[Service]\nType=exec\nSuccessExitStatus=143\n",
		program:                           fmt.Sprintf(forwarder, APIPort, api.IP, APIVersion()),
	} {
		script += fmt.Sprintf("cat >%s <<'EOF'\n%sEOF\n", file, text)
	}
	if _, err := b.Script(ctx, script+"chmod 755 "+kineProgram+" "+program+"; systemctl daemon-reload"); err != nil {
		return err
	}

	identity, err := master.Script(ctx, "tar -cP "+strings.Join(Identity, " ")+" | base64 -w 0")
	if err != nil {
		return err
	}
	unit := strings.NewReplacer("127.0.0.1:2379", fmt.Sprintf("%s:%d", b.IP, KinePort), "Wants=kine.service\n", "").Replace(apiServerUnit)
	if err := api.WriteFile(ctx, "/etc/systemd/system/board-api.service", []byte(unit), 0o644); err != nil {
		return err
	}
	_, err = api.Script(ctx, "echo "+identity+" | base64 -d | tar -xP; systemctl daemon-reload; systemctl start --no-block board-api")
	return err
}
