package volumelease

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/lease"
	"relevo.dev/relevo/agent/util/durable"
)

// A voter keeps a [lease.VolumeNote] beside each record, so that it still counts after a blackout. A renewal that says
// the same as the last one writes nothing.

func (v *Voter) notePath(name string) string { return steps.StatePath(v.root, name) + ".lease" }

// DeleteFiles deletes a record that will not be asked for again, and its note. What stays only takes room.
func (v *Voter) DeleteFiles(name string) {
	if os.RemoveAll(v.notePath(name)) == nil {
		_ = os.Remove(steps.StatePath(v.root, name))
	}
}

// recall returns what the note of a volume tells a voter that has just started.
func (v *Voter) recall(name string) *voterVolume {
	volume := new(voterVolume)
	var note lease.VolumeNote
	text, err := durable.ReadBounded(v.notePath(name), maxStateBytes)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil || json.Unmarshal(text, &note) != nil || note.TTL <= 0:
		volume.note = []byte{}
	default:
		volume.note = text
		volume.Recall(v.startedAt, note)
	}
	return volume
}

// saveNotes brings the notes on the disk up to date. The next call repeats what fails. A disk that hangs holds up only
// one call: the others give up after diskPatience.
func (v *Voter) saveNotes(ctx context.Context) {
	select {
	case v.saving <- struct{}{}:
		defer func() { <-v.saving }()
	case <-time.After(diskPatience):
		return
	case <-ctx.Done():
		return
	}
	changed := v.beginNotes()
	// All are deleted before the first sync, so that one commit of the file system covers them.
	for name, text := range changed {
		if text == nil && os.RemoveAll(v.notePath(name)) != nil {
			delete(changed, name)
		}
	}
	for name, text := range changed {
		var err error
		if text == nil {
			err = durable.Sync(filepath.Dir(v.notePath(name)))
		} else {
			err = durable.Replace(v.notePath(name), text, 0o600)
		}
		if err == nil {
			v.mu.Lock()
			v.volumes[name].note = text
			v.mu.Unlock()
		}
	}
}

// beginNotes returns the notes that have to be written, by volume, with nil for one to delete. What the disk has of
// these counts as unknown from now on.
func (v *Voter) beginNotes() map[string][]byte {
	v.mu.Lock()
	defer v.mu.Unlock()
	changed := map[string][]byte{}
	for name, volume := range v.volumes {
		var text []byte
		if note := volume.Note(); note != nil {
			text, _ = json.Marshal(note) // What came from JSON cannot fail to encode.
		}
		if !bytes.Equal(text, volume.note) || (text == nil && volume.note != nil) {
			changed[name] = text
			volume.note = []byte{}
		}
	}
	return changed
}
