package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// A host is a candidate, and has a virtual IP, because its files have a section that `relevo init` or `relevo join`
// wrote. A template that replaces relevo.yaml easily lacks it, and would end the control plane at the next restart. So the
// agent records which of these sections it runs with, and only `false` in the place of one gives it up.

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

// RolesPath returns the file in a data directory in which the agent records [Config.Roles], one in a line.
func RolesPath(dataDir string) string { return filepath.Join(dataDir, "roles") }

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

// RecordedRoles returns the roles with which the agent has last run. A record that cannot be read counts as none,
// since it must not keep the agent from starting.
func RecordedRoles(dataDir string) []string {
	text, _ := os.ReadFile(RolesPath(dataDir))
	return strings.Fields(string(text))
}

// ForgetRoles lets a host start with any configuration.
func ForgetRoles(dataDir string) error {
	if err := os.Remove(RolesPath(dataDir)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the record of this host's roles: %w", err)
	}
	return nil
}

// KeepsRoles returns [ErrRoleLost] if c neither has nor declines one of the earlier roles.
func (c *Config) KeepsRoles(earlier []string) error {
	const restore = "put the section back, and write your own settings into a drop-in in relevo.d"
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
