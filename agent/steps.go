package agent

import (
	"cmp"
	"maps"

	"relevo.dev/relevo/agent/apps/data"
	"relevo.dev/relevo/agent/config"
	deploysteps "relevo.dev/relevo/agent/deploy/steps"
	"relevo.dev/relevo/agent/jobs/step"
	updatesteps "relevo.dev/relevo/agent/update/steps"
)

// RootSteps returns every step that relevo-step@.service runs as root.
func RootSteps() map[string]step.Step {
	list := deploysteps.List(step.Local)
	maps.Copy(list, updatesteps.List(step.Local))
	maps.Copy(list, data.Board{Root: data.Root, Run: step.Dir, Node: kubernetesNode, Pipe: []string{"/usr/bin/relevo", "app-pipe"}}.Steps())
	return list
}

func kubernetesNode() (string, error) {
	cfg, err := config.Load(config.DefaultPath)
	if err != nil {
		return "", err
	}
	return cmp.Or(cfg.Kubernetes.Node, cfg.Node), nil
}
