package hosts

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"

	"relevo.dev/relevo/test/ports"
)

// LoopbackToken is the token of a cluster administrator at an API server with the arguments of
// LoopbackAPI.
const LoopbackToken = "secret"

// LoopbackAPI writes the keys and tokens of a kube-apiserver on loopback into dir, and returns its
// URL and arguments. etcd is the address of kine, host:port. The server creates its own
// certificate, dir/apiserver.crt.
func LoopbackAPI(dir, etcd string) (url string, args []string, err error) {
	port, err := ports.Reserve()
	if err != nil {
		return "", nil, err
	}
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return "", nil, err
	}
	sa, tokens := filepath.Join(dir, "sa.key"), filepath.Join(dir, "tokens.csv")
	for path, text := range map[string]string{
		sa:     string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})),
		tokens: LoopbackToken + ",relevo,1,system:masters\n",
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			return "", nil, err
		}
	}
	return fmt.Sprintf("https://127.0.0.1:%d", port), []string{
		"--etcd-servers=http://" + etcd, fmt.Sprintf("--secure-port=%d", port), "--bind-address=127.0.0.1", "--cert-dir=" + dir,
		"--service-account-key-file=" + sa, "--service-account-signing-key-file=" + sa, "--service-account-issuer=https://kubernetes.default.svc",
		"--token-auth-file=" + tokens, "--authorization-mode=RBAC", "--service-cluster-ip-range=10.96.0.0/16",
	}, nil
}
