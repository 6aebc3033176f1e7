package claims

import (
	"slices"
	"strconv"

	"relevo.dev/relevo/agent/kube"
)

// NodeSelector is the required node affinity of a pod or a volume.
type NodeSelector struct {
	Terms []term `json:"nodeSelectorTerms"`
}

type term struct {
	Labels []requirement `json:"matchExpressions,omitempty"`
	Fields []requirement `json:"matchFields,omitempty"`
}

type requirement struct {
	Key      string   `json:"key"`
	Operator string   `json:"operator"`
	Values   []string `json:"values,omitempty"`
}

// requireLabel returns a selector for the Nodes that have a label with this value.
func requireLabel(key, value string) *NodeSelector {
	return &NodeSelector{[]term{{Labels: []requirement{{key, "In", []string{value}}}}}}
}

// matches reports whether a Node satisfies the selector, as the scheduler decides it: one term has to hold, and an
// empty term never does. A nil selector matches all.
func (s *NodeSelector) matches(node kube.Node) bool {
	if s == nil {
		return true
	}
	return slices.ContainsFunc(s.Terms, func(t term) bool {
		return len(t.Labels)+len(t.Fields) > 0 &&
			allHold(t.Labels, node.Labels) &&
			allHold(t.Fields, map[string]string{"metadata.name": node.Name})
	})
}

// allHold reports whether the labels satisfy every requirement.
func allHold(all []requirement, labels map[string]string) bool {
	return !slices.ContainsFunc(all, func(r requirement) bool { return !r.holds(labels) })
}

// holds reports whether the labels satisfy the requirement, with the operators of Kubernetes' node selectors.
func (r requirement) holds(labels map[string]string) bool {
	value, exists := labels[r.Key]
	switch r.Operator {
	case "In":
		return exists && slices.Contains(r.Values, value)
	case "NotIn":
		return !exists || !slices.Contains(r.Values, value)
	case "Exists":
		return exists
	case "DoesNotExist":
		return !exists
	}
	// Only Gt and Lt are left, which compare the label with a single integer.
	number, err := strconv.ParseInt(value, 10, 64)
	if err != nil || len(r.Values) != 1 {
		return false
	}
	bound, err := strconv.ParseInt(r.Values[0], 10, 64)
	return err == nil && ((r.Operator == "Gt" && number > bound) || (r.Operator == "Lt" && number < bound))
}

// podTerm is a term of a pod's anti-affinity.
type podTerm struct {
	TopologyKey   string
	LabelSelector *struct {
		MatchLabels      map[string]string
		MatchExpressions []requirement
	}
}

// matches reports whether the term keeps a pod with these labels off the same host. Other topology keys than the host
// name are ignored, since the Nodes may lack them.
func (t podTerm) matches(labels map[string]string) bool {
	if t.LabelSelector == nil || t.TopologyKey != hostnameLabel {
		return false
	}
	for key, value := range t.LabelSelector.MatchLabels {
		if labels[key] != value {
			return false
		}
	}
	return allHold(t.LabelSelector.MatchExpressions, labels)
}
