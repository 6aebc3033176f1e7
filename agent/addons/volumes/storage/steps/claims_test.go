package steps

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
)

func TestSystemDirectoriesAreNotMoved(t *testing.T) {
	for want, paths := range map[bool]string{
		true:  "/ /etc/pihole /var /var/lib /var/log/pods /home /home/pi /mnt /var/lib/rancher/k3s /var/lib/relevo",
		false: "/data /home/pi/wiki /mnt/usb/a /opt/local-path-provisioner/pvc-1 /var/lib/rancher/k3s/storage/pvc-1 /var/lib/relevo-volumes/a /library",
	} {
		for path := range strings.FieldsSeq(paths) {
			if IsSystemPath(path) != want {
				t.Errorf("%s belongs to the system: %v", path, !want)
			}
		}
	}
}

func TestHandBackLeavesAnOccupiedPathAlone(t *testing.T) {
	top := t.TempDir()
	s := &task{host: newHost(top+Root, top), report: new(step.Report), dir: top + Root + "/ns.wiki",
		args: Args{Name: "ns.wiki", Claims: []Claim{{Name: "pages", Path: "/srv/pages"}}}}
	for dir, file := range map[string]string{top + "/srv/pages": "theirs", s.claimDir("pages"): "ours"} {
		if err := os.MkdirAll(filepath.Join(dir, file), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	const want = "/var/lib/relevo-volumes/wiki_pages"
	for range 2 {
		if got, err := s.handBack(t.Context()); got != want || err != nil {
			t.Fatalf("it is at %v (%v), want %s", got, err, want)
		}
	}
	for _, path := range []string{"/srv/pages/theirs", want + "/ours", ClaimPath("ns.wiki", "pages") + "/ours"} {
		if !exists(top + path) {
			t.Errorf("%s is missing", path)
		}
	}
	if kept := Kept(s.host.Root); len(kept) > 0 {
		t.Errorf("links count as the data of %q", kept)
	}
}

func TestLinkIsNoDirectoryOfAClaim(t *testing.T) {
	top := t.TempDir()
	s := &task{host: newHost(top+Root, top), report: new(step.Report), dir: top + Root + "/ns.wiki",
		args: Args{Name: "ns.wiki", Claims: []Claim{{Name: "pages", Path: ClaimPath("ns.wiki", "pages")}}}}
	ok(t, errors.Join(os.MkdirAll(s.dataDir(), 0o700), os.MkdirAll(top+"/srv/pages/one", 0o700), os.Symlink(top+"/srv/pages", s.claimDir("pages"))))
	if err := s.enclose(t.Context()); err == nil || !exists(s.claimDir("pages")+"/one") || len(s.missingClaims()) != 1 {
		t.Errorf("it ends with %v, and misses %q", err, s.missingClaims())
	}
}
