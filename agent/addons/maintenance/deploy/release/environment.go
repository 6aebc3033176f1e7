package release

import (
	"cmp"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// FromEnvironment fills in what is empty from the variables that k3s's installer and its curl read.
func FromEnvironment(s api.K3sSource, env func(string) string) api.K3sSource {
	s.From = cmp.Or(s.From, env("INSTALL_K3S_ARTIFACT_URL"))
	s.Channels = cmp.Or(s.Channels, env("INSTALL_K3S_CHANNEL_URL"))
	all := cmp.Or(env("all_proxy"), env("ALL_PROXY"))
	if !isSupportedProxy(all) { // it would also stop containerd from pulling images
		all = ""
	}
	s.Proxy = cmp.Or(s.Proxy, env("https_proxy"), env("HTTPS_PROXY"), env("http_proxy"), env("HTTP_PROXY"), all)
	s.NoProxy = cmp.Or(s.NoProxy, env("no_proxy"), env("NO_PROXY"))
	return s
}

// Wanted returns version, or else the version or channel that k3s's installer would take from the environment.
func Wanted(version string, env func(string) string) string {
	return cmp.Or(version, env("INSTALL_K3S_VERSION"), env("INSTALL_K3S_CHANNEL"))
}

// unsupportedVariables change what k3s's installer does, and have no effect on relevo.
var unsupportedVariables = []struct{ prefix, names, advice string }{
	{"INSTALL_K3S_", "EXEC", settingsAdvice},
	{"K3S_", "TOKEN TOKEN_FILE AGENT_TOKEN NODE_NAME DATA_DIR KUBECONFIG_MODE KUBECONFIG_OUTPUT CONFIG_FILE RESOLV_CONF", settingsAdvice},
	{"K3S_", "URL", "agents connect to the virtual IP, which --vip sets"},
	{"INSTALL_K3S_", "COMMIT PR SKIP_DOWNLOAD", "name a directory with the files of k3s with --from"},
	{"INSTALL_K3S_", "BIN_DIR BIN_DIR_READ_ONLY SYSTEMD_DIR NAME TYPE SYMLINK SKIP_ENABLE SKIP_START FORCE_RESTART", "only k3s's own installer reads it"},
}

const settingsAdvice = "put the settings of k3s into /etc/rancher/k3s/config.yaml"

// Unsupported returns a warning for each variable in the environment that works with k3s's installer and not here.
func Unsupported(env func(string) string) []string {
	var warnings []string
	for _, group := range unsupportedVariables {
		for name := range strings.FieldsSeq(group.names) {
			if env(group.prefix+name) != "" {
				warnings = append(warnings, group.prefix+name+" is not supported, and is ignored: "+group.advice)
			}
		}
	}
	for _, name := range []string{"https_proxy", "HTTPS_PROXY", "http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"} {
		if !isSupportedProxy(env(name)) {
			warnings = append(warnings, name+" names a kind of proxy that is not supported: use http, https, socks5 or socks5h")
		}
	}
	return warnings
}

// isSupportedProxy reports whether net/http speaks the protocol of a proxy. Without a scheme that is HTTP.
func isSupportedProxy(proxy string) bool {
	scheme, _, found := strings.Cut(strings.ToLower(proxy), "://")
	return !found || slices.Contains([]string{"http", "https", "socks5", "socks5h"}, scheme)
}
