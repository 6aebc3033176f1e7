package host

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/kubeadm"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/replica/etcd"
	"relevo.dev/relevo/agent/util/wait"
	"relevo.dev/relevo/systemd"
)

// Try finds out whether an agent with this configuration could look after the control plane of this host: its
// settings, and if it runs, the address of the API, the rights there, and the datastore. It changes nothing.
func Try(ctx context.Context, c *config.Config) error {
	m := systemd.NewManager()
	defer m.Close()
	cp := c.Candidate.ControlPlane
	var errs []error
	for _, f := range NewInspector(c.Candidate, m).Flaws(ctx) {
		errs = append(errs, fmt.Errorf("%s: %s", f.What, f.Do))
	}
	units := cp.Units
	if traits(cp).Pods {
		units = []string{kubeadm.KubeletUnit}
	}
	for _, u := range units {
		if s, err := m.State(ctx, u); err != nil || s.Down() {
			return errors.Join(errs...)
		}
	}
	if _, err := os.Stat(cp.Datastore.Data()); traits(cp).Pods && err != nil || len(errs) > 0 {
		return errors.Join(errs...) // a kubelet alone is a worker
	}
	ctx, cancel := context.WithTimeout(ctx, max(cp.API.StartTimeout, time.Minute))
	defer cancel()
	if err := tryAPI(ctx, cp.API); err != nil {
		return fmt.Errorf("the API at %s cannot be used with the settings under candidate.control_plane.api: %w", cp.API.URL, err)
	}
	data := DatasetOf(c)
	var head uint64
	var err error
	if data.Etcd != nil { // only the one that runs counts
		_, err = etcd.Head(ctx, data.Etcd.Endpoint)
	} else if head, err = data.OwnRevision(ctx); err == nil && head == 0 {
		err = errors.New("there is no data")
	}
	if err != nil {
		return fmt.Errorf("the datastore in %s cannot be copied: %w", cp.Datastore.Path, err)
	}
	return nil
}

// refusedFor is how long an API may refuse relevo before that counts. One that starts does so for a moment.
const refusedFor = 10 * time.Second

// tryAPI waits for an API that may have just been started, and tries the canary without storing it.
func tryAPI(ctx context.Context, api config.API) error {
	k := &kubeAPI{cfg: api}
	refused := time.Time{}
	for {
		c, err := k.connect(true)
		if err == nil {
			err = c.TryCanary(ctx)
			c.Close()
		}
		if kube.Inconclusive(err) && refused.IsZero() {
			refused = time.Now()
		}
		if err == nil || kube.Inconclusive(err) && time.Since(refused) > refusedFor {
			return err
		}
		if !wait.For(ctx, 500*time.Millisecond) {
			return err
		}
	}
}
