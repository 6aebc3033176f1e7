//go:build e2e

package quorum

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"relevo.dev/relevo/test/short"
)

// onSmallDisks runs a test on real file systems. fill takes all space that is free, as a log that keeps growing does.
func onSmallDisks(t *testing.T, test func(t *testing.T, dir string, fill func())) {
	short.LeaveOut(t)
	for kind, mount := range map[string]string{
		"tmpfs": "mount -t tmpfs -o size=4m tmpfs disk",
		"ext4":  "truncate -s 16M image && mkfs.ext4 -q -b 4096 image && mount -o loop image disk",
	} {
		t.Run(kind, func(t *testing.T) {
			cmd := exec.Command("sh", "-c", "mkdir disk && "+mount)
			cmd.Dir = t.TempDir()
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%s: %v: %s", mount, err, out)
			}
			disk := filepath.Join(cmd.Dir, "disk")
			t.Cleanup(func() { mustAll(t, syscall.Unmount(disk, syscall.MNT_DETACH)) })
			test(t, filepath.Join(disk, "raft"), func() { fillDisk(t, filepath.Join(disk, "filling")) })
		})
	}
}

func fillDisk(t *testing.T, path string) {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	mustAll(t, err)
	defer file.Close()
	for range 2 { // ext4 gives some blocks back when it writes
		for err = nil; err == nil; {
			_, err = file.Write(make([]byte, 4096))
		}
		if !errors.Is(err, syscall.ENOSPC) {
			t.Fatal(err)
		}
		mustAll(t, file.Sync())
	}
}

func mustAll(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// TestFullDiskVotes: a store opens, votes, appends and has its end overruled, again and again.
func TestFullDiskVotes(t *testing.T) {
	onSmallDisks(t, func(t *testing.T, dir string, fill func()) {
		last := uint64(20)
		filled(t, dir, last)
		for term := uint64(8); term < 12; term++ {
			fill()
			s := reopen(t, dir)
			expect(t, s, 1, last)
			fill()
			mustAll(t, s.stable.SetUint64([]byte(keyVoteTerm), term), s.stable.Set([]byte(keyVotedFor), []byte("n3")))
			fill()
			for range 150 {
				last++
				mustAll(t, s.logs.StoreLog(entry(last)))
			}
			for range 2 { // the second one overwrites a longer log
				mustAll(t, s.logs.DeleteRange(last-9, last))
				last -= 10
				fill()
			}
			mustAll(t, s.Close())
		}
	})
}

// TestFullDiskReported: the lack of room is known before a write fails, and ends when space is freed.
func TestFullDiskReported(t *testing.T) {
	onSmallDisks(t, func(t *testing.T, dir string, fill func()) {
		s := reopen(t, dir)
		defer s.Close()
		log := s.logs.(*journal)
		fill()
		if log.hasRoom(true) {
			t.Error("there is room for a snapshot")
		}
		index := uint64(1)
		for ; log.hasRoom(false); index++ {
			large := entry(index)
			large.Data = make([]byte, minLogRoom/2)
			mustAll(t, log.StoreLog(large))
		}
		if index < logRoom/minLogRoom {
			t.Errorf("the room has ended at entry %d", index)
		}
		mustAll(t, os.Remove(filepath.Join(dir, "../filling")))
		if !log.hasRoom(false) {
			t.Error("there is no room on an empty disk")
		}
	})
}

// TestFullDiskWithoutSpares: an older release has reserved nothing. This is the control of TestFullDiskVotes.
func TestFullDiskWithoutSpares(t *testing.T) {
	onSmallDisks(t, func(t *testing.T, dir string, fill func()) {
		filled(t, dir, 20)
		mustAll(t, os.Remove(filepath.Join(dir, ballotSpare)), os.Remove(filepath.Join(dir, journalSpare)))
		fill()
		s := reopen(t, dir)
		defer s.Close()
		expect(t, s, 1, 20)
		if err := s.stable.Set([]byte(keyVotedFor), []byte("n3")); !errors.Is(err, syscall.ENOSPC) || s.logs.(*journal).hasRoom(false) {
			t.Errorf("it claims to have room, or a vote does not fail for the lack of it: %v", err)
		}
	})
}
