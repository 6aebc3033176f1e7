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

// stat returns [errors.ErrUnsupported] for a path that the agent may see differently than the control plane.
func (i *Inspector) stat(path string) (fs.FileInfo, error) {
	hidden := slices.ContainsFunc(hiddenDirectories, func(dir string) bool { return strings.HasPrefix(path, dir) })
	if hidden || !filepath.IsAbs(path) {
		return nil, errors.ErrUnsupported
	}
	return os.Stat(i.cfg.Root + path)
}

func (i *Inspector) isMissing(path string) bool {
	_, err := i.stat(path)
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// checkOutput checks a file that a program creates at its start, together with its directory.
func (i *Inspector) checkOutput(setting, path, from string) []Obstacle {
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

// checkUnit checks what systemd needs before it runs the program of a unit.
func (i *Inspector) checkUnit(unit string, e systemd.Exec) (out []Obstacle) {
	for _, path := range e.Needs {
		// Another unit may create a file in /run just before.
		if !strings.HasPrefix(path, "/run/") && !strings.ContainsAny(path, "*?[") && i.isMissing(path) {
			out = append(out, Obstacle{Blocks: true, What: unit + " would not start, because " + path + " is missing", Do: "create it as on the master: `systemctl cat " + unit + "` shows its use"})
		}
	}
	if _, notNumber := strconv.Atoi(e.User); e.User == "" || notNumber == nil {
		return out
	}
	// This does not block, since systemd also knows the users of a directory service.
	if _, err := user.Lookup(e.User); errors.As(err, new(user.UnknownUserError)) {
		out = append(out, Obstacle{What: unit + " runs as " + e.User + ", who is not in /etc/passwd", Do: "`sudo adduser --system " + e.User + "`"})
	}
	return out
}

func (i *Inspector) listeners() []netip.Addr {
	if i.cfg.Listeners == nil {
		return nil
	}
	return i.cfg.Listeners(uint16(i.cfg.Port))
}

// checkPortFree is for a host whose control plane is stopped. Its API would listen at bind, if that is known.
func (i *Inspector) checkPortFree(listeners []netip.Addr, bind netip.Addr) []Obstacle {
	conflicts := slices.ContainsFunc(listeners, func(at netip.Addr) bool {
		return at.IsUnspecified() || at == bind || (bind.IsUnspecified() && at.Is4())
	})
	if !conflicts && (bind.IsValid() || len(listeners) == 0) {
		return nil
	}
	what := fmt.Sprintf("another program listens on port %d, which the API needs", i.cfg.Port)
	return []Obstacle{{Blocks: conflicts, What: what, Do: fmt.Sprintf("stop it, or give it another port: `sudo ss -ltnp sport :%d` names it", i.cfg.Port)}}
}

// checkK3sHost checks the settings of a k3s server that name a part of its host.
func (i *Inspector) checkK3sHost(s *k3s.Settings) []Obstacle {
	audit := s.Flags("kube-apiserver-arg").Last("audit-log-path")
	out := slices.Concat(
		i.checkOutput("audit-log-path", audit.Value, audit.From),
		i.checkOutput("write-kubeconfig", s.Get("write-kubeconfig"), s.From("write-kubeconfig")),
		i.checkOutput("log", s.Get("log"), s.From("log")),
	)
	missing := func(flag string, blocks bool) {
		if path := strings.TrimPrefix(s.Get(flag), "unix://"); i.isMissing(path) {
			what := fmt.Sprintf("%s names %s, which this host lacks", flag, k3s.Truncated(path))
			out = append(out, Obstacle{Blocks: blocks, What: what, Do: "provide it, or correct " + s.From(flag)})
		}
	}
	missing("vpn-auth-file", true)
	missing("container-runtime-endpoint", false) // the unit may start its runtime
	missing("resolv-conf", false)                // only new pods fail
	if s.Get("flannel-backend") != "none" {
		missing("flannel-conf", true)
	}
	if s.Get("vpn-auth") != "" || s.Get("vpn-auth-file") != "" { // k3s then takes the interface of the VPN
		return append(out, checkTailscale()...)
	}
	return append(out, checkFlannelInterface(s)...)
}

// checkTailscale does not block, since k3s may have another PATH than the agent.
func checkTailscale() []Obstacle {
	if _, err := exec.LookPath("tailscale"); err == nil {
		return nil
	}
	return []Obstacle{{What: "k3s has vpn-auth, and does not start without the program tailscale", Do: "install Tailscale"}}
}

func checkFlannelInterface(s *k3s.Settings) []Obstacle {
	name := s.Get("flannel-iface")
	if name == "" || s.Get("flannel-backend") == "none" {
		return nil
	}
	links, err := net.Interfaces()
	if err != nil {
		return []Obstacle{{What: "cannot check flannel-iface: " + err.Error(), Do: "see `ip address`"}}
	}
	why := "this host has no such interface"
	if at := slices.IndexFunc(links, func(link net.Interface) bool { return link.Name == name }); at >= 0 {
		if addresses, err := links[at].Addrs(); err != nil || slices.ContainsFunc(addresses, isUsable) {
			return nil
		}
		why = "that interface has no address"
	}
	what := fmt.Sprintf("k3s would not start: flannel-iface is %s, and %s", k3s.Truncated(name), why)
	return []Obstacle{{Blocks: true, What: what, Do: "correct " + s.From("flannel-iface") + ": `ip -brief address` lists the interfaces"}}
}

// isUsable leaves out the link-local IPv6 address that each interface has.
func isUsable(address net.Addr) bool {
	network, is := address.(*net.IPNet)
	return is && (network.IP.To4() != nil || network.IP.IsGlobalUnicast())
}
