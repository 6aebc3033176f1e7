package peering

import (
	"crypto/ed25519"
	"encoding/binary"
	"encoding/json"
	"io"
	"time"
)

// Limits of a message, in bytes.
const (
	MaxFirst   = 1 << 10 // its sender may be a stranger
	MaxMessage = MaxSize*4/3 + 8<<10
)

// Message is one turn on a connection.
type Message struct {
	Signed
	Accept *Acceptance   `json:"accept,omitempty"` // in the first message of a peering
	Clock  time.Duration `json:"clock"`            // since the connection began, for the sender
	Have   string        `json:"have,omitempty"`   // digest of the receiver's services as the sender has them
	Error  string        `json:"error,omitempty"`  // why the sender hangs up
}

// Acceptance answers an [Invitation].
type Acceptance struct {
	Secret []byte            `json:"secret"`
	Domain string            `json:"domain"`
	CA     ed25519.PublicKey `json:"ca"`
}

// Write sends a length (4 bytes, big endian) and JSON.
func (m Message) Write(w io.Writer) error {
	b, err := json.Marshal(m)
	if err == nil {
		_, err = w.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(b))), b...))
	}
	return err
}

// ReadMessage reads a message of up to limit bytes. It ignores unknown fields, which a newer relevo may send.
func ReadMessage(r io.Reader, limit uint32) (m Message, err error) {
	var size uint32
	if err := binary.Read(r, binary.BigEndian, &size); err != nil {
		return m, err
	}
	if size > limit {
		return m, refuse(Oversized, "its message has %d bytes, and %d are allowed", size, limit)
	}
	b := make([]byte, size)
	if _, err := io.ReadFull(r, b); err != nil {
		return m, err
	}
	if json.Unmarshal(b, &m) != nil {
		return m, refuse(Malformed, "its message cannot be read")
	}
	return m, nil
}
