package setup

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/host"
)

// TestMemory: init refuses a host that would forget the cluster at its next boot, and writes nothing. A host
// that joins is told what it cannot be.
func TestMemory(t *testing.T) {
	for name, c := range map[string]struct {
		folder     string // that lies in memory
		init, join string
	}{
		"the state": {"lib", "lib lies in memory (a tmpfs), so this host forgets at its next boot", "a member without a vote, and no standby. If it should be more: " + detect.StateAdvice},
		"the keys":  {"etc/pki", "also the cluster; " + detect.StateAdvice, "its membership, too"},
		"nothing":   {"", "", ""},
	} {
		b := newBox(t)
		inMemory := func(folder string) (string, error) {
			if c.folder != "" && folder == b.path(c.folder) {
				return "a tmpfs", nil
			}
			return "", nil
		}
		f := Init{survey: cableAndWiFi, Config: b.path("etc/relevo.yaml"), PKI: b.path("etc/pki"), Gossip: b.path("etc/gossip.key"), Data: b.path("lib"),
			Cluster: "home", VoteOnly: true, Out: &bytes.Buffer{}, systemd: func() bool { return false }, Look: host.DetectKubernetes, InMemory: inMemory}
		p, err := f.resolve()
		if err != nil {
			t.Fatal(err)
		}
		var said bytes.Buffer
		if p.warnOfMemory(&said, inMemory); !strings.Contains(said.String(), c.join) || (said.Len() > 0) != (c.join != "") {
			t.Errorf("%s: a host that joins is told %q", name, &said)
		}
		_, err = f.Run(t.Context())
		f.End()
		if (err == nil) != (c.init == "") || err != nil && !strings.Contains(err.Error(), c.init) {
			t.Errorf("%s: init: %v", name, err)
		}
		if left, err := os.ReadDir(b.dir); c.init != "" && (err != nil || len(left) > 0) {
			t.Errorf("%s: the refused init left %v (%v)", name, left, err)
		}
	}
}
