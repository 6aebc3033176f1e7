package api

import (
	"context"
	"time"
)

// Verbs about the targets of notifications. A target is named by its ID in To, or in [NotifySpec].
const (
	// VerbNotifyAdd stores a target on all members, and tests it.
	VerbNotifyAdd Verb = "notify-add"
	// VerbNotifyTest sends a test message to one target, or to all.
	VerbNotifyTest Verb = "notify-test"
	// VerbNotifyRemove deletes a target on all members.
	VerbNotifyRemove Verb = "notify-remove"
)

// NotifySpec has the part of a request that is never logged.
type NotifySpec struct {
	URL       string `json:"url"`                 // to test or remove a target, its ID, kind or host will do
	Heartbeat bool   `json:"heartbeat,omitempty"` // the URL is requested every minute, and gets no messages
}

// PathNotifications is the route that returns [Notifications].
const PathNotifications = "/v1/notifications"

// Notifications lists the targets, without their secrets.
type Notifications struct {
	Sender  string         `json:"sender,omitempty"` // the member that watches the cluster; "" = none
	Targets []NotifyTarget `json:"targets"`
}

// NotifyTarget describes one target.
type NotifyTarget struct {
	ID      string `json:"id"`
	Kind    string `json:"kind"` // ntfy, telegram, mail, discord, slack, chat, gotify, pushover, webhook, heartbeat
	Host    string `json:"host"`
	Pending int    `json:"pending"`         // messages that it has not accepted yet
	Error   string `json:"error,omitempty"` // why the last attempt failed
}

// Info is the severity of a notification that is no alarm. No problem of a status has it.
const Info Severity = "info"

// AlertState tells what has happened to a problem.
type AlertState string

// The states.
const (
	AlertBegan    AlertState = "began"
	AlertFlapping AlertState = "flapping"
	AlertEnded    AlertState = "ended"
	AlertTest     AlertState = "test"
	// AlertFailover is the state of a notification that has a failover, and no problem.
	AlertFailover AlertState = "failover"
)

// Notification is one message. Webhooks and hooks rely on its JSON.
type Notification struct {
	ID       string     `json:"id"` // the same in each attempt
	At       time.Time  `json:"at"`
	Cluster  string     `json:"cluster"`
	Sender   string     `json:"sender"`
	State    AlertState `json:"state"` // of the first problem
	Severity Severity   `json:"severity"`
	Title    string     `json:"title"`
	Message  string     `json:"message"` // plain text; it begins with the title
	Problems []Alert    `json:"problems"`
	Open     int        `json:"open"` // causes that were reported and have not ended
	// Failovers lists those since the last notification, oldest first.
	Failovers []FailoverReport `json:"failovers,omitempty"`
	// Quiet means that only webhooks and hooks get it: it rounds off an incident that has had its messages.
	Quiet bool `json:"quiet,omitempty"`
	// Reminder means that it only repeats critical problems that last.
	Reminder bool `json:"reminder,omitempty"`
}

// FailoverReport is a failover in a notification.
type FailoverReport struct {
	Term      uint64  `json:"term"`
	Failed    string  `json:"failed"`
	Successor string  `json:"successor"`
	Served    bool    `json:"served"`            // the successor's API came up
	Seconds   float64 `json:"seconds,omitempty"` // from the last sign of the failed master until then; 0 = not known
	Lossless  bool    `json:"lossless"`          // no acknowledged write was lost
}

// Alert is a problem in a notification.
type Alert struct {
	State AlertState `json:"state"`
	Cause string     `json:"cause"` // opaque; the same when it begins and ends, and for problems of one cause
	Problem
}

// Notifications returns the targets of notifications.
func (c *Client) Notifications(ctx context.Context) (Notifications, error) {
	return get[Notifications](ctx, c, "notifications")
}
