// Package layout checks the source of all packages, above all which may use which.
// Its tests run `go list`, so their results must not be cached.
package layout

import (
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

const module = "relevo.dev/relevo/"

// layers orders the directories, the lowest first. One imports and calls only those before it, and those of its own
// name. A directory that is not listed belongs to the one above it in the tree.
var layers = strings.Fields(`avahi systemd health agent/util agent/lease agent/api
	agent/kube/kubeconfig agent/controlplane/flags agent/controlplane/kubeadm
	agent/config agent/kube agent/cluster agent/controlplane/kubeadm/endpoint agent/controlplane agent/replica agent/events agent/host
	agent/failover/fence agent/failover/resident agent/failover/diskwatch agent/failover/readiness agent/failover/drain agent/failover/mastership agent/failover/switchover agent/failover/synchronous agent/failover/reconnect agent/failover/grace agent/failover/losses agent/failover/pair agent/failover/pods
	agent/membership agent/services agent/status agent/setup agent/ops agent cmd/relevo/cli
	agent/addons/masterloop agent/addons/cloudy agent/addons/localtraffic agent/addons/domains agent/addons/backup agent/addons/maintenance/jobs
	agent/addons/volumes/storage agent/addons/volumes/volumelease agent/addons/volumes/hostfence agent/addons/volumes/volumes agent/addons/volumes/hostpaths agent/addons/volumes/apps agent/addons/volumes/workloads
	agent/addons/maintenance/spread agent/addons/maintenance/deploy agent/addons/maintenance/update agent/addons/maintenance/poweroff agent/addons/maintenance/renumber
	agent/addons/notify agent/addons/bugreport agent/addons/backup/bootstrap agent/addons/maintenance/deploy/steps agent/addons/maintenance/update/steps agent/addons/maintenance/renumber/steps agent/addons/web
	agent/addons/maintenance/command agent/addons/backup/command agent/addons/volumes/command agent/addons cmd`)

// upward lists the places where a lower layer gets a function of a higher one, and why.
var upward = map[string]string{
	"agent/addons/volumes/hostfence: volumelease.HolderConfig": "the same holder keeps the lease of a host, with another kernel and other voters",
	"agent: server.Config":                                     "requests of people come in at the bottom, and status and ops answer them",
	"agent/membership: server.Config":                          "the agent of a removed host answers them itself",
	"agent/addons/web: api.NewRemoteClient":                    "the page brings the connection of a session",
	"agent/failover/switchover: host.Shutdowns":                "logind waits until the hand-over returns",
	"agent/failover/mastership: takeover.Takeover":             "a promotion that takes too long asks whether another host could take over",
	"agent/failover/pair: cluster.Update":                      "its state machines share the lock under which cluster holds changes back",
	"agent/addons: backup.Config":                              "a restore has the data of applications held first",
	"agent/addons: switchover.CheckTargetWith":                 "a switchover waits for the routes of the standby's ingress",
	"agent/addons/maintenance/update/steps: storage.AwaitCopy": "a root step reads the state of its copy through its agent",
	"agent/membership: rpc.Mux":                                "the port tells a removed host why it is refused",
	"agent/membership/trust: rpc.Mux":                          "the port lets hosts join",
	"agent/addons/domains: rpc.Mux":                            "the port takes calls of other domains",
}

// components lists the packages with state that others share. A library that one of them owns may call its owner back.
var components = strings.Fields(`agent/api agent/api/server agent/cluster agent/cluster/peer agent/cluster/rpc agent/events agent/host agent/host/takeover
	agent/failover/readiness agent/failover/drain agent/failover/mastership agent/failover/switchover agent/failover/synchronous agent/failover/reconnect agent/failover/grace agent/failover/losses agent/failover/pair agent/failover/pods
	agent/membership agent/membership/trust agent/membership/rolling agent/services agent/addons/domains agent/addons/backup agent/addons/maintenance/jobs agent/addons/volumes/storage agent/addons/volumes/volumelease agent/addons/volumes/hostfence agent/addons/volumes/volumes agent/addons/volumes/apps agent/addons/volumes/workloads agent/addons/maintenance/deploy agent/addons/maintenance/update agent/addons/maintenance/poweroff agent/addons/maintenance/renumber agent/status agent/addons/notify agent/ops`)

func layer(pkg string) int {
	for ; pkg != "."; pkg = path.Dir(pkg) {
		if i := slices.Index(layers, pkg); i >= 0 {
			return i
		}
	}
	return -1
}

// source is one of our packages, without its tests.
type source struct {
	name           string // without the module
	files, imports []string
}

// sources lists the packages of the program, and returns an importer for all that they need.
func sources(t *testing.T, set *token.FileSet) (out []source, imp types.Importer) {
	list, err := exec.Command("go", "list", "-deps", "-export", "-f", `{{.ImportPath}}|{{.Export}}|{{join .GoFiles " "}}|{{join .Imports " "}}`, module+"cmd/relevo").Output()
	if err != nil {
		t.Fatal(err)
	}
	exports := map[string]string{}
	for line := range strings.Lines(string(list)) {
		f := strings.Split(line, "|")
		exports[f[0]] = f[1]
		if name, ours := strings.CutPrefix(f[0], module); ours {
			out = append(out, source{name, strings.Fields(f[2]), strings.Fields(f[3])})
		}
	}
	return out, importer.ForCompiler(set, "gc", func(pkg string) (io.ReadCloser, error) { return os.Open(exports[pkg]) })
}

// TestSmallKubernetesClient keeps apimachinery's runtime out of the binary; see docs/dev/architecture.md, Size. Its
// functions, such as those of api/errors, would not recognise the errors of package kube either.
func TestSmallKubernetesClient(t *testing.T) {
	const format = `{{range .Deps}}{{if eq . "k8s.io/apimachinery/pkg/runtime"}}{{$.ImportPath}}{{end}}{{end}}`
	users, err := exec.Command("go", "list", "-deps", "-f", format, module+"cmd/relevo").Output()
	if err != nil {
		t.Fatal(err)
	}
	if len(users) > 0 {
		t.Errorf("use kube.IsNotFound, kube.ObjectMeta, kube.Quantity and the like: these packages link apimachinery's runtime:\n%s", users)
	}
}

// TestLayout holds that imports and calls point down; see docs/dev/architecture.md.
func TestLayout(t *testing.T) {
	set := token.NewFileSet()
	all, imp := sources(t, set)
	used := map[string]bool{}
	for _, p := range all {
		if l := layers[layer(p.name)]; l != p.name && (l == "agent" || l == "agent/addons") {
			t.Errorf("%s has no layer: add it to the list", p.name)
		}
		for _, imported := range p.imports {
			switch name, ours := strings.CutPrefix(imported, module); {
			case ours && p.name == "agent/lease":
				t.Errorf("lease imports %s: decisions depend on nothing of ours", name)
			case ours && p.name == "agent/status" && layer(name) > layer("agent/failover/synchronous") && layer(name) < layer(p.name) && name != "agent/membership":
				t.Errorf("status imports %s: a feature reports through status.Features", name)
			case ours && layer(name) > layer(p.name):
				t.Errorf("%s imports %s: imports point down", p.name, name)
			}
		}
		if !strings.HasPrefix(p.name, "agent") || layer(p.name) < layer("agent/events") {
			continue
		}
		var files []*ast.File
		for _, name := range p.files {
			f, err := parser.ParseFile(set, filepath.Join("../..", p.name, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, f)
		}
		for pos, place := range handedUpward(t, p.name, set, files, imp) {
			if used[place] = true; upward[place] == "" {
				t.Errorf("%s: a lower layer gets a function of a higher one (%s): keep the fact in cluster, or let the higher one ask", set.Position(pos), place)
			}
		}
	}
	hasAddons := slices.ContainsFunc(all, func(p source) bool { return p.name == "agent/addons" })
	for place := range upward {
		pkg, _, _ := strings.Cut(place, ":")
		if !used[place] && (hasAddons || !strings.HasPrefix(pkg, "agent/addons")) {
			t.Errorf("%s is an exception no more", place)
		}
	}

	t.Run("the core stands alone", func(t *testing.T) {
		for _, wrong := range addonImports(t, os.DirFS("../..")) {
			t.Errorf("%s: let the add-on in through agent.Core or cli.Addons, or move the test below agent/addons", wrong)
		}
	})

	t.Run("an import of an add-on is found", func(t *testing.T) {
		file := &fstest.MapFile{Data: []byte("//go:build mutants\n\npackage p\nimport _ \"" + module + "agent/addons/notify\"")}
		for _, name := range []string{"agent/wire.go", "agent/status/a_test.go", "cmd/relevo/a_test.go", "cmd/relevo/cli/root.go", "test/demo/main.go"} {
			if len(addonImports(t, fstest.MapFS{name: file})) != 1 {
				t.Errorf("not in %s", name)
			}
		}
	})

	t.Run("it can fail", func(t *testing.T) {
		f, err := parser.ParseFile(set, "wrong.go", `package agent
			import ("context"; "`+module+`agent/membership/rolling"; "`+module+`agent/status")
			func wire(r *status.Reporter) { rolling.New(nil, nil, nil, func(ctx context.Context) bool { return r.Alive(ctx) == nil }) }`, 0)
		if err != nil || len(handedUpward(t, "agent", set, []*ast.File{f}, imp)) != 1 {
			t.Errorf("a function of status for rolling is not found: %v", err)
		}
	})
}

// withAddons lists the directories and files that may import an add-on.
var withAddons = []string{"agent/addons", "cmd/relevo/main.go", "test/docs", "test/e2e", "test/golden"}

// addonImports finds all other imports of add-ons. It reads the files, so no build tag hides one.
func addonImports(t *testing.T, tree fs.FS) (found []string) {
	err := fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		skip := slices.Contains(withAddons, name) || strings.HasPrefix(entry.Name(), ".")
		if skip && entry.IsDir() {
			return fs.SkipDir
		}
		if skip || entry.IsDir() || path.Ext(name) != ".go" {
			return nil
		}
		text, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.ImportsOnly)
		if err != nil {
			return err
		}
		for _, imported := range file.Imports {
			if strings.Contains(imported.Path.Value, module+"agent/addons") {
				found = append(found, name+" imports "+imported.Path.Value)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// handedUpward finds the functions and interfaces that a package gives to a component for keeping, and that lead to
// a higher layer than that component's.
func handedUpward(t *testing.T, name string, set *token.FileSet, files []*ast.File, imp types.Importer) map[token.Pos]string {
	info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Uses: map[*ast.Ident]types.Object{}}
	if _, err := (&types.Config{Importer: imp}).Check(module+name, set, files, info); err != nil {
		t.Fatal(err)
	}
	found := map[token.Pos]string{}
	give := func(to types.Object, as types.Type, value ast.Expr) {
		if to == nil || to.Pkg() == nil {
			return
		}
		taker := strings.TrimPrefix(to.Pkg().Path(), module)
		switch u := as.Underlying().(type) {
		case *types.Signature:
		case *types.Interface:
			if u.Empty() || as.String() == "context.Context" || as.String() == "error" {
				return
			}
		default:
			return
		}
		if slices.Contains(components, taker) && highest(info, value) > layer(taker) {
			found[value.Pos()] = fmt.Sprintf("%s: %s.%s", name, to.Pkg().Name(), to.Name())
		}
	}
	for _, f := range files {
		ast.Inspect(f, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.CompositeLit:
				for _, e := range n.Elts {
					if kv, ok := e.(*ast.KeyValueExpr); ok && named(info.TypeOf(n)) != nil && named(info.TypeOf(n)).Name() != "Action" { // the door
						if field, ok := kv.Key.(*ast.Ident); ok && info.Uses[field] != nil {
							give(named(info.TypeOf(n)), info.Uses[field].Type(), kv.Value)
						}
					}
				}
			case *ast.AssignStmt:
				if field, ok := n.Lhs[0].(*ast.SelectorExpr); ok && len(n.Lhs) == len(n.Rhs) {
					root := field.X
					for inner, ok := root.(*ast.SelectorExpr); ok; inner, ok = root.(*ast.SelectorExpr) {
						root = inner.X
					}
					give(named(info.TypeOf(root)), info.TypeOf(field), n.Rhs[0])
				}
			case *ast.CallExpr:
				fun, ok := n.Fun.(*ast.SelectorExpr)
				if !ok || !keeps(fun.Sel.Name) {
					break
				}
				if sig, ok := info.TypeOf(fun).(*types.Signature); ok {
					for i, arg := range n.Args[:min(len(n.Args), sig.Params().Len())] {
						give(info.Uses[fun.Sel], sig.Params().At(i).Type(), arg)
					}
				}
			}
			return true
		})
	}
	return found
}

// keeps reports whether a function may keep its arguments. The others call them before they return, or register a handler.
func keeps(function string) bool {
	return !slices.Contains([]string{"CallArbiter", "ForEachLivePeer", "Handle", "CallSigner", "Serve", "Stream", "Relay", "Offer", "Answer", "EachProgress", "Image", "Rehearse", "Restore",
		"Actions", "AskMaster", "Retry", "AwaitPods"}, function)
}

// highest returns the highest layer whose functions an expression names, or whose type it has. The agent only passes on.
func highest(info *types.Info, e ast.Expr) int {
	top := -1
	note := func(o types.Object) {
		if o != nil && o.Pkg() != nil && o.Pkg().Path() != module+"agent" {
			top = max(top, layer(strings.TrimPrefix(o.Pkg().Path(), module)))
		}
	}
	note(named(info.TypeOf(e)))
	ast.Inspect(e, func(n ast.Node) bool {
		if id, ok := n.(*ast.Ident); ok {
			if f, ok := info.Uses[id].(*types.Func); ok {
				note(f)
			}
		}
		return true
	})
	return top
}

// named returns the name of a type, or of the one that it points to; nil = it has none.
func named(t types.Type) types.Object {
	if p, ok := t.(*types.Pointer); ok {
		t = p.Elem()
	}
	if n, ok := t.(*types.Named); ok {
		return n.Obj()
	}
	return nil
}
