//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// TestSecondNode gives the host of a protected service another name, as cloud-init does, and types the advice.
func TestSecondNode(t *testing.T) {
	t.Parallel()
	l := newAutoWiki(t, hosts.Options{}, longLease)
	n2, owner := l.nodes[1], l.voter()
	n2.writeWiki(t, storagePath, "first")
	owner.types(t, "volume protect wiki -y --every 1h --copy-on n3", 0)
	n2.must(t, "hostnamectl set-hostname raspberrypi; systemctl restart k3s-agent")

	var advice string
	ok(t, hosts.Until(within(t, 4*time.Minute), "the second Node to be reported", func(ctx context.Context) error {
		s, err := owner.status(ctx)
		i := slices.IndexFunc(s.Problems, func(p api.Problem) bool { return p.Code == api.CodeSecondNode })
		if i < 0 || !slices.ContainsFunc(s.Problems, func(p api.Problem) bool { return p.Code == api.CodeWorkloadsDown }) {
			return fmt.Errorf("it reports %+v (%v)", s.Problems, err)
		}
		advice = s.Problems[i].Do
		return nil
	}))
	if said := owner.types(t, "status", 3, "n2 has registered a second Node, raspberrypi"); strings.Contains(said, "start the kubelet") {
		t.Error("the status advises starting a kubelet that runs")
	}

	n2.must(t, "mkdir -p /etc/cloud/cloud.cfg.d")
	for _, quoted := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(advice, -1) {
		if name, deletes := strings.CutPrefix(quoted[1], "kubectl delete node "); deletes {
			l.kubeDo(t, http.MethodDelete, "/api/v1/nodes/"+name, "")
		} else {
			n2.must(t, quoted[1])
		}
	}
	l.waitProblems(t, "")
	l.waitWiki(t, "first")
}
