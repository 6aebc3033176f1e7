package volumes

import (
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestAllPages(t *testing.T) {
	const total = 425
	for older, want := range map[bool]int{false: total, true: pageSize} {
		all, err := allPages(func(skip int) (api.Volumes, error) {
			if older {
				skip = 0
			}
			n := min(pageSize, total-skip)
			return api.Volumes{Volumes: make([]api.Volume, n), Omitted: total - skip - n}, nil
		})
		if err != nil || len(all.Volumes) != want || all.Omitted != total-want {
			t.Errorf("an older master: %v; %d volumes, %d omitted: %v", older, len(all.Volumes), all.Omitted, err)
		}
	}
}
