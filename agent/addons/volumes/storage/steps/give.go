package steps

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs/step"
	"relevo.dev/relevo/agent/addons/volumes/storage/mirror"
)

// mirrorPass is the first byte of a connection. It names the protocol, that of package mirror.
const mirrorPass = "m"

// connectLimit is how long the other host may take to connect. It deletes and walks through directories before.
const connectLimit = 30 * time.Minute

// accept waits for one connection, until ctx ends or connectLimit has passed.
func accept(ctx context.Context, listener net.Listener) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectLimit)
	defer cancel()
	defer context.AfterFunc(ctx, func() { listener.Close() })()
	conn, err := listener.Accept()
	if err != nil {
		return nil, fmt.Errorf("the other host has not connected for the transfer: %w", err)
	}
	return conn, nil
}

// sendCopy is the sending end of a transfer. It serves the live data, or with args.SendNewestCopy the newest stored
// copy, to the host that runs receiveCopy. It pauses the pods for the last pass over live data, and returns a [Copy]
// that describes what was sent.
func (t *task) sendCopy(ctx context.Context) (any, error) {
	listener, err := t.host.Listen(t.args.Ticket)
	if err != nil {
		return nil, err
	}
	defer listener.Close()
	dir := t.dataDir()
	if t.args.SendNewestCopy {
		gen, err := t.pinNewest(ctx)
		if err != nil {
			return nil, err
		}
		dir = gen.dataDir()
	}
	p := t.newPause()
	source, end := t.newSource(dir)
	source.Pauser = p
	sent, err := serve(ctx, listener, source)
	if err == nil {
		err = t.host.checkMount(dir, source.MountID)
	}
	traced, fullRead := end(sent.Token)
	// ErrTorn means that a file changed during the pause. The likely writer is a pod that could not be frozen
	// (p.partial), or else a process outside the pods.
	switch {
	case errors.Is(err, mirror.ErrTorn) && p.partial:
		return nil, fmt.Errorf("the copy may be torn, and was not kept: %w; its pods cannot be paused, since this host has no cgroup freezer for them: mount one, or stop them for a copy", err)
	case errors.Is(err, mirror.ErrTorn):
		return nil, fmt.Errorf("the copy may be torn, and was not kept: %w; does something beside the application write to %s?", err, dir)
	case errors.Is(err, mirror.ErrConnection):
		// The code tells the master that the receiver's error has the real cause.
		return nil, &step.Error{Code: CodeEcho, Text: err.Error()}
	}
	return Copy{
		Sum:      sumOf(sent.Summary),
		Size:     sent.Size,
		Empty:    sent.Bytes == 0,
		Settled:  sent.Settled,
		Pause:    p.took,
		MountID:  source.MountID,
		Traced:   traced,
		FullRead: fullRead,
	}, err
}

// sumOf returns the checksum of a tree's metadata, as [Copy.Sum] has it.
func sumOf(s mirror.Summary) string { return strconv.FormatUint(s.Version, 16) }

// serve sends a source to the host that connects.
func serve(ctx context.Context, listener net.Listener, source mirror.Source) (mirror.Sent, error) {
	conn, err := accept(ctx, listener)
	if err != nil {
		return mirror.Sent{}, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	pass := make([]byte, 1)
	if _, err := io.ReadFull(conn, pass); err != nil {
		return mirror.Sent{}, fmt.Errorf("%w: %w", mirror.ErrConnection, err)
	}
	if string(pass) != mirrorPass {
		return mirror.Sent{}, fmt.Errorf("unknown kind of transfer %q: upgrade relevo on this host", pass)
	}
	return mirror.Send(ctx, conn, source)
}
