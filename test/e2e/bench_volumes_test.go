//go:build bench

package e2e

import (
	"fmt"
	"testing"
	"time"

	"relevo.dev/relevo/test/hosts"
)

// volumes measures the return of a protected StatefulSet.
func (b *bench) volumes(p func(string, ...any)) {
	const megabytes = 100
	var seconds sample
	passed := b.t.Run("volumes", func(t *testing.T) {
		c := newWikiCluster(t)
		console := c.nodes[3]
		c.waitWiki(t, "")
		c.nodes[1].must(t, fmt.Sprintf("cd %s/*media-wiki-0; head -c %d /dev/urandom >large", storagePath, megabytes*1_000_000))
		console.types(t, "volume protect wiki -y --every 1h --copy-on n3", 0)
		for round := range 3 {
			on, other := c.nodes[1+round%2], c.nodes[2-round%2]
			if round > 0 {
				ok(t, other.Boot(stepContext(t)))
				c.waitStandby(3*time.Minute, other.Name)
				console.repeat(t, "volume copy wiki --copy-on "+other.Name, afterOutage)
			}
			seconds = append(seconds, c.loseWiki(t, console, on, fmt.Sprint("round", round)).Seconds())
		}
	})
	if !passed {
		b.t.FailNow()
	}
	k3s := "the stand-in of k3s"
	if hosts.RealK3s() != "" {
		k3s = "[a real k3s](testing.md#a-real-k3s) and its local-path-provisioner"
	}
	p("A StatefulSet has two claims with %d MB, on %s. Its host, a standby, loses power %d times.", megabytes, k3s, len(seconds))
	p("Seconds from `relevo lost` until the pod serves both volumes through a NodePort; aim: 30. The data is written once more before the pod starts,")
	p("which takes longer on an SD card.\n\n| least | median | most |\n|---|---|---|\n| %.1f | **%.1f** | %.1f |", seconds.at(0), seconds.at(0.5), seconds.at(1))
}
