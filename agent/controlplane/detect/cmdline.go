package detect

import (
	"bytes"
	"path/filepath"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/util/plaintext"
)

// CmdlineFiles returns the files below root from which a Raspberry Pi's firmware may take the kernel's command line.
//
// There are several if config.txt chooses by a condition. Conditions are not evaluated, since the next boot may differ
// from this one: Ubuntu tries a new kernel from new/ under [tryboot], and then renames that directory to current/.
func CmdlineFiles(root string) []string {
	for _, dir := range []string{"boot/firmware", "boot"} {
		c := bootConfig{partition: hostRoot(filepath.Join(root, dir)), prefixes: []string{""}, names: []string{"cmdline.txt"}}
		c.parse("config.txt")
		if paths := c.cmdlines(c.prefixes...); len(paths) > 0 {
			return paths
		}
		if paths := c.cmdlines(""); len(paths) > 0 { // the firmware ignores a prefix without an operating system
			return paths
		}
	}
	return nil
}

// bootConfig holds the values that os_prefix and cmdline can have according to a Raspberry Pi's config.txt.
type bootConfig struct {
	partition       hostRoot
	prefixes, names []string
	filter          string // the conditional section that is being read, such as [pi4]
	filesRead       int
}

// maxConfigFiles ends a cycle of includes.
const maxConfigFiles = 32

// parse reads config.txt, or a file that it includes, from the boot partition, and records the values of os_prefix and
// cmdline.
func (c *bootConfig) parse(file string) {
	c.filesRead++
	if c.filesRead > maxConfigFiles {
		return
	}
	for line := range strings.Lines(string(plaintext.Decode(c.partition.read(filepath.Clean("/" + file))))) {
		line, _, _ = strings.Cut(line, "#")
		words := append(strings.Fields(strings.Replace(line, "=", " ", 1)), "", "")
		key := strings.ToLower(words[0])
		value := words[1]
		switch {
		case strings.HasPrefix(key, "["):
			c.filter = key
		case c.filter == "[none]":
		case key == "include":
			c.parse(value)
		case key == "os_prefix":
			c.prefixes = c.assign(c.prefixes, value)
		case key == "cmdline":
			c.names = c.assign(c.names, value)
		}
	}
}

// assign returns the values that a setting of config.txt can have after a line sets it to value. values are the
// possible ones so far. An unconditional line replaces them. A line in a conditional section, such as [pi4], adds to
// them.
func (c *bootConfig) assign(values []string, value string) []string {
	if c.filter == "" || c.filter == "[all]" {
		return []string{value}
	}
	return append(values, value)
}

// cmdlines returns the files on the boot partition that hold a kernel command line. It tries each of prefixes (values
// of os_prefix in config.txt) with each possible value of cmdline.
func (c *bootConfig) cmdlines(prefixes ...string) (paths []string) {
	for _, prefix := range prefixes {
		for _, name := range c.names {
			if !filepath.IsAbs(name) {
				name = "/" + prefix + name // a prefix need not be a directory
			}
			name = filepath.Clean(name)
			// Since Debian 12 /boot/cmdline.txt only tells where the file has gone.
			if bytes.Contains(plaintext.Decode(c.partition.read(name)), []byte("root=")) {
				paths = append(paths, filepath.Join(string(c.partition), name))
			}
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}
