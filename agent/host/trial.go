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

// CheckControlPlane checks that an agent with this configuration could manage the control plane of this host. It always
// checks the control plane's settings. If the control plane is running, it also checks the API's address, relevo's
// permissions there, and that the datastore can be read. It changes nothing.
func CheckControlPlane(ctx context.Context, cfg *config.Config) error {
	manager := systemd.NewManager()
	defer manager.Close()
	cp := cfg.Candidate.ControlPlane
	var errs []error
	for _, flaw := range NewInspector(cfg.Candidate, manager).Flaws(ctx) {
		errs = append(errs, fmt.Errorf("%s: %s", flaw.What, flaw.Do))
	}
	units := cp.Units
	if traitsOf(cp).Pods {
		units = []string{kubeadm.KubeletUnit}
	}
	for _, unit := range units {
		if state, err := manager.State(ctx, unit); err != nil || state.Down() {
			return errors.Join(errs...)
		}
	}
	_, statErr := os.Stat(cp.Datastore.Data())
	isWorker := traitsOf(cp).Pods && statErr != nil // a kubelet without a datastore
	if isWorker || len(errs) > 0 {
		return errors.Join(errs...)
	}
	ctx, cancel := context.WithTimeout(ctx, max(cp.API.StartTimeout, time.Minute))
	defer cancel()
	if err := tryAPI(ctx, cp.API); err != nil {
		return fmt.Errorf("the API at %s cannot be used with the settings under candidate.control_plane.api: %w", cp.API.URL, err)
	}
	data := DatasetOf(cfg)
	var head uint64
	var err error
	if data.Etcd != nil { // ask the running etcd, not its files
		_, err = etcd.Head(ctx, data.Etcd.Endpoint)
	} else if head, err = data.OwnRevision(ctx); err == nil && head == 0 {
		err = errors.New("there is no data")
	}
	if err != nil {
		return fmt.Errorf("the datastore in %s cannot be copied: %w", cp.Datastore.Path, err)
	}
	return nil
}

// refusalGrace is how long the API may reject relevo's requests before tryAPI gives up. An API server that is starting
// rejects them for a moment.
const refusalGrace = 10 * time.Second

// tryAPI checks that relevo can write to the API, by a dry run of the test write that ends a promotion. It tries until
// that passes or ctx ends, since the API may have just been started. It gives up earlier if the API keeps rejecting the
// request for refusalGrace.
func tryAPI(ctx context.Context, cfg config.API) error {
	api := &kubeAPI{cfg: cfg}
	firstRefusal := time.Time{}
	for {
		client, err := api.connect(freshClient)
		if err == nil {
			err = client.TryCanary(ctx)
			client.Close()
		}
		if kube.Inconclusive(err) && firstRefusal.IsZero() {
			firstRefusal = time.Now()
		}
		if err == nil || (kube.Inconclusive(err) && time.Since(firstRefusal) > refusalGrace) {
			return err
		}
		if !wait.For(ctx, 500*time.Millisecond) {
			return err
		}
	}
}
