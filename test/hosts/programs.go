package hosts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// kubernetesEnv chooses the Kubernetes of the tests: a version that conda-forge has, or "source" for kubeadm and
// the control plane of test/kube. The kubelet is never built from source.
const (
	kubernetesEnv     = "RELEVO_TEST_KUBERNETES"
	defaultKubernetes = "1.34.3"
	fromSource        = "source"
)

// sourceRelease is the version in test/kube/go.mod.
const sourceRelease = "1.37.2"

// kubernetesRelease returns the version of the control plane.
func kubernetesRelease() string {
	if v := os.Getenv(kubernetesEnv); v != fromSource {
		return cmp.Or(v, defaultKubernetes)
	}
	return sourceRelease
}

// APIVersion returns the version that kube-apiserver reports, like v1.34.3.
func APIVersion() string { return "v" + kubernetesRelease() }

// Binaries has the paths of the control plane's programs.
type Binaries struct{ Kine, APIServer string }

// ControlPlane returns the paths of kine and kube-apiserver. It builds or installs them at the first call on a
// machine. Progress goes to out.
func ControlPlane(ctx context.Context, out io.Writer) (b Binaries, err error) {
	b.APIServer, err = Kubernetes(ctx, out)
	b.APIServer += "/kube-apiserver"
	if err == nil {
		b.Kine, err = Kine(ctx, out)
	}
	return b, err
}

// Kine returns the path of kine.
func Kine(ctx context.Context, out io.Writer) (string, error) {
	dir, err := datastores(ctx, out)
	return dir + "/kine", err
}

// Etcd returns the path of etcd.
func Etcd(ctx context.Context, out io.Writer) (string, error) {
	dir, err := datastores(ctx, out)
	return dir + "/etcd", err
}

// datastoresScript builds kine and etcd from the module $1. kine contains most of etcd, so one build makes both. It
// needs cgo for SQLite, which k3s uses as well. Its other drivers would double the time, and are left out.
// CGO_CFLAGS drops the default -g, since the linker strips the debugging data anyway.
const datastoresScript = `mkdir src; cd src; cp "$1/go.mod" "$1/go.sum" "$1/main.go" .
go mod vendor
sed -i '\#/pkg/drivers/#{/sqlite/!d}' vendor/github.com/k3s-io/kine/pkg/endpoint/init.go
CGO_ENABLED=1 CGO_CFLAGS=-O2 go build -trimpath -tags=sqlite_omit_load_extension,netgo,osusergo \
	-ldflags='-s -w -linkmode external -extldflags "-static"' -o .. . go.etcd.io/etcd/server/v3
cd ..; rm -rf src; mv server etcd`

func datastores(ctx context.Context, out io.Writer) (dir string, err error) {
	if err := ensureCompiler(ctx, out); err != nil {
		return "", err
	}
	return build(ctx, out, "test/kine", datastoresScript)
}

// Kubernetes returns the directory with kubeadm, the kubelet and the programs of a control plane. They come
// from conda-forge. The error is a [*SkipError] on a machine that cannot install from there.
func Kubernetes(ctx context.Context, out io.Writer) (dir string, err error) {
	v, built := kubernetesRelease(), os.Getenv(kubernetesEnv) == fromSource
	if built {
		v = defaultKubernetes
	}
	dir, err = fromCondaForge(ctx, out, "kubernetes-"+v, "kubernetes-server="+v, "kubernetes-node="+v)
	if err != nil || !built {
		return dir, err
	}
	return build(ctx, out, "test/kube", fmt.Sprintf(kubeScript, sourceRelease, dir))
}

// kubeScript builds the module $1 as the version %[1]s, and takes the kubelet and kube-proxy from the directory %[2]s.
const kubeScript = `grep -q 'k8s.io/kubernetes v%[1]s$' "$1/go.mod"
v=k8s.io/component-base/version
CGO_ENABLED=0 go build -C "$1" -trimpath -o "$PWD/kubeadm" -ldflags="-s -w -X $v.gitVersion=v%[1]s -X $v.gitMajor=1 -X $v.gitMinor=$(echo %[1]s | cut -d. -f2)"
for name in kube-apiserver kube-controller-manager kube-scheduler; do ln kubeadm $name; done
cp %[2]s/kubelet %[2]s/kube-proxy .`

// CloudySerf is the version of HashiCorp's agent that Cloudy runs.
const CloudySerf = "v0.10.2"

// Serf returns the path of a release of HashiCorp's agent.
func Serf(ctx context.Context, out io.Writer, version string) (string, error) {
	return goInstall(ctx, out, "github.com/hashicorp/serf/cmd/serf", version)
}

// goInstall returns the path of a release of a Go program.
func goInstall(ctx context.Context, out io.Writer, pkg, version string) (string, error) {
	name := filepath.Base(pkg)
	dir, err := Cached(ctx, out, name+"-"+version, func(dir string) error {
		c := exec.CommandContext(ctx, "go", "install", "-trimpath", "-ldflags=-s", pkg+"@"+version)
		c.Dir, c.Env = dir, append(os.Environ(), "GOBIN="+dir, "CGO_ENABLED=0", "GOWORK=off")
		_, err := output(c)
		return err
	})
	return filepath.Join(dir, name), err
}

// fromCondaForge installs packages, and returns the directory of their programs.
func fromCondaForge(ctx context.Context, out io.Writer, name string, packages ...string) (dir string, err error) {
	dir, err = Cached(ctx, out, name+"-"+digest(packages), func(dir string) error {
		if _, err := exec.LookPath("micromamba"); err != nil {
			return &SkipError{name + " comes from conda-forge; install micromamba (https://mamba.readthedocs.io)"}
		}
		args := append([]string{"create", "-y", "-q", "-p", dir + "/env", "--override-channels", "-c", "conda-forge"}, packages...)
		_, err := output(exec.CommandContext(ctx, "micromamba", args...))
		return err
	})
	return filepath.Join(dir, "env/bin"), err
}

// goBuild begins a script for build. The program is static, so that it runs on hosts with any C library.
const goBuild = `CGO_ENABLED=0 go build -C "$1" -trimpath -ldflags='-s -w' -o`

// build runs a script in a new directory of the cache, and returns that. $1 is the directory of a module of this repository.
func build(ctx context.Context, out io.Writer, module, script string) (string, error) {
	root, err := repoRoot()
	if err != nil {
		return "", err
	}
	files, err := filesDigest(module)
	if err != nil {
		return "", err
	}
	module = filepath.Join(root, module)
	return Cached(ctx, out, "built-"+filepath.Base(module)+"-"+digest(script, files), func(dir string) error {
		c := exec.CommandContext(ctx, "sh", "-ec", script, "sh", module)
		c.Dir, c.Env = dir, append(os.Environ(), "GOWORK=off", "GOOS=", "GOARCH=")
		_, err := output(c)
		return err
	})
}

// kubeLayer returns a directory with kine and kube-apiserver below usr/local/bin, for use as an overlay's lower layer.
func kubeLayer(ctx context.Context, out io.Writer) (string, error) {
	bin, err := ControlPlane(ctx, out)
	if err != nil {
		return "", err
	}
	return Cached(ctx, out, "kube-"+digest(bin), func(dir string) error {
		_, err := output(exec.CommandContext(ctx, "install", "-D", "-m", "755", "-t", dir+"/usr/local/bin", bin.Kine, bin.APIServer))
		return err
	})
}

// repoRoot returns the directory with relevo's go.mod: the working directory or one above it.
func repoRoot() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for ; ; dir = filepath.Dir(dir) {
		mod, err := os.ReadFile(filepath.Join(dir, "go.mod"))
		if err == nil && strings.HasPrefix(string(mod), "module relevo.dev/relevo\n") {
			return dir, nil
		}
		if dir == filepath.Dir(dir) {
			return "", errors.New("find the source of relevo: no go.mod of module relevo.dev/relevo here or above; run it inside the repository")
		}
	}
}
