package setup

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/apitest"
	"relevo.dev/relevo/agent/api/server"
)

var now = time.Date(2026, 11, 23, 3, 0, 0, 0, time.UTC)

// box holds the files of one host.
type box struct {
	t   *testing.T
	dir string
}

func newBox(t *testing.T) box { return box{t: t, dir: t.TempDir()} }

func (b box) path(p string) string { return filepath.Join(b.dir, p) }

// relevo does what init, invite or join do, with all paths in the box, and without mDNS.
func (b box) relevo(stdin string, args ...string) (string, error) {
	b.t.Helper()
	var out bytes.Buffer
	f, j := NewInit(), NewJoin()
	f.Paths = Paths{Config: b.path("etc/relevo.yaml"), PKI: b.path("etc/pki"), Gossip: b.path("etc/gossip.key"), Data: b.path("lib")}
	f.Neighbours, f.Try, f.Out, j.Out = nil, nil, &out, &out
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.StringVar(&f.Cluster, "cluster", "", "")
	flags.StringVar(&j.Node, "node", "", "")
	flags.StringArrayVar(&j.Address, "address", nil, "")
	flags.DurationVar(&j.Wait, "wait", j.Wait, "")
	flags.BoolVar(&j.Leave, "leave-old", false, "")
	flags.BoolVar(&j.Candidate, "candidate", false, "")
	flags.BoolVar(&j.NoStart, "no-start", false, "")
	err := flags.Parse(args[1:])
	if err != nil {
		b.t.Fatal(err)
	}
	switch f.Node = j.Node; args[0] {
	case "init":
		defer f.End()
		_, err = f.Run(b.t.Context())
	case "invite":
		text, err := Invite(b.t.Context(), f.Paths, flags.Arg(0), true, Agent{})
		return string(text), err
	case "join":
		_, err = j.Run(b.t.Context(), f.Paths, flags.Args(), strings.NewReader(stdin))
	}
	return out.String(), err
}

func (b box) must(stdin string, args ...string) string {
	b.t.Helper()
	out, err := b.relevo(stdin, args...)
	if err != nil {
		b.t.Fatalf("%v: %v", args, err)
	}
	return out
}

func (b box) mustFail(want, stdin string, args ...string) {
	b.t.Helper()
	if _, err := b.relevo(stdin, args...); err == nil || !strings.Contains(err.Error(), want) {
		b.t.Errorf("%v: %v; want %q", args, err, want)
	}
}

func (b box) has(p string) bool {
	_, err := os.Lstat(b.path(p))
	return err == nil
}

// fake is an agent with a status, which makes tokens.
type fake struct {
	api.Source
	status api.Status
}

func (f *fake) Status(context.Context) (api.Status, error) { return f.status, nil }

func (f *fake) Do(context.Context, api.Order) (api.Done, error) {
	return api.Done{Token: "1K3Q9ZXW"}, nil
}

func okStatus() api.Status {
	return api.Status{Role: api.RoleVoter, Quorum: api.Quorum{HaveQuorum: true}}
}

func serve(t *testing.T, src api.Source) string { return apitest.Serve(t, server.Config{Source: src}) }
