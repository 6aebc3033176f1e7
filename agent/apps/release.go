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

// planRelease makes the objects of an install or an update, and has the API try them.
func (d *draft) planRelease(ctx context.Context) error {
	f, was := d.source, d.Record.Release
	var namespace storage.Metadata
	var plain storage.ConfigMap
	var passwords secret
	all, err := d.workload.env.Records.List(ctx, d.workload.RecordQuery())
	if err != nil {
		return err
	}
	old, err := loadRelease(ctx, d.Kube, d.Record.Name, &was)
	if err != nil {
		return err
	}
	for path, into := range map[string]any{"": &namespace, "/configmaps/" + folder.Answers: &plain, "/secrets/" + folder.Passwords: &passwords} {
		if err := d.Kube.Get(ctx, in(d.Record.Name, path), into); err != nil {
			return err
		}
	}
	there := namespace.Metadata.UID != ""
	switch {
	case namespace.Metadata.DeletionTimestamp != "":
		d.Refuse("the namespace %s is being deleted: try again when `kubectl get namespace %[1]s` finds it no more", folder.Namespace(d.Record.Name))
	case there && namespace.Metadata.Labels[folder.Label] != d.Record.Name:
		d.Refuse("the namespace %s is there, and relevo has not made it: delete it, or copy the folder to %s under another name", folder.Namespace(d.Record.Name), folder.Own)
	case d.IsNew() && len(all) >= storage.MaxRecords:
		d.Refuse("a cluster can have %d applications: purge one", storage.MaxRecords)
	}
	before := map[string]string{}
	maps.Copy(before, plain.Data)
	for key, value := range passwords.Data {
		before[key] = string(value)
	}
	answers, wrong := f.Answer(d.Request.App.Answers, before)
	at := d.address(f)
	d.Next = &plan.Release{Number: was.Number + 1, Info: f.AppInfo, Sum: f.Sum(), Own: f.Own, Data: f.Data, Level: f.Level, Address: at}
	if d.Plan.Obstacles = append(d.Plan.Obstacles, wrong...); len(d.Plan.Obstacles) > 0 {
		return nil
	}
	d.objects, d.Plan.Before, d.NewLogins = f.Render(answers, at, d.VIP), was.Info.Version, logins(f, answers, before, d.Request.App.Answers)
	if older(f.Version, d.Plan.Before) {
		d.Plan.Warnings = append(d.Plan.Warnings, "this goes back from "+d.Plan.Before+" to "+f.Version+", which may not read the data")
	}
	if at.Port < 30000 || at.Port > 32767 { // the API does not tell its range, and checks it in no dry run
		d.Plan.Warnings = append(d.Plan.Warnings, fmt.Sprintf("Kubernetes will refuse the port %d, unless you have widened its --service-node-port-range from 30000-32767", at.Port))
	}
	if uncopied := folder.TemplatesOf(d.objects).Uncopied(); uncopied != "" {
		d.Plan.Warnings = append(d.Plan.Warnings, uncopied)
	}
	if f.Level != folder.Restricted {
		d.Plan.Warnings = append(d.Plan.Warnings, "its pods get the rights of Pod Security "+f.Level+": "+f.LevelWhy)
	}
	if d.IsNew() {
		volume, claim := folder.VolumeOf(d.Record.Name, "")
		d.Plan.Makes = []string{"namespace/" + folder.Namespace(d.Record.Name), volume.Ref(), claim.Ref()}
	}
	for _, o := range old {
		if !d.Record.Removed && !slices.ContainsFunc(d.objects, func(n folder.Object) bool { return n.Ref() == o.Ref() }) {
			d.Plan.Goes = append(d.Plan.Goes, o.Ref())
		}
	}
	if err := d.checkAddress(ctx, at); err != nil || len(d.Plan.Obstacles) > 0 {
		return err
	}
	for _, o := range d.objects {
		if err := d.try(ctx, o, there); err != nil {
			return err
		}
	}
	d.Idle = d.Request.Verb == api.VerbAppUpdate && d.Record.Half == nil && was.Sum == d.Next.Sum && storage.Same(old, d.objects) && len(d.Plan.Makes)+len(d.Plan.ByHand) == 0 && d.Request.App.Every+d.Request.App.CopyOn == ""
	return nil
}

func (d *draft) address(f *folder.Folder) plan.Address {
	spec, at := d.Request.App, d.Record.Release.Address
	at.Scheme, at.Port = f.Door().Name, cmp.Or(spec.Port, at.Port, f.Door().NodePort)
	at.Host = cmp.Or(strings.TrimSuffix(strings.ToLower(spec.Host), ".local"), at.Host, d.Record.Name)
	if at.Cloudy = at.Cloudy || d.Record.Release.Number == 0; spec.Cloudy != nil {
		at.Cloudy = *spec.Cloudy
	}
	if spec.Domains != nil {
		at.Domains = *spec.Domains
	}
	if !folder.ValidName(at.Host) {
		d.Refuse("%.70q can be no host name: give letters, digits and hyphens", spec.Host)
	}
	return at
}

// logins returns the passwords that were made up, after the names that belong to them.
func logins(f *folder.Folder, answers, before, given map[string]string) (out []api.AppLogin) {
	secret := false
	for _, q := range f.Questions {
		_, had := before[q.Key]
		madeUp := q.Type == api.AskPassword && !slices.Contains(slices.Collect(maps.Values(given)), answers[q.Key])
		if !had && (madeUp || q.Type == api.AskName) {
			out, secret = append(out, api.AppLogin{Label: q.Label, Value: answers[q.Key]}), secret || madeUp
		}
	}
	if !secret {
		return nil
	}
	return out
}

// checkAddress refuses a port or a name that somebody else has.
func (d *draft) checkAddress(ctx context.Context, at plan.Address) error {
	if _, member := d.Hosts.Member(at.Host); member {
		d.Refuse("%s.local is the name of a host: choose another with --host", at.Host)
	}
	var services kube.APIServiceList
	err := d.Kube.Get(ctx, "/api/v1/services", &services)
	for _, s := range services.Items {
		if s.Namespace == folder.Namespace(d.Record.Name) {
			continue
		}
		if strings.EqualFold(s.Annotations["relevo.dev/host"], at.Host) {
			d.Refuse("%s.local is the name of the Service %s/%s: choose another with --host", at.Host, s.Namespace, s.Name)
		}
		for _, taken := range s.Spec.Ports {
			mine := func(o folder.Object) bool {
				return slices.ContainsFunc(o.NodePorts(), func(p folder.Port) bool { return p.NodePort == taken.NodePort })
			}
			if taken.NodePort == at.Port {
				d.Refuse("the port %d is taken by the Service %s/%s: choose another with --port", at.Port, s.Namespace, s.Name)
			} else if slices.ContainsFunc(d.objects, mine) {
				d.Refuse("the port %d is taken by the Service %s/%s: change that, or copy the folder to %s and change it there", taken.NodePort, s.Namespace, s.Name, folder.Own)
			}
		}
	}
	return err
}

// try has the API check an object, and notes whether it is new or was changed by hand. Without its namespace it is
// tried in default, under another name.
func (d *draft) try(ctx context.Context, o folder.Object, inOwn bool) error {
	namespace, tried := folder.Namespace(d.Record.Name), o
	if !inOwn {
		namespace, tried = "default", maps.Clone(o)
		meta, _ := o["metadata"].(map[string]any)
		meta = maps.Clone(meta)
		meta["name"], tried["metadata"] = "relevo-"+o.Name()[:min(len(o.Name()), 40)]+"-try", meta
	}
	var now storage.Metadata
	var changed []string
	path, err := objectPath(ctx, d.Kube, namespace, tried)
	if err == nil {
		changed, err = d.Kube.Conflicts(ctx, path, tried)
	}
	if err == nil && inOwn {
		err = d.Kube.Get(ctx, path, &now)
	}
	for _, field := range changed {
		d.Plan.ByHand = append(d.Plan.ByHand, o.Ref()+": "+field)
	}
	if now.Metadata.UID == "" {
		d.Plan.Makes = append(d.Plan.Makes, o.Ref())
	}
	switch {
	case kube.Refused(err):
		d.Refuse("Kubernetes refuses %s: %s", o.Ref(), strings.ReplaceAll(err.Error(), tried.Name(), o.Name()))
	case inOwn: // the rules of default say nothing of another namespace
		return err
	}
	return nil
}
