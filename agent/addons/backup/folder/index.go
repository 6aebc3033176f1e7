package folder

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/backup/retention"
	"relevo.dev/relevo/agent/util/durable"
)

// Each writer has an index of its own in the directory, with the checksum of every file that it wrote. That is its proof
// of ownership. It needs no key for encrypted files, no lock between hosts, and it moves with the disk.
const (
	hiddenPrefix = ".relevo-"
	indexSuffix  = ".json"
	maxIndex     = 16 << 20
)

type index struct {
	Backups []retention.Backup `json:"backups"` // the last written first
}

func (f *Folder) indexName() string { return hiddenPrefix + f.owner + indexSuffix }

// readIndex takes a damaged index for an empty one, which proves nothing and so deletes nothing.
func (f *Folder) readIndex(name string) ([]retention.Backup, error) {
	text, err := durable.ReadBounded(filepath.Join(f.Path, name), maxIndex)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, withRemedy(err)
	}
	var x index
	if json.Unmarshal(text, &x) != nil {
		return nil, nil
	}
	return x.Backups, nil
}

// Own returns this host's backups, the last written first, without the files that were renamed or deleted.
func (f *Folder) Own() ([]retention.Backup, error) {
	recorded, err := f.readIndex(f.indexName())
	if err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(f.Path)
	if err != nil {
		return nil, withRemedy(err)
	}
	// Only names from the directory itself become paths: whoever has the disk can edit the index.
	sizes := map[string]int64{}
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), namePrefix) || !e.Type().IsRegular() {
			continue
		}
		if info, err := e.Info(); err == nil {
			sizes[e.Name()] = info.Size()
		}
	}
	gone := func(file retention.File) bool {
		_, exists := sizes[file.Name]
		return !exists
	}
	var own []retention.Backup
	for _, b := range recorded {
		if gone(b.File) {
			continue
		}
		b.Data = slices.DeleteFunc(b.Data, gone)
		for _, file := range b.Files() {
			b.Changed = b.Changed || sizes[file.Name] != file.Bytes
		}
		own = append(own, b)
	}
	return own, nil
}

// Claimed returns the names of the backups in the indexes of all writers.
func (f *Folder) Claimed() (map[string]bool, error) {
	entries, err := os.ReadDir(f.Path)
	if err != nil {
		return nil, withRemedy(err)
	}
	names := map[string]bool{}
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), hiddenPrefix) || !strings.HasSuffix(e.Name(), indexSuffix) {
			continue
		}
		list, err := f.readIndex(e.Name())
		if err != nil {
			return nil, err
		}
		for _, b := range list {
			names[b.Name] = true
		}
	}
	return names, nil
}

// Save replaces this host's index. Unlike package durable it sets no mode, which FAT would refuse.
func (f *Folder) Save(own []retention.Backup) error {
	part, err := f.Create()
	if err != nil {
		return err
	}
	defer part.Discard()
	if err := json.NewEncoder(part.File).Encode(index{own}); err != nil { // it may use the spare room
		return withRemedy(err)
	}
	if err := part.Flush(); err != nil {
		return err
	}
	if err := part.Close(); err != nil {
		return withRemedy(err)
	}
	return withRemedy(durable.Rename(part.Name(), filepath.Join(f.Path, f.indexName())))
}

// Remove deletes a backup. Its data goes first, or after a power cut nothing would lead to it.
func (f *Folder) Remove(b retention.Backup) error {
	if err := f.checkMounted(); err != nil {
		return err
	}
	for _, file := range b.Files() {
		if err := os.Remove(filepath.Join(f.Path, file.Name)); err != nil {
			return withRemedy(err)
		}
	}
	return nil
}
