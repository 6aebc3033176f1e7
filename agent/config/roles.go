package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/durable"
)

// A host is a candidate, and has a virtual IP, because its files have a section that `relevo init` or `relevo join`
// wrote. A template that replaces relevo.yaml easily lacks it, and would end the control plane at the next restart. So the
// agent of a candidate records its configuration, and goes on with that one, also after a boot, until the files have the
// section again or `false` in its place.

// ErrRoleLost means that a configuration lacks a section with which this host has run.
var ErrRoleLost = errors.New("this host would lose a role")

func (c *Config) declineCandidate() {
	c.Candidate = nil
	c.noCandidate = true
}

func (c *Candidate) declineVIP() {
	c.VIP = nil
	c.noVIP = true
}

// Roles returns the optional sections that c has.
func (c *Config) Roles() []string {
	switch {
	case c.Candidate == nil:
		return nil
	case c.Candidate.VIP == nil:
		return []string{candidatePath}
	}
	return []string{candidatePath, vipPath}
}

// RolesIn is [Config.Roles] for a list of settings.
func RolesIn(settings []api.Setting) []string {
	return slices.DeleteFunc(slices.Clone(optionalSections), func(section string) bool { return !hasSection(settings, section) })
}

// recordPath returns the file with the configuration with which this host last ran as a candidate. packaging/preinst
// knows its name.
func recordPath(dataDir string) string { return filepath.Join(dataDir, "candidate.yaml") }

// RecordRoles records the configuration of a running agent, or that this host is no candidate. It writes only a change.
func (c *Config) RecordRoles() error {
	was, err := os.ReadFile(recordPath(c.DataDir))
	switch text := c.YAML(); {
	case c.Candidate == nil && errors.Is(err, fs.ErrNotExist):
		return nil
	case c.Candidate == nil:
		return ForgetRoles(c.DataDir)
	case text != string(was):
		return durable.Replace(recordPath(c.DataDir), []byte(text), 0o600)
	}
	return nil
}

// Recorded returns the configuration of [Config.RecordRoles], or nil. A record that cannot be read counts as none,
// since it must not keep the agent from starting.
func Recorded(dataDir string) *Config {
	file, err := ReadFile(recordPath(dataDir))
	if err != nil {
		return nil
	}
	c, _ := Files{Main: file}.Parse()
	return c
}

// RecordedRoles returns the roles with which the agent has last run.
func RecordedRoles(dataDir string) []string {
	if c := Recorded(dataDir); c != nil {
		return c.Roles()
	}
	return nil
}

// ForgetRoles lets a host start with any configuration.
func ForgetRoles(dataDir string) error {
	if err := os.Remove(recordPath(dataDir)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the record of this host's roles: %w", err)
	}
	return nil
}

// KeepsRoles returns [ErrRoleLost] if c neither has nor declines one of the earlier roles.
func (c *Config) KeepsRoles(earlier []string) error {
	restore := "put the section back"
	if _, err := os.Stat(recordPath(c.DataDir)); err == nil {
		restore += " from " + recordPath(c.DataDir)
	}
	restore += ", and write your own settings into a drop-in in relevo.d"
	switch {
	case c.Candidate == nil && !c.noCandidate && slices.Contains(earlier, candidatePath):
		return fmt.Errorf("%w: it is a candidate, but the section `candidate:` is missing, so it would never run the control plane again: "+
			"%s; if that is intended, write `candidate: false`", ErrRoleLost, restore)
	case c.Candidate != nil && c.Candidate.VIP == nil && !c.Candidate.noVIP && slices.Contains(earlier, vipPath):
		return fmt.Errorf("%w: the section `vip:` under candidate is missing, so it would serve the API without the virtual IP: "+
			"%s; if that is intended, write `vip: false`", ErrRoleLost, restore)
	}
	return nil
}

// ForAgent is [Files.Parse], and also refuses files that would take a recorded role from this host.
func (f Files) ForAgent() (*Config, error) {
	c, err := f.Parse()
	if err != nil {
		return nil, err
	}
	if err := c.KeepsRoles(RecordedRoles(c.DataDir)); err != nil {
		return nil, fmt.Errorf("%s: %w", f.Main.Path, err)
	}
	return c, nil
}

// LoadForAgent reads the configuration at path with [Files.ForAgent].
func LoadForAgent(path string) (*Config, error) {
	files, err := ReadFiles(path)
	if err != nil {
		return nil, err
	}
	return files.ForAgent()
}
