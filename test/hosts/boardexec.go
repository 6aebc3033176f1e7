package hosts

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"time"
)

// ExitError says that a script on a board has failed.
type ExitError struct {
	Code   int
	Stderr string // its last lines
}

func (e *ExitError) Error() string { return fmt.Sprintf("exit status %d: %s", e.Code, e.Stderr) }

// Script runs a shell script on the board as root (sh -e), and returns its stdout. The error wraps [*ExitError]
// if the script has failed.
func (b *Board) Script(ctx context.Context, script string) (stdout string, err error) {
	if stdout, err = b.script(ctx, script); err != nil {
		err = fmt.Errorf("%s: %s: %w", b.Name, script, err)
	}
	return stdout, err
}

// script sends the script as one line. The answer has stdout, exit status and stderr, with a zero byte between them.
func (b *Board) script(ctx context.Context, script string) (string, error) {
	if !b.On() {
		return "", ErrOff
	}
	c, err := b.dialShell(ctx)
	if err != nil {
		return "", err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	line := strings.NewReplacer(`\`, `\\`, "\n", `\n`).Replace(script) + "\n"
	_, err = io.WriteString(c, line)
	if err = errors.Join(err, c.CloseWrite()); err != nil {
		return "", errors.Join(ctx.Err(), err)
	}
	answer, err := io.ReadAll(c)
	if err != nil {
		return string(answer), errors.Join(ctx.Err(), err)
	}
	parts := strings.Split(string(answer), "\x00")
	n := len(parts)
	if n < 3 {
		return string(answer), errors.New("the shell ended without an exit status")
	}
	code, err := strconv.Atoi(parts[n-2])
	if err == nil && code != 0 {
		err = &ExitError{code, lastLines(parts[n-1], 10)}
	}
	return strings.Join(parts[:n-2], "\x00"), err
}

func (b *Board) dialShell(ctx context.Context) (*net.TCPConn, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	c, err := b.lab.DialContext(ctx, "tcp", fmt.Sprintf("%s:%d", b.IP, shellPort))
	if err != nil {
		return nil, err
	}
	return c.(*net.TCPConn), nil
}

// WriteBootFile writes a file to the FAT partition of a board that is off, as a card reader does.
func (b *Board) WriteBootFile(ctx context.Context, name string, data []byte) error {
	_, err := b.cardReader(ctx, bytes.NewReader(data), "mcopy", "-o", "-", "::"+name)
	return err
}

// BootFiles returns the names of the files on the FAT partition of a board that is off.
func (b *Board) BootFiles(ctx context.Context) ([]string, error) {
	out, err := b.cardReader(ctx, nil, "mdir", "-b", "::")
	return strings.Fields(strings.ReplaceAll(out, "::/", "")), err
}

// ReadBootFile reads a file from the FAT partition of a board that is off.
func (b *Board) ReadBootFile(ctx context.Context, name string) (string, error) {
	return b.cardReader(ctx, nil, "mtype", "::"+name)
}

// cardReader runs one of mtools on the FAT partition.
func (b *Board) cardReader(ctx context.Context, stdin io.Reader, tool string, args ...string) (string, error) {
	if b.On() {
		return "", fmt.Errorf("take the card out of %s: it is on", b.Name)
	}
	c := exec.CommandContext(ctx, tool, append([]string{"-i", fmt.Sprintf("%s/card.img@@%d", b.dir, bootOffset)}, args...)...)
	c.Stdin = stdin
	out, err := output(c)
	if err != nil {
		err = fmt.Errorf("%s on the card of %s: %w", tool, b.Name, err)
	}
	return out, err
}

// RepairBootPartition runs fsck on the FAT partition of a board that is off, as each boot of a Pi does.
func (b *Board) RepairBootPartition(ctx context.Context) (report string, err error) {
	if b.On() {
		return "", fmt.Errorf("take the card out of %s: it is on", b.Name)
	}
	const script = `cd "$1"
dd if=card.img of=boot.img bs=1M skip="$2"B count=64 status=none
fsck.vfat -y boot.img || [ $? = 1 ] # 1 means that it has repaired something
dd if=boot.img of=card.img bs=1M seek="$2"B conv=notrunc status=none
rm boot.img`
	return output(exec.CommandContext(ctx, "sh", "-ec", script, "sh", b.dir, fmt.Sprint(bootOffset)))
}
