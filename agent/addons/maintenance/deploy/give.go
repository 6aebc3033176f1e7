package deploy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/addons/maintenance/deploy/release"
	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/sanitize"
)

// Register mounts the streams by which a step gets files and keys from another board.
func (p *Planner) Register(mux *rpc.Mux) {
	p.jobs.Offer(mux, api.PathDeployFile, rpc.MemberToServer, p.streamFile)
	p.jobs.Offer(mux, api.PathDeployKeys, rpc.MemberToServer, p.streamKeys)
}

func (p *Planner) streamFile(ctx context.Context, out io.Writer, in jobs.Request) error {
	return release.Give(ctx, out, p.cluster.Config.DataDir, in.Query)
}

func (p *Planner) streamKeys(ctx context.Context, out io.Writer, in jobs.Request) error {
	if in.Rank < peer.Server && (in.Query.Get(api.ParamFor) != api.ForNode || !p.jobs.Involves(ctx, api.VerbDeploy, in.From)) {
		return fmt.Errorf("%s is no server: it gets only the token of k3s's agents, and only while a server deploys k3s there", in.From)
	}
	keys, err := p.k3sKeys(ctx, in.Query.Get(api.ParamFor))
	if err != nil {
		return fmt.Errorf("get the keys of k3s from %s: %w", p.cluster.Config.Node, err)
	}
	p.audit.Note(audit.Record{By: "root", From: audit.FromMember + in.From, Action: "k3s keys read", Target: sanitize.Line(in.Query.Get(api.ParamFor), 20), Outcome: api.Carried})
	return json.NewEncoder(out).Encode(keys)
}

func (p *Planner) k3sKeys(ctx context.Context, purpose string) (k api.K3sKeys, err error) {
	c := p.cluster.Live.Load().Candidate
	if c == nil || c.ControlPlane.Kind != config.KindK3s || c.VIP == nil || p.cluster.Phase() != lease.Master {
		return k, errors.New("it is not the master of a k3s with a virtual IP at this moment")
	}
	read := func(name string) (text []byte) {
		if err == nil {
			text, err = durable.ReadBounded(filepath.Join(c.ControlPlane.DataDir, "server", name), 64<<10)
		}
		return text
	}
	switch purpose {
	case api.ForAdmin:
		k.At = netip.AddrPortFrom(c.VIP.Address.Addr(), uint16(c.VIP.Port))
		k.CA, k.Cert, k.Key = read("tls/server-ca.crt"), read("tls/client-admin.crt"), read("tls/client-admin.key")
	case api.ForNode:
		if k.Token = strings.TrimSpace(string(read("agent-token"))); err != nil { // old versions of k3s have only the server's
			err = nil
			k.Token = strings.TrimSpace(string(read("token")))
		}
	case api.ForServer:
		server := host.DetectKubernetes(ctx).Server
		if server == nil {
			return k, errors.New("it has no unit that runs `k3s server`")
		}
		tokens, err := server.Tokens("/")
		return api.K3sKeys{AgentToken: tokens.Agents, Settings: server.Shared(), Names: server.All("tls-san"), KubeconfigMode: server.Get("write-kubeconfig-mode"),
			PodFailover: c.PodFailover}, err
	default:
		err = errors.New("the request is not understood")
	}
	return k, err
}
