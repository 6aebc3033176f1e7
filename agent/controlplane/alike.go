package controlplane

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/controlplane/flags"
	"relevo.dev/relevo/agent/controlplane/k3s"
	"relevo.dev/relevo/agent/util/durable"
)

// alikeFlags lists how those flags of the API server begin that every master with own units needs alike. With another value it
// could not read what is stored, would refuse tokens, or would apply other rules.
var alikeFlags = []string{"admission-control-config-file", "anonymous-auth", "api-audiences", "audit-policy-file", "authentication-config", "authentication-token-webhook-config-file",
	"authorization-config", "authorization-mode", "authorization-webhook-config-file", "client-ca-file", "disable-admission-plugins", "enable-admission-plugins",
	"encryption-provider-config", "etcd-prefix", "oidc-",
	"service-account-issuer", "service-account-key-file", "service-account-signing-key-file", "service-cluster-ip-range", "service-node-port-range", "token-auth-file"}

func isAlike(f flags.Flag) bool {
	return slices.ContainsFunc(alikeFlags, func(begin string) bool { return strings.HasPrefix(f.Name, begin) })
}

// ofTheHost lists the flags in which masters may differ.
var ofTheHost = []string{"advertise-address", "bind-address", "logging-format", "profiling", "v", "vmodule"}

// between stands between a program and its flag in the keys of Facts.Settings.
const between = " --"

// File is a file that the master's control plane reads, and that is not copied.
type File struct {
	Path string `json:"path"`
	Sum  string `json:"sum"` // the beginning of its SHA-256
}

// maxRead limits a file that the control plane reads, as the identity does.
const maxRead = 8 << 20

func sumOf(path string) (string, error) {
	text, err := durable.ReadBounded(path, maxRead)
	return short(text), err
}

func short(text []byte) string {
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:12])
}

// sorted divides what a control plane reads beyond the identity into the paths that standbys copy, and those that
// they must have themselves.
func (i *Inspector) sorted(d description) (copied, apart []string) {
	for _, f := range d.reads {
		way := []string{f.Path} // a link is copied with all that it leads to
		for len(way) < 8 {
			last := way[len(way)-1]
			to, err := os.Readlink(last)
			if err != nil {
				break
			}
			if !filepath.IsAbs(to) {
				to = filepath.Join(filepath.Dir(last), to)
			}
			way = append(way, filepath.Clean(to))
		}
		way = slices.DeleteFunc(way, i.inIdentity)
		fi, err := os.Stat(f.Path)
		if err == nil && fi.Size() > maxRead || slices.ContainsFunc(way, func(path string) bool { return i.cfg.CanCopy == nil || !i.cfg.CanCopy(path) }) {
			apart = append(apart, way...)
		} else {
			copied = append(copied, way...)
		}
	}
	copied = append(copied, d.folders...)
	slices.Sort(copied)
	slices.Sort(apart)
	return slices.Compact(copied), slices.Compact(apart)
}

func (i *Inspector) inIdentity(path string) bool {
	return slices.ContainsFunc(i.cfg.Identity, func(root string) bool { return path == root || strings.HasPrefix(path, root+"/") })
}

// share adds to facts what a standby compares with its own.
func (i *Inspector) share(d description, facts *Facts) {
	if facts.Settings == nil {
		facts.Settings = map[string]string{}
	}
	if d.unknown {
		return
	}
	for program, l := range d.alike {
		for _, f := range l {
			if !slices.Contains(ofTheHost, f.Name) {
				facts.Settings[program+between+f.Name] = strings.Join(l.All(f.Name), " ")
			}
		}
	}
	copied, apart := i.sorted(d)
	for _, path := range apart {
		if sum, err := sumOf(path); err == nil {
			facts.Files = append(facts.Files, File{path, sum})
		}
	}
	all := fmt.Sprint(facts.Settings, facts.Files)
	for _, path := range copied {
		sum, _ := sumOf(path) // that of nothing for a directory
		all += path + sum
	}
	if d.shared {
		all += d.all
	} else {
		facts.own = short([]byte(d.all))
	}
	facts.Digest = short([]byte(all))
}

// Rehearsed returns what a rehearsal on a host with the facts own proves nothing about once it has changed.
func Rehearsed(own, master Facts) string {
	return short(fmt.Appendln(nil, own.own, own.Programs, master.Digest, master.Version()))
}

// flagDifferences tells, for each program, which flags differ from the master's.
func flagDifferences(own, master Facts) (out []Obstacle) {
	if own.Digest == "" || master.Digest == "" { // an older release does not tell
		return nil
	}
	both, differ := maps.Clone(own.Settings), map[string][]string{}
	maps.Copy(both, master.Settings)
	for _, key := range slices.Sorted(maps.Keys(both)) {
		program, flag, is := strings.Cut(key, between)
		if here, there := own.Settings[key], master.Settings[key]; is && here != there {
			differ[program] = append(differ[program], fmt.Sprintf("--%s %s here and %s on the master", k3s.Truncated(flag), quotedOrNone(here), quotedOrNone(there)))
		}
	}
	for _, program := range slices.Sorted(maps.Keys(differ)) {
		do := "give it the master's flags in its unit here"
		if own.server != nil {
			do = k3s.AdviseServer(own.server, program+"-arg: […]") + ", with the master's list in the place of any that is there"
		}
		out = append(out, Obstacle{Blocks: true, What: k3s.Truncated(program) + " has " + strings.Join(differ[program], ", "), Do: do})
	}
	return out
}

func quotedOrNone(value string) string {
	if value == "" {
		return "not set"
	}
	return fmt.Sprintf("%q", k3s.Truncated(value))
}

// maxFiles limits how many files of the master are looked for.
const maxFiles = 64

// fileDifferences lists the files that the master reads and that are not the same here.
func fileDifferences(master Facts) (out []Obstacle) {
	for _, f := range master.Files[:min(len(master.Files), maxFiles)] {
		if fi, err := os.Stat(f.Path); !filepath.IsAbs(f.Path) || err == nil && !fi.Mode().IsRegular() {
			continue
		}
		sum, err := sumOf(f.Path)
		if errors.Is(err, fs.ErrPermission) || sum == f.Sum { // relevo is kept out of home directories
			continue
		}
		state := "differs"
		if err != nil {
			state = "is missing"
		}
		out = append(out, Obstacle{Blocks: true, What: fmt.Sprintf("the master's control plane reads %s, which %s here", f.Path, state),
			Do: "add that path to `identity:` under candidate.control_plane in relevo.yaml on every candidate, and restart relevo there; or copy the file yourself"})
	}
	return out
}

// samePlace reports whether two paths lead to one place on this host.
func samePlace(a, b string) bool {
	resolved := func(path string) string {
		real, _ := filepath.EvalSymlinks(path)
		return cmp.Or(real, filepath.Clean(path))
	}
	return resolved(a) == resolved(b)
}
