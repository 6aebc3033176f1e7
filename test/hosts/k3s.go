package hosts

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/sync/errgroup"
)

// Paths and units of k3s.
const (
	K3sDir       = "/var/lib/rancher/k3s"
	K3sProgram   = "/usr/local/bin/k3s"
	K3sUnit      = "k3s.service"
	K3sAgentUnit = "k3s-agent.service"

	k3sConf   = "/etc/rancher/k3s/config.yaml" // read by agents, and by servers without K3S_CONFIG_FILE
	k3sServer = "/etc/rancher/k3s/server.yaml" // named by the server's K3S_CONFIG_FILE
)

// k3sUnitText is the unit that k3s's installer writes, without its modprobe lines. %[1]s is the
// name, %[2]s the type, %[3]s the command.
const k3sUnitText = `[Unit]
Description=Lightweight Kubernetes
Documentation=https://k3s.io
Wants=network-online.target
After=network-online.target

[Install]
WantedBy=multi-user.target

[Service]
Type=%[2]s
EnvironmentFile=-/etc/default/%%N
EnvironmentFile=-/etc/sysconfig/%%N
EnvironmentFile=-/etc/systemd/system/%[1]s.service.env
KillMode=process
Delegate=yes
User=root
LimitNOFILE=1048576
LimitNPROC=infinity
LimitCORE=infinity
TasksMax=infinity
TimeoutStartSec=0
Restart=always
RestartSec=5s
ExecStart=` + K3sProgram + ` \
    %[3]s
`

// k3sFiles returns the configuration files, by path, of a host that can be server or agent. Server
// settings are in a file of their own, because an agent exits on them. A server with
// K3S_CONFIG_FILE does not read the default file, so both files have the node's settings.
func k3sFiles(h *Host, token string) map[string]string {
	node, quiet := "node-ip: "+h.IP.String()+"\n", ""
	if RealK3s() != "" {
		node, quiet = node+k3sNodeExtra, k3sServerExtra
	}
	server := node + "tls-san: [" + VIP + "]\nadvertise-address: " + VIP + "\n" + quiet
	return map[string]string{
		k3sConf:   node,
		k3sServer: server,
		"/etc/systemd/system/" + K3sUnit + ".env":      "K3S_CONFIG_FILE=" + k3sServer + "\n",
		"/etc/systemd/system/" + K3sAgentUnit + ".env": "K3S_TOKEN='" + token + "'\nK3S_URL='https://" + VIP + ":6443'\n",
	}
}

// K3sVersion returns the version that the stand-in of k3s has in most tests.
func K3sVersion() string { return APIVersion() + "+k3s1" }

// BuildK3s builds the stand-in of k3s (test/k3s) with a version like v1.37.2+k3s1.
func BuildK3s(ctx context.Context, out io.Writer, version string) (path string, err error) {
	root, err := repoRoot()
	if err != nil {
		return "", err
	}
	path = filepath.Join(root, ".cache", "k3s-"+version, "k3s")
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return "", err
	}
	unlock, err := lock(ctx, path+".lock")
	if err != nil {
		return "", err
	}
	defer unlock()
	c := exec.CommandContext(ctx, "go", "build", "-trimpath", "-ldflags=-s -w -X main.version="+version, "-o", path, "./test/k3s")
	c.Dir, c.Env = root, append(os.Environ(), "CGO_ENABLED=0")
	if _, err := output(c); err != nil {
		return "", fmt.Errorf("build the stand-in of k3s: %w", err)
	}
	return path, nil
}

// InstallK3s makes the first host a k3s server and the others its agents, and starts them. All
// hosts have the units of both, but only the server has its files. The lab needs Options.K3s.
func (l *Lab) InstallK3s(ctx context.Context, version string, hosts ...*Host) (*Kube, error) {
	standin, err := BuildK3s(ctx, l.opts.Out, version)
	if err != nil {
		return nil, err
	}
	g, gctx := errgroup.WithContext(ctx)
	for _, h := range hosts {
		g.Go(func() error {
			if err := h.installK3sPrograms(gctx, standin); err != nil {
				return err
			}
			files := k3sFiles(h, "")
			files["/etc/systemd/system/"+K3sUnit] = fmt.Sprintf(k3sUnitText, "k3s", "notify", "server")
			files["/etc/systemd/system/"+K3sAgentUnit] = fmt.Sprintf(k3sUnitText, "k3s-agent", "exec", "agent")
			for name, text := range files {
				if err := h.WriteFile(gctx, name, []byte(text), 0o600); err != nil {
					return err
				}
			}
			_, err := h.Run(gctx, "systemctl", "daemon-reload")
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return nil, fmt.Errorf("install k3s: %w", err)
	}
	first := hosts[0]
	if err := first.AddK3sPods(ctx); err != nil {
		return nil, err
	}
	if _, err := first.Run(ctx, "systemctl", "enable", "--now", "--quiet", K3sUnit); err != nil {
		return nil, fmt.Errorf("start k3s on %s: %w", first.Name, err)
	}
	token, err := first.Run(ctx, "cat", K3sDir+"/server/token")
	if err != nil {
		return nil, err
	}
	for _, h := range hosts {
		for name, text := range k3sFiles(h, strings.TrimSpace(token)) {
			if err := h.WriteFile(ctx, name, []byte(text), 0o600); err != nil {
				return nil, err
			}
		}
		if h == first {
			continue
		}
		if _, err := h.Run(ctx, "systemctl", "enable", "--now", "--quiet", K3sAgentUnit); err != nil {
			return nil, fmt.Errorf("start the k3s agent on %s: %w", h.Name, err)
		}
	}
	return first.K3sAdmin(ctx)
}

// K3sAdmin returns the administrator's credentials from the kubeconfig of a server.
func (h *Host) K3sAdmin(ctx context.Context) (*Kube, error) {
	return h.Kubeconfig(ctx, "/etc/rancher/k3s/k3s.yaml")
}

// Kubeconfig returns the credentials in a kubeconfig of the host.
func (h *Host) Kubeconfig(ctx context.Context, path string) (*Kube, error) {
	text, err := h.ReadFile(ctx, path)
	if err != nil {
		return nil, err
	}
	return parseKubeconfig(text)
}

// installK3sPrograms installs the stand-in, or a real k3s with its images.
func (h *Host) installK3sPrograms(ctx context.Context, standin string) error {
	if RealK3s() == "" {
		return h.CopyIn(ctx, standin, K3sProgram, 0o755)
	}
	images, err := k3sImages(ctx, h.lab.opts.Out, RealK3s(), standin)
	if err != nil {
		return err
	}
	return errors.Join(h.CopyIn(ctx, RealK3s(), K3sProgram, 0o755), h.prepareForRealK3s(ctx),
		h.WriteFile(ctx, K3sDir+"/agent/images/images.tar", images, 0o600), h.WriteFile(ctx, K3sDir+"/agent/images/.cache.json", nil, 0o600))
}

var kubeconfigData = regexp.MustCompile(`(certificate-authority|client-certificate|client-key)-data: (\S+)`)

// parseKubeconfig extracts the credentials of a kubeconfig.
func parseKubeconfig(text []byte) (*Kube, error) {
	data := map[string][]byte{}
	for _, m := range kubeconfigData.FindAllSubmatch(text, -1) {
		pem, err := base64.StdEncoding.DecodeString(string(m[2]))
		if err != nil {
			return nil, fmt.Errorf("read the kubeconfig of k3s: %w", err)
		}
		data[string(m[1])] = pem
	}
	if len(data) != 3 {
		return nil, errors.New("the kubeconfig of k3s lacks credentials")
	}
	return &Kube{CA: data["certificate-authority"], Cert: data["client-certificate"], Key: data["client-key"]}, nil
}
