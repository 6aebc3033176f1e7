//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"path"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/test/hosts"
)

// TestWaits has the two cases in which the API has to wait for a disk, while the only standby is off.
func TestWaits(t *testing.T) {
	t.Parallel()
	c := newCluster(t, onPowerStrip)
	c.run("an old image waits for the standby", c.bootOldImageAlone)
	c.run("a write waits for the master's card", c.writeToBlockedCard)
}

func (c *cluster) bootOldImageAlone(t *testing.T) {
	master := c.waitHealed()
	standby, voter := c.besides(master), c.voter()
	putBack := master.imageData(t, path.Dir(hosts.Datastore), "/var/lib/relevo")
	c.waitHealed()
	w := c.startWriterWith("image", time.Millisecond, c.configMapCreator(hosts.VIP, voter))
	w.waitFor(t, 300, 2*time.Minute)
	w.end()
	voter.waitPrints(t, fmt.Sprintf(`[ $(grep -oP '"revision":\K\d+' /var/lib/relevo/acknowledged.json) -ge %d ] && echo told`, w.newest().rv), "told")
	ok(t, c.lab.PowerCut(stepContext(t), c.hostsOf(c.nodes...)...))
	putBack()
	ok(t, c.lab.Boot(within(t, 3*time.Minute), master.Host, voter.Host))
	c.sleep(t, 100*time.Second)
	voter.types(t, "status", 3, "switch "+standby.Name+" on")
	ok(t, standby.Boot(within(t, 2*time.Minute)))
	c.waitHealed()
	c.checkNothingLost(w)
	c.checkNoLossReported()
}

func (c *cluster) writeToBlockedCard(t *testing.T) {
	master := c.waitHealed()
	c.powerOff(c.besides(master))
	client := c.client(c.voter(), 3*time.Minute)
	create := func(ctx context.Context, name string) error {
		_, err := client.Create(ctx, configMap(name), metav1.CreateOptions{})
		return err
	}
	ok(t, create(stepContext(t), "before"))
	ok(t, master.SetSpeed(hosts.Blocked))
	answered := make(chan error, 1)
	go func() { answered <- create(t.Context(), "held") }()
	c.voter().waitUntil(t, "to say that writes wait", hasProblem(api.CodeWritesHeld))
	c.sleep(t, 30*time.Second)
	if len(answered) > 0 {
		t.Fatalf("a write that is on no disk was answered: %v", <-answered)
	}
	ok(t, master.SetSpeed(hosts.Speed{}))
	ok(t, <-answered)
}
