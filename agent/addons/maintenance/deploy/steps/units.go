package steps

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"relevo.dev/relevo/agent/addons/maintenance/deploy/plan"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/util/durable"
)

// The names of k3s's installer.
const (
	serverName = "k3s"
	agentName  = "k3s-agent"
)

var (
	//go:embed k3s.service
	unitText string
	//go:embed k3s-killall.sh
	killallText string
	//go:embed k3s-uninstall.sh
	uninstallText string
)

func unitFile(name string) string      { return filepath.Join(host.UnitDir, name+".service") }
func envFile(unit string) string       { return filepath.Join(host.UnitDir, unit+".env") }
func uninstallFile(name string) string { return filepath.Join(binDir, name+"-uninstall.sh") }

func renderScript(text, name, dataDir string) (string, error) {
	return strings.NewReplacer("@NAME@", name, "@DATA_DIR@", dataDir).Replace(text), plan.Args{DataDir: dataDir}.Validate()
}

// writeUnits adds the units that the role needs, and gives k3s its settings. It starts nothing.
func (t *task) writeUnits(ctx context.Context) error {
	m, err := t.readMarker()
	if err != nil {
		return err
	}
	var master api.K3sKeys
	if t.Role == api.RoleStandby {
		if master, err = t.fetchKeys(ctx, api.ForServer); err != nil {
			return err
		}
	}
	// k3s's uninstaller deletes the server's file, and leaves the drop-in that names it.
	if dropIn := unitFile(serverName) + ".d/40-config.conf"; !step.Exists(k3s.ServerFile) && strings.Contains(step.ReadText(dropIn), k3s.ServerFile) {
		if err := os.Remove(dropIn); err != nil {
			return err
		}
		if err := t.Systemd.Reload(ctx); err != nil {
			return err
		}
	}
	found := t.Detect(ctx)
	s, err := Settings(found)
	if err != nil {
		return err
	}
	dataDir := t.dataDir(s, m)
	if found.Agent == nil {
		if err := t.writeUnit(ctx, agentName, k3s.Agent, dataDir, found, nil); err != nil {
			return err
		}
	}
	if found.Server == nil && t.runsServer() {
		if err := t.writeUnit(ctx, serverName, k3s.Server, dataDir, found, map[string]string{"K3S_AGENT_TOKEN": t.agentToken(dataDir, master)}); err != nil {
			return err
		}
	}
	if err := t.Systemd.Reload(ctx); err != nil {
		return err
	}
	found = t.Detect(ctx)
	required, err := t.requiredSettings(found, m, dataDir, master)
	if err != nil {
		return err
	}
	changes, err := k3s.Separate("/", cmp.Or(append(found.Units, "")...), found.Server, required...)
	if err != nil {
		return fmt.Errorf("give k3s its settings: %w; docs/k3s.md, \"Settings of k3s\", tells how to do it by hand", err)
	}
	return t.writeSettings(ctx, changes)
}

func (t *task) writeSettings(ctx context.Context, changes k3s.Plan) error {
	if _, err := changes.Write("/"); err != nil {
		return fmt.Errorf("write the settings of k3s: %w", err)
	}
	return t.Systemd.Reload(ctx)
}

// writeUnit writes a unit, with the files that belong to it before it. It is the same node as the unit that is there.
func (t *task) writeUnit(ctx context.Context, name, command, dataDir string, found detect.Found, env map[string]string) error {
	line := t.BinaryPath(ctx, found) + " " + command
	text := envText(t.proxyForPulls())
	if sibling := cmp.Or(found.Agent, found.Server); sibling != nil {
		args, inherited := sibling.NodeArgsAndEnv()
		for _, arg := range args {
			line += " \\\n    " + strings.NewReplacer("%", "%%", "$", "$$").Replace(strconv.Quote(arg))
		}
		text = cmp.Or(envText(inherited), text)
	}
	killall, err := renderScript(killallText, name, dataDir)
	if err != nil {
		return err
	}
	uninstall, err := renderScript(uninstallText, name, dataDir)
	if err != nil {
		return err
	}
	if err := writeNew(binDir+"/k3s-killall.sh", killall, 0o755); err != nil {
		return err
	}
	if err := writeNew(uninstallFile(name), uninstall, 0o755); err != nil {
		return err
	}
	if err := writeNew(envFile(name+".service"), text+envText(env), 0o600); err != nil {
		return err
	}
	return writeNew(unitFile(name), strings.NewReplacer("@NAME@", name, "@COMMAND@", line).Replace(unitText), 0o644)
}

// envText returns the lines of an environment file, without the variables that are empty.
func envText(env map[string]string) string {
	var lines []string
	for name, value := range env {
		if value != "" {
			lines = append(lines, name+`="`+strings.NewReplacer(`\`, `\\`, `"`, `\"`, "$", `\$`, "`", "\\`", "\n", "", "\r", "").Replace(value)+"\"\n")
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}

// proxyForPulls gives the proxy of the download to containerd alone: k3s itself would send the traffic between nodes there.
func (t *task) proxyForPulls() map[string]string {
	proxy := t.Source.Proxy
	if !strings.Contains(proxy, "://") { // as curl and the download read it
		proxy = "http://" + proxy
	}
	u, err := url.Parse(proxy)
	if err != nil || t.Source.Proxy == "" {
		return nil
	}
	if a, _ := netip.ParseAddr(u.Hostname()); a.IsLoopback() || u.Hostname() == "localhost" { // it is on one host only
		return nil
	}
	return map[string]string{"CONTAINERD_HTTP_PROXY": proxy, "CONTAINERD_HTTPS_PROXY": proxy, "CONTAINERD_NO_PROXY": t.Source.NoProxy}
}

// requiredSettings returns the settings that k3s needs for the role.
func (t *task) requiredSettings(found detect.Found, m *plan.Marker, dataDir string, master api.K3sKeys) (out []k3s.FlagValue, err error) {
	setIf := func(needed bool, flag, value string) {
		if needed {
			out = append(out, k3s.FlagValue{Flag: flag, Value: value})
		}
	}
	agent, server := found.Agent, found.Server
	if agent == nil || t.runsServer() && server == nil {
		return nil, errors.New("systemd does not know the units of k3s that were written: `systemctl status k3s k3s-agent` shows why")
	}
	hostname, err := os.Hostname()
	if err != nil {
		return nil, err
	}
	setIf(m.Brought && agent.From("node-name") == "" && t.Name != strings.ToLower(hostname), "node-name", strconv.Quote(t.Name))
	if !t.runsServer() {
		return out, nil
	}
	n, err := host.SurveyNetwork(t.Config.Interface)
	if err != nil {
		return nil, err
	}
	n, _ = n.Of(t.VIP.Addr())
	setIf(agent.From("node-ip")+server.From("node-ip") == "", "node-ip", n.Own.Addr().String())
	setIf(server.Dir() != dataDir, "data-dir", dataDir)
	setIf(server.Get("https-listen-port") != strconv.Itoa(t.Port), "https-listen-port", strconv.Itoa(t.Port))
	setIf(t.First && t.Pods.IsValid() && server.From("cluster-cidr") == "", "cluster-cidr", t.Pods.String())
	setIf(t.First && t.Services.IsValid() && server.From("service-cidr") == "", "service-cidr", t.Services.String())
	var names []string
	for _, name := range append([]string{t.VIP.Addr().String()}, master.Names...) {
		if len(validation.IsDNS1123Subdomain(name)) == 0 && !slices.Contains(server.All("tls-san"), name) && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	setIf(len(names) > 0, "tls-san", strings.Join(names, ", "))
	setIf(master.KubeconfigMode != "" && server.From("write-kubeconfig-mode") == "", "write-kubeconfig-mode", strconv.QuoteToASCII(master.KubeconfigMode))
	setIf(true, "advertise-address", t.VIP.Addr().String())
	return append(out, server.MissingSharedFlags(master.Settings)...), nil
}

// join lets the agent's unit join at the virtual IP, and starts it unless the server runs here.
func (t *task) join(ctx context.Context) error {
	found := t.Detect(ctx)
	if found.Agent == nil {
		return errors.New("no unit runs `k3s agent`: run the command again")
	}
	if err := t.pointAtVIP(ctx, found); err != nil {
		return err
	}
	s, err := t.AwaitQuorum(ctx)
	if err != nil {
		return err
	}
	if t.Detect(ctx).Runs || s.Role == api.RoleMaster {
		return nil
	}
	if err := t.Systemctl(ctx, "enable", found.Standby); err != nil {
		return err
	}
	return t.RestartUnit(ctx, found.Standby)
}

// pointAtVIP makes the virtual IP the server of the k3s agent.
func (t *task) pointAtVIP(ctx context.Context, found detect.Found) error {
	unit := found.Standby
	current := found.Agent.Get("server")
	want := t.apiURL()
	if hasHostName(current) { // it may resolve to the virtual IP
		want = current
	}
	exec, err := t.Systemd.Exec(ctx, unit)
	if err != nil {
		return err
	}
	// A server that read `server:` in config.yaml would try to join another.
	inConfig := found.Agent.InConfigFile("server")
	switch {
	case (current == "" || inConfig) && slices.Contains(exec.EnvironmentFiles, envFile(unit)):
		err = t.setServerInEnvironment(ctx, unit, want, inConfig)
	case current != want && current != "" && !inConfig:
		err = t.replaceInUnit(ctx, unit, exec.EnvironmentFiles, current, want)
	}
	if err != nil {
		return err
	}
	now := t.Detect(ctx).Agent
	if now == nil || now.Get("server") != want || now.InConfigFile("server") {
		return fmt.Errorf("%s gets its server in a way that relevo cannot change (%s): give it K3S_URL=%s and K3S_TOKEN in its environment",
			unit, cmp.Or(found.Agent.From("server"), "none"), want)
	}
	return nil
}

func hasHostName(address string) bool {
	u, err := url.Parse(address)
	return err == nil && strings.Trim(u.Hostname(), "0123456789.:") != ""
}

func (t *task) setServerInEnvironment(ctx context.Context, unit, server string, removeFromConfig bool) error {
	keys, err := t.fetchKeys(ctx, api.ForNode)
	if err != nil {
		return err
	}
	if err := appendTo(envFile(unit), envText(map[string]string{"K3S_URL": server, "K3S_TOKEN": keys.Token})); err != nil {
		return err
	}
	if !removeFromConfig {
		return nil
	}
	changes, err := k3s.PlanRemoval("/", "server", "token", "token-file")
	if err != nil {
		return err
	}
	return t.writeSettings(ctx, changes)
}

// replaceInUnit replaces a text in a unit, its drop-ins and its environment files.
func (t *task) replaceInUnit(ctx context.Context, unit string, envFiles []string, from, to string) error {
	dropIns, _ := filepath.Glob(filepath.Join(host.UnitDir, unit+".d", "*.conf"))
	changes := k3s.Plan{Files: map[string][]byte{}}
	for _, path := range slices.Concat(envFiles, dropIns, []string{filepath.Join(host.UnitDir, unit)}) {
		if text := step.ReadText(path); strings.Contains(text, from) {
			changes.Files[path] = []byte(strings.ReplaceAll(text, from, to))
		}
	}
	return t.writeSettings(ctx, changes)
}

// appendTo adds lines to an environment file, in which the last value counts.
func appendTo(path, lines string) error {
	if err := writeNew(path, "", 0o600); err != nil {
		return err
	}
	if err := os.Chmod(path, 0o600); err != nil { // it gets a token
		return err
	}
	return durable.Edit(path, func(was []byte) ([]byte, error) {
		if text := strings.TrimRight(string(was), "\n"); text != "" {
			lines = strings.TrimSuffix(text+"\n", lines) + lines
		}
		return []byte(lines), nil
	})
}
