//go:build !bench

package hosts

// measures is true in benchmarks.
const measures = false
