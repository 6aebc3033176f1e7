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

// CanaryKey is the datastore's key of the canary: a ConfigMap that each promotion writes to prove that the API works.
const CanaryKey = "/registry/configmaps/kube-system/relevo-canary"

// Config configures one rehearsal.
type Config struct {
	Dir       string   // scratch directory; emptied before and removed after
	Copy      string   // path of the standby's replica
	Store     Store    // nil: Kine
	Datastore string   // path of the control plane's database, or data directory of its etcd
	Mirror    string   // folder of the mirrored identity
	Identity  []string // roots of the identity
	More      []string // paths that the master has added to the identity: files of settings, which may name further files
	// DataDir is the data directory of a k3s server, which contains the datastore; "" for other
	// control planes. See K3sServer.
	DataDir string
	Term    uint64 // the present term; the rehearsal is for the next
	// Programs of the control plane, in the order in which they start. Without any, only the
	// database is rehearsed.
	Programs []Program
	API      API
	// Memory is the number of bytes that the programs may need. If less is available, only the
	// database is rehearsed.
	Memory    int64
	Available func() (int64, error) // returns the bytes of memory that are available
	// Sandbox runs RunInSandbox with the spec file in a sandbox, and waits for its end.
	Sandbox func(ctx context.Context, spec string) error
	// Start limits the time until the API is ready.
	Start time.Duration
	// Serve is called when the API is ready, and the programs keep running until it returns; nil = they end at once.
	Serve func(context.Context, Served) error
}

// Program is a command line, beginning with the program's path.
type Program struct {
	Argv []string `json:"argv"`
	Env  []string `json:"env,omitempty"`
	// Mounts is set for a program that normally runs in a container. It holds pairs of paths: one in the container,
	// followed by the same on the host.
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
	// Ready is the time that a promotion would have taken from restoring the replica to reading the canary, without the
	// complete check, which a promotion skips.
	Ready time.Duration
	// WhyNotStarted says why the programs were not started, or is "" if they were. If Err is set too, the disk had no
	// room to begin, and the report says nothing about whether a promotion would work.
	WhyNotStarted string
	Err           error
}

// Step is one step of a rehearsal.
type Step struct {
	Name string
	Took time.Duration
}

// integrityStep is the name of the complete check of the database, which a promotion skips.
const integrityStep = "integrity"

// Rehearse rehearses a promotion. It removes the scratch directory in any case. When ctx ends, the
// sandbox ends, too.
func Rehearse(ctx context.Context, config Config) Report {
	report := Report{Depth: Database}
	if err := Clean(config.Dir); err != nil {
		report.Err = err
		return report
	}
	if config.Store == nil {
		config.Store = Kine{}
	}
	run := run{
		Config:   config,
		report:   &report,
		database: filepath.Join(config.Dir, "data", filepath.Base(config.Datastore)),
		identity: filepath.Join(config.Dir, "identity"),
	}
	// k3s expects its database at a fixed place below its data directory.
	if config.DataDir != "" {
		run.database = filepath.Join(run.identity+config.DataDir, "server", "db", "state.db")
	}
	err := run.runSteps(ctx)
	if cause := context.Cause(ctx); err != nil && cause != nil && !errors.Is(err, cause) {
		err = fmt.Errorf("%w: %w", cause, err)
	}
	report.Err = errors.Join(err, Clean(config.Dir))
	for _, step := range report.Steps {
		if step.Name != integrityStep {
			report.Ready += step.Took
		}
	}
	return report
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
	database, identity string // paths in the scratch directory
	hasCanary          bool   // the replica has a canary
}

// timeStep calls do, and records its duration in the report under name.
func (r *run) timeStep(name string, do func() error) error {
	begin := time.Now()
	err := do()
	r.report.Steps = append(r.report.Steps, Step{name, time.Since(begin)})
	if err != nil {
		return fmt.Errorf("rehearsal: %s: %w", name, err)
	}
	return nil
}

// runSteps rehearses the database, and then the control plane if its programs can be started. It stops at the first
// step that fails.
func (r *run) runSteps(ctx context.Context) error {
	var head int64
	for _, step := range []struct {
		name string
		do   func() error
	}{
		{"restore", func() error { return r.restore(ctx) }},
		{integrityStep, func() error {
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
				err = r.redirectSettings()
			}
			if err == nil && r.DataDir != "" {
				err = r.prepareK3s()
			}
			return err
		}},
		{"bump", func() error {
			// Make the revisions jump ahead, as the promotion for the next term would.
			to, err := r.Store.Bump(ctx, r.database, r.Term+1)
			if err == nil && to <= head {
				err = fmt.Errorf("the revisions went from %d to %d", head, to)
			}
			return err
		}},
		{"canary row", func() error { return r.checkCanaryRow(ctx) }},
	} {
		if err := r.timeStep(step.name, step.do); err != nil {
			return err
		}
	}
	programs, obstacle := r.preparePrograms()
	if obstacle != "" {
		r.report.WhyNotStarted = obstacle
		return nil
	}
	return r.timeStep("control plane", func() error {
		r.report.Depth = ControlPlane
		return r.runPrograms(ctx, programs)
	})
}

// restore copies the replica into the scratch directory. It demands room for twice the replica's size and a margin,
// because the datastore needs space for its own work.
func (r *run) restore(ctx context.Context) error {
	if err := os.MkdirAll(filepath.Dir(r.database), 0o700); err != nil {
		return err
	}
	info, err := os.Stat(r.Copy)
	if err != nil {
		return err
	}
	if err := kine.RequireFreeSpace(r.Dir, 2*info.Size()+16<<20); err != nil {
		r.report.WhyNotStarted = "the disk has no room for it: " + err.Error()
		return err
	}
	return r.Store.Restore(ctx, r.Copy, r.database)
}

// checkCanaryRow checks that the restored database has plausible content. It looks for the canary, a ConfigMap in which
// each promotion writes its term, and sets r.hasCanary. A canary must name a term, unless it is encrypted. Without a
// canary, the database must have at least one object.
func (r *run) checkCanaryRow(ctx context.Context) error {
	db, err := r.Store.Open(ctx, r.database)
	if err != nil {
		return err
	}
	defer db.Close()
	canary, ok, err := db.Newest(ctx, CanaryKey, 1<<62) // above any revision
	if err != nil {
		return err
	}
	if ok && !canary.Deleted {
		value, err := db.Value(ctx, CanaryKey, canary.Revision)
		r.hasCanary = true
		encrypted := strings.HasPrefix(string(value), "k8s:enc:")
		if err == nil && !strings.Contains(string(value), "term ") && !encrypted {
			err = fmt.Errorf("the canary at revision %d was not written by a promotion (%d bytes)", canary.Revision, len(value))
		}
		return err
	}
	var after int64
	for done := false; !done; {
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

// scratchPaths returns the pairs for replacePaths that map the control plane's paths to those in the scratch
// directory.
func (r *run) scratchPaths() []string {
	pairs := []string{r.Datastore, r.database}
	for _, root := range slices.Concat(r.Identity, r.More) {
		pairs = append(pairs, root, r.identity+root)
	}
	if r.DataDir != "" {
		pairs = append(pairs, r.DataDir, r.identity+r.DataDir)
	}
	return pairs
}

// redirectSettings rewrites the paths within the scratch copies of the control plane's settings files (Config.More), so
// that they point into the scratch directory. Paths inside a container are first translated to those on the host.
func (r *run) redirectSettings() error {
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
		withHostPaths := replacePaths(string(text), mounts)
		if err := os.WriteFile(r.identity+path, []byte(replacePaths(withHostPaths, r.scratchPaths())), 0o600); err != nil {
			return err
		}
	}
	return nil
}

// preparePrograms returns the programs with their paths redirected to the scratch directory. If they cannot be
// started, it returns the reason as its second result instead.
func (r *run) preparePrograms() ([]Program, string) {
	if len(r.Programs) == 0 || r.Sandbox == nil {
		return nil, "the programs of the control plane are not known"
	}
	toScratch := r.scratchPaths()
	datastore := r.Datastore
	if r.DataDir != "" {
		datastore = r.DataDir
	}
	var programs []Program
	namesDatastore := false
	for _, program := range r.Programs {
		redirected := Program{Argv: []string{program.Argv[0]}}
		for i, arg := range program.Argv[1:] {
			// The audit log goes to the scratch directory: its own may not exist, and the sandbox may not write there.
			const audit = "audit-log-path"
			if before, _, found := strings.Cut(arg, audit+"="); found {
				arg = before + audit + "=" + filepath.Join(r.Dir, "audit.log")
			} else if strings.HasSuffix(program.Argv[i], "--"+audit) { // Argv[i] is the argument before arg
				arg = filepath.Join(r.Dir, "audit.log")
			} else {
				arg = replacePaths(arg, program.Mounts)
			}
			namesDatastore = namesDatastore || containsPath(arg, datastore)
			redirected.Argv = append(redirected.Argv, replacePaths(arg, toScratch))
		}
		for _, variable := range program.Env {
			redirected.Env = append(redirected.Env, replacePaths(replacePaths(variable, program.Mounts), toScratch))
		}
		programs = append(programs, redirected)
	}
	if !namesDatastore {
		return nil, "no command line of the control plane names the datastore " + datastore + ", so it cannot be started on a copy"
	}
	if r.DataDir != "" {
		switch unpacked, err := isUnpacked(r.Programs[0].Argv[0], r.DataDir); {
		case err != nil:
			return nil, "cannot find out whether k3s has unpacked its programs: " + err.Error()
		case !unpacked:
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
	return programs, ""
}

// containsPath reports whether s contains the path itself, and not only as the beginning of a longer name. It tests
// whether replacePaths would change s.
func containsPath(s, path string) bool { return replacePaths(s, []string{path, "\x00"}) != s }

// replacePaths replaces paths in text. pairs alternates between a path and its replacement, and the first match wins.
// A path matches only as a whole or as a parent directory, never as a part of a longer name. It may follow the "//" of
// a URL.
func replacePaths(text string, pairs []string) string {
	var result strings.Builder
	for i := 0; i < len(text); {
		replaced := false
		for j := 0; j+1 < len(pairs) && !replaced; j += 2 {
			rest, hasPrefix := strings.CutPrefix(text[i:], pairs[j])
			startsPath := i == 0 || !strings.ContainsRune(pathRunes, rune(text[i-1])) || strings.HasSuffix(text[:i], "//")
			endsName := rest == "" || rest[0] == '/' || !strings.ContainsRune(pathRunes, rune(rest[0]))
			replaced = hasPrefix && startsPath && endsName
			if replaced {
				result.WriteString(pairs[j+1])
				i += len(pairs[j])
			}
		}
		if !replaced {
			result.WriteByte(text[i])
			i++
		}
	}
	return result.String()
}

// pathRunes are the characters that replacePaths regards as part of a path.
const pathRunes = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-/"

// runPrograms starts the control plane's programs in the sandbox, and returns why the rehearsal failed there, or nil.
// It passes the programs in a Spec file, and reads the outcome from another file. If the replica has a canary (the
// ConfigMap that each promotion writes), the API must have served it, which proves that the API reads this replica.
func (r *run) runPrograms(ctx context.Context, programs []Program) error {
	toScratch := r.scratchPaths()
	api := r.API
	for _, file := range []*string{&api.CAFile, &api.TokenFile, &api.ClientCertFile, &api.ClientKeyFile} {
		*file = replacePaths(*file, toScratch)
	}
	spec := Spec{
		Programs: programs,
		API:      api,
		Limit:    r.Start,
		Serve:    r.Serve != nil,
		Result:   filepath.Join(r.Dir, "result.json"),
	}
	encoded, err := json.Marshal(spec)
	if err != nil {
		return err
	}
	specPath := filepath.Join(r.Dir, "spec.json")
	if err := os.WriteFile(specPath, encoded, 0o600); err != nil {
		return err
	}
	var runErr error
	if spec.Serve {
		runErr = r.serveOutside(ctx, specPath, api)
	} else {
		runErr = r.Sandbox(ctx, specPath)
	}
	result, err := readOutcome(spec.Result)
	switch {
	case err == nil && result.Error != "":
		return errors.New(result.Error)
	case runErr != nil:
		return runErr
	case err == nil && r.hasCanary && result.Canary == "":
		return errors.New("the API does not serve the replica: it lacks the mark of the master")
	}
	return err
}
