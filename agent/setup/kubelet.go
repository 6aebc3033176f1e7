package setup

import (
	"context"
	"errors"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/controlplane/kubeadm/endpoint"
	"relevo.dev/relevo/agent/util/sanitize"
)

// FollowVIP offers to give the virtual IP to the kubelet of this host, if it knows only one master's own address.
// It prints failures, and returns only [ErrNoAnswer].
func (e Dialogue) FollowVIP(ctx context.Context, dir string, s api.Status, restart func(ctx context.Context) error) error {
	at := endpoint.VIPOf(s)
	if !at.IsValid() {
		return nil
	}
	k, err := endpoint.OwnKubelet(ctx, dir, at)
	if k == nil && err == nil {
		return nil
	}
	want := "https://" + at.Addr().String() + ":6443"
	if err == nil {
		want = k.Want
		err = e.moveKubelet(ctx, k, restart)
	}
	if err != nil {
		e.Say("The kubelet was not moved to the virtual IP: %s.\nAfter `sudo relevo kubernetes endpoint move` on the master, run this here:\n\n  %s\n", sanitize.Printable(Unfinished(err, "nothing was changed there").Error()), endpoint.KubeletCommand(want))
	}
	if errors.Is(err, ErrNoAnswer) {
		return err
	}
	return nil
}

func (e Dialogue) moveKubelet(ctx context.Context, k *endpoint.Kubelet, restart func(ctx context.Context) error) error {
	e.Say("The kubelet of this host points at %s, not the virtual IP, and will disconnect after a failover.", k.Server)
	if err := k.Check(ctx); err != nil {
		return err
	}
	if agreed, err := e.Agreed("Point it at the virtual IP and restart it; pods keep running"); err != nil || !agreed {
		return err
	}
	if err := k.Change(); err != nil {
		return err
	}
	if err := restart(ctx); err != nil {
		return err
	}
	e.Say("It uses %s now.", k.Want)
	return nil
}
