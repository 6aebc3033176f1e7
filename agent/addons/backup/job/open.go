package job

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/addons/backup/staging"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/host"
	"relevo.dev/relevo/agent/kube/kubeconfig"
	"relevo.dev/relevo/agent/replica/rehearse"
)

// Open starts the control plane of this host on a copy of a backup, in a sandbox, and leads a port on loopback to its
// API. It calls ready with a kubeconfig for that, goes on until ctx ends, and leaves nothing. It needs no agent.
func (f *File) Open(ctx context.Context, cfg *config.Config, ready func(m archive.Manifest, kubeconfig string)) error {
	unlock, err := staging.LockOpening(cfg.DataDir)
	if err != nil {
		return err
	}
	defer unlock()
	stage := host.NewStage(cfg, staging.Opened)
	var c *archive.Contents
	err = f.Read(ctx, "unpacking it", func(bare io.Reader) error {
		c, err = staging.Unpack(ctx, bare, cfg, stage, 3)
		return err
	})
	if err != nil {
		return err
	}
	identity, _, err := staging.Refreshed(c, time.Now(), staging.Move{})
	if err == nil {
		err = stage.SetIdentity(ctx, identity)
	}
	if err == nil {
		err = stage.MarkAsReplica(ctx, c.ClusterID, 1, 0)
	}
	if err == nil {
		f.Progress.Step("starting the control plane on it, in a sandbox")
		report := stage.Rehearse(ctx, 1, func(ctx context.Context, s rehearse.Served) error {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				return err
			}
			defer l.Close()
			path, err := writeKubeconfig(s, l.Addr().String())
			if err == nil {
				ready(c.Manifest, path)
				s.Relay(ctx, l)
			}
			return err
		})
		if err = report.Err; err == nil && report.WhyNotStarted != "" {
			err = errors.New(report.WhyNotStarted)
		}
	}
	switch {
	case ctx.Err() != nil:
		err = nil // that is how it ends
	case err != nil:
		err = fmt.Errorf("open the backup: %w", err)
	}
	return errors.Join(err, stage.Remove(ctx))
}

// writeKubeconfig writes one for the API in a sandbox, which is reached at address. It names no other file, so it also
// works on another machine, through ssh -L.
func writeKubeconfig(s rehearse.Served, address string) (path string, err error) {
	u, err := url.Parse(s.API.URL)
	if err != nil {
		return "", err
	}
	files := kubeconfig.Files{CA: s.API.CAFile, Cert: s.API.ClientCertFile, Key: s.API.ClientKeyFile, Token: s.API.TokenFile}
	credentials, err := files.Load(kubeconfig.ReadFile)
	if err != nil {
		return "", err
	}
	cluster, user := credentials.Embed(u.Scheme+"://"+address, cmp.Or(s.API.ServerName, u.Hostname()))
	text, err := kubeconfig.Marshal("backup", cluster, "backup", user)
	if err != nil {
		return "", err
	}
	path = filepath.Join(filepath.Dir(s.Dir), "kubeconfig")
	return path, os.WriteFile(path, text, 0o600)
}
