package judge

import (
	"cmp"
	"encoding/json"
	"path"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/storage/podspec"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/failover/pods"
	"relevo.dev/relevo/agent/kube"
)

const hostnameLabel = "kubernetes.io/hostname"

// localClaim is what relevo can protect. It refuses a PersistentVolume from a chart or a repository.
const localClaim = "a local claim that a StorageClass provides"

type object = map[string]any

// findEdits returns what only the owner can change for a pod on a host to survive, in the order in which that is safe.
// users move with it.
func (w workload) findEdits(pod Pod, h Host, users claims.Consumers, hasData bool) (edits []api.Edit) {
	add := func(code api.EditCode, text string, commands ...string) {
		edits = append(edits, api.Edit{Code: code, Text: text, Commands: commands})
	}
	if paths := users.Templates().HostPaths(); len(paths) > 0 {
		commands := w.claimCommands(h)
		text := "turn the hostPath " + strings.Join(paths, ", ") + " into a claim"
		if commands == nil {
			text = "move the data in the hostPath " + strings.Join(paths, ", ") + " to a claim that a StorageClass provides"
		}
		add(api.EditHostPath, text+" (if all hosts have the same there, annotate its pod with "+podspec.HostPathsShared+"=true instead)", commands...)
	}
	if w.whyLosesStorage(pod, h) != "" {
		add(api.EditNFS, "serve its network volume from another machine than "+h.Name+", or move that data to "+localClaim)
	}
	for _, needed := range users.Templates().Needs().Paths {
		if needed.Device {
			add(api.EditDevice, "give a second host the device "+needed.Path+", or use one on the network")
		}
	}
	if why := w.whyPinnedEverywhere(users, h); why != "" {
		add(api.EditPin, why+": remove that, or let it allow a second host", w.unpinCommands(h)...)
	}
	if why := users.Templates().WhyUnfenceable(); why != "" && hasData && w.consent() == "" {
		add(api.EditHostNetwork, why+w.offerFence())
	}
	if len(edits) > 0 {
		return edits
	}
	noMaster := w.cluster.Outlook.WhyNoMaster(h.Name)
	noHost := w.whyNowhereElse(pod, h)
	if hasData {
		noHost = w.whyNoRoom(pod, h)
	}
	switch why := cmp.Or(noMaster, noHost); {
	case why != "" && w.cluster.missesHostBeside(h):
		add(api.EditSwitchOn, "switch on the host that is off, which `relevo status` names: "+why)
	case noMaster != "":
		add(api.EditCluster, noMaster+": `relevo status` shows what the cluster lacks")
	case noHost != "":
		add(api.EditCluster, "let a second host take it: "+noHost)
	case !hasData:
		return w.replacementEdits(pod)
	}
	return edits
}

// missesHostBeside reports whether a member other than own is silent. A voter need not have a Node.
func (c *Cluster) missesHostBeside(own Host) bool {
	isMissed := func(h Host) bool { return h.Member && h.Silent && h.Name != own.Name }
	return slices.ContainsFunc(c.Hosts, isMissed) || (!own.Silent && len(c.Outlook.Voting) < c.Outlook.Voters)
}

// whyNoRoom is [workload.whyNowhereElse] for a pod whose volumes will follow it.
func (w workload) whyNoRoom(pod Pod, h Host) string {
	pod.Spec.Volumes = nil
	return w.whyNowhereElse(pod, h)
}

// replacementEdits is for a pod without local data, which would be replaced late or never.
func (w workload) replacementEdits(pod Pod) []api.Edit {
	const replicas = "run a second replica on another host"
	var edit api.Edit
	withoutVolumes := pod.NodePod
	withoutVolumes.Spec.Volumes = nil
	rolling := &kube.ReplicaSet{Template: w.Spec.Template.Spec}
	switch {
	case pod.Owner.Kind == "": // It has no pod.
		return nil
	case slices.ContainsFunc(w.volumesOf(pod.Spec), w.cluster.isExclusive):
		edit = api.Edit{Code: api.EditVolume, Text: "have the driver of its volume delete the pods of a lost Node, or move its data to " + localClaim}
	case w.byOperator():
		edit = api.Edit{Code: api.EditReplicas, Text: "have its operator " + replicas}
	case w.Kind == StatefulSet:
		edit = api.Edit{Code: api.EditReplicas, Text: "make it a Deployment, or " + replicas}
	case pods.ReasonToKeep(withoutVolumes, rolling) != "":
		edit = api.Edit{Code: api.EditToleration, Text: "remove its toleration of " + kube.TaintUnreachable}
	case w.Spec.Strategy.Type == "Recreate" && pods.ReasonToKeep(pod.NodePod, rolling) == "":
		edit = api.Edit{Code: api.EditRecreate, Text: "if two of its pods may run at once, change its strategy from Recreate to RollingUpdate"}
		edit.Commands = []string{w.patchCommand(object{"strategy": object{"type": "RollingUpdate"}})}
	case len(w.volumesOf(pod.Spec))+len(sourcesOf(pod.Spec, "nfs")) > 0:
		edit = api.Edit{Code: api.EditNFS, Text: "to return sooner, move its data from the shared volume to " + localClaim + ", or " + replicas}
	default:
		return nil
	}
	return []api.Edit{edit}
}

// joinEdits returns the first edit, and names the others in its text. Their commands are safe only after the first.
func (w workload) joinEdits(edits []api.Edit) *api.Edit {
	if len(edits) == 0 {
		return nil
	}
	first := edits[0]
	for _, next := range edits[1:] {
		first.Text += ". After that: " + next.Text
	}
	for _, owner := range w.Metadata.OwnerReferences {
		if owner.Controller && first.Commands != nil {
			first.Text += ". Change that in the " + owner.Kind + " " + owner.Name + ", whose operator would undo an edit of the " + w.Kind
			first.Commands = nil
		}
	}
	return &first
}

// whyPinnedEverywhere names a rule that keeps some workloads off all other hosts, or returns "".
func (w workload) whyPinnedEverywhere(users claims.Consumers, own Host) (why string) {
	if w.isApplication() {
		return ""
	}
	for _, h := range w.cluster.Hosts {
		if h.Node.Name == own.Node.Name || h.Removed {
			continue
		}
		if why = users.WhyUnfit(h.Node); why == "" {
			return ""
		}
	}
	return why
}

// unpinCommands removes a pin to a host's name. Any other rule may stand for hardware, and a pin may be all that keeps
// a pod with its files.
func (w workload) unpinCommands(h Host) []string {
	patch := object{}
	if w.Spec.Template.Spec.NodeName != "" {
		patch["nodeName"] = nil
	}
	if w.nodeSelector[hostnameLabel] != "" {
		patch["nodeSelector"] = object{hostnameLabel: nil}
	}
	readsFiles := slices.ContainsFunc(w.needs.Paths, func(p podspec.Path) bool { return p.Data })
	if len(patch) == 0 || w.byOperator() || len(w.loosePaths()) > 0 || readsFiles {
		return nil
	}
	return w.commandsFor(podPatch(patch), h)
}

// claimCommands turns each writable hostPath into a claim of the same directory, so that no file is copied. It returns
// nil unless relevo could then take these directories away from their host. relevo creates the volumes itself: it will
// replace them, so a manifest of one could not be applied again.
func (w workload) claimCommands(h Host) (commands []string) {
	if w.byOperator() || w.isApplication() || w.Spec.Replicas != 1 || !h.Member {
		return nil
	}
	var volumes []object
	for _, volume := range (claims.Consumers{w.consumer}).Templates()[0].Spec.Volumes {
		if volume.HostPath == nil || !slices.Contains(w.hostPaths(), path.Clean(volume.HostPath.Path)) {
			continue
		}
		dir := path.Clean(volume.HostPath.Path)
		claim := w.Metadata.Name + "-" + volume.Name
		ref := w.Metadata.Namespace + "/" + claim
		adopted := claims.Adopted(w.Metadata.Namespace, claim, dir, h.Node)
		existing, named := w.cluster.volumes[ref]
		nameTaken := named && (existing.Metadata.Name != adopted.Metadata.Name || existing.Path() != dir)
		if strings.HasPrefix(volume.HostPath.Type, "File") || nameTaken || !w.cluster.canMove(adopted, h) || w.cluster.countHostPathsAt(dir) > 1 {
			return nil
		}
		commands = append(commands,
			"sudo relevo volume adopt "+ref+" "+quoteWord(h.Name+":"+dir),
			"echo "+quoteJSON(claimManifest(adopted))+" | kubectl apply --server-side -f -")
		volumes = append(volumes, object{"name": volume.Name, "hostPath": nil, "persistentVolumeClaim": object{"claimName": claim}})
	}
	if volumes == nil {
		return nil
	}
	// Otherwise two pods would write to the directory. An apply cannot remove the defaults in rollingUpdate, so this
	// patch is apart from the next, which a commit can replace.
	if w.Kind == Deployment && w.Spec.Strategy.Type != "Recreate" {
		commands = append(commands, w.patchCommand(object{"strategy": object{"type": "Recreate", "rollingUpdate": nil}}))
	}
	return append(commands, w.commandsFor(podPatch(object{"volumes": volumes}), h)...)
}

// claimManifest returns the claim of an adopted volume. Nothing changes it, and without that volume it stays Pending, so
// that no pod starts empty.
func claimManifest(volume claims.Volume) object {
	return object{
		"apiVersion": "v1",
		"kind":       "PersistentVolumeClaim",
		"metadata":   object{"namespace": volume.Spec.ClaimRef.Namespace, "name": volume.Spec.ClaimRef.Name},
		"spec": object{
			"accessModes":      volume.Spec.AccessModes,
			"resources":        object{"requests": volume.Spec.Capacity},
			"storageClassName": "",
			"volumeName":       volume.Metadata.Name,
		},
	}
}

// canMove reports whether a protection would take the directory of a volume from a host, as far as its path tells.
func (x *index) canMove(volume claims.Volume, h Host) bool {
	if steps.IsSystemPath(volume.Path()) || steps.IsManagedPath(volume.Path()) {
		return false
	}
	for _, view := range x.Records {
		if slices.ContainsFunc(claims.Originals(view.Record), func(other claims.Volume) bool { return volume.Displaces(other, h.Node) }) {
			return false
		}
	}
	return !slices.ContainsFunc(x.Volumes, func(other Volume) bool { return volume.Displaces(other.Volume, h.Node) })
}

// countHostPathsAt counts the hostPath volumes of all workloads that overlap a directory. Monitors mount the root.
func (x *index) countHostPathsAt(dir string) (n int) {
	for _, controller := range x.controllers {
		for _, source := range sourcesOf(controller.Spec.Template.Spec, "hostPath") {
			if source.Path != "/" && steps.Overlap(dir, source.Path) {
				n++
			}
		}
	}
	return n
}

func podPatch(spec object) object { return object{"template": object{"spec": spec}} }

// commandsFor changes the workload's spec, waits for its new pod, and protects it if its host can have a copy.
func (w workload) commandsFor(spec object, h Host) []string {
	commands := []string{w.patchCommand(spec), w.kubectl("rollout status") + " --timeout=5m"}
	if w.cluster.whyNoCopy(h) != "" {
		return commands
	}
	return append(commands, strings.Trim(api.ProtectCommand(w.title), "`"))
}

func (w workload) patchCommand(spec object) string {
	return w.kubectl("patch") + " -p " + quoteJSON(object{"spec": spec})
}

func (w workload) kubectl(verb string) string {
	return "kubectl -n " + w.Metadata.Namespace + " " + verb + " " + strings.ToLower(w.Kind) + " " + w.Metadata.Name
}

// quoteWord returns a host and a path as one word of a shell.
func quoteWord(text string) string {
	if strings.Trim(strings.ToLower(text), "abcdefghijklmnopqrstuvwxyz0123456789:/._-") == "" {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// quoteJSON returns an object as one word of a shell. Its spaces let a terminal wrap it without harm.
func quoteJSON(value object) string {
	text, _ := json.MarshalIndent(value, "", "") // Plain data cannot fail.
	return "'" + strings.NewReplacer(",\n", ", ", "\n", "", "'", `\u0027`).Replace(string(text)) + "'"
}
