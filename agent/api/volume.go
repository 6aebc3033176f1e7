package api

import (
	"context"
	"slices"
	"strings"
	"time"
)

// The verbs for the local volumes of a namespace or a service. To is a [NamespaceApp] or a [ServiceApp]. Both also take
// [VerbAppMove], [VerbAppCopy] and [VerbAppRestore], and [VerbAppStop] cancels these.
const (
	VerbVolumeProtect   Verb = "volume-protect"
	VerbVolumeUnprotect Verb = "volume-unprotect"
)

// VerbVolumeAdopt creates a PersistentVolume for a directory. To is its claim, as NAMESPACE/NAME, and [AppSpec.On] is
// HOST:DIRECTORY.
const VerbVolumeAdopt Verb = "volume-adopt"

// PathVolumes is the question that [Volumes] answers.
const PathVolumes = "/v1/volumes"

// namespacePrefix has a dot, which the name of an application cannot have.
const namespacePrefix = "ns."

// NamespaceApp returns the name under which a protected namespace is kept among the applications.
func NamespaceApp(namespace string) string { return namespacePrefix + namespace }

// ServiceApp returns the name under which the claims of one service are kept, apart from the rest of its namespace.
func ServiceApp(namespace, service string) string { return NamespaceApp(namespace) + "." + service }

// AppNamespace returns the namespace of a [NamespaceApp] or a [ServiceApp], and "" for an ordinary application.
func AppNamespace(name string) string {
	if rest, found := strings.CutPrefix(name, namespacePrefix); found {
		namespace, _, _ := strings.Cut(rest, ".")
		return namespace
	}
	return ""
}

// AppService returns the service of a [ServiceApp], and "" for any other name.
func AppService(name string) string {
	if service, found := strings.CutPrefix(name, ServiceApp(AppNamespace(name), "")); found {
		return service
	}
	return ""
}

// AppSubject returns what messages call an application, or a protected namespace or service.
func AppSubject(name string) string {
	if AppService(name) != "" {
		return "the service " + AppTitle(name)
	}
	if namespace := AppNamespace(name); namespace != "" {
		return "the namespace " + namespace
	}
	return "the application " + name
}

// AppCommand returns a command for an application or a protected namespace, in backquotes. Without a verb it is the one
// that shows its state.
func AppCommand(verb, name string, flags ...string) string {
	words := []string{"sudo", "relevo", "app", verb, name}
	if AppNamespace(name) != "" {
		words = []string{"sudo", "relevo", "volume", verb, AppPath(name)}
	}
	if verb == "" {
		words = words[1:]
	}
	line := strings.Join(append(words, flags...), " ")
	return "`" + strings.Join(strings.Fields(line), " ") + "`"
}

// Volume is a claim that is bound to a directory on one host, and belongs to no application.
type Volume struct {
	Namespace string `json:"namespace"`
	Claim     string `json:"claim"`
	Host      string `json:"host,omitempty"`     // or the Node, if that is no member; "" = unknown
	Bytes     *int64 `json:"bytes,omitempty"`    // in use; null = unknown
	AtLeast   bool   `json:"at_least,omitempty"` // the time did not suffice to count all Bytes
	Managed   bool   `json:"managed"`            // relevo copies it, and backups can have it
	Protected bool   `json:"protected"`          // a second host has a copy
	Accepted  bool   `json:"accepted,omitempty"` // the operator has left it unprotected on purpose
	Excluded  bool   `json:"excluded,omitempty"` // also Accepted, in a namespace that is protected

	App string `json:"app,omitempty"` // the entry of [Volumes.Namespaces] that has it
	// Service is the [ServiceApp] that protects it, or would, with the claims that share a pod with it. It is "" for an
	// excluded claim.
	Service      string   `json:"service,omitempty"`
	ServiceTitle string   `json:"service_title,omitempty"` // its [AppTitle]
	Workloads    []string `json:"workloads,omitempty"`     // the names of those that mount it
	Release      string   `json:"release,omitempty"`       // the Helm release of those

	// LacksEarlierData means that it has replaced a deleted claim, and nobody has decided on the data of that.
	LacksEarlierData bool `json:"lacks_earlier_data,omitempty"`
}

// Volumes lists the local volumes.
type Volumes struct {
	Volumes    []Volume  `json:"volumes"`
	Omitted    int       `json:"omitted,omitempty"` // so many more exist
	Namespaces []App     `json:"namespaces"`        // the protected ones, and the protected services
	AsOf       time.Time `json:"as_of,omitzero"`    // see [Workloads.AsOf]
}

// Volumes returns the local volumes.
func (c *Client) Volumes(ctx context.Context) (Volumes, error) {
	return get[Volumes](ctx, c, "volumes")
}

// WithNamespaces returns the applications and the protected namespaces.
func (all Apps) WithNamespaces() []App { return slices.Concat(all.Apps, all.Namespaces) }
