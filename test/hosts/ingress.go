package hosts

import (
	"context"
	_ "embed"
	"io"
	"os/exec"
	"path/filepath"
)

// The images of a lab with Options.Ingress. ServiceLB is our own, under the name that k3s 1.36.3 asks for.
const (
	Traefik   = "docker.io/library/traefik:" + traefikVersion
	DNSServer = "docker.io/coredns/coredns:" + coreDNSRelease
	ServiceLB = "docker.io/rancher/klipper-lb:" + serviceLBVersion
)

const (
	traefikVersion   = "3.7.1"
	serviceLBVersion = "v0.4.17"
)

//go:embed ingressimages.sh
var ingressImagesScript string

var ingressImages = []appImage{
	{"traefik", "library/traefik", []string{traefikVersion}, map[string]any{"Entrypoint": []string{"traefik"}, "Env": []string{imagePath}}},
	{"coredns", "coredns/coredns", []string{coreDNSRelease}, map[string]any{"Entrypoint": []string{"coredns"}, "Env": []string{imagePath}}},
	{"servicelb", "rancher/klipper-lb", []string{serviceLBVersion}, map[string]any{"Cmd": []string{"entry"}, "Env": []string{imagePath}}},
}

// PrepareRegistry makes the images of applications and of the ingress, which the first lab with them would wait for.
func PrepareRegistry(ctx context.Context, out io.Writer) error {
	if err := Install(ctx, out, tools); err != nil { // ServiceLB's image gets this machine's nft.
		return err
	}
	if _, err := traefikProgram(ctx, out, FormerTraefik); err != nil {
		return err
	}
	_, storage, err := appRegistry(ctx, out)
	if err != nil {
		return err
	}
	_, err = ingressRegistry(ctx, out, storage)
	return err
}

// ingressRegistry returns a storage for the registry that has the images of another one, and ingressImages.
func ingressRegistry(ctx context.Context, out io.Writer, base string) (string, error) {
	conda, err := traefikProgram(ctx, out, traefikVersion)
	if err != nil {
		return "", err
	}
	busybox, err := Unpacked(ctx, out, "busybox-static")
	if err != nil {
		return "", err
	}
	coreDNS, err := CoreDNS(ctx, out)
	if err != nil {
		return "", err
	}
	return Cached(ctx, out, "registry-ingress-"+digest(base, conda, busybox, coreDNS), func(dir string) error {
		if _, err := output(exec.CommandContext(ctx, "cp", "-al", base+"/docker", dir)); err != nil {
			return err
		}
		return storeImages(ctx, dir, ingressImages, ingressImagesScript, conda, filepath.Join(busybox, "../../bin/busybox"), coreDNS)
	})
}
