package kube

import (
	"testing"
	"time"
)

func TestSecondNode(t *testing.T) {
	silent := Node{Name: "n2", Machine: "m", Address: "10.0.0.2", SilentSince: time.Unix(1, 0)}
	for name, c := range map[string]struct {
		other Node
		want  string
	}{
		"a new host name":          {Node{Name: "pi", Machine: "m", Address: "10.0.0.2"}, "pi"},
		"a copy of the card":       {Node{Name: "pi", Machine: "m", Address: "10.0.0.3"}, ""},
		"its address was reused":   {Node{Name: "pi", Machine: "other", Address: "10.0.0.2"}, ""},
		"the renamed host is gone": {Node{Name: "pi", Machine: "m", Address: "10.0.0.2", SilentSince: time.Unix(2, 0)}, ""},
	} {
		nodes := []Node{silent, c.other}
		markSecondNodes(nodes)
		if nodes[0].SecondNode != c.want || nodes[1].SecondNode != "" {
			t.Errorf("%s: %+v", name, nodes)
		}
	}
}
