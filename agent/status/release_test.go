package status

import (
	"slices"
	"testing"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster"
)

func TestMemberOfTooOldRelease(t *testing.T) {
	for name, c := range map[string]struct {
		tags   map[string]string
		tooOld bool
	}{
		"no tags yet":  {nil, false},
		"release 8":    {map[string]string{cluster.TagVersion: "1.0"}, true},
		"release 9":    {map[string]string{cluster.TagVersion: "1.0", cluster.TagRelease: "9"}, false},
		"this release": {map[string]string{cluster.TagVersion: "0.1", cluster.TagRelease: "10"}, false},
		"the next":     {map[string]string{cluster.TagVersion: "0.1", cluster.TagRelease: "11"}, false},
	} {
		in := healthy()
		in.members[3].Tags = c.tags
		named := slices.ContainsFunc(merge(in).Problems, func(p api.Problem) bool {
			return p.Code == api.CodeReleaseTooOld && p.Values.Node == "m4"
		})
		if named != c.tooOld {
			t.Errorf("%s: too old is %v", name, named)
		}
	}
}
