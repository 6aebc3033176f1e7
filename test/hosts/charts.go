package hosts

import (
	"context"
	_ "embed"
	"io"
	"os/exec"
	"path/filepath"
)

// The images of a lab with Options.Charts. Postgres has conda-forge's build and busybox, and no entrypoint.
const (
	Postgres    = "docker.io/library/postgres:" + postgresVersion
	Provisioner = "docker.io/rancher/local-path-provisioner:" + provisionerVersion
)

const (
	postgresVersion    = "18.6"
	provisionerVersion = "v0.0.37"
	helmVersion        = "4.2.0"
)

//go:embed chartimages.sh
var chartImagesScript string

var chartImages = []appImage{
	{"postgres", "library/postgres", []string{postgresVersion}, map[string]any{"User": "999:999", "Env": []string{imagePath}}},
	{"provisioner", "rancher/local-path-provisioner", []string{provisionerVersion}, map[string]any{"Env": []string{imagePath}}},
}

// Helm returns the path of conda-forge's helm.
func Helm(ctx context.Context, out io.Writer) (string, error) {
	dir, err := fromCondaForge(ctx, out, "helm", "kubernetes-helm="+helmVersion)
	return filepath.Join(dir, "helm"), err
}

// chartRegistry returns a storage for the registry that has the images of another one, and chartImages.
func chartRegistry(ctx context.Context, out io.Writer, base string) (string, error) {
	conda, err := fromCondaForge(ctx, out, "postgresql", "postgresql="+postgresVersion)
	if err != nil {
		return "", err
	}
	busybox, err := Unpacked(ctx, out, "busybox-static")
	if err != nil {
		return "", err
	}
	provisioner, err := goInstall(ctx, out, "github.com/rancher/local-path-provisioner", provisionerVersion)
	if err != nil {
		return "", err
	}
	return Cached(ctx, out, "registry-charts-"+digest(base, conda, busybox, provisioner), func(dir string) error {
		if _, err := output(exec.CommandContext(ctx, "cp", "-al", base+"/docker", dir)); err != nil {
			return err
		}
		return storeImages(ctx, dir, chartImages, chartImagesScript, conda, filepath.Join(busybox, "../../bin/busybox"), provisioner)
	})
}
