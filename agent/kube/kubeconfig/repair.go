package kubeconfig

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"syscall"

	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/yamledit"
)

// WithServer returns a kubeconfig whose current cluster has another URL.
func WithServer(text []byte, server string) ([]byte, error) {
	f, err := Parse(text)
	if err != nil {
		return nil, err
	}
	i, err := f.currentClusterIndex()
	if err != nil {
		return nil, err
	}
	return withServerAt(text, i, server)
}

func withServerAt(text []byte, cluster int, server string) ([]byte, error) {
	return yamledit.Set(text, server, "clusters", strconv.Itoa(cluster), "cluster", "server")
}

// SetServer changes the URL of the current cluster in the file at path, atomically.
func SetServer(path, server string) error {
	return durable.Edit(path, func(old []byte) ([]byte, error) {
		text, err := WithServer(old, server)
		if err != nil {
			return nil, fmt.Errorf("%s: %w; write `server: %s` there yourself", path, err, server)
		}
		return text, nil
	})
}

// ErrOtherClusters means that a kubeconfig has no entry for the cluster in question.
var ErrOtherClusters = errors.New("the kubeconfig has only other clusters")

// Repair is a planned change of a user's kubeconfig.
type Repair struct {
	// Replaced lists the URLs that the repair replaces. If it is empty, the file needs none.
	Replaced []string

	path          string
	before, after []byte
}

// PlanRepair plans to replace the stale URLs of one cluster by server. It recognises the cluster by its CA, since
// names and addresses do not identify one: every k3s is "default" at 127.0.0.1.
func PlanRepair(path string, ca []byte, server string, stale func(server string) bool) (*Repair, error) {
	return PlanMove(path, Fingerprint(ca), func(old string) string {
		if stale(old) {
			return server
		}
		return old
	})
}

// PlanMove plans to pass each URL of one cluster through move. ca is the [Fingerprint] of its CA.
func PlanMove(path, ca string, move func(server string) string) (*Repair, error) {
	text, err := ReadFile(path)
	if err != nil {
		return nil, err
	}
	f, err := Parse(text)
	if err != nil {
		return nil, err
	}
	r := &Repair{path: path, before: text, after: text}
	found := false
	for i, entry := range f.Clusters {
		if !entry.Cluster.trusts(path, ca) {
			continue
		}
		found = true
		old := entry.Cluster.Server
		server := move(old)
		if server == old {
			continue
		}
		r.after, err = withServerAt(r.after, i, server)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(r.Replaced, old) {
			r.Replaced = append(r.Replaced, old)
		}
	}
	if !found {
		return nil, ErrOtherClusters
	}
	return r, nil
}

// Fingerprint identifies the first certificate of ca: those after it may sign other clusters, too. It is "" without one.
func Fingerprint(ca []byte) string {
	chain := Certificates(ca)
	if len(chain) == 0 {
		return ""
	}
	return fingerprint(chain[0])
}

func fingerprint(c *x509.Certificate) string { return fmt.Sprintf("%x", sha256.Sum256(c.Raw)) }

func (c Cluster) trusts(path, ca string) bool {
	trusted, err := c.CA(path, ReadFile)
	if err != nil {
		return false
	}
	return slices.ContainsFunc(Certificates(trusted), func(cert *x509.Certificate) bool { return fingerprint(cert) == ca })
}

// Apply saves the old text beside the file, and returns that path. It then writes into the file itself, so that
// owner, mode and links are kept.
func (r *Repair) Apply() (backup string, err error) {
	f, err := os.OpenFile(r.path, os.O_RDWR|syscall.O_NONBLOCK, 0)
	if err != nil {
		return "", err
	}
	defer f.Close()
	current, err := io.ReadAll(io.LimitReader(f, maxSize+1))
	if err != nil {
		return "", err
	}
	if !bytes.Equal(current, r.before) {
		return "", errors.New("another program has just changed the file")
	}
	backup, err = r.saveBackup()
	if err != nil {
		return "", fmt.Errorf("save a copy: %w", err)
	}
	if err := overwrite(f, r.after); err != nil {
		return "", fmt.Errorf("%w; %s has the old text", err, backup)
	}
	return backup, nil
}

func (r *Repair) saveBackup() (string, error) {
	path := r.path + ".before-relevo"
	for i := 2; ; i++ {
		err := durable.New(path, r.before, 0o600)
		if !errors.Is(err, fs.ErrExist) {
			return path, err
		}
		path = fmt.Sprintf("%s.before-relevo-%d", r.path, i)
	}
}

func overwrite(f *os.File, text []byte) error {
	if _, err := f.WriteAt(text, 0); err != nil {
		return err
	}
	if err := f.Truncate(int64(len(text))); err != nil {
		return err
	}
	return f.Sync()
}
