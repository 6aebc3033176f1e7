package controlplane

import (
	"context"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/util/durable"
)

// checkKeepalived returns an obstacle if keepalived runs on this host and its configuration names the virtual IP, since
// two programs would then move that address. A keepalived for other addresses does no harm.
func (i *Inspector) checkKeepalived(ctx context.Context) (out []Obstacle) {
	const unit = "keepalived.service"
	if !i.cfg.VIP.IsValid() {
		return nil
	}
	_ = filepath.WalkDir(filepath.Join(i.cfg.Root, "/etc/keepalived"), func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return nil // an error usually means that keepalived is not installed
		}
		text, _ := durable.ReadBounded(path, maxFileSize)
		for line := range strings.Lines(string(text)) {
			words := strings.Fields(strings.NewReplacer("/", " ", "{", " ", "}", " ", "!", " # ", "#", " # ").Replace(line))
			if comment := slices.Index(words, "#"); comment >= 0 {
				words = words[:comment]
			}
			if !slices.Contains(words, i.cfg.VIP.String()) {
				continue
			}
			if state, err := i.cfg.Systemd.State(ctx, unit); err == nil && state.Load == "loaded" && !state.Down() {
				out = []Obstacle{{Blocks: true, What: "keepalived moves " + i.cfg.VIP.String() + ", too (" + path + "): two hosts would answer for the virtual IP",
					Do: "take the address out of that file on every host, or run `sudo systemctl disable --now keepalived` there"}}
			}
			return fs.SkipAll
		}
		return nil
	})
	return out
}
