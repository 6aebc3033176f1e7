package plan

import (
	"strconv"
)

// AppLabel has the name of an application on all its objects and pods.
const AppLabel = "relevo.dev/app"

// Here is the value of the label on the one Node that has the data.
const Here = "here"

// HTTPSPort is the port of an application behind an Ingress. It is no node port.
const HTTPSPort = 443

// Address tells where an application is found.
type Address struct {
	Scheme  string `json:"scheme"`
	Host    string `json:"host"` // before .local
	Port    int    `json:"port"`
	Cloudy  bool   `json:"cloudy,omitempty"`
	Domains bool   `json:"domains,omitempty"`
}

// HasIngress reports whether the application is served by HTTPS through an Ingress. Stored records have no field
// for that.
func (a Address) HasIngress() bool { return a.Scheme == "https" && a.Port == HTTPSPort }

// SecureMQTT is the scheme of a broker that does TLS at its node port.
const SecureMQTT = "mqtts"

// HasCertificate reports whether the cluster's CA certifies a release: for its Ingress, or for the application itself.
func (r *Release) HasCertificate() bool {
	return r.Address.HasIngress() || (r.Info.HTTPS && r.Address.Scheme == SecureMQTT)
}

// URLs returns the application's URL with its .local name, and with the virtual IP. An Ingress answers only by name.
func (a Address) URLs(vip string) (byName, byAddress string) {
	if a.Port == 0 { // A protected namespace has none.
		return "", ""
	}
	if a.HasIngress() {
		return "https://" + a.Host + ".local", ""
	}
	port := ":" + strconv.Itoa(a.Port)
	return a.Scheme + "://" + a.Host + ".local" + port, a.Scheme + "://" + vip + port
}
