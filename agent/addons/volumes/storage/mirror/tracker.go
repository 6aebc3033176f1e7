package mirror

import "os"

// Tracker knows where the files of a source differ from the mirror, so that the rest need not be read.
type Tracker interface {
	// Begin tells that the mirror is as the transfer with this [Sent.Token] left it; 0 = unknown.
	Begin(token uint64)
	// Changed returns at least the bytes of an open file that may differ from the mirror's, once that has the size
	// in e. Unless that is known, all of it is compared. Afterwards the mirror counts as having the file.
	Changed(e *Entry, f *os.File) (changed Spans, known bool)
	// Sent tells what was read of that file, which may be newer than the call of Changed.
	Sent(path string, offset int64, data []byte)
	// Written reports whether a file is known to have been written since the mirror got it, whatever its times say.
	Written(path string) bool
	// Skipped tells that the mirror keeps a file as it is.
	Skipped(path string)
	// Moved tells that the mirror has renamed a file or directory.
	Moved(Move)
	// EndPass tells that the mirror may have lost all files that were not named since its last call.
	EndPass()
}

// untracked is the Tracker that knows nothing.
type untracked struct{}

func (untracked) Begin(uint64)                           {}
func (untracked) Changed(*Entry, *os.File) (Spans, bool) { return nil, false }
func (untracked) Sent(string, int64, []byte)             {}
func (untracked) Written(string) bool                    { return false }
func (untracked) Skipped(string)                         {}
func (untracked) Moved(Move)                             {}
func (untracked) EndPass()                               {}
