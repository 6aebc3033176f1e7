package controlplane

// This file checks what a rehearsal replaces or leaves out. Its sandbox has no interfaces, no kubelet and no log files,
// and runs each program as root and without its unit. A finding blocks only if a start would surely fail.

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/systemd"
)

// hiddenDirectories are empty or private in the agent's own sandbox.
var hiddenDirectories = []string{"/home/", "/root/", "/run/user/", "/tmp/", "/var/tmp/"}

// stat is [os.Stat] for a path of the control plane. It returns [errors.ErrUnsupported] for a path that relevo may see
// differently from the control plane: a relative path, or one in a directory that the sandbox of relevo.service hides.
func (i *Inspector) stat(path string) (fs.FileInfo, error) {
	hidden := slices.ContainsFunc(hiddenDirectories, func(dir string) bool { return strings.HasPrefix(path, dir) })
	if hidden || !filepath.IsAbs(path) {
		return nil, errors.ErrUnsupported
	}
	return os.Stat(i.cfg.Root + path)
}

// isMissing reports whether a path surely does not exist. It is false if relevo cannot tell.
func (i *Inspector) isMissing(path string) bool {
	_, err := i.stat(path)
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// checkOutputFile checks that a program can create the file that a setting names, such as its audit log. The program
// also creates missing directories, so the only obstacles are a directory at path, and a file in the place of a parent.
// from tells where the setting is written, for the advice.
func (i *Inspector) checkOutputFile(setting, path, from string) []Obstacle {
	info, err := i.stat(path)
	why := ""
	switch {
	case err == nil && info.IsDir():
		why = "that is a directory"
	case errors.Is(err, syscall.ENOTDIR):
		why = "a part of that path is no directory"
	default:
		return nil
	}
	return []Obstacle{{Blocks: true, What: fmt.Sprintf("%s names %s, and %s", setting, k3s.Truncated(path), why), Do: "name a file in " + from}}
}

// checkUnit checks what systemd needs before it runs the program of a unit: the files that the unit requires, and its
// user.
func (i *Inspector) checkUnit(unit string, command systemd.Exec) (out []Obstacle) {
	for _, path := range command.Needs {
		// Another unit may create a file in /run just before.
		if !strings.HasPrefix(path, "/run/") && !strings.ContainsAny(path, "*?[") && i.isMissing(path) {
			out = append(out, Obstacle{Blocks: true, What: unit + " would not start, because " + path + " is missing", Do: "create it as on the master: `systemctl cat " + unit + "` shows its use"})
		}
	}
	if _, err := strconv.Atoi(command.User); command.User == "" || err == nil { // a numeric user needs no entry in /etc/passwd
		return out
	}
	// This does not block, since systemd also knows the users of a directory service.
	if _, err := user.Lookup(command.User); errors.As(err, new(user.UnknownUserError)) {
		out = append(out, Obstacle{What: unit + " runs as " + command.User + ", who is not in /etc/passwd", Do: "`sudo adduser --system " + command.User + "`"})
	}
	return out
}

// listeners returns the addresses at which any program listens on the port of the API.
func (i *Inspector) listeners() []netip.Addr {
	if i.cfg.Listeners == nil {
		return nil
	}
	return i.cfg.Listeners(uint16(i.cfg.Port))
}

// checkPortFree returns an obstacle if another program listens on the port of the API while the control plane is
// stopped. The obstacle blocks if a listener conflicts with bind, the address at which the API would listen. If bind is
// unknown, a listener at a specific address only gives a warning.
func (i *Inspector) checkPortFree(listeners []netip.Addr, bind netip.Addr) []Obstacle {
	conflicts := slices.ContainsFunc(listeners, func(listener netip.Addr) bool {
		return listener.IsUnspecified() || listener == bind || (bind.IsUnspecified() && listener.Is4())
	})
	if !conflicts && (bind.IsValid() || len(listeners) == 0) {
		return nil
	}
	what := fmt.Sprintf("another program listens on port %d, which the API needs", i.cfg.Port)
	return []Obstacle{{Blocks: conflicts, What: what, Do: fmt.Sprintf("stop it, or give it another port: `sudo ss -ltnp sport :%d` names it", i.cfg.Port)}}
}

// checkK3sHost checks the settings of a k3s server that refer to files, sockets, programs or interfaces of this host.
func (i *Inspector) checkK3sHost(server *k3s.Settings) []Obstacle {
	audit := server.Flags("kube-apiserver-arg").Last("audit-log-path")
	out := slices.Concat(
		i.checkOutputFile("audit-log-path", audit.Value, audit.From),
		i.checkOutputFile("write-kubeconfig", server.Get("write-kubeconfig"), server.From("write-kubeconfig")),
		i.checkOutputFile("log", server.Get("log"), server.From("log")),
	)
	checkExists := func(flag string, blocks bool) {
		if path := strings.TrimPrefix(server.Get(flag), "unix://"); i.isMissing(path) {
			what := fmt.Sprintf("%s names %s, which this host lacks", flag, k3s.Truncated(path))
			out = append(out, Obstacle{Blocks: blocks, What: what, Do: "provide it, or correct " + server.From(flag)})
		}
	}
	const (
		blocking = true
		warning  = false
	)
	checkExists("vpn-auth-file", blocking)
	checkExists("container-runtime-endpoint", warning) // the unit may start its runtime
	checkExists("resolv-conf", warning)                // only new pods fail
	if server.Get("flannel-backend") != "none" {
		checkExists("flannel-conf", blocking)
	}
	if server.Get("vpn-auth") != "" || server.Get("vpn-auth-file") != "" { // k3s then takes the interface of the VPN
		return append(out, checkTailscale()...)
	}
	return append(out, checkFlannelInterface(server)...)
}

// checkTailscale warns if the program tailscale is missing, which k3s needs for vpn-auth. The obstacle does not block,
// since k3s may have another PATH than relevo.
func checkTailscale() []Obstacle {
	if _, err := exec.LookPath("tailscale"); err == nil {
		return nil
	}
	return []Obstacle{{What: "k3s has vpn-auth, and does not start without the program tailscale", Do: "install Tailscale"}}
}

// checkFlannelInterface checks that the interface named by flannel-iface exists and has an address. k3s does not start
// otherwise.
func checkFlannelInterface(server *k3s.Settings) []Obstacle {
	name := server.Get("flannel-iface")
	if name == "" || server.Get("flannel-backend") == "none" {
		return nil
	}
	links, err := net.Interfaces()
	if err != nil {
		return []Obstacle{{What: "cannot check flannel-iface: " + err.Error(), Do: "see `ip address`"}}
	}
	why := "this host has no such interface"
	if index := slices.IndexFunc(links, func(link net.Interface) bool { return link.Name == name }); index >= 0 {
		if addresses, err := links[index].Addrs(); err != nil || slices.ContainsFunc(addresses, isUsableAddress) {
			return nil
		}
		why = "that interface has no address"
	}
	what := fmt.Sprintf("k3s would not start: flannel-iface is %s, and %s", k3s.Truncated(name), why)
	return []Obstacle{{Blocks: true, What: what, Do: "correct " + server.From("flannel-iface") + ": `ip -brief address` lists the interfaces"}}
}

// isUsableAddress reports whether an interface's address is IPv4 or global IPv6. The link-local IPv6 address that every
// interface has does not count.
func isUsableAddress(address net.Addr) bool {
	network, ok := address.(*net.IPNet)
	return ok && (network.IP.To4() != nil || network.IP.IsGlobalUnicast())
}
