package data

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"relevo.dev/relevo/agent/util/durable"
)

const (
	// Generations is how many copies a board keeps.
	Generations = 5
	// copyLimit is the size up to which an application starts on a copy of a generation. A Pi writes that in half a minute.
	copyLimit = 256 << 20
	copyFile  = "copy.json"
)

type generation struct {
	Copy
	number int
	dir    string
}

func (g generation) data() string { return filepath.Join(g.dir, "data") }

func (t *task) copies() string   { return filepath.Join(t.dir, "copies") }
func (t *task) incoming() string { return filepath.Join(t.copies(), "new") }

func readJSON(path string, into any) error {
	text, err := durable.ReadBounded(path, 4<<10)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}

func writeJSON(path string, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return durable.Replace(path, text, 0o600)
}

// generations returns those that are whole, the oldest first.
func (t *task) generations() (all []generation) {
	entries, _ := os.ReadDir(t.copies()) // there may be none
	for _, e := range entries {
		g := generation{dir: filepath.Join(t.copies(), e.Name())}
		var err error
		if g.number, err = strconv.Atoi(e.Name()); err == nil && readJSON(filepath.Join(g.dir, copyFile), &g.Copy) == nil && exists(g.data()) {
			all = append(all, g)
		}
	}
	slices.SortFunc(all, func(a, b generation) int { return cmp.Compare(a.number, b.number) })
	return all
}

// thin deletes all but the newest generations, and what a power cut has left of others.
func (t *task) thin(keep int) error {
	all := t.generations()
	all = all[max(0, len(all)-keep):]
	entries, _ := os.ReadDir(t.copies())
	for _, e := range entries {
		dir := filepath.Join(t.copies(), e.Name())
		if _, err := strconv.Atoi(e.Name()); err != nil || slices.ContainsFunc(all, func(g generation) bool { return g.dir == dir }) {
			continue
		}
		_ = os.Remove(filepath.Join(dir, copyFile)) // first, so that half a generation is none
		if err := os.RemoveAll(dir); err != nil {
			return err
		}
	}
	return nil
}

// nextDir returns the folder for a new generation.
func (t *task) nextDir() (string, error) {
	number := 1
	if all := t.generations(); len(all) > 0 {
		number += all[len(all)-1].number
	}
	return filepath.Join(t.copies(), strconv.Itoa(number)), t.thin(Generations)
}

// rename renames, and waits until that is on the disk.
func rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return errors.Join(durable.Sync(filepath.Dir(to)), durable.Sync(filepath.Dir(from)))
}

// keep makes a generation of what the Take with this ticket has fetched.
func (t *task) keep(context.Context) error {
	var in fetched
	if err := readJSON(filepath.Join(t.incoming(), fetchedFile), &in); err != nil || in.Whole != t.Ticket || t.Ticket == "" || t.Copy == nil {
		return errors.New("the copy that was fetched is not there any more")
	}
	dir, err := t.nextDir()
	if err == nil {
		err = writeJSON(filepath.Join(t.incoming(), copyFile), t.Copy)
	}
	if err == nil {
		err = rename(t.incoming(), dir)
	}
	if err != nil {
		return err
	}
	return t.thin(Generations)
}

// retire takes the data out of use. With Copy it is known to equal that, and becomes a generation.
func (t *task) retire(context.Context) error {
	if _, err := t.disk(); err != nil || !exists(t.data()) {
		return err
	}
	if t.Copy == nil {
		aside := filepath.Join(t.dir, "aside-"+time.Now().Format("2006-01-02-150405"))
		for exists(aside) { // a clock that was set back
			aside += "+"
		}
		t.Warn("has put its data of before aside, in " + filepath.Join(Dir(t.Name, t.Disk), filepath.Base(aside)))
		return rename(t.data(), aside)
	}
	dir, err := t.nextDir()
	if err == nil {
		err = os.MkdirAll(dir, 0o700)
	}
	if err == nil {
		err = writeJSON(filepath.Join(dir, copyFile), t.Copy)
	}
	if err != nil {
		return err
	}
	return rename(t.data(), filepath.Join(dir, "data"))
}

// activation is noted before the data is made, so that a repeated step knows its own work from older data.
type activation struct {
	Ticket string `json:"ticket"`
	Copy   Copy   `json:"copy"`
}

// activate makes the newest generation, or a chosen one, the data. That must share no file with a generation, since the application
// writes into its files. So a small one is copied, and a large one is renamed after the others are deleted.
func (t *task) activate(ctx context.Context) (any, error) {
	var was activation
	note := filepath.Join(t.dir, "activated.json")
	if readJSON(note, &was) == nil && was.Ticket == t.Ticket && exists(t.data()) {
		return was.Copy, nil
	}
	all := slices.DeleteFunc(t.generations(), func(g generation) bool { return t.Number != 0 && g.number != t.Number })
	if _, err := t.disk(); err != nil || len(all) == 0 {
		return nil, cmp.Or(err, fmt.Errorf("it has no copy in %s", t.copies()))
	}
	newest, half := all[len(all)-1], filepath.Join(t.dir, "data.new")
	if free, err := room(t.dir); err == nil && t.Number != 0 && newest.Size > free { // one that a person has chosen costs no other
		return nil, fmt.Errorf("its disk has no room for the %d MB of that copy: free some", newest.Size>>20+1)
	}
	t.Copy = nil
	if err := errors.Join(os.RemoveAll(t.incoming()), os.RemoveAll(half), t.retire(ctx)); err != nil { // what is not whole may share files, too
		return nil, err
	}
	free, err := room(t.dir)
	inPlace := t.Number == 0 && (err != nil || newest.Size > min(copyLimit, free))
	if inPlace {
		half, err = newest.data(), t.thin(1)
	} else if err = rsync(ctx, newest.data()+"/", half); err == nil {
		err = flush(half)
	}
	if err == nil {
		err = writeJSON(note, activation{t.Ticket, newest.Copy})
	}
	if err == nil {
		err = rename(half, t.data())
	}
	return newest.Copy, err
}
