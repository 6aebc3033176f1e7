// Package golden compares the answers to `relevo … -o json` with those of the last release,
// because people's scripts depend on them. Every key must still exist with the same type
// and meaning. New keys are allowed.
//
// testdata has a directory for that release, named after its commit and written by its own code.
// There keys.json has every key, and zero.json those that are written even when they are empty.
// Each other file has the answers of a cluster in one state. Values that depend on time, chance or
// the machine are replaced by placeholders.
//
// If the value of a key was wrong and has to change, edit the record by hand, and say why in the
// commit. At a release, `go test ./test/golden -record COMMIT` writes its directory, which replaces the last.
package golden
