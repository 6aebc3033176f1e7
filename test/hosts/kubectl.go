package hosts

import (
	"context"
	"io"
	"path/filepath"
)

// Kubectl returns the path of kubectl, which the stand-in of k3s lacks.
func Kubectl(ctx context.Context, out io.Writer) (string, error) {
	dir, err := fromCondaForge(ctx, out, "kubectl", "--no-deps", "kubernetes-client="+defaultKubernetes)
	return filepath.Join(dir, "kubectl"), err
}
