package main

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/controlplane/detect"
)

// TestMemory: init refuses a host that would forget the cluster at its next boot, and writes nothing. A host
// that joins is told what it cannot be.
func TestMemory(t *testing.T) {
	for name, c := range map[string]struct {
		folder     string // that lies in memory
		init, join string
	}{
		"the state": {"lib", "lib lies in memory (a tmpfs), so this board forgets at its next boot", "a member without a vote, and no standby. If it should be more: " + detect.StateAdvice},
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
		f := initFlags{pathFlags: pathFlags{config: b.path("etc/relevo.yaml"), pki: b.path("etc/pki"), gossip: b.path("etc/gossip.key"), data: b.path("lib")},
			cluster: "home", voteOnly: true, out: &bytes.Buffer{}, systemd: func() bool { return false }, look: lookHere, inMemory: inMemory}
		p, err := f.resolve()
		if err != nil {
			t.Fatal(err)
		}
		var said bytes.Buffer
		if p.warnOfMemory(&said, inMemory); !strings.Contains(said.String(), c.join) || (said.Len() > 0) != (c.join != "") {
			t.Errorf("%s: a host that joins is told %q", name, &said)
		}
		err = f.run(t.Context(), &app{env: func(string) string { return "" }})
		if (err == nil) != (c.init == "") || err != nil && !strings.Contains(err.Error(), c.init) {
			t.Errorf("%s: init: %v", name, err)
		}
		if left, err := os.ReadDir(b.dir); c.init != "" && (err != nil || len(left) > 0) {
			t.Errorf("%s: the refused init left %v (%v)", name, left, err)
		}
	}
}
