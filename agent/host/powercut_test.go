package host

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/replica/kine"
)

// TestBeginAfterCut: revisions jump once for each time that the host went down under its control plane, and
// never otherwise. life lists what happens to the host.
func TestBeginAfterCut(t *testing.T) {
	for _, tt := range []struct {
		name, life string
		jumps      int
	}{
		{"the first start", "start", 0},
		{"stopped in order", "start stop reboot start", 0},
		{"killed, and the kernel lives", "start start start", 0},
		{"power cut", "start reboot start", 1},
		{"two power cuts", "start reboot start reboot start", 2},
		{"a power cut long after an orderly stop", "start stop start reboot start", 1},
		{"demoted when it is back, before it starts", "start reboot stop start", 1},
		{"the agent is killed after the jump", "start reboot jump start", 1},
		{"the power goes after the jump and before the start", "start reboot jump reboot start", 2},
		{"the first agent finds a control plane that runs", "adopt reboot start", 1},
		{"the control plane runs already after a power cut", "start reboot adopt stop start", 1},
		{"the card has lost what was noted", "start empty reboot start", 1},
		{"a promotion jumped already", "start reboot promote start", 1},
		{"a promotion, and a power cut after it", "start promote start reboot start", 2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			d, ctx := newDataset(t), t.Context()
			d.Path = d.Copy // any datastore will do
			boot := "a"
			d.bootRecord.boot = func() (string, error) { return boot, nil }
			for what := range strings.FieldsSeq(tt.life) {
				var err error
				switch what {
				case "start":
					err = d.BeforeStart(ctx, 2, false)
				case "adopt":
					err = d.BeforeStart(ctx, 2, true)
				case "stop":
					err = d.AfterStop(ctx)
				case "reboot":
					boot += "a"
				case "jump": // without the note that follows
					_, err = kine.BumpAfterPowerCut(ctx, d.Path, 2, boot)
				case "promote":
					err = d.Bump(ctx, 2, 1)
				case "empty":
					err = os.WriteFile(d.bootRecord.path, nil, 0o600)
				}
				if err != nil {
					t.Fatalf("%s: %v", what, err)
				}
			}
			if n, err := kine.ReadNotes(ctx, d.Path); err != nil || len(n.Forks) != tt.jumps {
				t.Errorf("revisions jumped %d times, want %d: %+v, %v", len(n.Forks), tt.jumps, n, err)
			}
			if err := d.AfterStop(ctx); err != nil {
				t.Fatal(err)
			}
			if _, err := os.Stat(d.bootRecord.path); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("there is a note after an orderly stop: %v", err)
			}
		})
	}
}

// TestBeginWithoutDatastore: the power went before kine had made its database. kine makes it now.
func TestBeginWithoutDatastore(t *testing.T) {
	d := newDataset(t)
	for _, boot := range []string{"a", "b"} {
		d.bootRecord.boot = func() (string, error) { return boot, nil }
		if err := d.BeforeStart(t.Context(), 1, false); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := os.Stat(filepath.Dir(d.Path)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Begin made the folder of the datastore: %v", err)
	}
}

// TestBootID: the ID does not change within a boot.
func TestBootID(t *testing.T) {
	a, err := bootID()
	b, berr := bootID()
	if err != nil || berr != nil || a != b || len(a) != 36 {
		t.Errorf("%q, %q, %v, %v", a, b, err, berr)
	}
}
