// Package health measures the host that it runs on, and reports what is wrong with it before the
// host fails. It knows nothing of clusters.
//
// A [Monitor] reads about fifty small files of /proc and /sys per round, and fills one
// [Report]. Each file of this package reads one source. A value that cannot be measured is
// unknown, never zero, and the report says why. The monitor looks for disks, links and sensors
// once a minute (inventory.go), and at once when one has disappeared.
//
// A [Judge] turns reports into [Condition]s. It has no clock and reads no files, and hysteresis
// keeps conditions from flapping. weight.go says what each condition means for the lease, and
// digest.go writes them as a short text for gossip.
//
// # A new condition
//
// Its measurement is a field of [Report], filled by the file for its source in a round of the
// monitor (monitor.go). Its name is in condition.go, its rule in rules.go, its effect on the lease
// in weight.go, its words and advice in advice.go, and its line for people in docs/monitoring.md. It
// has a metric by itself; a new value gets one in healthmetrics.go of package api. A threshold is in
// thresholds.go, and a key of relevo.yaml.
//
// The package runs no programs. It writes only if [Config.Probe] asks for it.
package health
