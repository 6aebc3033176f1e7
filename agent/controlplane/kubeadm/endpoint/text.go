package endpoint

import (
	"errors"
	"fmt"
	"reflect"
	"strings"

	"gopkg.in/yaml.v3"
)

// A text is changed in one place, so that comments, the order and unknown keys stay, and taking the change back
// gives the text of before. Each change is checked by reading both texts again.

// serverOf returns the address of the API in a kubeconfig.
func serverOf(text string) (string, error) {
	n, err := serverNode(text)
	if err != nil {
		return "", err
	}
	return n.Value, nil
}

// withServer returns a kubeconfig that has another address of the API.
func withServer(text, server string) (string, error) {
	n, err := serverNode(text)
	if err != nil {
		return "", err
	}
	return withScalar(text, n, server, serverNode)
}

func serverNode(text string) (*yaml.Node, error) {
	root, err := parse(text)
	if err != nil {
		return nil, err
	}
	if n := child(used(root), "cluster", "server"); n != nil && n.Kind == yaml.ScalarNode {
		return n, nil
	}
	return nil, errors.New("it does not tell which server is used")
}

// used returns the cluster that a kubeconfig uses by default; nil = none. A person may have added others, and
// cluster-info has no contexts.
func used(root *yaml.Node) *yaml.Node {
	clusters, contexts := child(root, "clusters"), child(root, "contexts")
	switch {
	case clusters == nil:
		return nil
	case contexts != nil && len(contexts.Content) > 0:
		current := named(contexts, value(root, "current-context"))
		return named(clusters, value(current, "context", "cluster"))
	case len(clusters.Content) == 1:
		return clusters.Content[0]
	}
	return nil
}

const endpointKey = "controlPlaneEndpoint"

// endpointOf returns controlPlaneEndpoint of a ClusterConfiguration; "" = it has none.
func endpointOf(text string) (string, error) {
	root, err := parse(text)
	if err != nil {
		return "", err
	}
	return value(child(root, endpointKey)), nil
}

// withEndpoint returns a ClusterConfiguration with another controlPlaneEndpoint; "" = without one. A new line
// stands where kubeadm would write it, which sorts the keys.
func withEndpoint(text, endpoint string) (string, error) {
	root, err := parse(text)
	if err != nil {
		return "", err
	}
	if n := child(root, endpointKey); n != nil && endpoint != "" {
		return withScalar(text, n, endpoint, func(text string) (*yaml.Node, error) {
			root, err := parse(text)
			return child(root, endpointKey), err
		})
	}
	lines := strings.SplitAfter(text, "\n")
	at, end := len(lines), "\n"
	if strings.Contains(text, "\r\n") {
		end = "\r\n"
	}
	for i := 0; i < len(root.Content); i += 2 {
		key := root.Content[i]
		if endpoint == "" && key.Value == endpointKey {
			at = key.Line
			lines = append(lines[:at-1:at-1], lines[at:]...)
			break
		}
		if endpoint != "" && key.Value > endpointKey {
			at = key.Line - 1
			for at > 0 && strings.HasPrefix(lines[at-1], "#") { // it belongs to the key below
				at--
			}
			break
		}
	}
	if endpoint != "" {
		if at == len(lines) && lines[at-1] != "" {
			lines[at-1] += end
		}
		lines = append(lines[:at:at], append([]string{endpointKey + ": " + endpoint + end}, lines[at:]...)...)
	}
	now := strings.Join(lines, "")
	var was, is map[string]any
	if yaml.Unmarshal([]byte(text), &was) != nil || yaml.Unmarshal([]byte(now), &is) != nil {
		return "", errForm
	}
	got, _ := is[endpointKey].(string)
	delete(was, endpointKey)
	delete(is, endpointKey)
	if got != endpoint || !reflect.DeepEqual(was, is) {
		return "", errForm
	}
	return now, nil
}

var errForm = errors.New("its form is unusual, so it is not changed")

// withScalar replaces the value that n has in text. find looks it up again in the result.
func withScalar(text string, n *yaml.Node, now string, find func(text string) (*yaml.Node, error)) (string, error) {
	at := 0
	for range n.Line - 1 {
		at += strings.IndexByte(text[at:], '\n') + 1
	}
	at += n.Column - 1
	for _, quote := range []string{`"`, "'", ""} {
		old := quote + n.Value + quote
		if at > len(text) || !strings.HasPrefix(text[at:], old) {
			continue
		}
		next := text[:at] + quote + now + quote + text[at+len(old):]
		if found, err := find(next); err != nil || found == nil || found.Value != now {
			return "", errForm
		}
		return next, nil
	}
	return "", errForm
}

func parse(text string) (*yaml.Node, error) {
	var doc yaml.Node
	if err := yaml.Unmarshal([]byte(text), &doc); err != nil {
		return nil, fmt.Errorf("it cannot be read: %w", err)
	}
	if len(doc.Content) == 0 || doc.Content[0].Kind != yaml.MappingNode {
		return nil, errors.New("it is no list of settings")
	}
	return doc.Content[0], nil
}

// child returns the value below a path of keys; nil = there is none.
func child(n *yaml.Node, path ...string) *yaml.Node {
	for _, key := range path {
		if n == nil || n.Kind != yaml.MappingNode {
			return nil
		}
		var next *yaml.Node
		for i := 0; i+1 < len(n.Content); i += 2 {
			if n.Content[i].Value == key {
				next = n.Content[i+1]
			}
		}
		n = next
	}
	if n == nil || n.Tag == "!!null" {
		return nil
	}
	return n
}

// value returns the text below a path of keys; "" = there is none.
func value(n *yaml.Node, path ...string) string {
	if n = child(n, path...); n == nil {
		return ""
	}
	return n.Value
}

// named returns the entry of a list that has a name; nil = there is none.
func named(list *yaml.Node, name string) *yaml.Node {
	for _, n := range list.Content {
		if value(n, "name") == name {
			return n
		}
	}
	return nil
}
