package kubeconfig

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"relevo.dev/relevo/agent/util/durable"
)

// maxNames limits how many file names Install tries.
const maxNames = 100

// Install saves a kubeconfig as dir/config, and returns its path. It overwrites nothing: a file for the same cluster is
// kept, and beside one for another cluster the new file gets the cluster's name.
func Install(dir, cluster string, text []byte) (string, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	ours, err := usableCluster(text)
	if err != nil {
		return "", err
	}
	for attempt := range maxNames {
		path := filepath.Join(dir, fileName(cluster, attempt))
		if err := durable.New(path, text, 0o600); !errors.Is(err, fs.ErrExist) {
			return path, err
		}
		existing, _ := ReadFile(path) // an unreadable file counts as another cluster's
		theirs, err := usableCluster(existing)
		if err == nil && theirs.CAData == ours.CAData && theirs.Server == ours.Server {
			return path, nil
		}
	}
	return "", fmt.Errorf("%s has too many files called config-%s-*: delete the old ones", dir, cluster)
}

func fileName(cluster string, attempt int) string {
	switch attempt {
	case 0:
		return "config"
	case 1:
		return "config-" + cluster
	}
	return fmt.Sprintf("config-%s-%d", cluster, attempt)
}

// usableCluster returns the current cluster of a kubeconfig that also has credentials for it.
func usableCluster(text []byte) (Cluster, error) {
	f, err := Parse(text)
	if err != nil {
		return Cluster{}, err
	}
	if _, err := f.CurrentUser(); err != nil {
		return Cluster{}, err
	}
	return f.CurrentCluster()
}
