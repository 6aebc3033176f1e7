package hosts

import (
	"context"
	"fmt"
	"io"
)

// kineReleaseScript is datastoresScript for another version of kine, which may need a newer Go.
const kineReleaseScript = `mkdir src; cd src; cp "$1/main.go" .
export GOTOOLCHAIN="$(go env GOVERSION)+auto"
go mod init kine; go get github.com/k3s-io/kine/pkg/app@%s; go mod vendor
sed -i '\#/pkg/drivers/#{/sqlite/!d}' vendor/github.com/k3s-io/kine/pkg/endpoint/init.go
CGO_ENABLED=1 CGO_CFLAGS=-O1 go build -trimpath -ldflags='-s -w' -o .. .
cd ..; rm -rf src`

// KineRelease returns the path of another version of kine than that of test/kine. It runs only on this machine.
func KineRelease(ctx context.Context, out io.Writer, version string) (string, error) {
	if err := ensureCompiler(ctx, out); err != nil {
		return "", err
	}
	dir, err := build(ctx, out, "test/kine", fmt.Sprintf(kineReleaseScript, version))
	return dir + "/kine", err
}
