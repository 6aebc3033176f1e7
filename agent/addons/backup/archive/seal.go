package archive

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"filippo.io/age"

	"relevo.dev/relevo/agent/util/plaintext"
)

// Key opens encrypted backups.
type Key = age.Identity

// ErrEncrypted means that a backup is encrypted, and no key was given.
var ErrEncrypted = errors.New("it is encrypted")

// ErrWrongKey means that a backup is encrypted to other keys than the given ones.
var ErrWrongKey = errors.New("it is encrypted to another key")

// Seal returns a writer that compresses a bare archive into w, and encrypts it if there are recipients. Then it also
// returns one more key, which exists in memory only: with it the file can be read back and started on a board that
// has no private key.
func Seal(w io.Writer, recipients []string) (_ io.WriteCloser, once []Key, err error) {
	var s sealer
	if len(recipients) > 0 {
		//lint:ignore SA1019 Owners bring classic keys.
		to, err := age.ParseRecipients(strings.NewReader(strings.Join(recipients, "\n")))
		if err != nil {
			return nil, nil, err
		}
		own, public, err := generateKeyLike(to[0])
		if err != nil {
			return nil, nil, err
		}
		to = append(to, public)
		if s.encrypted, err = age.Encrypt(w, to...); err != nil {
			return nil, nil, err
		}
		w, once = s.encrypted, []Key{own}
	}
	s.Writer, err = gzip.NewWriterLevel(w, gzip.BestSpeed) // a Pi Zero may be the one that writes
	return s, once, err
}

// generateKeyLike returns a key pair of the same kind as other: age does not mix post-quantum and classic recipients.
func generateKeyLike(other age.Recipient) (Key, age.Recipient, error) {
	if _, postQuantum := other.(*age.HybridRecipient); postQuantum {
		key, err := age.GenerateHybridIdentity()
		if err != nil {
			return nil, nil, err
		}
		return key, key.Recipient(), nil
	}
	//lint:ignore SA1019 Owners bring classic keys.
	key, err := age.GenerateX25519Identity()
	if err != nil {
		return nil, nil, err
	}
	return key, key.Recipient(), nil
}

type sealer struct {
	*gzip.Writer
	encrypted io.WriteCloser // nil = it is not
}

func (s sealer) Close() error {
	if err := s.Writer.Close(); err != nil || s.encrypted == nil {
		return err
	}
	return s.encrypted.Close()
}

const tarHeader = 512 // bytes

// Unseal returns the bare archive in a file. It goes by the content, since people rename files, decrypt them, and
// have browsers that decompress them.
func Unseal(file io.Reader, keys []Key) (bare io.Reader, encrypted bool, err error) {
	r := bufio.NewReaderSize(file, 64<<10)
	begins := func(with string) bool { b, _ := r.Peek(len(with)); return string(b) == with }
	if encrypted = begins("age-encryption.org/"); encrypted {
		if len(keys) == 0 {
			return nil, true, ErrEncrypted
		}
		plain, err := age.Decrypt(r, keys...)
		if _, ok := errors.AsType[*age.NoIdentityMatchError](err); ok {
			return nil, true, ErrWrongKey
		}
		if err != nil {
			return nil, true, markDamaged(err)
		}
		r = bufio.NewReader(decryptingReader{plain})
	}
	if !begins("\x1f\x8b") {
		if _, err := r.Peek(tarHeader); err == io.EOF {
			return nil, encrypted, ErrForeign
		}
		return r, encrypted, nil
	}
	unpacked, err := gzip.NewReader(r)
	if err != nil {
		return nil, encrypted, rewordError(err)
	}
	return unpacked, encrypted, nil
}

// decryptingReader tells what an error of age means.
type decryptingReader struct{ io.Reader }

func (d decryptingReader) Read(p []byte) (int, error) {
	n, err := d.Reader.Read(p)
	if err != nil && err != io.EOF {
		err = markDamaged(err)
	}
	return n, err
}

// markDamaged marks an error of age, unless the disk has caused it.
func markDamaged(err error) error {
	if disk := new(fs.PathError); errors.As(err, &disk) {
		return err
	}
	return fmt.Errorf("%w: %v", errBrokenSeal, err)
}

var errBrokenSeal = fmt.Errorf("%w, or cut off", ErrDamaged)

// ParseKeys reads a file of age-keygen, however an editor has saved it. An error never quotes the file.
func ParseKeys(text []byte) (keys []Key, err error) {
	const advice = "use a key file of age-keygen, or decrypt the backup with `age -d -i KEY` first"
	errNoKey := errors.New("no line begins with AGE-SECRET-KEY-")
	n := 0
	for line := range bytes.Lines(plaintext.Decode(text)) {
		n++
		word := strings.ToUpper(strings.Trim(string(line), " \t\r\n\"'"))
		switch {
		case word == "" || word[0] == '#' || strings.HasPrefix(word, "PUBLIC KEY:"):
			continue
		case strings.HasPrefix(word, "AGE1"):
			return nil, fmt.Errorf("line %d is a public key: the private one begins with AGE-SECRET-KEY-", n)
		case strings.HasPrefix(word, "AGE-ENCRYPTION.ORG/"), strings.HasPrefix(word, "-----BEGIN AGE"):
			return nil, errors.New("it is encrypted itself: `age -d` shows the key in it")
		case strings.HasPrefix(word, "-----BEGIN"), strings.HasPrefix(word, "SSH-"):
			return nil, errors.New("SSH keys and other PEM files are not supported: " + advice)
		case strings.HasPrefix(word, "AGE-PLUGIN-"): // another line may have the key
			errNoKey = errors.New("keys of age plugins are not supported: " + advice)
			continue
		}
		parsed, err := age.ParseIdentities(strings.NewReader(word))
		if err != nil {
			return nil, fmt.Errorf("line %d is no private key of age, or has a typing error: a key is AGE-SECRET-KEY-1 or AGE-SECRET-KEY-PQ-1, and 58 more characters", n)
		}
		keys = append(keys, parsed...)
	}
	if len(keys) == 0 {
		return nil, errNoKey
	}
	return keys, nil
}
