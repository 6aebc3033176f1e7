package config

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/yamlread"
)

// optionalSections are those whose presence is itself a setting, the outer one first.
var optionalSections = []string{candidatePath, vipPath}

// Settings returns every key with its value, in the order of [Config.YAML].
func (c *Config) Settings() []api.Setting {
	var settings []api.Setting
	detected := c.detectedKeys()
	eachValue(c.YAML(), func(key string, _ int, n *yaml.Node) {
		s := api.Setting{Key: key, Detected: slices.Contains(detected, key)}
		_ = n.Decode(&s.Value) // any value of YAML fits
		settings = append(settings, s)
	})
	return settings
}

// detectedKeys lists the keys whose values follow from the last rehearsal, or from kubeadm's manifests.
func (c *Config) detectedKeys() (keys []string) {
	if c.Candidate == nil {
		return nil
	}
	cp := c.Candidate.ControlPlane
	for key, detected := range map[string]bool{"api.start_timeout": cp.API.StartByBoard, "datastore.path": cp.pathByManifest, "api.url": cp.portByManifest} {
		if detected {
			keys = append(keys, controlPath+"."+key)
		}
	}
	return keys
}

// eachValue visits the values in the result of [Config.YAML], each with the line of its key.
func eachValue(text string, visit func(key string, line int, value *yaml.Node)) {
	var document yaml.Node
	if yaml.Unmarshal([]byte(text), &document) != nil {
		return
	}
	var walk func(path string, section *yaml.Node)
	walk = func(path string, section *yaml.Node) {
		for pair := range slices.Chunk(section.Content, 2) {
			if key := yamlread.Join(path, pair[0].Value); pair[1].Kind == yaml.MappingNode {
				walk(key, pair[1])
			} else {
				visit(key, pair[0].Line, pair[1])
			}
		}
	}
	walk("", document.Content[0])
}

// Settings is [Files.Parse], and also tells where each value is written.
func (f Files) Settings() (*Config, []api.Setting, error) {
	d := newDecoder()
	c, err := d.load(f)
	if err != nil {
		return nil, nil, err
	}
	settings := c.Settings()
	for i, s := range settings {
		if n := d.nodes[s.Key]; n != nil {
			settings[i].File = d.fileOf[n]
			settings[i].Line = n.Line
		}
	}
	return c, settings, nil
}

// keyError is an error whose cause is the value of a key.
type keyError struct {
	error
	key string
}

func (e keyError) Unwrap() error { return e.error }

// Blame notes that the value of key has caused err, for [Files.Locate]. It returns nil for nil.
func Blame(key string, err error) error {
	if err == nil {
		return nil
	}
	return keyError{err, key}
}

// Locate puts the file and line of a blamed key in front of err. Any other error stays as it is.
func (f Files) Locate(err error) error {
	if blamed, ok := errors.AsType[keyError](err); ok {
		if s := f.find(blamed.key); len(s) > 0 {
			return fmt.Errorf("%s:%d: %w", s[0].File, s[0].Line, err)
		}
	}
	return err
}

// InDropIns returns those of the keys that a drop-in has, even if they have no effect yet. Each value is a text as it
// is written, but "false" for any way to say that, and "" for a list or a section.
func (f Files) InDropIns(keys ...string) []api.Setting {
	return Files{DropIns: f.DropIns}.find(keys...)
}

func (f Files) find(keys ...string) (settings []api.Setting) {
	d := newDecoder()
	d.partial = true
	_, _ = d.decode(f, os.Hostname) // The keys are known in spite of mistakes.
	for _, key := range keys {
		if n := d.nodes[key]; n != nil {
			s := api.Setting{Key: key, Value: n.Value, File: d.fileOf[n], Line: n.Line}
			if isFalse(n) {
				s.Value = "false"
			}
			settings = append(settings, s)
		}
	}
	return settings
}

// Annotated returns [Config.YAML] with the file and line of each setting as a comment.
func (c *Config) Annotated(settings []api.Setting) string {
	text := c.YAML()
	lines := strings.Split(text, "\n")
	eachValue(text, func(key string, line int, _ *yaml.Node) {
		if s := api.SettingOf(settings, key); s.File != "" {
			lines[line-1] += fmt.Sprintf("  # %s:%d", Scalar(s.File), s.Line)
		}
	})
	return strings.Join(lines, "\n")
}

// under reports whether key is section, or lies in it.
func under(key, section string) bool { return key == section || strings.HasPrefix(key, section+".") }

// differences returns the keys in which two configurations differ. An optional section that only one of them has
// counts as one key.
func differences(a, b []api.Setting) (keys []string) {
	for _, key := range allPaths() {
		x := api.SettingOf(a, key)
		y := api.SettingOf(b, key)
		differs := valueText(x) != valueText(y) && !(x.Detected && y.Detected)
		if slices.Contains(optionalSections, key) {
			differs = hasSection(a, key) != hasSection(b, key)
		}
		if differs && !slices.ContainsFunc(keys, func(section string) bool { return under(key, section) }) {
			keys = append(keys, key)
		}
	}
	return keys
}

func hasSection(settings []api.Setting, section string) bool {
	return slices.ContainsFunc(settings, func(s api.Setting) bool { return strings.HasPrefix(s.Key, section+".") })
}

// valueText returns a value in a form that is the same before and after its way through the API.
func valueText(s api.Setting) string {
	text, _ := json.Marshal(s.Value) // it is a text, a number, a truth value or a list of texts
	return string(text)
}
