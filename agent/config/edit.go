package config

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"

	"relevo.dev/relevo/agent/util/plaintext"
)

// Edit returns the text of a configuration with other values, and with its comments. Keys are paths, such as
// candidate.vip.interface; a nil value removes one.
func Edit(text []byte, name string, values map[string]any) ([]byte, error) {
	var doc yaml.Node
	if err := yaml.Unmarshal(plaintext.Decode(text), &doc); err != nil || len(doc.Content) != 1 {
		return nil, errors.Join(fmt.Errorf("%s is no configuration", name), err)
	}
	for _, path := range slices.Sorted(maps.Keys(values)) {
		if err := setKey(doc.Content[0], strings.Split(path, "."), values[path]); err != nil {
			return nil, fmt.Errorf("%s: %s: %w", name, path, err)
		}
	}
	var out bytes.Buffer
	enc := yaml.NewEncoder(&out)
	enc.SetIndent(2)
	if err := errors.Join(enc.Encode(&doc), enc.Close()); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

func setKey(section *yaml.Node, path []string, value any) error {
	if section.Tag == "!!null" { // a key with nothing below it
		*section = yaml.Node{Kind: yaml.MappingNode}
	}
	if section.Kind != yaml.MappingNode {
		return errors.New("it lies in no section")
	}
	at := 0
	for at < len(section.Content) && section.Content[at].Value != path[0] {
		at += 2
	}
	if at == len(section.Content) {
		if value == nil {
			return nil
		}
		section.Content = append(section.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: path[0]}, &yaml.Node{Kind: yaml.MappingNode})
	}
	switch {
	case len(path) > 1:
		return setKey(section.Content[at+1], path[1:], value)
	case value == nil:
		section.Content = slices.Delete(section.Content, at, at+2)
		return nil
	}
	return section.Content[at+1].Encode(value)
}

// SpellOut returns the text of a candidate's configuration with what live has taken from kubeadm's manifests: a new
// board has none yet.
func SpellOut(text []byte, name string, live *Config) ([]byte, error) {
	c, err := parse(bytes.NewReader(text), name, os.Hostname)
	if err != nil || c.Candidate == nil {
		return nil, errors.Join(fmt.Errorf("%s is not that of a candidate", name), err)
	}
	written, running := c.Candidate.ControlPlane, live.Candidate.ControlPlane
	values := map[string]any{}
	if written.pathByManifest && written.Datastore.Path != running.Datastore.Path {
		values[controlPath+".datastore.path"] = running.Datastore.Path
	}
	if written.portByManifest && written.API.URL != running.API.URL {
		values[controlPath+".api.url"] = running.API.URL
	}
	if len(values) == 0 {
		return text, nil
	}
	return Edit(text, name, values)
}
