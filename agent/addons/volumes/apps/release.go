package apps

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/apps/folder"
	"relevo.dev/relevo/agent/addons/volumes/storage"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

// planRelease prepares an install or update. It renders the Kubernetes objects from the application's manifests and
// the user's answers into d.objects, sets d.NextRelease, and validates the objects by a server-side dry run. It lists
// in the plan what is created and deleted, and sets d.NothingToDo for an update that changes nothing.
func (d *draft) planRelease(ctx context.Context) error {
	source := d.source
	current := d.Record.Release
	namespaceExists, err := d.checkNamespace(ctx)
	if err != nil {
		return err
	}
	currentObjects, err := loadRelease(ctx, d.Kube, d.Record.Name, &current)
	if err != nil {
		return err
	}
	currentAnswers, err := d.loadAnswers(ctx)
	if err != nil {
		return err
	}
	answers, invalidAnswers := source.ResolveAnswers(d.Request.App.Answers, currentAnswers)
	address := d.planAddress(source)
	d.NextRelease = &plan.Release{
		Number:  current.Number + 1,
		Info:    source.AppInfo,
		Sum:     source.Checksum(),
		Own:     source.Own,
		Data:    source.Data,
		Level:   source.Level,
		Address: address,
	}
	d.Plan.Obstacles = append(d.Plan.Obstacles, invalidAnswers...)
	var class ingressClass
	if address.HasIngress() && !d.Refused() {
		class, err = d.planHTTPS(ctx)
	}
	if err != nil || d.Refused() {
		return err
	}

	d.objects = source.Render(answers, address, d.VIP, class.Metadata.Name)
	if err := d.addRedirection(ctx, class); err != nil {
		return err
	}
	d.NewLogins = generatedLogins(source, answers, currentAnswers, d.Request.App.Answers)
	d.describeRelease(currentObjects)
	d.describeAddress()
	if err := d.checkIngressHost(ctx, address); err != nil {
		return err
	}
	if err := d.checkAddress(ctx, address); err != nil {
		return err
	}
	if d.Refused() { // The host name or a port is taken.
		return nil
	}
	for _, object := range d.objects {
		if err := d.dryRun(ctx, object, namespaceExists); err != nil {
			return err
		}
	}

	sameRelease := current.Sum == d.NextRelease.Sum && storage.EqualJSON(currentObjects, d.objects)
	// No update was interrupted, and no object is missing or was edited by hand.
	intact := d.Record.PendingRelease == nil && len(d.Plan.Makes) == 0 && len(d.Plan.ByHand) == 0
	sameCopySettings := d.Request.App.Every == "" && d.Request.App.CopyOn == ""
	d.NothingToDo = d.Request.Verb == api.VerbAppUpdate && sameRelease && intact && sameCopySettings
	return nil
}

// checkNamespace reports whether the application's namespace exists. It refuses one that is being deleted or is not
// relevo's, and a new application beyond the limit.
func (d *draft) checkNamespace(ctx context.Context) (exists bool, err error) {
	records, err := d.workload.env.Records.List(ctx, d.workload.RecordQuery())
	if err != nil {
		return false, err
	}
	var namespace storage.Metadata
	if err := d.Kube.Get(ctx, namespacePath(d.Record.Name, ""), &namespace); err != nil {
		return false, err
	}
	exists = namespace.Metadata.UID != "" // Get leaves the value empty if there is no such object.
	switch {
	case namespace.Metadata.DeletionTimestamp != "":
		d.Refuse("the namespace %s is being deleted: try again when `kubectl get namespace %[1]s` no longer finds it",
			folder.Namespace(d.Record.Name))
	case exists && namespace.Metadata.Labels[folder.Label] != d.Record.Name:
		d.Refuse("the namespace %s exists, and relevo has not made it: delete it, or copy the folder to %s under another name",
			folder.Namespace(d.Record.Name), folder.Own)
	case d.IsNew() && len(records) >= maxApplications:
		d.Refuse("a cluster can have %d applications: purge one", maxApplications)
	case d.IsNew():
		d.RequireRoom(0)
	}
	return exists, nil
}

// loadAnswers returns the answers and passwords that an earlier install has stored in the application's namespace.
func (d *draft) loadAnswers(ctx context.Context) (map[string]string, error) {
	var plain storage.ConfigMap
	if err := d.Kube.Get(ctx, namespacePath(d.Record.Name, "/configmaps/"+folder.Answers), &plain); err != nil {
		return nil, err
	}
	var passwords secret
	if err := d.Kube.Get(ctx, namespacePath(d.Record.Name, "/secrets/"+folder.Passwords), &passwords); err != nil {
		return nil, err
	}
	answers := map[string]string{}
	maps.Copy(answers, plain.Data)
	for key, value := range passwords.Data {
		answers[key] = string(value)
	}
	return answers, nil
}

// describeRelease adds to the plan the risks of the new release, what a first install creates beside the manifests,
// and which of the current objects are deleted.
func (d *draft) describeRelease(currentObjects []folder.Object) {
	source := d.source
	d.Plan.Before = d.Record.Release.Info.Version
	if isOlderVersion(source.Version, d.Plan.Before) {
		d.Warn("this goes back from " + d.Plan.Before + " to " + source.Version + ", which may not read the data")
	}
	// The API does not tell its range of node ports, and a dry run does not check it.
	if port := d.NextRelease.Address.Port; !d.NextRelease.Address.HasIngress() && (port < 30000 || port > 32767) {
		d.Warn(fmt.Sprintf("Kubernetes will refuse the port %d, unless you have widened its --service-node-port-range from 30000-32767", port))
	}
	d.Warn(folder.TemplatesOf(d.objects).HostPathWarning())
	if source.Level != folder.Restricted {
		d.Warn("its pods get the rights of Pod Security " + source.Level + ": " + source.LevelWhy)
	}
	if d.IsNew() {
		volume, claim := folder.VolumeOf(d.Record.Name, "") // Only their names are used, so they need no path.
		d.Plan.Makes = []string{"namespace/" + folder.Namespace(d.Record.Name), volume.Ref(), claim.Ref()}
	}
	for _, object := range currentObjects {
		stays := slices.ContainsFunc(d.objects, func(next folder.Object) bool { return next.Ref() == object.Ref() })
		if !stays && !d.Record.Removed { // The objects of a removed application are gone already.
			d.Plan.Goes = append(d.Plan.Goes, object.Ref())
		}
	}
}

// planAddress returns the application's host name and port: from the request, else from the installed release, else
// the defaults. The address also says whether the application is announced to Cloudy (a community network's service
// directory) and to peer clusters (Domains). An invalid host name or port adds a refusal to the draft.
func (d *draft) planAddress(source *folder.Folder) plan.Address {
	spec := d.Request.App
	address := d.Record.Release.Address
	if !source.IsSecurableBroker() && wantsHTTPS(spec, d.Record.Release, source) {
		address.Scheme = "https"
		address.Port = plan.HTTPSPort
	} else {
		if address.HasIngress() {
			address.Port = 0
		}
		address.Scheme = source.MainPort().Name // The port is named after its scheme, such as http.
		address.Port = cmp.Or(spec.Port, address.Port, source.MainPort().NodePort)
	}
	switch {
	case source.IsSecurableBroker() && wantsSecureMQTT(spec, d.Record.Release):
		address.Scheme = plan.SecureMQTT
	case address.Scheme == folder.MQTTPort && spec.Plain == nil && d.Record.Release.HasCertificate():
		d.Refuse("it has TLS, and its app.yaml here lacks `https: true`: add that, or upgrade relevo-apps on this host; with --plain %s", plainRisk)
	}
	address.Host = cmp.Or(strings.TrimSuffix(strings.ToLower(spec.Host), ".local"), address.Host, d.Record.Name)
	address.Cloudy = address.Cloudy || d.Record.Release.Number == neverInstalled // A first install is announced to Cloudy by default.
	if spec.Cloudy != nil {
		address.Cloudy = *spec.Cloudy
	}
	if spec.Domains != nil {
		address.Domains = *spec.Domains
	}
	if !folder.ValidName(address.Host) {
		d.Refuse("%.70q is not a valid host name: give letters, digits and hyphens", spec.Host)
	}
	if spec.Port < 0 || spec.Port > math.MaxUint16 || spec.Port == plan.HTTPSPort {
		d.Refuse("%d is not a node port: give one from 30000 to 32767, or leave it out", spec.Port)
	}
	return address
}

// generatedLogins returns the new user names and generated passwords, to be shown once; nil if no password was
// generated. before has the answers of the installed release, and given those that the operator has typed.
func generatedLogins(source *folder.Folder, answers, before, given map[string]string) (out []api.AppLogin) {
	anyGenerated := false
	for _, question := range source.Questions {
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

// checkAddress adds a refusal to the draft if the application's .local host name or one of its node ports is already
// used by a member or by another namespace's Service.
func (d *draft) checkAddress(ctx context.Context, address plan.Address) error {
	if _, member := d.Hosts.Member(address.Host); member {
		d.Refuse("%s.local is the name of a host: choose another with --host", address.Host)
	} else if d.Record.Removed || address.Host != d.Record.Release.Address.Host {
		if at := d.Hosts.ResolveLocal(ctx, address.Host); at.IsValid() && at.String() != d.VIP {
			d.Refuse("%s.local already leads to %v: choose another name with --host", address.Host, at)
		}
	}
	var services kube.APIServiceList
	err := d.Kube.Get(ctx, "/api/v1/services", &services)
	for _, service := range services.Items {
		if service.Namespace == folder.Namespace(d.Record.Name) {
			continue
		}
		if strings.EqualFold(service.Annotations["relevo.dev/host"], address.Host) {
			d.Refuse("%s.local is the name of the Service %s/%s: choose another with --host",
				address.Host, service.Namespace, service.Name)
		}
		for _, taken := range service.Spec.Ports {
			usesPort := func(object folder.Object) bool {
				return slices.ContainsFunc(object.NodePorts(), func(p folder.Port) bool {
					return p.NodePort == taken.NodePort
				})
			}
			// --port changes only the main port. Any other is fixed in the manifests, so the advice differs.
			if taken.NodePort == address.Port {
				d.Refuse("the port %d is taken by the Service %s/%s: choose another with --port",
					address.Port, service.Namespace, service.Name)
			} else if slices.ContainsFunc(d.objects, usesPort) {
				d.Refuse("the port %d is taken by the Service %s/%s: change that, or copy the folder to %s and change it there",
					taken.NodePort, service.Namespace, service.Name, folder.Own)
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
		// The name must not match an object of the user's, and is cut to stay within Kubernetes' 63 characters.
		meta["name"] = "relevo-" + object.Name()[:min(len(object.Name()), 40)] + "-try"
		tried["metadata"] = meta
	}
	var existing storage.Metadata
	var changed []string
	path, err := objectPath(ctx, d.Kube, namespace, tried)
	if err == nil {
		// This is the dry run of the apply. It returns the fields that somebody else has set.
		changed, err = d.Kube.Conflicts(ctx, path, tried)
	}
	if err == nil && namespaceExists {
		err = d.Kube.Get(ctx, path, &existing)
	}
	for _, field := range changed {
		d.Plan.ByHand = append(d.Plan.ByHand, object.Ref()+": "+field)
	}
	if existing.Metadata.UID == "" { // The object does not exist yet.
		d.Plan.Makes = append(d.Plan.Makes, object.Ref())
	}
	switch {
	case kube.Refused(err):
		d.Refuse("Kubernetes refuses %s: %s", object.Ref(), strings.ReplaceAll(err.Error(), tried.Name(), object.Name()))
	case namespaceExists: // Other errors count only in the real namespace: "default" may have other policies.
		return err
	}
	return nil
}
