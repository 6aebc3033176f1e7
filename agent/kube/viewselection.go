package kube

import (
	"net/url"
	"path"
	"slices"
	"strings"
)

const configMaps = CoreV1 + "/configmaps"

// viewResources are watched in all namespaces at once. Secrets are never kept.
var viewResources = []string{
	nodesPath, CoreV1 + "/pods", CoreV1 + "/services", CoreV1 + "/persistentvolumes", CoreV1 + "/persistentvolumeclaims",
	"/apis/apps/v1/deployments", "/apis/apps/v1/statefulsets", "/apis/apps/v1/daemonsets",
	"/apis/batch/v1/jobs", "/apis/batch/v1/cronjobs", "/apis/autoscaling/v1/horizontalpodautoscalers",
	"/apis/networking.k8s.io/v1/ingresses", "/apis/networking.k8s.io/v1/ingressclasses",
	"/apis/storage.k8s.io/v1/volumeattachments", "/apis/longhorn.io/v1beta2/replicas",
}

// scope is a part of a resource that can be watched.
type scope struct {
	resource  string // its path for all namespaces
	namespace string // "" = all
	label     string // a key; "" = any object
}

func (s scope) path() string {
	if s.namespace == "" {
		return s.resource
	}
	return path.Dir(s.resource) + "/namespaces/" + s.namespace + "/" + path.Base(s.resource)
}

func (s scope) covers(o *viewObject) bool {
	return (s.namespace == "" || s.namespace == o.namespace) && (s.label == "" || slices.Contains(o.labels, s.label))
}

// selection is what a read asks for.
type selection struct {
	scope
	name         string // "" = any
	single       bool   // the answer is an object, and no list
	exceptPhases []string
}

func (s selection) matches(o *viewObject) bool {
	return s.covers(o) && (s.name == "" || s.name == o.name) && !slices.Contains(s.exceptPhases, o.phase)
}

// source returns what is watched to answer the selection. The ConfigMaps of all namespaces would be too large.
func (s selection) source() (_ scope, watched bool) {
	switch {
	case s.resource != configMaps:
		return scope{resource: s.resource}, slices.Contains(viewResources, s.resource)
	case s.namespace == "kube-system":
		return scope{resource: s.resource, namespace: s.namespace}, true
	}
	return scope{resource: s.resource, label: s.label}, s.label != ""
}

// parseSelection reads the path of a request. It returns false for a subresource, and for a query that it does not
// understand in full.
func parseSelection(target string) (s selection, ok bool) {
	resource, rawQuery, _ := strings.Cut(target, "?")
	parts := strings.Split(strings.TrimPrefix(resource, "/"), "/")
	groupLength := 3 // apis/GROUP/VERSION
	if parts[0] == "api" {
		groupLength = 2
	}
	if len(parts) <= groupLength || slices.Contains(parts, "") {
		return s, false
	}
	rest := parts[groupLength:]
	if len(rest) > 2 && rest[0] == "namespaces" {
		s.namespace = rest[1]
		rest = rest[2:]
	}
	s.resource = "/" + strings.Join(parts[:groupLength], "/") + "/" + rest[0]
	if s.single = len(rest) == 2; s.single {
		s.name = rest[1]
	}
	query, err := url.ParseQuery(rawQuery)
	ok = err == nil && len(rest) <= 2
	for key := range query {
		switch value := query.Get(key); key {
		case "labelSelector":
			s.label = value
			ok = ok && !strings.ContainsAny(value, "=!,() ")
		case "fieldSelector":
			ok = ok && s.addFields(value)
		default:
			ok = ok && key == "resourceVersion" && value == "0"
		}
	}
	return s, ok
}

func (s *selection) addFields(selector string) (ok bool) {
	for term := range strings.SplitSeq(selector, ",") {
		switch field, value, _ := strings.Cut(term, "="); {
		case value == "" || value[0] == '=':
			return false
		case field == "status.phase!":
			s.exceptPhases = append(s.exceptPhases, value)
		case field == "metadata.name" && s.name == "":
			s.name = value
		case field == "metadata.namespace" && s.namespace == "":
			s.namespace = value
		default:
			return false
		}
	}
	return true
}
