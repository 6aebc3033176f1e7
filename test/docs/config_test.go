package docs

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/services/catalog/files"
)

// TestConfiguration merges every part of relevo.yaml in the manual into the reference
// configuration, and parses the result like the agent.
func TestConfiguration(t *testing.T) {
	reference, err := os.ReadFile(filepath.Join(root, "agent/config/reference.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for _, p := range readManual(t) {
		for _, f := range p.fences {
			switch {
			case f.language == "yaml":
				found++
				if err := checkPart(reference, f.text); err != nil {
					t.Errorf("%s:%d: %v", p.path, f.line, err)
				}
			case f.language == "yml" && strings.Contains("\n"+f.text, "\ntype: _"): // a file of services.d
				if _, errs := files.ParseYAML(p.path, []byte(f.text)); len(errs) > 0 {
					t.Errorf("%s:%d: %v", p.path, f.line, errs)
				}
			}
		}
	}
	if found == 0 {
		t.Error("the manual shows no configuration")
	}
	if checkPart(reference, "lease_tll: 6s\n") == nil || checkPart(reference, "fence: {timeout: soon}\n") == nil {
		t.Error("a wrong key or a wrong value was accepted")
	}
}

func checkPart(reference []byte, part string) error {
	var all, over map[string]any
	if err := yaml.Unmarshal(reference, &all); err != nil {
		return err
	}
	if err := yaml.Unmarshal([]byte(part), &over); err != nil {
		return err
	}
	merge(all, over)
	text, err := yaml.Marshal(all)
	if err == nil {
		_, err = config.Parse(bytes.NewReader(text), "with the rest of the reference")
	}
	return err
}

// merge copies over into all, key by key. It replaces control_plane as a whole, because its
// defaults depend on its kind.
func merge(all, over map[string]any) {
	for k, v := range over {
		below, ok := all[k].(map[string]any)
		if part, isMap := v.(map[string]any); ok && isMap && k != "control_plane" {
			merge(below, part)
		} else {
			all[k] = v
		}
	}
}
