package hosts

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// hostEnv is the environment of every command, like that of a root shell.
var hostEnv = []string{
	"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root",
	"LANG=C.UTF-8", "DEBIAN_FRONTEND=noninteractive", "SYSTEMD_PAGER=", "TERM=dumb",
}

// Command prepares a command on the host, for callers that need its pipes. It runs as root in all
// namespaces of the host, and is killed when ctx ends or the host loses power. The caller calls
// release after the command has ended, or if it was never started.
func (h *Host) Command(ctx context.Context, args ...string) (c *exec.Cmd, release func(), err error) {
	if len(args) == 0 {
		return nil, nil, errors.New("run nothing: give a command")
	}
	if h.emulator != nil {
		return h.machineCommand(ctx, args), func() {}, nil
	}
	pid, err := h.initPID()
	if err != nil {
		return nil, nil, fmt.Errorf("%s: run %s: %w", h.Name, args[0], err)
	}
	if frozen := h.checkEvent("frozen", "0"); frozen != nil {
		return nil, nil, fmt.Errorf("%s: run %s: %w", h.Name, args[0], ErrFrozen)
	}
	// A cgroup beside the container's own, so that freezing and power cuts include the command.
	cgroup, err := os.Open(h.lab.path(h.cgroup + "/run"))
	if err != nil {
		return nil, nil, fmt.Errorf("%s: run %s: %w", h.Name, args[0], err)
	}
	// nsenter keeps its capabilities, and with CAP_SYS_TIME a command could set the clock of this machine.
	c = exec.CommandContext(ctx, "setpriv", append([]string{"--bounding-set=-sys_time", "nsenter", "--target=" + strconv.Itoa(pid),
		"--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup", "--wd=/", "--"}, args...)...)
	c.Env = hostEnv
	h.confine(c)
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, UseCgroupFD: true, CgroupFD: int(cgroup.Fd())}
	killGroup(c)
	return c, func() { cgroup.Close() }, nil
}

// Path returns the name by which this process reaches a file of the running host, such as a socket.
func (h *Host) Path(name string) (string, error) {
	if h.emulator != nil && name == agentSocket {
		return h.dir + "/agent.sock", nil
	}
	pid, err := h.initPID()
	if err == nil && h.checkEvent("frozen", "0") != nil {
		err = ErrFrozen
	}
	if err != nil {
		return "", fmt.Errorf("%s: reach %s: %w", h.Name, name, err)
	}
	return "/proc/" + strconv.Itoa(pid) + "/root" + name, nil
}

// killGroup makes the end of the command's context kill its children, too.
func killGroup(c *exec.Cmd) {
	c.Cancel = func() error {
		err := syscall.Kill(-c.Process.Pid, syscall.SIGKILL)
		if errors.Is(err, syscall.ESRCH) {
			return os.ErrProcessDone
		}
		return err
	}
	c.WaitDelay = 2 * time.Second
}

// Run runs a command on the host and returns its stdout. The error has the last lines of stderr and
// wraps *exec.ExitError.
func (h *Host) Run(ctx context.Context, args ...string) (stdout string, err error) {
	return h.run(ctx, nil, args...)
}

// Script runs a shell script on the host (sh -e).
func (h *Host) Script(ctx context.Context, script string) (stdout string, err error) {
	return h.run(ctx, nil, "sh", "-ec", script)
}

// Browse returns what avahi-browse resolves for a type of service. Call it within [Until]: avahi-browse never ends
// if a service goes away while it is being resolved, so each try has a limit.
func (h *Host) Browse(ctx context.Context, kind string) (stdout string, err error) {
	return h.Run(ctx, "timeout", "10", "avahi-browse", "-rpt", kind)
}

func (h *Host) run(ctx context.Context, stdin io.Reader, args ...string) (string, error) {
	c, release, err := h.Command(ctx, args...)
	if err != nil {
		return "", err
	}
	defer release()
	c.Stdin = stdin
	out, err := output(c)
	if err != nil {
		err = fmt.Errorf("%s: %s: %w", h.Name, strings.Join(args, " "), err)
	}
	return out, err
}

// runOnDisk runs a script on the host's file system: on the host if it is on, else in a chroot.
// args are $1, $2, …
func (h *Host) runOnDisk(ctx context.Context, stdin io.Reader, script string, args ...string) (string, error) {
	args = append([]string{"sh", "-ec", script, "sh"}, args...)
	if h.On() || h.emulator != nil && h.emulator.hasDisk {
		return h.run(ctx, stdin, args...)
	}
	c := h.lab.command(ctx, append([]string{"chroot", h.dir + "/root"}, args...)...)
	c.Env, c.Stdin = append(hostEnv, "SYSTEMD_OFFLINE=1"), stdin
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	killGroup(c)
	out, err := output(c)
	if err != nil {
		err = fmt.Errorf("on the disk of %s: %w", h.Name, err)
	}
	return out, err
}

// ScriptOnDisk runs a shell script on the files of a host that is on or off.
func (h *Host) ScriptOnDisk(ctx context.Context, script string) (stdout string, err error) {
	return h.runOnDisk(ctx, nil, script)
}

// WriteFile atomically writes a file of a host that is on or off, and creates its directories.
func (h *Host) WriteFile(ctx context.Context, path string, data []byte, mode fs.FileMode) error {
	return h.write(ctx, path, bytes.NewReader(data), mode)
}

// CopyIn copies a file of this machine to a host that is on or off.
func (h *Host) CopyIn(ctx context.Context, src, dst string, mode fs.FileMode) error {
	f, err := os.Open(src)
	if err != nil {
		return fmt.Errorf("copy to %s: %w", h.Name, err)
	}
	defer f.Close()
	return h.write(ctx, dst, f, mode)
}

func (h *Host) write(ctx context.Context, path string, data io.Reader, mode fs.FileMode) error {
	const script = `mkdir -p "$(dirname "$1")"; cat >"$1.rlv-new"; chmod "$2" "$1.rlv-new"; mv -f "$1.rlv-new" "$1"`
	_, err := h.runOnDisk(ctx, data, script, path, fmt.Sprintf("%04o", mode.Perm()))
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

// ReadFile reads a file of a host that is on or off. While it is off, files on a tmpfs (/run, /tmp)
// do not exist. The error wraps fs.ErrNotExist if there is no such file.
func (h *Host) ReadFile(ctx context.Context, path string) ([]byte, error) {
	out, err := h.runOnDisk(ctx, nil, `[ -e "$1" ] || exit 44; cat "$1"`, path)
	var exit *exec.ExitError
	if errors.As(err, &exit) && exit.ExitCode() == 44 {
		err = fs.ErrNotExist
	}
	if err != nil {
		return nil, fmt.Errorf("%s: read %s: %w", h.Name, path, err)
	}
	return []byte(out), nil
}

// UnitState returns the ActiveState of a unit: active, inactive, failed, activating, …
func (h *Host) UnitState(ctx context.Context, unit string) (string, error) {
	out, err := h.Run(ctx, "systemctl", "show", "--property=ActiveState", "--value", unit)
	return strings.TrimSpace(out), err
}

// WaitUnit waits until a unit is in a state; see UnitState. The error has the unit's last journal
// lines.
func (h *Host) WaitUnit(ctx context.Context, unit, state string) error {
	err := Until(ctx, fmt.Sprintf("%s on %s to be %s", unit, h.Name, state), func(ctx context.Context) error {
		got, err := h.UnitState(ctx, unit)
		if err == nil && got != state {
			err = fmt.Errorf("it is %s", got)
		}
		return err
	})
	if err != nil {
		// ctx has ended already.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		last, _ := h.Journal(ctx, unit)
		err = fmt.Errorf("%w\n%s", err, lastLines(last, 10))
	}
	return err
}

// Journal returns the host's journal of all boots, of some units or of all. It reads the files from
// outside, so it works for hosts that are off or frozen.
func (h *Host) Journal(ctx context.Context, units ...string) (string, error) {
	files := h.dir + "/journal/*/*/*.journal*" // by boot and machine ID
	if found, err := filepath.Glob(h.lab.path(files)); len(found) == 0 {
		return "", err
	}
	args := []string{"journalctl", "--file=" + files, "--no-pager", "--quiet", "--output=short-iso-precise"}
	for _, u := range units {
		args = append(args, "--unit="+u)
	}
	out, err := output(h.lab.command(ctx, args...))
	if err != nil {
		return out, fmt.Errorf("read the journal of %s: %w", h.Name, err)
	}
	return out, nil
}

// Dump writes each host's whole journal, its journal of each unit, and its console into a directory.
func (l *Lab) Dump(ctx context.Context, dir string, units ...string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("dump the journals: %w", err)
	}
	var errs []error
	save := func(name, text string, err error) {
		if err == nil && text != "" {
			err = os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644)
		}
		errs = append(errs, err)
	}
	for _, h := range l.hosts {
		text, err := h.Journal(ctx)
		save(h.Name+".journal.log", text, err)
		for _, u := range units {
			text, err := h.Journal(ctx, u)
			save(h.Name+"."+u+".log", text, err)
		}
		if console, err := os.ReadFile(filepath.Join(h.dir, "console.log")); err == nil {
			save(h.Name+".console.log", string(console), nil)
		}
	}
	return errors.Join(errs...)
}
