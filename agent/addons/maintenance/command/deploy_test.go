package command

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/apitest"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/cmd/relevo/cli"
	"relevo.dev/relevo/cmd/relevo/cli/clitest"
)

// specEcho refuses a deployment with an error that quotes the request.
type specEcho struct{ api.Source }

func (specEcho) Do(_ context.Context, o api.Order) (api.Done, error) {
	return api.Done{}, fmt.Errorf("version=%s proxy=%q", o.Deploy.Version, o.Deploy.Proxy)
}

func TestInstallerVariables(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: only root may give orders")
	}
	socket := apitest.Serve(t, server.Config{Source: specEcho{}})
	for _, tt := range []struct{ env, args, want string }{
		{"INSTALL_K3S_CHANNEL=latest", "deploy k3s", "version=latest "},
		{"INSTALL_K3S_CHANNEL=latest INSTALL_K3S_VERSION=v1.36.3+k3s1", "upgrade k3s", "version=v1.36.3+k3s1 "},
		{"INSTALL_K3S_VERSION=v1.36.3+k3s1", "deploy k3s --version 1.35", "version=1.35 "},
		{"INSTALL_K3S_VERSION=v1.36.3+k3s1", "upgrade k3s 1.35", "version=1.35 "},
		{"ALL_PROXY=socks5h://a.invalid", "deploy k3s", `proxy="socks5h://a.invalid"`},
		{"all_proxy=a.invalid HTTPS_PROXY=b.invalid", "deploy k3s", `proxy="b.invalid"`},
		{"all_proxy=socks4://a.invalid", "deploy k3s", `proxy=""`},
		{"all_proxy=socks4://a.invalid", "upgrade k3s", "all_proxy names a kind of proxy that is not supported"},
		{"INSTALL_K3S_EXEC=--disable=traefik", "deploy k3s", "INSTALL_K3S_EXEC is not supported"},
	} {
		env := map[string]string{"RELEVO_SOCKET": socket}
		for variable := range strings.FieldsSeq(tt.env) {
			name, value, _ := strings.Cut(variable, "=")
			env[name] = value
		}
		if _, _, stderr := clitest.Run(t, clitest.With(NewDeployCommand, NewUpgradeCommand), env, strings.Fields(tt.args)...); !strings.Contains(stderr, tt.want) {
			t.Errorf("%s relevo %s: %q, want %q", tt.env, tt.args, stderr, tt.want)
		}
	}
}

func TestMirrorSchemes(t *testing.T) {
	a := &cli.App{Env: func(string) string { return "" }}
	for from, want := range map[string]string{"file:///media/usb": "/media/usb", "https://mirror.invalid": "https://mirror.invalid"} {
		if got, err := k3sSource(a, api.K3sSource{From: from}); err != nil || got.From != want {
			t.Errorf("%s: %q, %v", from, got.From, err)
		}
	}
	for _, source := range []api.K3sSource{{From: "ftp://mirror.invalid"}, {From: "s3://bucket"}} {
		if _, err := k3sSource(a, source); err == nil || !strings.Contains(err.Error(), "not supported") {
			t.Errorf("%s: %v", source.From, err)
		}
	}
}
