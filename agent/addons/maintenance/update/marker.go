package update

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/durable"
)

// RebootRequired is the file by which a Debian package asks for a reboot.
const RebootRequired = "/run/reboot-required"

// Marker is what a host stores about its updates. The zero value has no file.
type Marker struct {
	Failure string `json:"failure,omitempty"`
	Retry   string `json:"retry,omitempty"` // the relevo command that continues after Failure, unless that is an update
	// Baseline is set from the first change of a turn until the host has been verified.
	Baseline *Baseline `json:"before,omitempty"`
	Packages []string  `json:"packages,omitempty"` // installed in this turn
	Moved    []string  `json:"moved,omitempty"`    // the services that have left this host in this turn

	RebootStep    string   `json:"step,omitempty"`       // the ID of the step that has rebooted the host
	OldBoot       string   `json:"boot,omitempty"`       // the boot ID before that
	OldContainers []string `json:"containers,omitempty"` // that were still running then
	// OldK3s is the invocation ID of the k3s unit that was running when its binary was replaced.
	OldK3s string `json:"stale,omitempty"`

	Skipped Skipped `json:"skipped,omitzero"`
}

// Baseline is the state of a host before its turn. A fault that it already had does not fail the turn.
type Baseline struct {
	FailedUnits    []string       `json:"failed,omitempty"`
	BrokenPackages []string       `json:"broken,omitempty"`
	Starting       bool           `json:"starting,omitempty"`  // systemd had not finished booting
	Candidate      bool           `json:"candidate,omitempty"` // it was the master, or a ready standby
	NodeReady      bool           `json:"node,omitempty"`
	Apps           []string       `json:"apps,omitempty"`
	Protected      []string       `json:"protected,omitempty"` // those of Apps that would fail over
	Workloads      map[string]int `json:"workloads,omitempty"` // ready pods of each workload that had one on this host
}

// Skipped has the reasons why the last update left something out.
type Skipped struct {
	Host      string `json:"host,omitempty"` // no package was installed
	Sources   string `json:"sources,omitempty"`
	Downloads string `json:"downloads,omitempty"`
	Broken    string `json:"broken,omitempty"`
	Reboot    string `json:"reboot,omitempty"`
}

// MarkerFile returns the path of the marker.
func MarkerFile(dataDir string) string { return filepath.Join(dataDir, "update.json") }

// ReadMarker returns the marker of this host.
func ReadMarker(dataDir string) (Marker, error) {
	var m Marker
	if err := durable.ReadJSON(MarkerFile(dataDir), 1<<20, &m); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Marker{}, fmt.Errorf("read %s: %w; delete that file", MarkerFile(dataDir), err)
	}
	return m, nil
}

// Save stores the marker if it has changed.
func (m Marker) Save(dataDir string) error {
	path := MarkerFile(dataDir)
	if reflect.ValueOf(m).IsZero() {
		return os.RemoveAll(path)
	}
	text, err := json.Marshal(m)
	if err != nil || string(text) == step.ReadText(path) {
		return err
	}
	return durable.Replace(path, text, 0o600)
}

// Problems reports an update that has stopped or left something out on this host. Nobody watches an unattended one.
func (p *Planner) Problems() []api.Problem {
	m, _ := ReadMarker(p.cluster.Config.DataDir) // the next update reports this error
	if m.Skipped.Reboot != "" && !step.Exists(RebootRequired) {
		m.Skipped.Reboot = "" // the host has been rebooted since
	}
	return m.problems(p.cluster.Config.Node, MarkerFile(p.cluster.Config.DataDir))
}

func (m Marker) problems(node, file string) (problems []api.Problem) {
	if m.Failure != "" || m.Baseline != nil {
		command := cmp.Or(m.Retry, "update --apply")
		if m.OldK3s != "" {
			command = "upgrade k3s"
		}
		problems = append(problems, api.Problem{
			Severity: api.Warning, Code: api.CodeUpdateHalf, Values: api.Values{Node: node},
			What: "the update or restart of " + node + " is not finished",
			Why:  m.Failure,
			Do: "`relevo update status` shows where it has stopped, and `sudo relevo " + command + "` continues; " +
				"to give up and accept " + node + " as it is, delete " + file + " there",
		})
	}
	if s := m.Skipped; s != (Skipped{}) {
		reasons := slices.DeleteFunc([]string{s.Host, s.Sources, s.Downloads, s.Broken, s.Reboot}, func(r string) bool { return r == "" })
		problems = append(problems, api.Problem{
			Severity: api.Warning, Code: api.CodeUpdateSkipped, Values: api.Values{Node: node},
			What: "the last update of " + node + " was incomplete",
			Why:  strings.Join(reasons, "; "),
			Do:   "fix the cause, then run `sudo relevo update --apply`",
		})
	}
	return problems
}
