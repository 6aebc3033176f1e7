// Package bz2 compresses data in the format of bzip2, which the standard library can only read.
//
// [Compress] is a pure function, and gives the same bytes for the same input. It is made for
// texts of some kilobytes that must become as short as possible: it tries several ways to
// assign Huffman tables to the text, and keeps the shortest result.
//
// The other writer for Go, github.com/dsnet/compress v0.0.1, makes a list of 15 services a
// quarter longer than bzip2 does, and adds 107 kB of ARMv6 code.
package bz2

const (
	// maxBlock is how many bytes of input become one block. The run-length encoding makes them
	// longer by a quarter at most; level 1 allows 100 000 bytes.
	maxBlock = 64 << 10

	blockMagic = 0x314159265359
	endMagic   = 0x177245385090
)

// Compress returns in as a bzip2 file.
func Compress(in []byte) []byte {
	w := &bitWriter{out: make([]byte, 0, 64+len(in)/3)}
	w.write('B', 8)
	w.write('Z', 8)
	w.write('h', 8)
	w.write('1', 8)
	var sum uint32 // of all blocks
	for len(in) > 0 {
		n := min(len(in), maxBlock)
		crc := checksum(in[:n])
		sum = (sum<<1 | sum>>31) ^ crc
		writeBlock(w, in[:n], crc)
		in = in[n:]
	}
	w.write(endMagic, 48)
	w.write(uint64(sum), 32)
	return w.close()
}

func writeBlock(w *bitWriter, in []byte, crc uint32) {
	last, origin := burrowsWheeler(runLengthEncode(in))
	syms, used := moveToFront(last)
	w.write(blockMagic, 48)
	w.write(uint64(crc), 32)
	w.write(0, 1) // not randomised
	w.write(uint64(origin), 24)
	writeUsed(w, &used)
	best := chooseTables(syms)
	best.write(w, syms)
}

// writeUsed writes which bytes occur: 16 bits for the ranges of 16 values that have some, then
// 16 bits for each of these ranges.
func writeUsed(w *bitWriter, used *[256]bool) {
	var some uint64
	var each [16]uint64
	for b, yes := range used {
		if yes {
			some |= 1 << (15 - b/16)
			each[b/16] |= 1 << (15 - b%16)
		}
	}
	w.write(some, 16)
	for _, m := range each {
		if m != 0 {
			w.write(m, 16)
		}
	}
}

// bitWriter collects bits, the most significant first.
type bitWriter struct {
	out []byte
	acc uint64 // its lowest n bits are not in out yet, n < 8
	n   uint
}

// write appends the lowest n bits of v; n is at most 48.
func (w *bitWriter) write(v uint64, n uint) {
	w.acc = w.acc<<n | v
	for w.n += n; w.n >= 8; {
		w.n -= 8
		w.out = append(w.out, byte(w.acc>>w.n))
	}
	w.acc &= 1<<w.n - 1
}

func (w *bitWriter) close() []byte {
	if w.n > 0 {
		w.write(0, 8-w.n)
	}
	return w.out
}

// crcTable has the usual polynomial of CRC-32, but with the most significant bit first.
var crcTable = func() (t [256]uint32) {
	for i := range t {
		c := uint32(i) << 24
		for range 8 {
			if c>>31 == 1 {
				c = c<<1 ^ 0x04c11db7
			} else {
				c <<= 1
			}
		}
		t[i] = c
	}
	return t
}()

func checksum(in []byte) uint32 {
	c := ^uint32(0)
	for _, b := range in {
		c = c<<8 ^ crcTable[byte(c>>24)^b]
	}
	return ^c
}
