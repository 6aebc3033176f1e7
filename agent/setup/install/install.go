// Package install has the fixed list of steps that relevo-step@.service carries out as root, for `relevo deploy`, `update`,
// `reboot` and `upgrade`.
//
// Each step looks first and changes only what is missing, so it may be repeated, also after a power cut in its middle.
// Its arguments come from another member. They are checked here, and none is a command or a path to run.
package install

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/deploy"
	"relevo.dev/relevo/agent/deploy/plan"
	"relevo.dev/relevo/agent/deploy/release"
	"relevo.dev/relevo/agent/jobs/step"
	"relevo.dev/relevo/agent/update/turns"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/systemd"
)

// Limits of steps, for a slow card and a slow line.
const (
	quick    = 5 * time.Minute
	slow     = 20 * time.Minute
	transfer = api.StreamLimit
)

// Steps returns the list.
func Steps() map[string]step.Step {
	return map[string]step.Step{
		plan.AskFacts:   question((*board).facts),
		plan.AskRelease: question((*board).findRelease),
		plan.AskAddress: question((*board).freeAddress),

		plan.Download:   change(transfer, (*board).download),
		plan.Fetch:      change(transfer, (*board).fetch),
		plan.Reclaim:    change(quick, (*board).reclaimNode),
		plan.Begin:      change(quick, (*board).begin),
		plan.Cgroup:     change(slow, (*board).turnCgroupOn),
		plan.Program:    change(slow, (*board).installProgram),
		plan.Units:      change(quick, (*board).writeUnits),
		plan.Start:      change(slow, (*board).startServer),
		plan.Candidate:  change(slow, (*board).becomeCandidate),
		plan.Advertise:  change(slow, (*board).advertise),
		plan.Join:       change(slow, (*board).join),
		plan.Node:       proof(2*quick, (*board).awaitNode),
		plan.Copy:       proof(slow, (*board).awaitCopy),
		plan.DNS:        change(2*quick, (*board).doubleDNS),
		plan.Switchover: change(slow, (*board).takeOver),
		plan.Finish:     change(quick, (*board).finish),
		plan.Status:     proof(quick, (*board).awaitStatus),

		plan.Resign:     change(quick, (*board).resign),
		plan.Uninstall:  change(slow, (*board).uninstall),
		plan.DeleteNode: change(quick, (*board).deleteNode),
		plan.Forget:     change(quick, (*board).forget),

		turns.AskFacts: question((*board).updateFacts),
		turns.Fetch:    inTurn(transfer, (*board).fetchPackages),
		turns.Install:  inTurn(transfer, (*board).installPackages),
		turns.Reboot:   inTurn(transfer, (*board).reboot),
		turns.Renew:    inTurn(2*slow, (*board).renew),
		turns.Check:    inTurn(2*slow, (*board).checkTurn),
		turns.Backup:   proof(transfer, (*board).backUp),
		turns.Replace:  inTurn(2*slow, (*board).replaceK3s),
		turns.Rehearse: change(slow, (*board).rehearseK3s),
		turns.Restart:  inTurn(slow, (*board).restartK3s),
	}
}

// board is this host during one step.
type board struct {
	plan.Args
	*step.Report
	turn    turns.Turn
	cfg     *config.Config
	agent   *api.Client
	systemd *systemd.Manager
}

func question[T any](ask func(*board, context.Context) (T, error)) step.Step {
	return step.Step{Question: true, Limit: 90 * time.Second, Do: func(ctx context.Context, args json.RawMessage, r *step.Report) (any, error) {
		b, err := open(args, r)
		if err != nil {
			return nil, err
		}
		defer b.agent.Close()
		defer b.systemd.Close()
		return ask(b, ctx)
	}}
}

func change(limit time.Duration, do func(*board, context.Context) error) step.Step {
	s := question(func(b *board, ctx context.Context) (any, error) { return nil, do(b, ctx) })
	s.Question, s.Limit = false, limit
	return s
}

// proof is a step that only waits, so it may run beside others.
func proof(limit time.Duration, do func(*board, context.Context) error) step.Step {
	s := change(limit, do)
	s.Question = true
	return s
}

func open(args json.RawMessage, r *step.Report) (b *board, err error) {
	b = &board{Report: r}
	if err = cmp.Or(json.Unmarshal(args, &b.Args), json.Unmarshal(args, &b.turn)); err == nil {
		err = check(b.Args)
	}
	if err != nil {
		return nil, fmt.Errorf("the step is not understood: %w; upgrade relevo on all boards to the same version", err)
	}
	b.Source = release.FromEnvironment(b.Source, os.Getenv)
	for _, name := range []string{"https_proxy", "HTTPS_PROXY", "http_proxy", "HTTP_PROXY"} {
		os.Unsetenv(name) // it is for downloads, and would not lead to the API
	}
	if b.cfg, err = config.Load(config.DefaultPath); err != nil {
		return nil, err
	}
	b.agent, b.systemd = api.NewClient(b.cfg.Socket), systemd.NewManager()
	return b, nil
}

// check refuses arguments that would mean something else in a path, a unit or a script.
func check(a plan.Args) error {
	const plain = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789/._-"
	dir := a.DataDir
	switch {
	case a.Name != "" && len(validation.IsDNS1123Subdomain(a.Name)) > 0:
		return fmt.Errorf("%.70q is no name of a Node", a.Name)
	case dir != "" && (!filepath.IsAbs(dir) || filepath.Clean(dir) != dir || dir == "/" || strings.Trim(dir, plain) != ""):
		return fmt.Errorf("%.70q is no plain path of a data directory", dir)
	case a.Port < 0 || a.Port > 65535 || a.VIP.IsValid() && !a.VIP.Addr().Is4():
		return errors.New("the address of the API is none")
	case slices.ContainsFunc(a.Arches, func(x release.Arch) bool { return !slices.Contains(release.Arches, x) }):
		return errors.New("an architecture is unknown")
	case a.Source.From != "" && !release.IsURL(a.Source.From) && !filepath.IsAbs(a.Source.From):
		return fmt.Errorf("%.70q is neither a URL nor the whole path of a folder", a.Source.From)
	}
	return nil
}

// store returns the folder with the files of the version.
func (b *board) store() (string, error) {
	if !release.IsVersion(b.Version) {
		return "", fmt.Errorf("%.40q is no version of k3s", b.Version)
	}
	return filepath.Join(release.Store(b.cfg.DataDir), b.Version), nil
}

func (b *board) apiURL() string {
	return (&url.URL{Scheme: "https", Host: fmt.Sprintf("%s:%d", b.VIP.Addr(), b.Port)}).String()
}

// marker returns that of a deployment which has begun here.
func (b *board) marker() (*plan.Marker, error) {
	m, err := deploy.ReadMarker(b.cfg.DataDir)
	if err == nil && m == nil {
		err = errors.New("no deployment has begun on this board: run the command again")
	}
	return m, err
}

func (b *board) mark(m *plan.Marker) error {
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return durable.Replace(deploy.MarkerFile(b.cfg.DataDir), text, 0o600)
}

// fatal marks an error that waiting does not cure.
type fatal struct{ error }

// until repeats a check until it passes. Its error is shown meanwhile.
func (b *board) until(ctx context.Context, check func() error) error {
	var last error
	for pause := (wait.Backoff{First: 200 * time.Millisecond, Longest: time.Second}); ; {
		err := check()
		if err == nil || errors.As(err, new(fatal)) {
			return err
		}
		if ctx.Err() == nil {
			last = err
			b.Note(err.Error())
		}
		if !wait.For(ctx, pause.Next()) {
			return cmp.Or(last, ctx.Err())
		}
	}
}

// keys asks the master, which may just be changing.
func (b *board) keys(ctx context.Context, purpose string) (k api.K3sKeys, err error) {
	err = b.until(ctx, func() (err error) {
		k, err = b.agent.K3sKeys(ctx, purpose)
		return err
	})
	return k, err
}

// run runs a program, and returns its output. Its error has the last line of that.
func run(ctx context.Context, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	text := strings.TrimSpace(string(out))
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %.300s", filepath.Base(program), args[0], err, text[strings.LastIndex(text, "\n")+1:])
	}
	return text, nil
}

func systemctl(ctx context.Context, args ...string) error {
	_, err := run(ctx, "systemctl", args...)
	return err
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// writeNew writes a file unless there is one: a person may have changed it.
func writeNew(path, text string, mode os.FileMode) error {
	if exists(path) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return durable.New(path, []byte(text), mode)
}
