package status

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

// alikeValues holds [config.Config.Alike] of one configuration, which is too slow to work out for each summary.
type alikeValues struct {
	of     *config.Config
	values []config.Alike
}

// alikeSettings returns the settings that this host has to share with the others, in the roles that it has now.
func (r *Reporter) alikeSettings() []config.Alike {
	live := r.cluster.Live.Load()
	cached := r.alike.Load()
	if cached == nil || cached.of != live {
		cached = &alikeValues{live, live.Alike()}
		r.alike.Store(cached)
	}
	var roles config.Scope
	if live.Candidate != nil {
		roles |= config.OnCandidates
	}
	if r.cluster.IsVoter(r.node) {
		roles |= config.OnVoters
	}
	return slices.DeleteFunc(slices.Clone(cached.values), func(a config.Alike) bool { return a.Scope&roles == 0 })
}

// settingProblems adds a problem for each key that has to be alike, and is not. A host that does not tell a key is
// left out.
func (in observations) settingProblems(out *problemList) {
	for _, k := range config.AlikeKeys {
		hosts := map[string][]string{} // by value
		var all []string
		for _, node := range in.answered() {
			told := in.answers[node].Settings
			if i := slices.IndexFunc(told, func(a config.Alike) bool { return a.Key == k.Key }); i >= 0 {
				hosts[told[i].Value] = append(hosts[told[i].Value], node)
				all = append(all, node)
			}
		}
		if len(hosts) < 2 {
			continue
		}
		var values []string
		for _, value := range slices.Sorted(maps.Keys(hosts)) {
			values = append(values, fmt.Sprintf("%.100q on %s", value, strings.Join(hosts[value], ", ")))
		}
		out.warn(api.CodeSettingsDiffer, about{Node: strings.Join(all, ", "), Name: k.Key},
			k.Key+" is not the same on all "+k.Scope.String(),
			"it is "+strings.Join(values, "; ")+": what the cluster does depends on which host is the master or the arbiter",
			"set the same value on each of them; `sudo relevo config check` there tells how to apply it")
	}
}
