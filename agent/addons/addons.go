// Package addons lists what relevo does beyond keeping a master. The core knows none of it: main passes it in.
package addons

import (
	"context"

	"github.com/spf13/cobra"

	"relevo.dev/relevo/agent"
	"relevo.dev/relevo/agent/addons/backup"
	backupcmd "relevo.dev/relevo/agent/addons/backup/command"
	bugreportcmd "relevo.dev/relevo/agent/addons/bugreport/command"
	cloudycmd "relevo.dev/relevo/agent/addons/cloudy/command"
	"relevo.dev/relevo/agent/addons/cloudy/community"
	"relevo.dev/relevo/agent/addons/domains"
	domainscmd "relevo.dev/relevo/agent/addons/domains/command"
	"relevo.dev/relevo/agent/addons/localtraffic"
	maintenancecmd "relevo.dev/relevo/agent/addons/maintenance/command"
	"relevo.dev/relevo/agent/addons/maintenance/deploy"
	deploysteps "relevo.dev/relevo/agent/addons/maintenance/deploy/steps"
	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/maintenance/poweroff"
	"relevo.dev/relevo/agent/addons/maintenance/renumber"
	renumbersteps "relevo.dev/relevo/agent/addons/maintenance/renumber/steps"
	"relevo.dev/relevo/agent/addons/maintenance/spread"
	"relevo.dev/relevo/agent/addons/maintenance/update"
	updatesteps "relevo.dev/relevo/agent/addons/maintenance/update/steps"
	"relevo.dev/relevo/agent/addons/notify"
	notifycmd "relevo.dev/relevo/agent/addons/notify/command"
	"relevo.dev/relevo/agent/addons/volumes/apps"
	volumescmd "relevo.dev/relevo/agent/addons/volumes/command"
	"relevo.dev/relevo/agent/addons/volumes/hostfence"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	storagesteps "relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/addons/volumes/volumelease"
	"relevo.dev/relevo/agent/addons/volumes/volumes"
	"relevo.dev/relevo/agent/addons/volumes/workloads"
	webcmd "relevo.dev/relevo/agent/addons/web/command"
	"relevo.dev/relevo/cmd/relevo/cli"
)

// All returns what the add-ons bring to the program.
func All() cli.Addons {
	return cli.Addons{
		Components: Components(Overrides{}),
		Commands:   commands,
		Examples: []map[string]string{
			volumescmd.Examples(), maintenancecmd.Examples(), backupcmd.Examples(), notifycmd.Examples(), webcmd.Examples(), domainscmd.Examples(),
			bugreportcmd.Examples(),
		},
		Init:            backupcmd.ExtendInit,
		RenameObjection: func() error { return storagesteps.CheckRename(storagesteps.Root) },
		Untie:           spread.Untie,
		Programs:        map[string]func(context.Context, []string, *cli.App) int{cloudycmd.AvahiPS: cloudycmd.RunAvahiPS},
	}
}

// commands lists the commands in the order of the help.
func commands(a *cli.App) []cli.Group {
	return []cli.Group{
		{After: "status", Commands: []*cobra.Command{volumescmd.NewWorkloadsCommand(a)}},
		{After: "explain", Commands: []*cobra.Command{webcmd.NewWebCommand(a), notifycmd.NewNotifyCommand(a)}},
		{After: "doctor", Commands: []*cobra.Command{bugreportcmd.NewBugreportCommand(a)}},
		{After: "remove", ID: "deploy", Title: "Install Kubernetes and applications:",
			Commands: []*cobra.Command{maintenancecmd.NewDeployCommand(a), volumescmd.NewAppCommand(a), volumescmd.NewVolumeCommand(a)}},
		{After: "volume", ID: "update", Title: "Maintain the hosts:",
			Commands: []*cobra.Command{maintenancecmd.NewUpdateCommand(a), maintenancecmd.NewRebootCommand(a), maintenancecmd.NewPoweroffCommand(a),
				maintenancecmd.NewUpgradeCommand(a), maintenancecmd.NewVIPCommand(a)}},
		{After: "vip", ID: "backup", Title: "Back up and restore:",
			Commands: []*cobra.Command{backupcmd.NewBackupCommand(a), backupcmd.NewRestoreCommand(a)}},
		{After: "restore", ID: "domains", Title: "Share services with other clusters:",
			Commands: []*cobra.Command{domainscmd.NewDomainCommand(a)}},
		{Commands: []*cobra.Command{maintenancecmd.NewStepCommand(a, RootSteps), volumescmd.NewMountsCommand(a)}},
	}
}

// Overrides replaces what the add-ons use outside the agent, in tests.
type Overrides struct {
	// Steps runs the steps of jobs; nil = relevo-step@.service does.
	Steps jobs.Units
	// BackupJob writes a scheduled backup; nil = `relevo backup` does, as a service of systemd.
	BackupJob func(ctx context.Context, addData bool) error
}

// Components returns the value for [agent.Options.Addons].
func Components(o Overrides) func(*agent.Core) {
	return func(core *agent.Core) { wire(core, o) }
}

// wire makes the components, from the lowest layer up: each gets the ones that it calls.
func wire(core *agent.Core, o Overrides) {
	c := core.Cluster
	agent.Add(core, community.New(c, core.Services, core.Gossip))
	agent.Add(core, domains.New(c, core.Audit, core.Hooks, core.Services))

	runner := agent.Add(core, jobs.New(c, core.Audit, o.Steps))
	core.Reports.Jobs = runner
	core.Reports.Deploy = agent.Add(core, deploy.New(c, core.Audit, runner))
	core.Switcher.CheckTargetWith(agent.Add(core, spread.New(c)).CheckRoutes)
	agent.Add(core, localtraffic.New(c))
	agent.Add(core, apps.NewLogs(c, core.Audit))
	agent.Add(core, renumber.New(c, core.Host, runner, core.Switcher))
	store := agent.Add(core, storage.New(c, core.Audit, runner, core.Mastership, core.Pods, apps.Kind(c), volumes.NewWorkload))
	core.Reports.View = store
	leases := agent.Add(core, volumelease.New(c, core.Memory))
	fences := agent.Add(core, hostfence.New(c, store, leases, core.Memory))
	claims := agent.Add(core, volumes.New(c, store))
	applications := agent.Add(core, apps.New(c, store, claims))
	services := workloads.New(c, store, claims, core.Pods, fences)
	agent.Add(core, update.New(c, runner, store, services))
	agent.Add(core, poweroff.New(c, core.Audit, runner, core.Mastership, core.Switcher, applications))

	core.Reports.Backups = agent.Add(core, backup.New(backup.Config{
		Cluster:    c,
		Host:       core.Host,
		Takeover:   core.Takeover,
		Journal:    core.Journal,
		Mastership: core.Mastership,
		Audit:      core.Audit,
		Hooks:      core.Hooks,
		ConfigPath: core.ConfigPath,
		Job:        o.BackupJob,
		HoldData:   store.HoldData,
		HoldFences: services.HoldFences,
	}))
	core.Reports.Workloads = agent.Add(core, services)
	notifications := agent.Add(core, notify.New(c, core.Hooks, core.Status))

	core.AfterPause(leases.AwaitPause)
	core.BeforeStop(notifications.Resign)
	core.BeforeStop(leases.Leave)
	core.BeforeStop(fences.Leave)
	core.BeforeStop(poweroff.NewHold(c, core.Switcher, store).AwaitLastCopies)
}

// RootSteps is the table of all that relevo-step@.service runs as root. Whole agents can begin no other step, so
// the tests of a feature fail if its row is missing.
func RootSteps() map[string]step.Step {
	all := map[string]step.Step{}
	for _, feature := range []map[string]step.Step{
		deploysteps.List(step.Local),
		updatesteps.List(step.Local),
		storagesteps.Local(volumes.ReadWhereabouts).Steps(),
		hostfence.Steps(),
		poweroff.Steps(step.Local),
		renumbersteps.List(step.Local),
	} {
		for name, s := range feature {
			if _, taken := all[name]; taken {
				panic("two features have the root step " + name)
			}
			all[name] = s
		}
	}
	return all
}
