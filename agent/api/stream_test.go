package api

import (
	"io"
	"net"
	"path/filepath"
	"testing"
)

// TestStreamEndsWithTheAgent: the agent dies before it has answered, and the body waits for that answer.
func TestStreamEndsWithTheAgent(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		if conn, err := l.Accept(); err == nil {
			conn.Read(make([]byte, 4096))
			conn.Close()
		}
	}()
	body, sender := io.Pipe()
	defer sender.Close()
	if _, err := NewClient(socket).Stream(t.Context(), PathAppData, nil, body); err == nil {
		t.Error("it has not failed")
	}
}
