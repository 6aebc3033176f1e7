package api

// VerbAppLog reads the newest log lines of the application To into [Done.Logs]. Logs may hold secrets, so this is a
// verb, which the audit log records.
const VerbAppLog Verb = "app-log"

// ContainerLog is the end of one container's log.
type ContainerLog struct {
	Pod       string   `json:"pod"`
	Container string   `json:"container"`
	Lines     []string `json:"lines,omitempty"` // the oldest first, without control characters
	Error     string   `json:"error,omitempty"` // why the log could not be read
}
