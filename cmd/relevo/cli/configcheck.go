package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"relevo.dev/relevo/agent"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/setup"
	"relevo.dev/relevo/systemd"
)

func newConfigCheckCommand(a *App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check [FILE]",
		Short: "Validate a configuration with its drop-ins",
		Long: "Validate a configuration with its drop-ins, and print each error with file, line and column.\n" +
			"As root, also fail if the agent of this host could not start with it, or if this host would\n" +
			"lose a role, and list the keys that wait for a reload or a restart of the agent. Nothing is\n" +
			"changed, and the agent need not run.\n\n" +
			"FILE is judged as a replacement for " + config.DefaultPath + ": with the drop-ins of this\n" +
			"host, unless it has a directory relevo.d beside it.",
		Args: cobra.MaximumNArgs(1),
	}
	check := configCheck{installed: config.DefaultPath}
	format := FormatTable
	cmd.Flags().VarP(&format, "output", "o", "table, json or yaml")
	cmd.Flags().StringArrayVar(&check.dropIns, "drop-in", nil, "`NAME=FILE`: judge FILE as if it were relevo.d/NAME, also before this host has joined")
	cmd.Flags().BoolVar(&check.otherHost, "other-host", false, "the configuration is for another host: check only the files")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		client := api.NewClient(a.Socket)
		defer client.Close()
		check.path = configPath(args)
		check.askAgent = client.Settings
		check.askStatus = client.Status
		manager := systemd.NewManager()
		defer manager.Close()
		check.unitState = manager.State
		result, err := check.run(cmd.Context())
		if err != nil {
			return err
		}
		return a.Print(format, result, result.show)
	}
	return cmd
}

// configCheck is one run of `relevo config check`.
type configCheck struct {
	path      string
	installed string   // the file that this host's agent reads
	dropIns   []string // NAME=FILE
	otherHost bool
	askAgent  func(context.Context) (api.Settings, error)
	askStatus func(context.Context) (api.Status, error)
	unitState func(ctx context.Context, unit string) (systemd.State, error)
}

// configVerdict describes a configuration that has passed the check.
type configVerdict struct {
	Files []string `json:"files"`
	Notes []string `json:"notes"`
	// Compared means that a running agent has told its settings. Restart and Reload list the keys in which the files
	// differ from them.
	Compared bool     `json:"compared"`
	Restart  []string `json:"restart"`
	Reload   []string `json:"reload"`

	warnings []error // They become notes.
}

func (v *configVerdict) note(format string, args ...any) {
	v.Notes = append(v.Notes, fmt.Sprintf(format, args...))
}

func (v *configVerdict) show(p *Printer) {
	for _, path := range v.Files {
		p.Unwrapped(path + ": OK")
	}
	for _, note := range v.Notes {
		p.Text("%s", note)
	}
	if len(v.Reload) > 0 {
		p.Text("`sudo systemctl reload relevo` applies %s.", strings.Join(v.Reload, ", "))
	}
	if len(v.Restart) > 0 {
		p.Text("`sudo systemctl restart relevo` applies %s.", strings.Join(v.Restart, ", "))
	}
}

func (c configCheck) run(ctx context.Context) (*configVerdict, error) {
	files, hasMain, err := c.read()
	if err != nil {
		return nil, err
	}
	v := &configVerdict{Notes: []string{}, Restart: []string{}, Reload: []string{}}
	parse := files.Parse
	judged := files.All()
	if !hasMain {
		parse = files.Preset
		judged = files.DropIns
	}
	cfg, err := parse()
	if err != nil {
		return nil, config.WithHeading(err)
	}
	for _, file := range judged {
		v.Files = append(v.Files, file.Path)
	}
	for _, path := range files.Ignored {
		v.note("%s is not read: the name of a drop-in ends in .yaml.", path)
	}
	if files.WaitsForCandidate() {
		v.note("The keys under `candidate:` in the drop-ins have no effect while this host is not a candidate.")
	}
	if c.otherHost {
		return v, nil
	}
	if c.path == config.DefaultPath && len(c.dropIns) == 0 {
		if err := checkAgentReads(v.Files); err != nil {
			return nil, err
		}
	}
	if err := files.Locate(c.checkHost(ctx, cfg, v)); err != nil {
		if c.path != c.installed {
			return nil, fmt.Errorf("%s does not fit this host (add --other-host if it is for another): %w", c.path, err)
		}
		return nil, fmt.Errorf("the configuration does not fit this host: %w", err)
	}
	for _, warning := range v.warnings {
		v.note("Warning: %v.", files.Locate(warning))
	}
	return v, nil
}

// read returns the files to judge. Only with --drop-in may relevo.yaml be missing: init or join will write it.
func (c configCheck) read() (files config.Files, hasMain bool, err error) {
	place := c.path
	if !c.otherHost && !exists(config.DropInDir(c.path)) && exists(config.DropInDir(c.installed)) {
		place = c.installed
	}
	files, err = config.ReadFiles(c.path)
	hasMain = err == nil
	beforeJoin := errors.Is(err, fs.ErrNotExist) && len(c.dropIns) > 0 && c.path == c.installed
	if hasMain || beforeJoin {
		files, err = config.WithDropIns(files.Main, place)
	}
	if err != nil {
		return files, false, err
	}
	for _, flag := range c.dropIns {
		name, path, ok := strings.Cut(flag, "=")
		if !ok || name != filepath.Base(name) || !config.IsDropIn(name) {
			return files, false, fmt.Errorf("--drop-in %q: write NAME=FILE, with a NAME such as 50-mine.yaml", flag)
		}
		file, err := config.ReadFile(path)
		if err != nil {
			return files, false, err
		}
		file.Path = filepath.Join(config.DropInDir(place), name)
		files = files.Replace(file)
	}
	return files, hasMain, nil
}

// checkAgentReads refuses files that the agent cannot read. It runs as root, but without root's right to ignore modes.
func checkAgentReads(paths []string) error {
	for _, path := range paths {
		var file unix.Stat_t
		if unix.Stat(path, &file) == nil && !readableByAgent(file) {
			return fmt.Errorf("the agent cannot read %s, which is private to another user: type `sudo chown root %[1]s`", path)
		}
	}
	return nil
}

func readableByAgent(file unix.Stat_t) bool {
	switch {
	case file.Uid == 0:
		return true
	case file.Gid == 0:
		return file.Mode&unix.S_IRGRP != 0
	}
	return file.Mode&unix.S_IROTH != 0
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// checkHost judges cfg against this host and against what it runs with now, and completes v.
func (c configCheck) checkHost(ctx context.Context, cfg *config.Config, v *configVerdict) error {
	running, agentErr := c.askAgent(ctx)
	current := c.currentSettings(running.Settings)
	_, identityErr := peer.Load(cfg.Peer.PKIDir)
	isMember := current != nil || identityErr == nil
	hostname, _ := setup.OwnName("", os.Hostname) // without one, any name is another host's
	if !isMember && c.path != c.installed && cfg.Node != hostname {
		return nil // it names another host
	}
	if err := setup.OutsideVIP(cfg, host.SurveyNetwork); err != nil {
		return config.Blame("candidate.vip.address", err)
	}
	v.warnings = agent.CheckListeners(cfg)
	switch err := agent.CheckHost(ctx, cfg); {
	case errors.Is(err, fs.ErrPermission):
		v.note("Only root can check whether the agent of this host can start with it.")
		return nil
	case errors.Is(err, fs.ErrNotExist) && isMember:
		return config.Blame("peer.pki_dir", fmt.Errorf("peer.pki_dir: %s does not have the keys of this member, which are in %v: correct the key, or move them",
			cfg.Peer.PKIDir, api.SettingOf(current, "peer.pki_dir").Value))
	case errors.Is(err, fs.ErrNotExist):
		v.note("This host is in no cluster yet: `sudo relevo init` or `sudo relevo join TOKEN` comes next.")
		return nil
	case err != nil:
		return err
	}
	if err := agent.CheckChange(current, cfg); err != nil {
		return err
	}
	if cfg.Candidate != nil {
		if err := cmp.Or(c.checkUnits(ctx, cfg.Candidate.ControlPlane, v), c.checkVIP(ctx, cfg, v)); err != nil {
			return err
		}
	}
	v.Compared = agentErr == nil
	if v.Compared {
		v.Restart, v.Reload = cfg.Pending(running.Settings)
	} else if !errors.Is(agentErr, api.ErrNotRunning) {
		v.note("It was not compared with the settings of the running agent: %v.", agentErr)
	}
	return nil
}

// checkUnits refuses a control plane that systemd could not start, and warns of missing standby units.
func (c configCheck) checkUnits(ctx context.Context, plane config.ControlPlane, v *configVerdict) error {
	check := func(key, unit, consequence string) error {
		state, err := c.unitState(ctx, unit)
		if err != nil || state.Load == "loaded" { // Without systemd nothing is known.
			return nil
		}
		return config.Blame(key, fmt.Errorf("%s: %s is %s for systemd, so %s: install it, or correct the key", key, unit, state.Load, consequence))
	}
	for _, unit := range plane.Units {
		if err := check("candidate.control_plane.units", unit, "this host could not run the control plane"); err != nil {
			return err
		}
	}
	for _, unit := range plane.StandbyUnits {
		if err := check("candidate.control_plane.standby_units", unit, "it will not run while this host is a standby"); err != nil {
			v.warnings = append(v.warnings, err)
		}
	}
	return nil
}

// checkVIP refuses a virtual IP other than the master's, unless this host is the only candidate. Of another port it only
// warns, since that is changed one host at a time.
func (c configCheck) checkVIP(ctx context.Context, cfg *config.Config, v *configVerdict) error {
	if cfg.Candidate.VIP == nil {
		return nil
	}
	s, err := c.askStatus(ctx)
	if err != nil || s.VIP == nil || s.Master == nil || (s.Master.Node == cfg.Node && len(s.Standbys) == 0) {
		return nil // There is nothing to compare it with.
	}
	if port := config.PortOf(s.Master.APIURL); s.Master.APIURL != "" && port != cfg.Candidate.VIP.Port {
		v.note("Warning: candidate.vip.port is %d, but clients find the API at port %d. No failover works between hosts that differ.", cfg.Candidate.VIP.Port, port)
	}
	own := cfg.Candidate.VIP.Address.Addr()
	if shared, err := netip.ParsePrefix(s.VIP.Address); err != nil || shared.Addr() == own {
		return nil
	}
	return config.Blame("candidate.vip.address", fmt.Errorf("candidate.vip.address: the cluster has the virtual IP %s, so clients would not find the API at %s: "+
		"correct the key; `sudo relevo vip set ADDRESS` changes it on all hosts", s.VIP.Address, own))
}

// currentSettings returns those of the running agent, or else those of the installed files if this host is a member
// according to them; nil = there are none.
func (c configCheck) currentSettings(running []api.Setting) []api.Setting {
	if running != nil {
		return running
	}
	installed, err := config.Load(c.installed)
	if err != nil {
		return nil
	}
	if _, err := peer.Load(installed.Peer.PKIDir); err != nil {
		return nil
	}
	return installed.Settings()
}
