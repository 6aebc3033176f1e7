package hosts

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// The faults in this file reach the card through openCard alone, and run no program on the host.

const (
	ioctlFreeze   = 0xc0045877 // FIFREEZE
	ioctlThaw     = 0xc0045878 // FITHAW
	ioctlShutdown = 0x8004587d // EXT4_IOC_SHUTDOWN
	noLogFlush    = 2          // EXT4_GOING_FLAGS_NOLOGFLUSH

	pageSize = 4096 // of SQLite and of bbolt
)

func (h *Host) cardIoctl(verb string, request uint, value int) error {
	card, _, err := h.openCard()
	if err != nil {
		return err
	}
	defer card.Close()
	if err := unix.IoctlSetPointerInt(int(card.Fd()), request, value); err != nil {
		return fmt.Errorf("%s the card of %s: %w", verb, h.Name, err)
	}
	return nil
}

// CardFails triggers a file system error on the host's card, which makes it read-only.
func (h *Host) CardFails() error {
	card, device, err := h.openCard()
	if err != nil {
		return err
	}
	defer card.Close()
	link, err := os.Readlink("/sys/dev/block/" + device)
	if err == nil {
		err = os.WriteFile("/sys/fs/ext4/"+filepath.Base(link)+"/trigger_fs_error", []byte("the card of "+h.Name), 0)
	}
	if err != nil {
		return fmt.Errorf("make the card of %s fail: %w", h.Name, err)
	}
	h.lab.opts.Log("%s: the card fails, it is read-only", h.Name)
	return nil
}

// DropCard makes reads and writes of the host's card fail, as when a USB disk drops off, and loses what was not synced.
// A slow host keeps running, but can start no program until its power has been cut.
func (h *Host) DropCard() error {
	h.lab.opts.Log("%s: the card drops off", h.Name)
	return h.cardIoctl("shut down", ioctlShutdown, noLogFlush)
}

// HangCard makes writes to the card of a slow host wait uninterruptibly, until ThawCard, a power cut or the end of the lab.
func (h *Host) HangCard() error {
	h.lab.opts.Log("%s: the card hangs", h.Name)
	return h.cardIoctl("freeze", ioctlFreeze, 0)
}

// ThawCard undoes HangCard. A card that does not hang is no error.
func (h *Host) ThawCard() error {
	err := h.cardIoctl("thaw", ioctlThaw, 0)
	if errors.Is(err, unix.EINVAL) {
		return nil
	}
	h.lab.opts.Log("%s: the card is thawed", h.Name)
	return err
}

// cutCard makes the file system of a slow host write nothing more. Requests that wait for the throttle or a thaw are
// released, or their processes could not be killed.
func (h *Host) cutCard() error {
	return errors.Join(h.limitCard(Speed{}), h.cardIoctl("shut down", ioctlShutdown, noLogFlush), h.ThawCard())
}

// ZeroFile overwrites a file of a slow host with zeros, and keeps its length. The host may be off.
func (h *Host) ZeroFile(path string) error { return h.ZeroPages(path, "") }

// ZeroPages is ZeroFile for the pages that contain a text. It fails if there is none.
func (h *Host) ZeroPages(path, text string) error {
	card, _, err := h.openCard()
	if err != nil {
		return err
	}
	defer card.Close()
	root, err := os.OpenRoot(fmt.Sprint("/proc/self/fd/", card.Fd())) // no link leads out of it
	if err != nil {
		return err
	}
	defer root.Close()
	zeroed, err := zeroPages(root, strings.TrimPrefix(path, "/"), text)
	if err != nil {
		return fmt.Errorf("write zeros over %s of %s: %w", path, h.Name, err)
	}
	h.lab.opts.Log("%s: %d pages of %s are zeros", h.Name, zeroed, path)
	return nil
}

func zeroPages(root *os.Root, name, text string) (zeroed int, err error) {
	data, err := root.ReadFile(name)
	if err != nil {
		return 0, err
	}
	f, err := root.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	var offset int64
	for page := range slices.Chunk(data, pageSize) {
		if bytes.Contains(page, []byte(text)) {
			clear(page)
			if _, err := f.WriteAt(page, offset); err != nil {
				return 0, err
			}
			zeroed++
		}
		offset += pageSize
	}
	if zeroed == 0 {
		return 0, fmt.Errorf("no page contains %q", text)
	}
	return zeroed, f.Sync()
}
