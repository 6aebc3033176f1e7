package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"
)

// server runs the datastore, the API and this host as a node, until ctx ends or one of them
// does.
func (o *options) server(ctx context.Context) error {
	if o.url != "" && o.token != "" {
		return errors.New("--server: joining another server needs etcd, which this stand-in does not have")
	}
	dir := o.serverDir()
	for _, d := range []string{"tls/etcd", "tls/temporary-certs", "cred", "manifests", "db"} {
		if err := os.MkdirAll(filepath.Join(dir, d), 0o700); err != nil {
			return err
		}
	}
	sock := filepath.Join(dir, "kine.sock")
	if err := os.Remove(sock); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	died := make(chan error, 6)
	kine, err := o.child(died, "kine", "--endpoint", o.kineEndpoint(), "--listen-address", "unix://"+sock, "--metrics-bind-address", "0")
	if err != nil {
		return err
	}
	defer kill(kine)
	if err := waitUntil(ctx, died, func() bool {
		c, err := net.Dial("unix", sock)
		if err == nil {
			c.Close()
		}
		return err == nil
	}); err != nil {
		return fmt.Errorf("wait for the datastore: %w", err)
	}
	save, err := o.bootstrap(ctx, sock)
	if err != nil {
		return err
	}
	if o.advertise == "" {
		o.advertise = o.nodeIP
	}
	psk := filepath.Join(dir, "cred", "ipsec.psk")
	if _, err := os.Stat(psk); err != nil {
		if err := write(psk, []byte(random(48)+"\n"), 0o600); err != nil {
			return err
		}
	}
	for _, step := range []func() error{o.identity, o.passwords, save, o.tokens, o.adminConfig} {
		if err := step(); err != nil {
			return err
		}
	}
	crt := func(name string) string { return filepath.Join(dir, "tls", name) }
	args := []string{"--etcd-servers=unix://" + sock, "--bind-address=127.0.0.1", "--secure-port=" + o.innerPort(), "--endpoint-reconciler-type=none", "--allow-privileged=true",
		"--tls-cert-file=" + crt("serving-kube-apiserver.crt"), "--tls-private-key-file=" + crt("serving-kube-apiserver.key"),
		"--client-ca-file=" + crt("client-ca.crt"), "--cert-dir=" + crt("temporary-certs"),
		"--service-account-key-file=" + crt("service.key"), "--service-account-signing-key-file=" + crt("service.current.key"),
		"--service-account-issuer=https://kubernetes.default.svc.cluster.local", "--token-auth-file=" + o.apiTokens(),
		"--requestheader-client-ca-file=" + crt("request-header-ca.crt"), "--requestheader-allowed-names=system:auth-proxy",
		"--requestheader-username-headers=X-Remote-User", "--requestheader-group-headers=X-Remote-Group", "--requestheader-extra-headers-prefix=X-Remote-Extra-",
		"--proxy-client-cert-file=" + crt("client-auth-proxy.crt"), "--proxy-client-key-file=" + crt("client-auth-proxy.key"),
		"--kubelet-preferred-address-types=InternalIP", "--authorization-mode=Node,RBAC", "--service-cluster-ip-range=" + o.serviceCIDR}
	if o.advertise == "" {
		address, err := utilnet.ChooseHostInterface()
		if err != nil {
			return err
		}
		o.advertise = address.String()
	}
	args = append(args, "--advertise-address="+o.advertise)
	api, err := o.child(died, "kube-apiserver", args...)
	if err != nil {
		return err
	}
	defer kill(api)
	url := "https://127.0.0.1:" + o.port
	client, err := o.adminClient()
	if err != nil {
		return err
	}
	if err := waitUntil(ctx, died, func() bool {
		res, err := client.Get("https://127.0.0.1:" + o.innerPort() + "/readyz")
		if err == nil {
			res.Body.Close()
		}
		return err == nil && res.StatusCode == http.StatusOK && o.publishEndpoints(ctx, client) == nil
	}); err != nil {
		return fmt.Errorf("wait for the API: %w", err)
	}
	public, err := net.Listen("tcp", ":"+o.port)
	if err != nil {
		return err
	}
	go func() { died <- o.forward(public) }()
	if err := notify("READY=1\nSTATUS=k3s is up and running"); err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "k3s: %s is up and running\n", version)
	if o.disableAgent {
		return o.wait(ctx, died)
	}
	if hasPods() {
		if err := o.startControllers(died); err != nil {
			return err
		}
	}
	text, err := os.ReadFile(filepath.Join(dir, "agent-token"))
	if err != nil {
		return err
	}
	o.token = string(text)
	go func() { died <- o.agent(ctx, url) }()
	return o.wait(ctx, died)
}

// wait returns nil when ctx ends, or the error of a part that should not have ended.
func (o *options) wait(ctx context.Context, died <-chan error) error {
	select {
	case <-ctx.Done():
		return nil
	case err := <-died:
		return err
	}
}

// child starts a program that k3s runs inside its own process. It is killed when this process
// ends for any reason. The kernel ties that to the thread that started it.
func (o *options) child(died chan<- error, name string, args ...string) (*exec.Cmd, error) {
	cmd := exec.Command(name, args...)
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	cmd.Env = append(os.Environ(), "NOTIFY_SOCKET=") // only k3s itself says when it is ready
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	started := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			died <- fmt.Errorf("%s ended: %w", name, errors.Join(cmd.Wait(), errors.New("it should not")))
		}
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	return cmd, nil
}

// kineEndpoint returns the endpoint of the datastore. k3s opens a relative path in the server's directory.
func (o *options) kineEndpoint() string {
	endpoint := o.datastore
	if endpoint == "" || endpoint == "sqlite://" {
		endpoint = "sqlite://./db/state.db?_journal=WAL&cache=shared&_busy_timeout=30000"
	}
	return strings.Replace(endpoint, "sqlite://./", "sqlite://"+o.serverDir()+"/", 1)
}

// kill ends a program like a part of a process that ends: without a chance to clean up.
func kill(c *exec.Cmd) { _ = c.Process.Kill() }

// pollPause stretches a pause in a lab with an emulated machine. k3s watches where this stand-in polls, and the polls
// alone would overload that machine.
func pollPause(usual time.Duration) time.Duration {
	if _, err := os.Stat("/etc/k3s-polls-rarely"); err == nil {
		return min(50*usual, 15*time.Second)
	}
	return usual
}

func waitUntil(ctx context.Context, died <-chan error, ok func() bool) error {
	for t := time.NewTicker(pollPause(50 * time.Millisecond)); ; {
		if ok() {
			t.Stop()
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case err := <-died:
			return err
		case <-t.C:
		}
	}
}

func (o *options) adminClient() (*http.Client, error) {
	dir := filepath.Join(o.dataDir, "server", "tls")
	ca, err := os.ReadFile(filepath.Join(dir, "server-ca.crt"))
	if err != nil {
		return nil, err
	}
	cert, err := tls.LoadX509KeyPair(filepath.Join(dir, "client-admin.crt"), filepath.Join(dir, "client-admin.key"))
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(ca)
	return &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool, Certificates: []tls.Certificate{cert}}}}, nil
}

// notify reports a state to systemd.
func notify(state string) error {
	sock := os.Getenv("NOTIFY_SOCKET")
	if sock == "" {
		return nil
	}
	c, err := net.Dial("unixgram", sock)
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = c.Write([]byte(state))
	return err
}
