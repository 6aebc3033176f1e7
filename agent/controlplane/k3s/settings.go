// Package k3s reads the configuration of k3s as k3s itself reads it, and tells people how to
// correct it.
//
// [Read] takes what systemd starts ([systemd.Exec]), and returns the [Settings] of that process
// with the place that sets each of them. A [Plan] lists changes to the configuration files. Only
// [Plan.Write], [RoundImageTimes] and [DrainPodLogs] change the host. root is "/" except in tests.
//
// The rules are those of k3s (pkg/configfilearg and pkg/cli/cmds there, read up to 1.37.4). The
// values of a file become flags in front of the unit's own arguments. Lists are joined; of a
// single value the last one counts. An environment variable counts only if its flag is not
// given at all.
package k3s

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"relevo.dev/relevo/systemd"
)

const (
	// ConfigFile is the default configuration file of k3s, for server and agent.
	ConfigFile = "/etc/rancher/k3s/config.yaml"
	// DataDir is the default directory in which k3s keeps its state.
	DataDir = "/var/lib/rancher/k3s"

	configVariable = "K3S_CONFIG_FILE"
	maxValues      = 4096 // in all files and arguments of one process
)

// The commands of a k3s process.
const (
	Server = "server"
	Agent  = "agent"
)

// Settings holds the configuration of one k3s process.
type Settings struct {
	command        string
	file           string // the configuration file, as it is named
	flags          map[string][]setting
	env            map[string]setting
	envFile        string   // the unit's last EnvironmentFile=, which overrides the others; "" = there is none
	args           []string // after the command
	readsNodeFiles bool     // a server with its own file reads the files of the node as well
}

// setting is one value of a flag. from tells where it is set, as [Settings.From] returns it, and name is the name of the
// flag there, which may be a short one.
type setting struct{ text, from, name string }

// Read returns the settings of a k3s process. With an error it returns all that it could read.
func Read(root string, command systemd.Exec) (*Settings, error) {
	s := &Settings{file: ConfigFile, flags: map[string][]setting{}}
	var errs []error
	s.env, errs = unitEnvironment(root, command)
	if files := command.EnvironmentFiles; len(files) > 0 && !strings.ContainsAny(files[len(files)-1], "*?[") {
		s.envFile = files[len(files)-1]
	}
	args := s.expand(command.Args)
	namedFile := s.namedConfigFile(args)
	if i := slices.IndexFunc(args, func(a string) bool { return a == Server || a == Agent }); i >= 0 {
		s.command = args[i]
		args = args[i+1:]
	}
	s.args = args
	if err := s.readFiles(root, namedFile); err != nil {
		errs = append(errs, err)
	}
	if err := s.readArguments(args); err != nil {
		errs = append(errs, err)
	}
	for _, flag := range slices.Sorted(maps.Keys(flagKinds)) {
		if flagKinds[flag]&boolean != 0 && (flagKinds[flag]&serverOnly == 0 || s.command != Agent) {
			if _, err := s.On(flag); err != nil {
				errs = append(errs, err)
			}
		}
	}
	return s, errors.Join(errs...)
}

// Command returns Server, Agent, or "" if the unit starts k3s through a script.
func (s *Settings) Command() string { return s.command }

// CommandLine returns the arguments and the environment with which the process starts. extraArgs are put between the
// command and the unit's own arguments.
func (s *Settings) CommandLine(extraArgs ...string) (args, env []string) {
	for _, name := range slices.Sorted(maps.Keys(s.env)) {
		env = append(env, name+"="+s.env[name].text)
	}
	return slices.Concat([]string{s.command}, extraArgs, s.args), env
}

// Digest returns a hash that changes with every setting, including flags that relevo does not know.
func (s *Settings) Digest() [sha256.Size]byte {
	h := sha256.New()
	args, env := s.CommandLine()
	fmt.Fprintf(h, "%q %q %q", s.file, args, env)
	for _, flag := range slices.Sorted(maps.Keys(s.flags)) {
		fmt.Fprintf(h, "%q %q", flag, s.flags[flag])
	}
	return [sha256.Size]byte(h.Sum(nil))
}

// Get returns the value in force, or the default of k3s if there is none. The values of a list
// are joined with commas.
func (s *Settings) Get(flag string) string {
	kind := flagKinds[flag]
	if kind&list != 0 {
		if all := s.All(flag); len(all) > 0 {
			return strings.Join(all, ",")
		}
		return s.defaultOf(flag)
	}
	v, given := s.lastValue(flag)
	switch {
	case !given || (v.text == "" && flag == "data-dir"):
		return s.defaultOf(flag)
	case kind&boolean != 0:
		if on, err := s.On(flag); err == nil {
			return strconv.FormatBool(on)
		}
	}
	return v.text
}

// All returns the values of a list, without the default of k3s. k3s splits a value at commas,
// unless it hands the flag to another program.
func (s *Settings) All(flag string) []string {
	var out []string
	for _, v := range s.flags[flag] {
		if flagKinds[flag]&unsplit != 0 {
			out = append(out, v.text)
			continue
		}
		for part := range strings.SplitSeq(v.text, ",") {
			if part = strings.TrimSpace(part); part != "" {
				out = append(out, part)
			}
		}
	}
	return out
}

// On reports whether a boolean flag is on. It returns an error if the value is not a boolean, with which k3s does not
// start.
func (s *Settings) On(flag string) (bool, error) {
	v, given := s.lastValue(flag)
	_, isFlag := s.flags[flag]
	switch {
	case !given || (v.text == "" && !isFlag): // an empty environment variable counts as false
		return s.defaultOf(flag) == "true", nil
	case v.text == "":
		return false, fmt.Errorf("%s: %s has no value: write true or false, or remove it", v.from, flag)
	}
	on, err := strconv.ParseBool(v.text)
	if err != nil {
		return false, fmt.Errorf("%s: %s is %q: write true or false", v.from, flag, Truncated(v.text))
	}
	return on, nil
}

// From tells where the value in force of a flag is set, for messages: "PATH line N", "VARIABLE in PATH", "VARIABLE in
// the unit's environment", or unitArguments. It is "" if nothing sets the flag.
func (s *Settings) From(flag string) string {
	v, _ := s.lastValue(flag)
	return v.from
}

// InConfigFile reports whether the value of a flag comes from the configuration file or one of its drop-ins, and not
// from the unit's arguments or environment.
func (s *Settings) InConfigFile(flag string) bool {
	return len(s.flags[flag]) > 0 && s.From(flag) != unitArguments
}

// lastValue returns the value in force of a flag that is not a list: the last one that is given, or else that of the
// flag's environment variable.
func (s *Settings) lastValue(flag string) (setting, bool) {
	if isVariable(flag) {
		v, isSet := s.env[flag]
		return v, isSet
	}
	if all := s.flags[flag]; len(all) > 0 {
		return all[len(all)-1], true
	}
	for variable, variableFlag := range environmentFlags {
		if variableFlag == flag {
			if v, isSet := s.env[variable]; isSet {
				return v, true
			}
		}
	}
	return setting{}, false
}

// defaultOf returns k3s's default for a flag. That of cluster-dns is the tenth address of the first IPv4 network in
// service-cidr.
func (s *Settings) defaultOf(flag string) string {
	if flag != "cluster-dns" {
		return defaults[flag]
	}
	for part := range strings.SplitSeq(s.Get("service-cidr"), ",") {
		if network, err := netip.ParsePrefix(part); err == nil && network.Addr().Is4() {
			address := network.Masked().Addr().As4()
			for range 10 {
				address = netip.AddrFrom4(address).Next().As4()
			}
			return netip.AddrFrom4(address).String()
		}
	}
	return ""
}

// add records a value of a flag, under its long name. from tells where it is set. It fails if the flag is also given
// under its other name, which k3s refuses, or if there are too many values.
func (s *Settings) add(name, value, from string) error {
	flag := name
	if long := shortNames[name]; long != "" {
		flag = long
	}
	if all := s.flags[flag]; len(all) > 0 && all[0].name != name {
		return fmt.Errorf("%s: %s is already set as %s (%s), and k3s accepts only one of the two names: write %s in both places", from, name, all[0].name, all[0].from, flag)
	}
	count := 0
	for _, all := range s.flags {
		count += len(all)
	}
	if count >= maxValues {
		return fmt.Errorf("%s: more than %d values", from, maxValues)
	}
	s.flags[flag] = append(s.flags[flag], setting{text: value, from: from, name: name})
	return nil
}

// namedConfigFile returns the configuration file that the process is started with; "" = the
// default. The environment variable wins over the flag.
func (s *Settings) namedConfigFile(args []string) string {
	if v := s.env[configVariable].text; v != "" {
		return v
	}
	for i, arg := range args {
		for _, name := range []string{"--config", "-c"} {
			if arg == name && i+1 < len(args) {
				return args[i+1]
			}
			if v, found := strings.CutPrefix(arg, name+"="); found {
				return v
			}
		}
	}
	return ""
}

// unitArguments is the place of a setting that comes from the unit's command line.
const unitArguments = "the unit's arguments"

// readArguments adds the flags in a unit's arguments to s. It parses them as Go's package flag does, which k3s uses.
func (s *Settings) readArguments(args []string) error {
	previous := "" // the last flag; if it takes a secret, a stray word after it may be one, too
	for i := 0; i < len(args); i++ {
		arg := args[i]
		name, value, hasValue := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(arg, "-"), "-"), "=")
		switch {
		case arg == "--":
			return nil
		case !strings.HasPrefix(arg, "-") || arg == "-":
			return fmt.Errorf("%s: %q belongs to no flag, and k3s ignores everything after it; write a flag that is true or false as --flag=false", unitArguments, redacted(previous+name, firstLetters(arg)))
		case name == "" || name[0] == '-':
			return fmt.Errorf("%s: %q is no flag", unitArguments, Truncated(arg))
		case hasValue:
		case flagKinds[name]&boolean != 0:
			value = "true"
		case i+1 == len(args):
			return fmt.Errorf("%s: --%s has no value", unitArguments, Truncated(name))
		default:
			i++
			value = args[i]
		}
		if err := s.add(name, value, unitArguments); err != nil {
			return err
		}
		previous = cmp.Or(shortNames[name], name)
	}
	return nil
}

// hostPath returns where a path of the host lies below root.
func hostPath(root, path string) string { return filepath.Join(root, filepath.Clean("/"+path)) }

// firstLetters returns enough of a word to find it, but too little of a token to use it.
func firstLetters(s string) string {
	if r := []rune(s); len(r) > 12 {
		return string(r[:12]) + "…"
	}
	return s
}

// Truncated returns at most 60 characters of s, for a message.
func Truncated(s string) string {
	if r := []rune(s); len(r) > 60 {
		return string(r[:60]) + "…"
	}
	return s
}
