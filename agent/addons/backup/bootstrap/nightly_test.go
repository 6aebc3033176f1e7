package bootstrap

import (
	"bufio"
	"errors"
	"io"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/setup"
)

func TestInterruptedOfferSaysWhatIsDone(t *testing.T) {
	d := setup.Dialogue{In: bufio.NewReader(strings.NewReader("")), Out: io.Discard}
	err := OfferNightly(t.Context(), d, t.TempDir()+"/relevo.yaml", config.Backup{Folder: "/media/usb"}, config.Backup{}, false)
	if !errors.Is(err, setup.ErrNoAnswer) || !strings.Contains(err.Error(), "the backup is written, and the schedule is unchanged") {
		t.Error(err)
	}
}
