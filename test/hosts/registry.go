package hosts

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"
)

// Registry is where the registry of a lab with Options.Apps listens.
const Registry = SwitchIP + ":5000"

// Busybox is an image for the applications of tests. BusyboxOther is the same under another tag, for updates.
const (
	Busybox      = "docker.io/library/busybox:1.35.0"
	BusyboxOther = "docker.io/library/busybox:1.35"
)

var (
	//go:embed imagetools.sh
	imageToolsScript string
	//go:embed appimages.sh
	appImagesScript string
)

// appPrograms are older than the tags of their images say: conda-forge has no newer ones. Their dependencies would
// take longer to install than they do, and this machine has them.
var appPrograms = []string{"--no-deps", "gitea=1.25.5", "syncthing=2.0.15", "mosquitto=2.0.20"}

// appImage stands in for an image of upstream, with its name, user, command and environment.
type appImage struct {
	layer      string // as its script names it
	repository string // without the registry
	tags       []string
	config     map[string]any
}

const imagePath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// appImages has the tags of packaging/apps/catalogue.
var appImages = []appImage{
	{"busybox", "library/busybox", []string{"1.35.0", "1.35"}, map[string]any{"Cmd": []string{"sh"}, "Env": []string{imagePath}}},
	{"helper", "rancher/mirrored-library-busybox", []string{"1.37.0"}, map[string]any{"Cmd": []string{"sh"}, "Env": []string{imagePath}}},
	{"gitea", "gitea", []string{"1.27.2-rootless"}, map[string]any{
		"User": "1000:1000", "WorkingDir": "/var/lib/gitea", "Entrypoint": []string{"/usr/local/bin/docker-entrypoint.sh"},
		"Env": []string{
			imagePath, "HOME=/var/lib/gitea/git", "TMPDIR=/tmp/gitea", "GITEA_TEMP=/tmp/gitea",
			"GITEA_WORK_DIR=/var/lib/gitea", "GITEA_CUSTOM=/var/lib/gitea/custom", "GITEA_APP_INI=/etc/gitea/app.ini",
		},
	}},
	{"syncthing", "syncthing/syncthing", []string{"2.1.3"}, map[string]any{
		"Entrypoint": []string{"/bin/entrypoint.sh", "/bin/syncthing"},
		"Env":        []string{imagePath, "HOME=/var/syncthing", "STHOMEDIR=/var/syncthing/config", "STGUIADDRESS=0.0.0.0:8384"},
	}},
	{"mosquitto", "library/eclipse-mosquitto", []string{"2.1.2-alpine"}, map[string]any{
		"Entrypoint": []string{"/docker-entrypoint.sh"}, "Cmd": []string{"/usr/sbin/mosquitto", "-c", "/mosquitto/config/mosquitto.conf"},
		"Env": []string{imagePath},
	}},
}

// appRegistry returns Debian's registry, and its storage with the images of applications. It makes them at the first
// call on a machine.
func appRegistry(ctx context.Context, out io.Writer) (program, storage string, err error) {
	if err := Install(ctx, out, map[string]string{"git": "git", "openssl": "openssl"}); err != nil {
		return "", "", err
	}
	conda, err := fromCondaForge(ctx, out, "applications", appPrograms...)
	if err != nil {
		return "", "", err
	}
	busybox, err := Unpacked(ctx, out, "busybox-static")
	if err != nil {
		return "", "", err
	}
	registry, err := Unpacked(ctx, out, "docker-registry")
	if err != nil {
		return "", "", err
	}
	storage, err = Cached(ctx, out, "registry-"+digest(conda, busybox), func(dir string) error {
		return storeImages(ctx, dir, appImages, appImagesScript, conda, filepath.Join(busybox, "../../bin/busybox"))
	})
	return registry + "/docker-registry", storage, err
}

// storeImages runs the script that makes the layers of some images, and adds those to the registry's storage in dir.
func storeImages(ctx context.Context, dir string, images []appImage, script string, args ...string) error {
	c := exec.CommandContext(ctx, "sh", append([]string{"-ec", imageToolsScript + script, "sh"}, args...)...)
	c.Dir = dir
	if _, err := output(c); err != nil {
		return err
	}
	for _, image := range images {
		if err := image.store(dir); err != nil {
			return fmt.Errorf("store the image %s: %w", image.repository, err)
		}
	}
	return nil
}

// store moves the image's layer from dir into the registry's storage there. The layer is not compressed, which
// spares the processor at each pull.
func (i appImage) store(dir string) error {
	const oci = "application/vnd.oci.image."
	tar := filepath.Join(dir, i.layer+".tar")
	text, err := os.ReadFile(tar)
	if err != nil {
		return err
	}
	errs := []error{os.Remove(tar)}
	write := func(name string, text []byte) {
		name = filepath.Join(dir, "docker/registry/v2", name)
		errs = append(errs, os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, text, 0o644))
	}
	encode := func(v map[string]any) []byte {
		text, err := json.Marshal(v)
		errs = append(errs, err)
		return text
	}
	repository := "repositories/" + i.repository
	blob := func(folder, kind string, text []byte) map[string]any {
		sum := fmt.Sprintf("%x", sha256.Sum256(text))
		write("blobs/sha256/"+sum[:2]+"/"+sum+"/data", text)
		write(repository+"/"+folder+"/sha256/"+sum+"/link", []byte("sha256:"+sum))
		return map[string]any{"mediaType": oci + kind, "digest": "sha256:" + sum, "size": len(text)}
	}
	layer := blob("_layers", "layer.v1.tar", text)
	config := blob("_layers", "config.v1+json", encode(map[string]any{
		"architecture": "amd64", "os": "linux", "config": i.config,
		"rootfs": map[string]any{"type": "layers", "diff_ids": []any{layer["digest"]}},
	}))
	manifest := blob("_manifests/revisions", "manifest.v1+json", encode(map[string]any{
		"schemaVersion": 2, "mediaType": oci + "manifest.v1+json", "config": config, "layers": []any{layer},
	}))
	for _, tag := range i.tags {
		write(repository+"/_manifests/tags/"+tag+"/current/link", fmt.Append(nil, manifest["digest"]))
	}
	return errors.Join(errs...)
}

// registryConfig serves the storage %q read-only, because all labs share it.
const registryConfig = `version: 0.1
log: {level: error, accesslog: {disabled: true}}
http: {addr: "` + Registry + `"}
storage:
  filesystem: {rootdirectory: %q}
  maintenance: {readonly: {enabled: true}, uploadpurging: {enabled: false}}
`

// startRegistry starts the registry on the bridge. It runs in the lab's cgroup, and so ends with the lab.
func (l *Lab) startRegistry(ctx context.Context) error {
	program, storage, err := appRegistry(ctx, l.opts.Out)
	if err == nil && l.opts.Charts {
		storage, err = chartRegistry(ctx, l.opts.Out, storage)
	}
	if err == nil && l.opts.Ingress {
		storage, err = ingressRegistry(ctx, l.opts.Out, storage)
	}
	if err != nil {
		return err
	}
	config, group := filepath.Join(l.Dir, "registry.yaml"), l.path("/sys/fs/cgroup/"+l.name+"/switch.registry")
	if err := errors.Join(os.WriteFile(config, fmt.Appendf(nil, registryConfig, storage), 0o600), os.Mkdir(group, 0o755)); err != nil {
		return err
	}
	cgroup, err := os.Open(group)
	if err != nil {
		return err
	}
	defer cgroup.Close()
	c := l.command(context.Background(), "nsenter", "--net=/run/netns/"+bridgeNetns, program, "serve", config)
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, UseCgroupFD: true, CgroupFD: int(cgroup.Fd())}
	ended := make(chan error, 1)
	go func() {
		_, err := output(c)
		ended <- err
	}()
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	err = Until(ctx, "the registry to listen", func(ctx context.Context) error {
		conn, err := l.DialContext(ctx, "tcp", Registry)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	select {
	case why := <-ended:
		return fmt.Errorf("the registry ended: %w", why)
	default:
		return err
	}
}
