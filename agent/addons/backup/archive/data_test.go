package archive

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"testing"
)

func sampleData(t testing.TB) []byte {
	var bare bytes.Buffer
	if err := WriteData(&bare, DataManifest{Name: "wiki"}, func(tw DataWriter) error {
		err := tw.WriteHeader(&tar.Header{Name: "data/page", Size: 4})
		_, errText := io.WriteString(tw, "text")
		return errors.Join(err, errText)
	}); err != nil {
		t.Fatal(err)
	}
	return bare.Bytes()
}

// TestDataDamage: each change and each cut up to the end of the sum is found.
func TestDataDamage(t *testing.T) {
	bare := sampleData(t)
	if _, err := ReadData(bytes.NewReader(bare), "wiki", nil); err != nil {
		t.Fatal(err)
	}
	for i := range bytes.TrimRight(bare, "\x00") {
		changed := bytes.Clone(bare)
		changed[i] ^= 1
		_, errChanged := ReadData(bytes.NewReader(changed), "wiki", nil)
		if _, errCut := ReadData(bytes.NewReader(bare[:i]), "wiki", nil); errChanged == nil || errCut == nil {
			t.Fatalf("at byte %d a change gives %v, and a cut %v", i, errChanged, errCut)
		}
	}
}

func FuzzReadData(f *testing.F) {
	f.Add(sampleData(f))
	f.Fuzz(func(t *testing.T, bare []byte) {
		if m, err := ReadData(bytes.NewReader(bare), "wiki", nil); err == nil && m.Name != "wiki" {
			t.Errorf("it took the data of %q", m.Name)
		}
	})
}
