package rehearse

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/replica/files"
	"relevo.dev/relevo/agent/replica/kine"
	"relevo.dev/relevo/agent/replica/revlog"
)

// Depth tells how much was rehearsed.
type Depth string

// Values of Depth. See the package comment.
const (
	Database     Depth = "database"
	ControlPlane Depth = "control plane"
)

// CanaryKey is the datastore's key of the canary that a promotion writes.
const CanaryKey = "/registry/configmaps/kube-system/relevo-canary"

// Config configures one rehearsal.
type Config struct {
	Dir       string   // scratch directory; emptied before and removed after
	Copy      string   // the standby's copy
	Store     Store    // nil: Kine
	Datastore string   // path of the control plane's database, or data directory of its etcd
	Mirror    string   // folder of the mirrored identity
	Identity  []string // roots of the identity
	More      []string // those that the master has added: settings, which may name further files
	// DataDir is the data directory of a k3s server, which contains the datastore; "" for other
	// control planes. See K3sServer.
	DataDir string
	Term    uint64 // the present one; the rehearsal is for the next
	// Programs of the control plane, in the order in which they start. Without any, only the
	// database is rehearsed.
	Programs []Program
	API      API
	// Memory is the number of bytes that the programs may need. If less is available, only the
	// database is rehearsed.
	Memory    int64
	Available func() (int64, error)
	// Sandbox runs RunInSandbox with the spec file in a sandbox, and waits for its end.
	Sandbox func(ctx context.Context, spec string) error
	// Start limits the time until the API is ready.
	Start time.Duration
	// Serve is called when it is, and the programs go on until it returns; nil = they end at once.
	Serve func(context.Context, Served) error
}

// Program is a command line, beginning with the program's path.
type Program struct {
	Argv []string `json:"argv"`
	Env  []string `json:"env,omitempty"`
	// Mounts has, for a program from a container, its paths and those of the host: its own, the host's, its own …
	Mounts []string `json:"-"`
}

// API tells how to reach the control plane's API. The files may belong to the identity.
type API struct {
	URL            string `json:"url"`
	ServerName     string `json:"server_name,omitempty"` // in the API's certificate; "" = that in URL
	CAFile         string `json:"ca_file,omitempty"`
	TokenFile      string `json:"token_file,omitempty"`
	ClientCertFile string `json:"client_cert_file,omitempty"`
	ClientKeyFile  string `json:"client_key_file,omitempty"`
	// Addresses must exist in the sandbox: the host's own and the virtual IP.
	Addresses []string `json:"addresses,omitempty"`
}

// Report is the result of a rehearsal.
type Report struct {
	Depth Depth
	Steps []Step
	// Ready is the time that a promotion would have taken from the copy to the canary, without
	// the complete check, which a promotion skips.
	Ready time.Duration
	// Shallow says why the programs were not started, "" if they were. Together with Err it means
	// that there was no room to begin, which says nothing about a promotion.
	Shallow string
	Err     error
}

// Step is one step of a rehearsal.
type Step struct {
	Name string
	Took time.Duration
}

const integrity = "integrity" // the step that a promotion skips

// Rehearse rehearses a promotion. It removes the scratch directory in any case. When ctx ends, the
// sandbox ends, too.
func Rehearse(ctx context.Context, c Config) Report {
	r := Report{Depth: Database}
	if err := Clean(c.Dir); err != nil {
		r.Err = err
		return r
	}
	if c.Store == nil {
		c.Store = Kine{}
	}
	run := run{Config: c, report: &r, database: filepath.Join(c.Dir, "data", filepath.Base(c.Datastore)), identity: filepath.Join(c.Dir, "identity")}
	if c.DataDir != "" {
		run.database = filepath.Join(run.identity+c.DataDir, "server", "db", "state.db")
	}
	err := run.steps(ctx)
	if cause := context.Cause(ctx); err != nil && cause != nil && !errors.Is(err, cause) {
		err = fmt.Errorf("%w: %w", cause, err)
	}
	r.Err = errors.Join(err, Clean(c.Dir))
	for _, s := range r.Steps {
		if s.Name != integrity {
			r.Ready += s.Took
		}
	}
	return r
}

// Clean removes what is left of a rehearsal that was cut off.
func Clean(dir string) error {
	if err := os.RemoveAll(dir); err != nil {
		return fmt.Errorf("remove the files of a rehearsal: %w", err)
	}
	return nil
}

// run holds the state of one rehearsal.
type run struct {
	Config
	report             *Report
	database, identity string // in the scratch directory
	marked             bool   // the copy has a canary
}

func (r *run) step(name string, f func() error) error {
	begin := time.Now()
	err := f()
	r.report.Steps = append(r.report.Steps, Step{name, time.Since(begin)})
	if err != nil {
		return fmt.Errorf("rehearsal: %s: %w", name, err)
	}
	return nil
}

func (r *run) steps(ctx context.Context) error {
	var head int64
	for _, s := range []struct {
		name string
		f    func() error
	}{
		{"restore", func() error { return r.restore(ctx) }},
		{integrity, func() error {
			newest, complete, err := r.Store.Verify(ctx, r.database)
			if err == nil && !complete {
				err = errors.New("the first replica from a master was never completed")
			}
			head = newest
			return err
		}},
		{"identity", func() error {
			if len(r.Identity) == 0 {
				return nil
			}
			err := files.LayOut(r.Mirror, r.Identity, r.identity)
			if err == nil {
				err = r.aimSettings()
			}
			if err == nil && r.DataDir != "" {
				err = r.prepareK3s()
			}
			return err
		}},
		{"bump", func() error {
			to, err := r.Store.Bump(ctx, r.database, r.Term+1)
			if err == nil && to <= head {
				err = fmt.Errorf("the revisions went from %d to %d", head, to)
			}
			return err
		}},
		{"canary row", func() error { return r.canaryRow(ctx) }},
	} {
		if err := r.step(s.name, s.f); err != nil {
			return err
		}
	}
	programs, why := r.programs()
	if why != "" {
		r.report.Shallow = why
		return nil
	}
	return r.step("control plane", func() error {
		r.report.Depth = ControlPlane
		return r.runPrograms(ctx, programs)
	})
}

// restore copies the standby's copy. It demands room for two, because a datastore needs some
// for its own work.
func (r *run) restore(ctx context.Context) error {
	if err := os.MkdirAll(filepath.Dir(r.database), 0o700); err != nil {
		return err
	}
	st, err := os.Stat(r.Copy)
	if err != nil {
		return err
	}
	if err := kine.Space(r.Dir, 2*st.Size()+16<<20); err != nil {
		r.report.Shallow = "the disk has no room for it: " + err.Error()
		return err
	}
	return r.Store.Restore(ctx, r.Copy, r.database)
}

// canaryRow checks the canary that the last promotion wrote. Without one, the database must
// have at least one object.
func (r *run) canaryRow(ctx context.Context) error {
	db, err := r.Store.Open(ctx, r.database)
	if err != nil {
		return err
	}
	defer db.Close()
	c, ok, err := db.Newest(ctx, CanaryKey, 1<<62)
	if err != nil {
		return err
	}
	if ok && !c.Deleted {
		value, err := db.Value(ctx, CanaryKey, c.Revision)
		r.marked = true
		if err == nil && !strings.Contains(string(value), "term ") && !strings.HasPrefix(string(value), "k8s:enc:") {
			err = fmt.Errorf("the canary at revision %d was not written by a promotion (%d bytes)", c.Revision, len(value))
		}
		return err
	}
	for after, done := int64(0), false; !done; {
		var list []revlog.Change
		if list, after, done, err = db.Changes(ctx, after); err != nil {
			return err
		}
		for _, c := range list {
			if !c.Deleted {
				return nil
			}
		}
	}
	return errors.New("the database has no objects")
}

// pathPairs returns the control plane's paths and those in the scratch directory that replace
// them: old, new, old, new …
func (r *run) pathPairs() []string {
	aim := []string{r.Datastore, r.database}
	for _, root := range slices.Concat(r.Identity, r.More) {
		aim = append(aim, root, r.identity+root)
	}
	if r.DataDir != "" {
		aim = append(aim, r.DataDir, r.identity+r.DataDir)
	}
	return aim
}

// aimSettings lets the files of settings name the files in the scratch directory.
func (r *run) aimSettings() error {
	for _, path := range r.More {
		if fi, err := os.Lstat(r.identity + path); err != nil || !fi.Mode().IsRegular() {
			continue
		}
		text, err := os.ReadFile(r.identity + path)
		if err != nil {
			return err
		}
		var mounts []string
		for _, p := range r.Programs {
			mounts = append(mounts, p.Mounts...)
		}
		if err := os.WriteFile(r.identity+path, []byte(replacePaths(replacePaths(string(text), mounts), r.pathPairs())), 0o600); err != nil {
			return err
		}
	}
	return nil
}

// programs returns the programs with their paths replaced, or why they cannot be started.
func (r *run) programs() ([]Program, string) {
	if len(r.Programs) == 0 || r.Sandbox == nil {
		return nil, "the programs of the control plane are not known"
	}
	aim, datastore := r.pathPairs(), r.Datastore
	if r.DataDir != "" {
		datastore = r.DataDir
	}
	var out []Program
	found := false
	for _, p := range r.Programs {
		q := Program{Argv: []string{p.Argv[0]}}
		for i, a := range p.Argv[1:] {
			const audit = "audit-log-path" // its directory may not exist, and the sandbox may not write there
			if before, _, is := strings.Cut(a, audit+"="); is {
				a = before + audit + "=" + filepath.Join(r.Dir, "audit.log")
			} else if strings.HasSuffix(p.Argv[i], "--"+audit) {
				a = filepath.Join(r.Dir, "audit.log")
			} else {
				a = replacePaths(a, p.Mounts)
			}
			found = found || containsPath(a, datastore)
			q.Argv = append(q.Argv, replacePaths(a, aim))
		}
		for _, e := range p.Env {
			q.Env = append(q.Env, replacePaths(replacePaths(e, p.Mounts), aim))
		}
		out = append(out, q)
	}
	if !found {
		return nil, "no command line of the control plane names the datastore " + datastore + ", so it cannot be started on a copy"
	}
	if r.DataDir != "" {
		switch ready, err := isUnpacked(r.Programs[0].Argv[0], r.DataDir); {
		case err != nil:
			return nil, "cannot find out whether k3s has unpacked its programs: " + err.Error()
		case !ready:
			return nil, "k3s has not unpacked its programs yet, which writes 200 MB and more; run `k3s kubectl version --client` to unpack them"
		}
	}
	free, err := r.Available()
	switch {
	case err != nil:
		return nil, "cannot find out how much memory is available: " + err.Error()
	case free < r.Memory:
		return nil, fmt.Sprintf("%d MiB of memory are available, but the control plane may need %d", free>>20, r.Memory>>20)
	}
	return out, ""
}

// containsPath reports whether s contains the path itself, and not only as the beginning of a
// longer name.
func containsPath(s, path string) bool { return replacePaths(s, []string{path, "\x00"}) != s }

// replacePaths replaces paths (old, new, old, new …) wherever they are complete: followed by a
// slash, by a character that ends a path in a command line, or by nothing.
func replacePaths(s string, pairs []string) string {
	var b strings.Builder
	for i := 0; i < len(s); {
		hit := false
		for j := 0; j+1 < len(pairs) && !hit; j += 2 {
			rest, ok := strings.CutPrefix(s[i:], pairs[j])
			startsPath := i == 0 || !strings.ContainsRune(pathRunes, rune(s[i-1])) || strings.HasSuffix(s[:i], "//")
			if hit = ok && startsPath && (rest == "" || rest[0] == '/' || !strings.ContainsRune(pathRunes, rune(rest[0]))); hit {
				b.WriteString(pairs[j+1])
				i += len(pairs[j])
			}
		}
		if !hit {
			b.WriteByte(s[i])
			i++
		}
	}
	return b.String()
}

const pathRunes = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-/"

// runPrograms runs the programs in the sandbox.
func (r *run) runPrograms(ctx context.Context, programs []Program) error {
	aim, api := r.pathPairs(), r.API
	for _, f := range []*string{&api.CAFile, &api.TokenFile, &api.ClientCertFile, &api.ClientKeyFile} {
		*f = replacePaths(*f, aim)
	}
	spec := Spec{Programs: programs, API: api, Limit: r.Start, Serve: r.Serve != nil, Result: filepath.Join(r.Dir, "result.json")}
	b, err := json.Marshal(spec)
	if err != nil {
		return err
	}
	path := filepath.Join(r.Dir, "spec.json")
	if err := os.WriteFile(path, b, 0o600); err != nil {
		return err
	}
	var runErr error
	if spec.Serve {
		runErr = r.serveOutside(ctx, path, api)
	} else {
		runErr = r.Sandbox(ctx, path)
	}
	out, err := readOutcome(spec.Result)
	switch {
	case err == nil && out.Error != "":
		return errors.New(out.Error)
	case runErr != nil:
		return runErr
	case err == nil && r.marked && out.Canary == "":
		return errors.New("the API does not serve the replica: it lacks the mark of the master")
	}
	return err
}
