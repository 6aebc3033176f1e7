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

func requireLabel(key, value string) *NodeSelector {
	return &NodeSelector{[]term{{Labels: []requirement{{key, "In", []string{value}}}}}}
}

// matches follows the scheduler: one term has to hold, and an empty one never does.
func (s *NodeSelector) matches(n kube.Node) bool {
	if s == nil {
		return true
	}
	return slices.ContainsFunc(s.Terms, func(t term) bool {
		return len(t.Labels)+len(t.Fields) > 0 && allHold(t.Labels, n.Labels) && allHold(t.Fields, map[string]string{"metadata.name": n.Name})
	})
}

func allHold(all []requirement, labels map[string]string) bool {
	return !slices.ContainsFunc(all, func(r requirement) bool { return !r.holds(labels) })
}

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
	number, err := strconv.ParseInt(value, 10, 64)
	if err != nil || len(r.Values) != 1 {
		return false
	}
	bound, err := strconv.ParseInt(r.Values[0], 10, 64)
	return err == nil && (r.Operator == "Gt" && number > bound || r.Operator == "Lt" && number < bound)
}

// podTerm is a term of a pod's required anti-affinity.
type podTerm struct {
	TopologyKey   string
	LabelSelector *struct {
		MatchLabels      map[string]string
		MatchExpressions []requirement
	}
}

// matches reports whether it keeps a pod with some labels off the same host. Other keys may be on no Node.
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
