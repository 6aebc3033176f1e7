package deploy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"path/filepath"
	"strings"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/cluster/rpc"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/deploy/release"
	"relevo.dev/relevo/agent/events/audit"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/sanitize"
)

// Register mounts the streams by which a step gets files and keys from another board. Guests may call none.
func (p *Planner) Register(mux *rpc.Mux) {
	for path, give := range map[string]giver{api.PathDeployFile: p.giveFile, api.PathDeployKeys: p.giveKeys} {
		mux.Stream(path, p.passOn)
		mux.Serve(path, p.forMembers(give))
	}
}

// passOn passes a stream of root on this host to the member that it names, or else to the master.
func (p *Planner) passOn(w http.ResponseWriter, r *http.Request) {
	var answer io.ReadCloser
	var err error
	node := r.URL.Query().Get(api.ParamNode)
	if node == "" {
		node, err = p.cluster.Master(r.Context())
	}
	if err == nil {
		answer, err = p.cluster.Stream(r.Context(), node, r.URL.Path, r.URL.Query(), nil)
	}
	if err != nil {
		api.Refuse(w, err)
		return
	}
	defer answer.Close()
	_ = api.Stream(w, func(out io.Writer) error { _, err := io.Copy(out, answer); return err }) // the caller gets the error
}

type giver func(ctx context.Context, out io.Writer, from string, q url.Values) error

func (p *Planner) forMembers(give giver) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := api.LiftLimits(r.Context(), w)
		defer cancel()
		if err := p.cluster.Enrolled(ctx, peer.NodeOf(r)); err != nil {
			api.Refuse(w, err)
			return
		}
		_ = api.Stream(w, func(out io.Writer) error { return give(ctx, out, peer.NodeOf(r), r.URL.Query()) })
	}
}

func (p *Planner) giveFile(ctx context.Context, out io.Writer, _ string, q url.Values) error {
	return release.Give(ctx, out, p.cluster.Config.DataDir, q)
}

func (p *Planner) giveKeys(ctx context.Context, out io.Writer, from string, q url.Values) error {
	keys, err := p.keys(ctx, q.Get(api.ParamFor))
	if err != nil {
		return fmt.Errorf("get the keys of k3s from %s: %w", p.cluster.Config.Node, err)
	}
	p.audit.Note(audit.Record{By: "root", From: audit.FromMember + from, Action: "k3s keys read", Target: sanitize.Line(q.Get(api.ParamFor), 20), Outcome: api.Carried})
	return json.NewEncoder(out).Encode(keys)
}

func (p *Planner) keys(ctx context.Context, purpose string) (k api.K3sKeys, err error) {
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
		if k.Token = strings.TrimSpace(string(read("agent-token"))); err != nil { // older releases have only the server's
			err = nil
			k.Token = strings.TrimSpace(string(read("token")))
		}
	case api.ForServer:
		server := host.Look(ctx).Server
		if server == nil {
			return k, errors.New("it has no unit that runs `k3s server`")
		}
		tokens, err := server.Tokens("/")
		return api.K3sKeys{AgentToken: tokens.Agents, Settings: server.Shared(), Names: server.All("tls-san"), KubeconfigMode: server.Get("write-kubeconfig-mode"),
			Synchronous: c.Replica.Synchronous}, err
	default:
		err = errors.New("the request is not understood")
	}
	return k, err
}
