package apps

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/apps/folder"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/storage"
	"relevo.dev/relevo/agent/storage/plan"
)

// planRelease renders the objects of an install or update from the folder and the answers, and validates them with a
// dry run of the API. It lists in the plan what is created and deleted.
func (d *draft) planRelease(ctx context.Context) error {
	f := d.source
	installed := d.Record.Release
	var namespace storage.Metadata
	var plain storage.ConfigMap
	var passwords secret
	all, err := d.workload.env.Records.List(ctx, d.workload.RecordQuery())
	if err != nil {
		return err
	}
	old, err := loadRelease(ctx, d.Kube, d.Record.Name, &installed)
	if err != nil {
		return err
	}
	for path, into := range map[string]any{
		"":                              &namespace,
		"/configmaps/" + folder.Answers: &plain,
		"/secrets/" + folder.Passwords:  &passwords,
	} {
		if err := d.Kube.Get(ctx, namespacePath(d.Record.Name, path), into); err != nil {
			return err
		}
	}
	namespaceExists := namespace.Metadata.UID != ""
	switch {
	case namespace.Metadata.DeletionTimestamp != "":
		d.Refuse("the namespace %s is being deleted: try again when `kubectl get namespace %[1]s` finds it no more",
			folder.Namespace(d.Record.Name))
	case namespaceExists && namespace.Metadata.Labels[folder.Label] != d.Record.Name:
		d.Refuse("the namespace %s is there, and relevo has not made it: delete it, or copy the folder to %s under another name",
			folder.Namespace(d.Record.Name), folder.Own)
	case d.IsNew() && len(all) >= storage.MaxRecords:
		d.Refuse("a cluster can have %d applications: purge one", storage.MaxRecords)
	}
	before := map[string]string{}
	maps.Copy(before, plain.Data)
	for key, value := range passwords.Data {
		before[key] = string(value)
	}
	answers, wrong := f.ResolveAnswers(d.Request.App.Answers, before)
	address := d.planAddress(f)
	d.NextRelease = &plan.Release{
		Number:  installed.Number + 1,
		Info:    f.AppInfo,
		Sum:     f.Checksum(),
		Own:     f.Own,
		Data:    f.Data,
		Level:   f.Level,
		Address: address,
	}
	d.Plan.Obstacles = append(d.Plan.Obstacles, wrong...)
	if len(d.Plan.Obstacles) > 0 {
		return nil
	}
	d.objects = f.Render(answers, address, d.VIP)
	d.Plan.Before = installed.Info.Version
	d.NewLogins = generatedLogins(f, answers, before, d.Request.App.Answers)
	if isOlderVersion(f.Version, d.Plan.Before) {
		d.Plan.Warnings = append(d.Plan.Warnings, "this goes back from "+d.Plan.Before+" to "+f.Version+", which may not read the data")
	}
	if address.Port < 30000 || address.Port > 32767 { // the API does not tell its range, and checks it in no dry run
		d.Plan.Warnings = append(d.Plan.Warnings, fmt.Sprintf("Kubernetes will refuse the port %d, unless you have widened its --service-node-port-range from 30000-32767",
			address.Port))
	}
	if uncopied := folder.TemplatesOf(d.objects).HostPathWarning(); uncopied != "" {
		d.Plan.Warnings = append(d.Plan.Warnings, uncopied)
	}
	if f.Level != folder.Restricted {
		d.Plan.Warnings = append(d.Plan.Warnings, "its pods get the rights of Pod Security "+f.Level+": "+f.LevelWhy)
	}
	if d.IsNew() {
		volume, claim := folder.VolumeOf(d.Record.Name, "")
		d.Plan.Makes = []string{"namespace/" + folder.Namespace(d.Record.Name), volume.Ref(), claim.Ref()}
	}
	for _, object := range old {
		if !d.Record.Removed &&
			!slices.ContainsFunc(d.objects, func(n folder.Object) bool { return n.Ref() == object.Ref() }) {
			d.Plan.Goes = append(d.Plan.Goes, object.Ref())
		}
	}
	if err := d.checkAddress(ctx, address); err != nil || len(d.Plan.Obstacles) > 0 {
		return err
	}
	for _, object := range d.objects {
		if err := d.dryRun(ctx, object, namespaceExists); err != nil {
			return err
		}
	}
	d.NothingToDo = d.Request.Verb == api.VerbAppUpdate &&
		d.Record.PendingRelease == nil &&
		installed.Sum == d.NextRelease.Sum &&
		storage.EqualJSON(old, d.objects) &&
		len(d.Plan.Makes)+len(d.Plan.ByHand) == 0 &&
		d.Request.App.Every+d.Request.App.CopyOn == ""
	return nil
}

// planAddress returns the application's host name and port: from the request, else from the installed release, else
// the defaults.
func (d *draft) planAddress(f *folder.Folder) plan.Address {
	spec := d.Request.App
	address := d.Record.Release.Address
	address.Scheme = f.MainPort().Name
	address.Port = cmp.Or(spec.Port, address.Port, f.MainPort().NodePort)
	address.Host = cmp.Or(strings.TrimSuffix(strings.ToLower(spec.Host), ".local"), address.Host, d.Record.Name)
	address.Cloudy = address.Cloudy || d.Record.Release.Number == 0
	if spec.Cloudy != nil {
		address.Cloudy = *spec.Cloudy
	}
	if spec.Domains != nil {
		address.Domains = *spec.Domains
	}
	if !folder.ValidName(address.Host) {
		d.Refuse("%.70q can be no host name: give letters, digits and hyphens", spec.Host)
	}
	return address
}

// generatedLogins returns the new user names and generated passwords, to be shown once; nil if no password was
// generated. before has the answers of the installed release, and given those that the operator has typed.
func generatedLogins(f *folder.Folder, answers, before, given map[string]string) (out []api.AppLogin) {
	anyGenerated := false
	for _, question := range f.Questions {
		_, had := before[question.Key]
		generated := question.Type == api.AskPassword &&
			!slices.Contains(slices.Collect(maps.Values(given)), answers[question.Key])
		if !had && (generated || question.Type == api.AskName) {
			out = append(out, api.AppLogin{Label: question.Label, Value: answers[question.Key]})
			anyGenerated = anyGenerated || generated
		}
	}
	if !anyGenerated {
		return nil
	}
	return out
}

// checkAddress refuses a port or a name that somebody else has.
func (d *draft) checkAddress(ctx context.Context, address plan.Address) error {
	if _, member := d.Hosts.Member(address.Host); member {
		d.Refuse("%s.local is the name of a host: choose another with --host", address.Host)
	}
	var services kube.APIServiceList
	err := d.Kube.Get(ctx, "/api/v1/services", &services)
	for _, s := range services.Items {
		if s.Namespace == folder.Namespace(d.Record.Name) {
			continue
		}
		if strings.EqualFold(s.Annotations["relevo.dev/host"], address.Host) {
			d.Refuse("%s.local is the name of the Service %s/%s: choose another with --host",
				address.Host, s.Namespace, s.Name)
		}
		for _, taken := range s.Spec.Ports {
			mine := func(object folder.Object) bool {
				return slices.ContainsFunc(object.NodePorts(), func(p folder.Port) bool {
					return p.NodePort == taken.NodePort
				})
			}
			if taken.NodePort == address.Port {
				d.Refuse("the port %d is taken by the Service %s/%s: choose another with --port",
					address.Port, s.Namespace, s.Name)
			} else if slices.ContainsFunc(d.objects, mine) {
				d.Refuse("the port %d is taken by the Service %s/%s: change that, or copy the folder to %s and change it there",
					taken.NodePort, s.Namespace, s.Name, folder.Own)
			}
		}
	}
	return err
}

// dryRun has the API validate an object, and notes in the plan whether it is new or was changed by hand. While the
// application's namespace does not exist, the object is tried in "default" under another name.
func (d *draft) dryRun(ctx context.Context, object folder.Object, namespaceExists bool) error {
	namespace := folder.Namespace(d.Record.Name)
	tried := object
	if !namespaceExists {
		namespace = "default"
		tried = maps.Clone(object)
		meta, _ := object["metadata"].(map[string]any)
		meta = maps.Clone(meta)
		meta["name"] = "relevo-" + object.Name()[:min(len(object.Name()), 40)] + "-try"
		tried["metadata"] = meta
	}
	var existing storage.Metadata
	var changed []string
	path, err := objectPath(ctx, d.Kube, namespace, tried)
	if err == nil {
		changed, err = d.Kube.Conflicts(ctx, path, tried)
	}
	if err == nil && namespaceExists {
		err = d.Kube.Get(ctx, path, &existing)
	}
	for _, field := range changed {
		d.Plan.ByHand = append(d.Plan.ByHand, object.Ref()+": "+field)
	}
	if existing.Metadata.UID == "" {
		d.Plan.Makes = append(d.Plan.Makes, object.Ref())
	}
	switch {
	case kube.Refused(err):
		d.Refuse("Kubernetes refuses %s: %s", object.Ref(), strings.ReplaceAll(err.Error(), tried.Name(), object.Name()))
	case namespaceExists: // the rules of default say nothing of another namespace
		return err
	}
	return nil
}
