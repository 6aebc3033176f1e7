// Package catalogue tests the settings and scripts with which packaging/apps corrects upstream's defaults.
package catalogue

import (
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

type container struct {
	Command, Args []string
	Env           []struct{ Name, Value string }
	LivenessProbe map[string]any `yaml:"livenessProbe"`
}

// read returns the main container of an application, and the files of its ConfigMaps.
func read(t *testing.T, name string) (main container, files map[string]string) {
	text, err := os.ReadFile("../../packaging/apps/catalogue/" + name + "/manifests.yaml")
	must(t, err)
	files = map[string]string{}
	for document := range strings.SplitSeq(string(text), "\n---\n") {
		var object struct {
			Data map[string]string
			Spec struct {
				Template struct {
					Spec struct{ Containers []container }
				}
			}
		}
		must(t, yaml.Unmarshal([]byte(document), &object))
		maps.Copy(files, object.Data)
		if all := object.Spec.Template.Spec.Containers; len(all) > 0 {
			main = all[0]
		}
	}
	return main, files
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestSettings(t *testing.T) {
	if c, _ := read(t, "copyparty"); !slices.Contains(c.Args, "--daw") {
		t.Error("copyparty keeps the old content after a WebDAV PUT")
	}
	if c, _ := read(t, "dokuwiki"); c.LivenessProbe["httpGet"] != nil {
		t.Error("each probe of DokuWiki leaves a session file")
	}
	if c, files := read(t, "pigallery2"); len(c.Env) == 0 || files[filepath.Base(c.Env[0].Value)] == "" {
		t.Error("PiGallery2 does not preload the script that keeps uploads out of memory")
	}
}

// TestMosquittoSaves runs the container's script around a broker that saves to the memory volume.
func TestMosquittoSaves(t *testing.T) {
	c, _ := read(t, "mosquitto")
	if len(c.Command) != 3 {
		t.Fatalf("the command is %q", c.Command)
	}
	for name, tt := range map[string]struct{ broker, want string }{
		"idle":  {"true", "old"},
		"crash": {"printf ' new' >>live/mosquitto.db; exit 1", "old new"},
		"stop":  {`trap "printf ' last' >>live/mosquitto.db; exit" TERM; until [ -e waiting ]; do :; done; kill $$; while :; do :; done`, "old last"},
	} {
		dir := t.TempDir()
		disk := filepath.Join(dir, "data/mosquitto.db")
		must(t, errors.Join(os.Mkdir(dir+"/live", 0o700), os.Mkdir(dir+"/data", 0o700), os.WriteFile(disk, []byte("old"), 0o600)))
		before, err := os.Stat(disk)
		must(t, err)
		// A sleep that fails ends the periodic saves, so only the last one is left.
		cmd := exec.CommandContext(t.Context(), "sh", "-c", "sleep() { false; }; wait() { : >waiting; command wait $1; }; mosquitto() { "+tt.broker+"; }\n"+strings.ReplaceAll(c.Command[2], "/mosquitto/", ""))
		cmd.Dir = dir
		out, _ := cmd.CombinedOutput() // the exit code is the broker's
		got, err := os.ReadFile(disk)
		must(t, err)
		after, err := os.Stat(disk)
		must(t, err)
		if rewritten := !os.SameFile(before, after); string(got) != tt.want || rewritten != (tt.want != "old") {
			t.Errorf("%s: the disk has %q, rewritten: %v\n%s", name, got, rewritten, out)
		}
	}
}
