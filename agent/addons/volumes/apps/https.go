package apps

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/apps/folder"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

const (
	ingressesPath      = "/apis/networking.k8s.io/v1/ingresses"
	ingressClassesPath = "/apis/networking.k8s.io/v1/ingressclasses"
	traefikController  = "traefik.io/ingress-controller"
	// controllerTimeout limits a connection to the ingress controller.
	controllerTimeout = 2 * time.Second
	// plainRisk says what a plain port costs.
	plainRisk = "passwords cross the LAN unencrypted"
)

// ingressClass has the fields of an IngressClass that relevo reads.
type ingressClass struct {
	Metadata kube.ObjectMeta
	Spec     struct{ Controller string }
}

// wantsHTTPS reports whether a release is to be served through an Ingress. An installed one keeps its kind of address
// unless the owner says otherwise. To name a node port is to ask for it.
func wantsHTTPS(spec *api.AppSpec, installed plan.Release, source *folder.Folder) bool {
	switch {
	case spec.Plain != nil:
		return !*spec.Plain
	case spec.Port != 0:
		return false
	case installed.Number != neverInstalled:
		return installed.Address.HasIngress() && source.MainPort().Name == folder.WebPort
	}
	return source.HTTPS
}

// wantsSecureMQTT reports whether a broker is to do TLS at its port. An installed one stays as it is unless the owner
// says otherwise, since its sensors know only that.
func wantsSecureMQTT(spec *api.AppSpec, installed plan.Release) bool {
	if spec.Plain != nil {
		return !*spec.Plain
	}
	return installed.Number == neverInstalled || installed.HasCertificate()
}

// planHTTPS returns the IngressClass for the next release. Where HTTPS is not possible it refuses, and offers a plain port.
func (d *draft) planHTTPS(ctx context.Context) (ingressClass, error) {
	switch {
	case d.Request.App.Port != 0:
		d.Refuse("--port chooses a plain port, and HTTPS has none: leave one of the two out")
	case d.source.MainPort().Name != folder.WebPort:
		d.Refuse("%s is not opened by HTTP, so it keeps its port: leave --https out", d.Record.Name)
	case !d.source.HTTPS:
		d.Refuse("its app.yaml lacks `https: true`: add that, or upgrade relevo-apps on this host; with --plain %s", plainRisk)
	}
	if d.Refused() {
		return ingressClass{}, nil
	}
	var classes struct{ Items []ingressClass }
	if err := d.Kube.Get(ctx, ingressClassesPath, &classes); err != nil {
		return ingressClass{}, err
	}
	if why := d.whyNoHTTPS(ctx, classes.Items); why != "" {
		d.Refuse("HTTPS needs %s; or choose a plain port with --plain, where %s", why, plainRisk)
		return ingressClass{}, nil
	}
	class := chooseClass(classes.Items)
	if class.Spec.Controller != traefikController {
		d.Warn("relevo does not know whether the ingress controller " + class.Metadata.Name + " keeps it off plain HTTP: " +
			"check that http://" + d.NextRelease.Address.Host + ".local redirects or fails")
	}
	return class, nil
}

// addRedirection has Traefik send plain HTTP to HTTPS, if the cluster has its kinds. The Ingress alone answers 404 there.
func (d *draft) addRedirection(ctx context.Context, class ingressClass) error {
	if class.Spec.Controller != traefikController {
		return nil
	}
	host := d.NextRelease.Address.Host + ".local"
	objects := d.source.Redirection(host, class.Metadata.Name)
	for _, object := range objects {
		switch _, err := objectPath(ctx, d.Kube, folder.Namespace(d.Record.Name), object); {
		case errors.Is(err, kube.ErrKind):
			d.Warn("http://" + host + " answers 404, since a redirect needs the CRDs of Traefik: type https://")
			return nil
		case err != nil:
			return err
		}
	}
	d.objects = append(objects, d.objects...)
	return nil
}

// whyNoHTTPS returns what the cluster lacks for HTTPS, or "".
func (d *draft) whyNoHTTPS(ctx context.Context, classes []ingressClass) string {
	if len(classes) == 0 {
		return "an ingress controller, and this cluster has no IngressClass: install one"
	}
	if d.Record.Release.Address.HasIngress() { // A controller that is down for now must not prevent an update.
		return ""
	}
	address := net.JoinHostPort(d.VIP, strconv.Itoa(plan.HTTPSPort))
	if err := d.Hosts.ProbeTCP(ctx, address, controllerTimeout); err != nil {
		return "the ingress controller at " + address + ", where nothing answers: check its pods and its Service"
	}
	return ""
}

// chooseClass returns the default class, else Traefik's, else the first. There must be one.
func chooseClass(classes []ingressClass) ingressClass {
	isDefault := func(c ingressClass) bool {
		return c.Metadata.Annotations["ingressclass.kubernetes.io/is-default-class"] == "true"
	}
	if i := slices.IndexFunc(classes, isDefault); i >= 0 {
		return classes[i]
	}
	return classes[max(0, slices.IndexFunc(classes, func(c ingressClass) bool { return c.Spec.Controller == traefikController }))]
}

// describeAddress warns of a plain web port, and of a change between that and HTTPS.
func (d *draft) describeAddress() {
	before := d.Record.Release.Address
	next := d.NextRelease.Address
	if d.Record.Release.Number != neverInstalled && d.Record.Release.HasCertificate() != d.NextRelease.HasCertificate() {
		url, _ := before.URLs(d.VIP)
		d.Warn(url + " stops working: change it in bookmarks and clients")
	}
	if next.HasIngress() && next.Domains {
		d.Warn("other domains cannot open it, since it answers by no name but " + next.Host + ".local; with --plain they can, and " + plainRisk)
	}
	switch {
	case next.HasIngress() && !before.HasIngress():
		d.Warn("it answers only by its name, so clients need mDNS, and Cloudy's ring does not show it")
	case next.Scheme == folder.WebPort && d.source.HTTPS:
		d.Warn(fmt.Sprintf("at its plain port %s; with an ingress controller, `sudo relevo app update %s --https` ends that",
			plainRisk, d.Record.Name))
	case next.Scheme == folder.MQTTPort && d.source.HTTPS:
		d.Warn(fmt.Sprintf("at its plain port %s; `sudo relevo app update %s --tls` ends that", plainRisk, d.Record.Name))
	case next.Scheme == folder.WebPort:
		d.Warn("at its plain port " + plainRisk)
	}
}

// checkIngressHost refuses a name that another Ingress has. At a plain port it may share that with one of the owner's.
func (d *draft) checkIngressHost(ctx context.Context, address plan.Address) error {
	before := d.Record.Release.Address
	if !d.Record.Removed && before.Host == address.Host && before.HasIngress() == address.HasIngress() {
		return nil // The owner may have added a route for it since, such as a redirection.
	}
	var ingresses struct {
		Items []struct {
			Metadata kube.ObjectMeta
			Spec     struct{ Rules []struct{ Host string } }
		}
	}
	err := d.Kube.Get(ctx, ingressesPath, &ingresses)
	for _, ingress := range ingresses.Items {
		meta := ingress.Metadata
		ofApplication := meta.Name == folder.Web && meta.Labels[folder.Label] != ""
		isOwn := ofApplication && meta.Namespace == folder.Namespace(d.Record.Name)
		if isOwn || (!ofApplication && !address.HasIngress()) {
			continue
		}
		if slices.Contains(ingress.Spec.Rules, struct{ Host string }{address.Host + ".local"}) {
			d.Refuse("%s.local is the name of the Ingress %s/%s: choose another with --host", address.Host, meta.Namespace, meta.Name)
		}
	}
	return err
}
