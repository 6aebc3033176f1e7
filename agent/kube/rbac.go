package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// RBAC says what the manifests allow.
type RBAC struct {
	Namespace  string   // of the ServiceAccount
	Conditions bool     // its token may also write conditions of Nodes, and events
	Nodes      []string // of these alone; empty = of all
	Balancer   bool     // it may also write the status of Services
	Import     string   // it may also write Services and EndpointSlices in this namespace; "" = in none
}

// account is the name of the ServiceAccount and of its Secret.
const account = "relevo"

// Manifests returns YAML for kubectl apply: an account that may only read Services, EndpointSlices,
// Nodes, routes and the list of APIs, a token of it that does not expire, and a further role for each
// thing that it may write.
func Manifests(r RBAC) string {
	var b strings.Builder
	doc := func(kind, api, metadata, rest string) {
		if b.Len() > 0 {
			b.WriteString("---\n")
		}
		fmt.Fprintf(&b, "apiVersion: %s\nkind: %s\nmetadata:\n%s  labels: {app.kubernetes.io/name: relevo}\n%s", api, kind, metadata, rest)
	}
	named := func(name string) string { return "  name: " + name + "\n" }
	spaced := named(account) + "  namespace: " + r.Namespace + "\n"
	const rbac = "rbac.authorization.k8s.io/v1"
	bind := func(kind, role string) string {
		return fmt.Sprintf("roleRef:\n  apiGroup: rbac.authorization.k8s.io\n  kind: %s\n  name: %s\nsubjects:\n- kind: ServiceAccount\n  name: %s\n  namespace: %s\n", kind, role, account, r.Namespace)
	}
	doc("ServiceAccount", "v1", spaced, "")
	doc("Secret", "v1", spaced+"  annotations: {kubernetes.io/service-account.name: "+account+"}\n", "type: kubernetes.io/service-account-token\n")
	const reader = "relevo-reader"
	doc("ClusterRole", rbac, named(reader), `rules:
- apiGroups: [""]
  resources: [services, nodes]
  verbs: [get, list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]
- apiGroups: [networking.k8s.io]
  resources: [ingresses]
  verbs: [get, list, watch]
- apiGroups: [gateway.networking.k8s.io]
  resources: [httproutes, grpcroutes, tlsroutes, gateways, listenersets]
  verbs: [get, list, watch]
- apiGroups: [traefik.io, traefik.containo.us]
  resources: [ingressroutes, ingressroutetcps]
  verbs: [get, list, watch]
- apiGroups: [apiregistration.k8s.io]
  resources: [apiservices]
  verbs: [get, list, watch]
`)
	doc("ClusterRoleBinding", rbac, named(reader), bind("ClusterRole", reader))
	if r.Balancer {
		const balancer = "relevo-load-balancer"
		doc("ClusterRole", rbac, named(balancer), `rules:
- apiGroups: [""]
  resources: [services/status]
  verbs: [patch]
`)
		doc("ClusterRoleBinding", rbac, named(balancer), bind("ClusterRole", balancer))
	}
	if r.Import != "" {
		const importer = "relevo-import"
		there := named(importer) + fmt.Sprintf("  namespace: %q\n", r.Import)
		doc("Role", rbac, there, `rules:
- apiGroups: [""]
  resources: [services]
  verbs: [create, patch, delete]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [create, patch, delete]
`)
		doc("RoleBinding", rbac, there, bind("Role", importer))
	}
	if !r.Conditions {
		return b.String()
	}
	const conditions = "relevo-conditions"
	only := ""
	if len(r.Nodes) > 0 {
		only = "  resourceNames: [" + strings.Join(r.Nodes, ", ") + "]\n"
	}
	doc("ClusterRole", rbac, named(conditions), `rules:
- apiGroups: [""]
  resources: [nodes/status]
`+only+`  verbs: [patch]
- apiGroups: [""]
  resources: [events]
  verbs: [create]
`)
	doc("ClusterRoleBinding", rbac, named(conditions), bind("ClusterRole", conditions))
	return b.String()
}

// ReadToken reads the token that does not expire from the Secret of the manifests.
func (c *Client) ReadToken(ctx context.Context, namespace string) (string, error) {
	var secret struct {
		Data struct {
			Token []byte `json:"token"`
		} `json:"data"`
	}
	if err := c.Read(ctx, CoreV1+"/namespaces/"+url.PathEscape(namespace)+"/secrets/"+account, &secret); err != nil {
		return "", fmt.Errorf("read the Secret %s/%s: %w", namespace, account, err)
	}
	if len(secret.Data.Token) == 0 {
		return "", fmt.Errorf("the Secret %s/%s has no token yet: the controller manager fills it in a moment after it is made; --duration asks for a token that expires instead", namespace, account)
	}
	return string(secret.Data.Token), nil
}

// MakeToken asks for a token of the account that expires. The API server may shorten its
// life.
func (c *Client) MakeToken(ctx context.Context, namespace string, lasts time.Duration) (string, error) {
	body := fmt.Sprintf(`{"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {"expirationSeconds": %d}}`, int64(lasts.Seconds()))
	var answer struct {
		Status struct {
			Token string `json:"token"`
		} `json:"status"`
	}
	path := CoreV1 + "/namespaces/" + url.PathEscape(namespace) + "/serviceaccounts/" + account + "/token"
	req := Request{Method: http.MethodPost, Path: path, Body: json.RawMessage(body), Timeout: Timeout}
	if err := c.Do(ctx, req, &answer); err != nil {
		return "", fmt.Errorf("ask for a token of the ServiceAccount %s/%s: %w", namespace, account, err)
	}
	if answer.Status.Token == "" {
		return "", fmt.Errorf("ask for a token of the ServiceAccount %s/%s: the API answered without one", namespace, account)
	}
	return answer.Status.Token, nil
}
