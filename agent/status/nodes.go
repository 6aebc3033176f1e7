package status

import (
	"cmp"
	"slices"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/gossip"
	"relevo.dev/relevo/agent/controlplane"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/health"
)

// nodeProblems lists the Nodes that cannot run pods. They are warnings, so no job waits for them.
func (in observations) nodeProblems() problemList {
	var out problemList
	for _, n := range in.nodes {
		member := in.memberOf(n)
		summary, answered := in.answers[member]
		k := summary.Kubelet
		values := about{Node: member, Name: k.Unit}
		stopped := k.State == host.KubeletStopped || (k.State == host.KubeletAbsent && n.NotReady != "")
		describe := "`kubectl describe node " + n.Name + "`"
		retire := "; if the host is no longer meant to run pods: `kubectl delete node " + n.Name + "`"
		switch {
		case member != "" && !answered, slices.ContainsFunc(summary.Findings, isGone): // the cause is a problem already
		case stopped && k.Gone != nil:
			out.warn(api.CodeKubeletGone, values, member+" cannot run pods", k.Gone.What, "on "+member+": "+k.Gone.Do+retire)
		case stopped:
			out.warn(api.CodeKubeletDown, values, member+" cannot run pods", k.Unit+" is stopped",
				"on "+member+": `sudo systemctl start "+k.Unit+"`; if it stops again, `journalctl -u "+k.Unit+"` shows why")
		case n.NotReady == "", k.State == host.KubeletChanging:
		case member != "" && n.SecondNode != "":
			out.warn(api.CodeSecondNode, about{Node: member, Name: n.SecondNode}, member+" has registered a second Node, "+n.SecondNode,
				"its host name has changed, as cloud-init does at a boot, and the pods of the Node "+n.Name+" do not run", restoreName(member, n, k.Unit))
		case k.Unit != "":
			values.Name = n.Name
			out.warn(api.CodeNodeNotReady, values, "the Node "+n.Name+" is NotReady", n.NotReady,
				"on "+member+": `sudo systemctl restart "+k.Unit+"`; if that does not help, `journalctl -u "+k.Unit+"` and "+describe+" show why")
		default:
			values.Name = n.Name
			out.warn(api.CodeNodeNotReady, values, "the Node "+n.Name+" is NotReady", n.NotReady,
				"check that its host is on and runs its kubelet or k3s agent: "+describe+" has the details"+retire)
		}
	}
	return limited(out)
}

// restoreName returns the steps that make a host its first Node again, also after the next boot.
func restoreName(member string, n kubeNode, unit string) string {
	restart := "sudo reboot"
	if unit != "" {
		restart = "sudo systemctl restart " + unit
	}
	return "on " + member + ": `sudo hostnamectl set-hostname " + n.Name + "` and `" + restart + "`; then `kubectl delete node " + n.SecondNode + "`. " +
		"With cloud-init, also type there `echo 'preserve_hostname: true' | sudo tee /etc/cloud/cloud.cfg.d/99-hostname.cfg`"
}

// memberOf returns the member that runs a Node; "" = none. The address counts only for a member without a Node of its
// name: a renamed host leaves a Node with its address behind.
func (in observations) memberOf(n kubeNode) string {
	byAddress := ""
	for _, m := range in.members {
		name := cmp.Or(in.answers[m.Node].NodeName, m.Node)
		switch {
		case m.Status == gossip.Left:
		case name == n.Name:
			return m.Node
		case m.Addr != "" && m.Addr == n.Address && !slices.ContainsFunc(in.nodes, func(o kubeNode) bool { return o.Name == name }):
			byAddress = m.Node
		}
	}
	return byAddress
}

func isGone(f controlplane.Obstacle) bool { return f.Gone }

// withoutRepeatedUnits drops the condition UnitFailed of a host if another problem names its only failed unit. k3s
// exits with an error when it is stopped.
func (in observations) withoutRepeatedUnits(all problemList) problemList {
	return slices.DeleteFunc(slices.Clone(all), func(p api.Problem) bool {
		failed := in.answers[p.Values.Node].Health.Units.Failed
		if p.Code != api.CodeCondition || p.Values.Name != string(health.UnitFailed) || len(failed) != 1 {
			return false
		}
		unit := about{Node: p.Values.Node, Name: failed[0]}
		return slices.ContainsFunc(all, func(other api.Problem) bool { return other.Values == unit })
	})
}
