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

// mustMatchFlagPrefixes lists the prefixes of the API server's flags that must have the same value on every master of
// kind units. With another value, a new master could not read the stored objects, would refuse tokens, or would apply
// other rules.
var mustMatchFlagPrefixes = []string{"admission-control-config-file", "anonymous-auth", "api-audiences", "audit-policy-file", "authentication-config", "authentication-token-webhook-config-file",
	"authorization-config", "authorization-mode", "authorization-webhook-config-file", "client-ca-file", "disable-admission-plugins", "enable-admission-plugins",
	"encryption-provider-config", "etcd-prefix", "oidc-",
	"service-account-issuer", "service-account-key-file", "service-account-signing-key-file", "service-cluster-ip-range", "service-node-port-range", "token-auth-file"}

// mustMatch reports whether a flag of the API server must have the same value on every master.
func mustMatch(f flags.Flag) bool {
	return slices.ContainsFunc(mustMatchFlagPrefixes, func(prefix string) bool { return strings.HasPrefix(f.Name, prefix) })
}

// hostSpecificFlags lists the flags in which masters may differ.
var hostSpecificFlags = []string{"advertise-address", "bind-address", "logging-format", "profiling", "v", "vmodule"}

// programFlagSeparator joins a program and its flag in the keys of Facts.Settings: "kube-apiserver --api-audiences".
const programFlagSeparator = " --"

// File is a file that the master's control plane reads and that relevo does not copy, so a standby needs its own.
type File struct {
	Path string `json:"path"`
	Sum  string `json:"sum"` // the beginning of its SHA-256
}

// maxFileSize limits the size of a file that is hashed or copied, in bytes. The files of the identity have the same
// limit.
const maxFileSize = 8 << 20

func hashFile(path string) (string, error) {
	text, err := durable.ReadBounded(path, maxFileSize)
	return shortHash(text), err
}

// shortHash returns the first 12 bytes of the SHA-256 of text, in hex.
func shortHash(text []byte) string {
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:12])
}

// splitByCopying divides the files that the control plane reads outside the identity into the paths that standbys copy
// from the master, and the paths that each standby must provide itself. A symbolic link stays together with its
// targets: if one of them cannot be copied, none is.
func (i *Inspector) splitByCopying(d description) (copied, notCopied []string) {
	cannotCopy := func(path string) bool { return i.cfg.CanCopy == nil || !i.cfg.CanCopy(path) }
	for _, file := range d.files {
		chain := slices.DeleteFunc(linkChain(file.Path), i.inIdentity)
		info, err := os.Stat(file.Path)
		tooLarge := err == nil && info.Size() > maxFileSize
		if tooLarge || slices.ContainsFunc(chain, cannotCopy) {
			notCopied = append(notCopied, chain...)
		} else {
			copied = append(copied, chain...)
		}
	}
	copied = append(copied, d.directories...)
	slices.Sort(copied)
	slices.Sort(notCopied)
	return slices.Compact(copied), slices.Compact(notCopied)
}

// maxLinkChain limits the result of linkChain, since links may form a loop.
const maxLinkChain = 8

// linkChain returns path and, if it is a symbolic link, each path that it leads to in turn.
func linkChain(path string) []string {
	chain := []string{path}
	for len(chain) < maxLinkChain {
		last := chain[len(chain)-1]
		target, err := os.Readlink(last)
		if err != nil {
			break
		}
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(last), target)
		}
		chain = append(chain, filepath.Clean(target))
	}
	return chain
}

// inIdentity reports whether path is a part of the identity, which standbys copy in any case.
func (i *Inspector) inIdentity(path string) bool {
	return slices.ContainsFunc(i.cfg.Identity, func(root string) bool { return path == root || strings.HasPrefix(path, root+"/") })
}

// addSharedSettings adds to facts what a standby compares with its own control plane: the flags that must match, the
// hashes of the files that are not copied, and a digest of those and of the copied files. The digest stays empty if the
// settings cannot be read. d.fingerprint, the text of all settings, goes into that digest if every host runs with the
// same ones, and otherwise into facts.localDigest.
func (i *Inspector) addSharedSettings(d description, facts *Facts) {
	if facts.Settings == nil {
		facts.Settings = map[string]string{}
	}
	if d.unreadable {
		return
	}
	for program, programFlags := range d.matchingFlags {
		for _, f := range programFlags {
			if !slices.Contains(hostSpecificFlags, f.Name) {
				facts.Settings[program+programFlagSeparator+f.Name] = strings.Join(programFlags.All(f.Name), " ")
			}
		}
	}
	copied, notCopied := i.splitByCopying(d)
	for _, path := range notCopied {
		if sum, err := hashFile(path); err == nil {
			facts.Files = append(facts.Files, File{Path: path, Sum: sum})
		}
	}
	digestInput := fmt.Sprint(facts.Settings, facts.Files)
	for _, path := range copied {
		sum, _ := hashFile(path) // a directory has the hash of an empty file
		digestInput += path + sum
	}
	if d.sameOnAllHosts {
		digestInput += d.fingerprint
	} else {
		facts.localDigest = shortHash([]byte(d.fingerprint))
	}
	facts.Digest = shortHash([]byte(digestInput))
}

// RehearsalDigest returns a digest of all that a rehearsal on this host depends on: the host's own settings and
// programs, and the master's settings and version. When the digest changes, an earlier rehearsal proves nothing any
// more.
func RehearsalDigest(own, master Facts) string {
	return shortHash(fmt.Appendln(nil, own.localDigest, own.Programs, master.Digest, master.Version()))
}

// flagDifferences returns an obstacle for each program whose flags differ from the master's.
func flagDifferences(own, master Facts) (out []Obstacle) {
	if own.Digest == "" || master.Digest == "" { // the flags of one side are unknown
		return nil
	}
	union := maps.Clone(own.Settings)
	maps.Copy(union, master.Settings)
	byProgram := map[string][]string{}
	for _, key := range slices.Sorted(maps.Keys(union)) {
		program, flag, isProgramFlag := strings.Cut(key, programFlagSeparator)
		ownValue := own.Settings[key]
		masterValue := master.Settings[key]
		if isProgramFlag && ownValue != masterValue {
			byProgram[program] = append(byProgram[program], fmt.Sprintf("--%s %s here and %s on the master", k3s.Truncated(flag), quotedOrNone(ownValue), quotedOrNone(masterValue)))
		}
	}
	for _, program := range slices.Sorted(maps.Keys(byProgram)) {
		advice := "give it the master's flags in its unit here"
		if own.server != nil {
			advice = k3s.AdviseServer(own.server, program+"-arg: […]") + ", with the master's list in the place of any that is there"
		}
		out = append(out, Obstacle{Blocks: true, What: k3s.Truncated(program) + " has " + strings.Join(byProgram[program], ", "), Do: advice})
	}
	return out
}

func quotedOrNone(value string) string {
	if value == "" {
		return "not set"
	}
	return fmt.Sprintf("%q", k3s.Truncated(value))
}

// maxComparedFiles limits how many of the master's files a standby compares with its own.
const maxComparedFiles = 64

// fileDifferences returns an obstacle for each file that the master's control plane reads, that is not copied, and that
// differs or is missing on this host.
func fileDifferences(master Facts) (out []Obstacle) {
	for _, f := range master.Files[:min(len(master.Files), maxComparedFiles)] {
		info, err := os.Stat(f.Path)
		notRegular := err == nil && !info.Mode().IsRegular()
		if !filepath.IsAbs(f.Path) || notRegular {
			continue
		}
		sum, err := hashFile(f.Path)
		if errors.Is(err, fs.ErrPermission) || sum == f.Sum { // the agent may not read home directories, so it cannot compare there
			continue
		}
		state := "differs"
		if err != nil {
			state = "is missing"
		}
		out = append(out, Obstacle{Blocks: true, What: fmt.Sprintf("the master's control plane reads %s, which %s here", f.Path, state),
			Do: "add that path to `identity:` under candidate.control_plane in the configuration (`sudo relevo config show` names the files) on every candidate, and restart relevo there; or copy the file yourself"})
	}
	return out
}

// samePath reports whether two paths are equal once their symbolic links are resolved. They need not exist.
func samePath(a, b string) bool {
	resolved := func(path string) string {
		real, _ := filepath.EvalSymlinks(path)
		return cmp.Or(real, filepath.Clean(path))
	}
	return resolved(a) == resolved(b)
}
