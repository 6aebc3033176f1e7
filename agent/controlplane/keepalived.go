package controlplane

import (
	"context"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/util/durable"
)

// checkKeepalived finds a keepalived that moves the virtual IP as well. One that is there for other addresses
// does no harm.
func (i *Inspector) checkKeepalived(ctx context.Context) (out []Obstacle) {
	const unit = "keepalived.service"
	if !i.cfg.VIP.IsValid() {
		return nil
	}
	_ = filepath.WalkDir(filepath.Join(i.cfg.Root, "/etc/keepalived"), func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return nil // it is not installed
		}
		text, _ := durable.ReadBounded(path, maxRead)
		for line := range strings.Lines(string(text)) {
			words := strings.Fields(strings.NewReplacer("/", " ", "{", " ", "}", " ", "!", " # ", "#", " # ").Replace(line))
			if comment := slices.Index(words, "#"); comment >= 0 {
				words = words[:comment]
			}
			if !slices.Contains(words, i.cfg.VIP.String()) {
				continue
			}
			if s, err := i.cfg.Systemd.State(ctx, unit); err == nil && s.Load == "loaded" && !s.Down() {
				out = []Obstacle{{Blocks: true, What: "keepalived moves " + i.cfg.VIP.String() + ", too (" + path + "): two hosts would answer for the virtual IP",
					Do: "take the address out of that file on every host, or run `sudo systemctl disable --now keepalived` there"}}
			}
			return fs.SkipAll
		}
		return nil
	})
	return out
}
