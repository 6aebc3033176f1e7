package step

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/url"
	"os"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/util/program"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/health"
	"relevo.dev/relevo/health/storage"
	"relevo.dev/relevo/systemd"
)

// Time limits of steps. They allow for a slow SD card and a slow network.
const (
	Quick    = 5 * time.Minute
	Slow     = 20 * time.Minute
	Transfer = api.StreamLimit
	Query    = 90 * time.Second
)

// Agent is the part of [api.Client] that steps use.
type Agent interface {
	Status(ctx context.Context) (api.Status, error)
	Members(ctx context.Context) (api.Members, error)
	Tokens(ctx context.Context) (api.Tokens, error)
	Apps(ctx context.Context) (api.Apps, error)
	K3sKeys(ctx context.Context, purpose string) (api.K3sKeys, error)
	Do(ctx context.Context, o api.Order) (api.Done, error)
	Stream(ctx context.Context, path string, q url.Values, body io.Reader) (io.ReadCloser, error)
}

// Systemd is the part of [systemd.Manager] that steps use.
type Systemd interface {
	State(ctx context.Context, unit string) (systemd.State, error)
	Exec(ctx context.Context, unit string) (systemd.Exec, error)
	Stop(ctx context.Context, unit string) error
	Reload(ctx context.Context) error
}

// Host is the local host during one step.
type Host struct {
	*Report
	Config  *config.Config
	Agent   Agent
	Systemd Systemd
	// Run runs a command. It returns the combined output, also if the command fails.
	Run func(ctx context.Context, name string, args ...string) (string, error)
	// Detect finds the Kubernetes that is installed.
	Detect func(ctx context.Context) detect.Found
	// Inhibitors lists the programs that block a shutdown.
	Inhibitors func(ctx context.Context) ([]string, error)
	// Disk returns the mount point of a directory, and the bytes available there.
	Disk func(dir string) (mount string, free int64)
	// Root is the prefix of system paths. It is empty outside tests.
	Root string
}

// Opener gives a step its [Host] for the duration of do.
type Opener func(r *Report, do func(*Host) (any, error)) (any, error)

// Local is the [Opener] of the real host.
func Local(r *Report, do func(*Host) (any, error)) (any, error) {
	for _, name := range []string{"https_proxy", "HTTPS_PROXY", "http_proxy", "HTTP_PROXY"} {
		os.Unsetenv(name) // the proxy is for downloads, and cannot reach the API server
	}
	cfg, err := config.Load(config.DefaultPath)
	if err != nil {
		return nil, err
	}
	agent := api.NewClient(cfg.Socket)
	defer agent.Close()
	manager := systemd.NewManager()
	defer manager.Close()
	return do(&Host{Report: r, Config: cfg, Agent: agent, Systemd: manager, Run: program.Run,
		Detect: host.DetectKubernetes, Inhibitors: systemd.Blockers, Disk: mountAndFreeSpace})
}

func mountAndFreeSpace(dir string) (mount string, free int64) {
	mount = cmp.Or(storage.Under(dir).Point, dir)
	available, _, err := storage.Space(mount)
	if err != nil {
		return mount, math.MaxInt64 // what cannot be measured stops nothing
	}
	return mount, int64(available)
}

// Decode parses and validates the arguments of a step, which come from another member.
func Decode(raw json.RawMessage, args interface{ Validate() error }) error {
	err := json.Unmarshal(raw, args)
	if err == nil {
		err = args.Validate()
	}
	if err != nil {
		return fmt.Errorf("the step is not understood: %w; upgrade relevo on all hosts to the same version", err)
	}
	return nil
}

// Systemctl runs systemctl.
func (h *Host) Systemctl(ctx context.Context, args ...string) error {
	_, err := h.Run(ctx, "systemctl", args...)
	return err
}

// Until repeats a check until it passes, and shows its error as the step's progress meanwhile.
func (r *Report) Until(ctx context.Context, check func() error) error { return r.Within(ctx, 0, check) }

// Within is [Report.Until] with a timeout; see [wait.Retry].
func (r *Report) Within(ctx context.Context, timeout time.Duration, check func() error) error {
	return wait.Retry(ctx, timeout, func() error {
		err := check()
		if err != nil && !wait.IsPermanent(err) && ctx.Err() == nil {
			r.Note(err.Error())
		}
		return err
	})
}

// BootID returns the kernel's ID of the current boot; "" = it cannot be read.
func (h *Host) BootID() string {
	id, _ := health.BootID(h.Root)
	return id
}

// Exists reports whether a path exists. It does not follow a symbolic link.
func Exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// ReadText returns the content of a file, or "" if it cannot be read.
func ReadText(path string) string {
	text, _ := os.ReadFile(path)
	return string(text)
}
