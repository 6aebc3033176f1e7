package hosts

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"relevo.dev/relevo/test/ports"
)

// APIServer runs kube-apiserver on kine, on loopback, without a host around it.
type APIServer struct {
	URL, CAFile string

	t       *testing.T
	dir     string
	program string
	args    []string
	running *exec.Cmd
}

// StartAPIServer starts both, and returns when the server has its certificate. They end with the test.
func StartAPIServer(t *testing.T) *APIServer {
	t.Helper()
	bin, err := ControlPlane(t.Context(), os.Stderr)
	s := &APIServer{t: t, dir: t.TempDir(), program: bin.APIServer}
	s.must(err)
	kine := ports.Loopback(t)
	s.run(bin.Kine, "--endpoint", "sqlite://"+s.dir+"/state.db?_journal=WAL&cache=shared&_busy_timeout=30000",
		"--listen-address", kine, "--metrics-bind-address", "0")
	s.URL, s.args, err = LoopbackAPI(s.dir, kine)
	s.must(err)
	s.CAFile = s.dir + "/apiserver.crt"
	s.Start()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	s.must(Until(ctx, "the server to make its own certificate", func(context.Context) error {
		// The file is empty at first, and a client that read it then would trust nothing.
		_, err := tls.LoadX509KeyPair(s.CAFile, s.dir+"/apiserver.key")
		return err
	}))
	return s
}

// Start starts the API server again after Kill. It does not wait.
func (s *APIServer) Start() { s.running = s.run(s.program, s.args...) }

// StartControllers runs some of Kubernetes' controllers until the test ends. The server has to be ready.
func (s *APIServer) StartControllers(names ...string) {
	s.run(filepath.Join(filepath.Dir(s.program), "kube-controller-manager"), "--kubeconfig="+s.kubeconfig(), "--leader-elect=false", "--secure-port=0",
		"--controllers="+strings.Join(names, ","))
}

// kubeconfig writes the administrator's login into a new file, and returns its path.
func (s *APIServer) kubeconfig() string {
	return s.File("kubeconfig-"+rand.Text(), fmt.Sprintf(`{"apiVersion": "v1", "kind": "Config", "current-context": "a",
"contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}], "users": [{"name": "a", "user": {"token": %q}}],
"clusters": [{"name": "a", "cluster": {"server": %q, "certificate-authority": %q}}]}`, LoopbackToken, s.URL, s.CAFile))
}

// Kill kills the API server.
func (s *APIServer) Kill() {
	s.running.Process.Kill()
	s.running.Wait()
}

// File writes a file that lasts as long as the server, and returns its path.
func (s *APIServer) File(name, text string) string {
	path := filepath.Join(s.dir, name)
	s.must(os.WriteFile(path, []byte(text), 0o600))
	return path
}

func (s *APIServer) run(path string, args ...string) *exec.Cmd {
	return s.start(exec.Command(path, args...))
}

// start runs a program until the test ends, and shows its output if the test failed.
func (s *APIServer) start(cmd *exec.Cmd) *exec.Cmd {
	name := filepath.Base(cmd.Path)
	log, err := os.OpenFile(filepath.Join(s.dir, name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	s.must(err)
	cmd.Stdout, cmd.Stderr = log, log
	s.must(cmd.Start())
	s.t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
		if s.t.Failed() {
			b, _ := os.ReadFile(log.Name())
			s.t.Logf("%s:\n%s", name, b[max(0, len(b)-4000):])
		}
	})
	return cmd
}

func (s *APIServer) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}
