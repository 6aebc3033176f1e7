package volumes

import (
	"testing"

	"relevo.dev/relevo/agent/api"
)

func TestAllPages(t *testing.T) {
	const total = 425
	all, err := allPages(func(skip int) (api.Volumes, error) {
		n := min(pageSize, total-skip)
		return api.Volumes{Volumes: make([]api.Volume, n), Omitted: total - skip - n}, nil
	})
	if err != nil || len(all.Volumes) != total || all.Omitted != 0 {
		t.Errorf("%d volumes, %d omitted: %v", len(all.Volumes), all.Omitted, err)
	}
}
