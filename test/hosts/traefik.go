package hosts

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// The versions of Traefik that run beside an [APIServer]. The former is the last to read traefik.containo.us.
const (
	CurrentTraefik = traefikVersion
	FormerTraefik  = "2.11.2"
)

// TraefikKinds are the kinds without which Traefik reads none of its own.
var TraefikKinds = []string{"IngressRoute", "IngressRouteTCP", "IngressRouteUDP", "Middleware", "MiddlewareTCP", "ServersTransport",
	"ServersTransportTCP", "TLSOption", "TLSStore", "TraefikService"}

func traefikProgram(ctx context.Context, out io.Writer, version string) (dir string, err error) {
	return fromCondaForge(ctx, out, "traefik", "traefik="+version)
}

// StartTraefik runs Traefik with the administrator's rights until the test ends. Give its entry points addresses on loopback.
func (s *APIServer) StartTraefik(version string, args ...string) {
	dir, err := traefikProgram(s.t.Context(), os.Stderr, version)
	s.must(err)
	cmd := exec.Command(filepath.Join(dir, "traefik"), append([]string{"--global.checknewversion=false", "--global.sendanonymoususage=false"}, args...)...)
	cmd.Env = []string{"KUBECONFIG=" + s.kubeconfig()}
	cmd.Dir = s.dir
	s.start(cmd)
}

// Definition returns a CustomResourceDefinition without a schema, and the plural of its kind.
func Definition(group, version, kind string) (object, plural string) {
	plural = strings.NewReplacer("cys\n", "cies", "sss\n", "sses", "\n", "").Replace(strings.ToLower(kind) + "s\n")
	scope := "Namespaced"
	if strings.HasSuffix(kind, "Class") {
		scope = "Cluster"
	}
	return fmt.Sprintf(`{"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
		"metadata": {"name": "%[1]s.%[2]s", "annotations": {"api-approved.kubernetes.io": "unapproved"}},
		"spec": {"group": %[2]q, "scope": %[5]q, "names": {"plural": %[1]q, "kind": %[3]q}, "versions": [{"name": %[4]q, "served": true, "storage": true,
		"subresources": {"status": {}}, "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]}}`,
		plural, group, kind, version, scope), plural
}

// AskProxy sends a request for a URL to a port on loopback. It accepts any certificate, and follows no redirect.
func AskProxy(ctx context.Context, port int, url string) (status int, location string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, "", err
	}
	transport := http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true, ServerName: request.Host}}
	request.URL.Host = fmt.Sprint("127.0.0.1:", port)
	response, err := transport.RoundTrip(request)
	if err != nil {
		return 0, "", err
	}
	response.Body.Close()
	return response.StatusCode, response.Header.Get("Location"), nil
}
