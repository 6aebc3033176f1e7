package replica

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"relevo.dev/relevo/agent/replica/kine/kinetest"
	"relevo.dev/relevo/agent/replica/revlog"
)

func TestImageKine(t *testing.T) {
	w := kinetest.New(t, filepath.Join(t.TempDir(), "state.db"), false)
	readImages(t, KineCopies{}, Kine(w.Path), func(k, v string) { w.Put(k, v) })
}

// readImages reads the file of a copy while the master rewrites every object. It has to be that of one moment, the
// standby has to go on following, and a promotion must not wait for the reader.
func readImages(t *testing.T, copies Copies, master Datastore, put func(key, value string)) {
	url, _ := serve(t, master, 1)
	cfg := config(t, getter(url))
	cfg.Copies = copies
	f := NewFollower(cfg)
	writeAll := func(round int) (head int64) {
		for i := range objects {
			put(fmt.Sprint("/registry/configmaps/default/c", i), strings.Repeat(fmt.Sprint(round), objectBytes))
		}
		head, err := master.Head(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		await(t, f, "the writes", func(p Position) bool { return p.Complete && p.Revision >= head })
		return head
	}
	stop := run(t, f.Run)
	then := writeAll(0)

	path := filepath.Join(t.TempDir(), copies.File())
	err := f.ReadImage(t.Context(), func(image revlog.Image) error {
		file := make([]byte, image.Size)
		for part := range int64(4) {
			if _, err := io.ReadFull(image.File, file[image.Size*part/4:image.Size*(part+1)/4]); err != nil {
				return err
			}
			writeAll(int(part + 1))
		}
		if second := f.ReadImage(t.Context(), nil); image.Head != then || second == nil {
			t.Errorf("it is of revision %d, want %d; a second reading got %v", image.Head, then, second)
		}
		return os.WriteFile(path, file, 0o600)
	})
	if err != nil {
		t.Fatal(err)
	}
	r, err := copies.Read(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if m, err := r.Marks(t.Context()); err != nil || m.Head != then || r.Check(t.Context(), true) != nil {
		t.Errorf("the file is at revision %d (%v), want %d; its check says %v", m.Head, err, then, r.Check(t.Context(), true))
	}

	err = f.ReadImage(t.Context(), func(image revlog.Image) error {
		writeAll(5)
		stop() // as before a promotion
		_, err := io.Copy(io.Discard, image.File)
		return err
	})
	if err == nil || !strings.Contains(err.Error(), "stopped following") {
		t.Errorf("a reading that the end of the follower has overtaken: %v", err)
	}
	if head, _ := master.Head(context.Background()); f.Position().Committed != head {
		t.Errorf("the copy has committed revision %d of %d", f.Position().Committed, head)
	}
}
