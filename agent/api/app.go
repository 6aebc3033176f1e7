package api

import (
	"context"
	"strings"
	"time"
)

// The verbs for the application To. They answer with [Done.App] and do not wait: [Apps] tells how far the work is.
// With DryRun they only plan it.
const (
	VerbAppInstall Verb = "app-install"
	VerbAppUpdate  Verb = "app-update" // to what its directory has now, or to other answers
	VerbAppStop    Verb = "app-stop"
	VerbAppStart   Verb = "app-start"
	VerbAppMove    Verb = "app-move"    // to the board [AppSpec.On], without loss
	VerbAppCopy    Verb = "app-copy"    // copies its data now
	VerbAppRemove  Verb = "app-remove"  // keeps its data and its answers
	VerbAppPurge   Verb = "app-purge"   // deletes these, too
	VerbAppRestore Verb = "app-restore" // starts it from its newest copy, on the board that has that
)

// AppVerbs lists them.
var AppVerbs = []Verb{VerbAppInstall, VerbAppUpdate, VerbAppStop, VerbAppStart, VerbAppMove, VerbAppCopy, VerbAppRemove, VerbAppPurge, VerbAppRestore,
	VerbVolumeProtect, VerbVolumeUnprotect}

// VerbLost says that the board To is off. Kubernetes frees its pods and volumes, and its applications start from
// their copies.
const VerbLost Verb = "lost"

// Noun returns what messages call the work of a verb, such as "move".
func (v Verb) Noun() string {
	if v == VerbLost {
		return "failover"
	}
	return strings.TrimPrefix(strings.TrimPrefix(string(v), "app-"), "volume-")
}

// PathApps is the question that [Apps] answers.
const PathApps = "/v1/apps"

// PathAppData is the stream that leads a step to the host ParamNode, which offers data under ParamTicket.
const PathAppData = "/v1/apps/data"

// AppSpec holds a person's choices. What is empty stays as it is, or is chosen for them.
type AppSpec struct {
	Answers map[string]string `json:"answers,omitempty"` // by [AppQuestion.Key]
	On      string            `json:"on,omitempty"`      // BOARD, or BOARD:FOLDER for another disk
	CopyOn  string            `json:"copy_on,omitempty"` // the same for its copies
	Every   string            `json:"every,omitempty"`   // time between two copies
	Host    string            `json:"host,omitempty"`    // its name before .local
	Port    int               `json:"port,omitempty"`    // the node port that people open
	Copy    string            `json:"copy,omitempty"`    // the [AppCopy.Name] that a restore takes; "" = the newest
	Cloudy  *bool             `json:"cloudy,omitempty"`  // announce it in Cloudy's ring; at first yes
	Domains *bool             `json:"domains,omitempty"` // and to other domains; at first no
	Backup  *AppBackup        `json:"backup,omitempty"`

	// Plain chooses between a node port without encryption, and HTTPS through an Ingress. A new installation gets HTTPS
	// if it has [AppInfo.HTTPS], and Port is not given. For an MQTT broker the other choice is TLS at its node port.
	Plain *bool `json:"plain,omitempty"`

	// InPlace lets a copy become the data where there is no room for both, which deletes the older copies on that host.
	// With VerbAppCopy it holds for later returns after a loss.
	InPlace          *bool `json:"in_place,omitempty"`
	AcceptEmpty      bool  `json:"accept_empty,omitempty"`       // copy the data although it was emptied
	WithoutHostPaths bool  `json:"without_host_paths,omitempty"` // start on another host although [App.Uncopied] stays behind
	Purge            bool  `json:"purge,omitempty"`              // with VerbVolumeUnprotect: delete the copies
	AcceptLoss       bool  `json:"accept_loss,omitempty"`        // with VerbAppCopy: go on without what a lost host has put aside
	DeleteAside      bool  `json:"delete_aside,omitempty"`       // with VerbAppCopy: first delete the data that hosts have put aside

	// With both verbs that protect, VerbAppInstall and VerbAppCopy: whether it starts from its copy by itself when its host is lost,
	// after how long at the earliest, and how much that copy may lack.
	AutoFailover *bool  `json:"auto_failover,omitempty"`
	FailoverWait string `json:"failover_wait,omitempty"`
	MaxLoss      string `json:"max_loss,omitempty"`

	// With VerbVolumeProtect: claims that are left as they are from now on, and those that are no longer. * matches any text.
	Exclude []string `json:"exclude,omitempty"`
	Include []string `json:"include,omitempty"`

	// AcceptBackupGap is for VerbVolumeProtect and VerbWorkloadsProtect: go on despite [AppPlan.BackupGap].
	AcceptBackupGap bool `json:"accept_backup_gap,omitempty"`
}

// Words holds one text by language. It has "en".
type Words map[string]string

// AppInfo is what app.yaml tells people.
type AppInfo struct {
	Title         Words         `json:"title"`
	About         Words         `json:"about"`
	Version       string        `json:"version"`
	Licence       string        `json:"licence"`
	Upstream      string        `json:"upstream"`
	Icon          string        `json:"icon,omitempty"` // an SVG path, drawn as lines in a square of 24
	Architectures []string      `json:"architectures"`  // as Kubernetes names them
	Memory        int64         `json:"memory_bytes"`
	Questions     []AppQuestion `json:"questions,omitempty"`
	HTTPS         bool          `json:"https,omitempty"` // it works behind an Ingress, or is a broker that can do TLS
}

// The types of questions.
const (
	AskText     = "text"
	AskName     = "name" // lower-case letters, digits and - _ .
	AskNumber   = "number"
	AskBool     = "bool"
	AskChoice   = "choice"
	AskPassword = "password" // made up if none is given
)

// AppQuestion is a setting of an application.
type AppQuestion struct {
	Key     string   `json:"key"`
	Type    string   `json:"type"`
	Label   Words    `json:"label"`
	Default string   `json:"default,omitempty"`
	Choices []string `json:"choices,omitempty"`
	// Once means that the application reads it only at its first start, as with its first account.
	Once bool `json:"once,omitempty"`
}

// AppState tells how an application is.
type AppState string

// The states.
const (
	AppAvailable AppState = "available" // not installed
	AppWorking   AppState = "working"   // see [App.Work]
	AppRunning   AppState = "running"
	AppDown      AppState = "down"  // it should run; [App.Why] tells why it does not
	AppWaiting   AppState = "waits" // its board does not answer, and nobody has said that it is off
	AppStopped   AppState = "stopped"
	AppRemoved   AppState = "removed" // its data is kept
)

// App is an application of the catalogue, or one that is installed.
type App struct {
	Name string `json:"name"`
	AppInfo
	State AppState `json:"state"`
	Why   string   `json:"why,omitempty"`
	Own   bool     `json:"own,omitempty"`    // its directory is in /etc/relevo/apps, so it needs an admin
	Newer string   `json:"update,omitempty"` // the version of a directory that differs from what is installed

	Remedies Remedies `json:"remedies,omitempty"` // while its host has a fault

	URL       string   `json:"url,omitempty"`            // by name; only http and https open in a browser
	ByAddress string   `json:"url_by_address,omitempty"` // for clients without mDNS; "" behind an Ingress
	Board     string   `json:"board,omitempty"`
	Home      string   `json:"home,omitempty"`       // the host that it has left for a planned stop, and will return to
	Folder    string   `json:"folder,omitempty"`     // of its data there; "" = it keeps none
	CopyBoard string   `json:"copy_board,omitempty"` // has the newest copy; "" = there is none
	Uncopied  []string `json:"uncopied,omitempty"`   // hostPath volumes, which no copy has
	// Copied is the last moment at which that copy was known to equal the data.
	Copied    time.Time   `json:"copied,omitzero"`
	CopyPause float64     `json:"copy_pause_seconds,omitempty"` // how long it stood still for that copy
	CameBack  *AppReturn  `json:"came_back,omitempty"`
	Work      *AppWork    `json:"work,omitempty"`
	Failed    *AppFailure `json:"failed,omitempty"` // of the last work
	Warnings  []string    `json:"warnings,omitempty"`
	AsideOn   []string    `json:"aside_on,omitempty"` // the hosts that keep data which a restore or a failover has replaced

	// Settings has the choices that are in force for its address, its copies and its automatic failover, also while it is stopped.
	Settings *AppSpec `json:"settings,omitempty"`

	AutoFailover *AutoFailover `json:"auto_failover,omitempty"`         // null = it waits for a person or the fence device
	CopyInterval float64       `json:"copy_interval_seconds,omitempty"` // with AutoFailover: as last measured
	CopyDuration float64       `json:"copy_seconds,omitempty"`          // how long the last copy took
	CopyFullRead string        `json:"copy_full_read,omitempty"`        // why that had to read large files in full
}

// AutoFailover describes the automatic failover of an application or a protected namespace.
type AutoFailover struct {
	Ready   bool    `json:"ready"`         // it would move if its host were lost now
	Why     string  `json:"why,omitempty"` // it would not
	Wait    float64 `json:"wait_seconds"`
	MaxLoss float64 `json:"max_loss_seconds"`
	// Risks has what could still keep its pods from running on the second host, and cannot be checked.
	Risks []string `json:"risks,omitempty"`
}

// AppReturn tells that an application was started from a copy. What was written between Copied and the loss is missing.
type AppReturn struct {
	At     time.Time `json:"at"`
	From   string    `json:"from"`           // the host that it has left
	Kind   MoveKind  `json:"kind,omitempty"` // why; "" = not known
	Copied time.Time `json:"copied"`
	Lost   time.Time `json:"lost,omitzero"` // after an automatic failover: when that host was last heard
	// Aside means that it took set-aside data, and no copy. Copied is then when that was put aside.
	Aside bool `json:"aside,omitempty"`
}

// AppWork tells how far the work on an application is.
type AppWork struct {
	Verb    Verb   `json:"verb"`
	Step    string `json:"step"`
	Done    int    `json:"steps_done"`
	Steps   int    `json:"steps"`
	Note    string `json:"note,omitempty"`    // what the step waits for
	Undoing bool   `json:"undoing,omitempty"` // a step has failed, and the state of before is brought back
}

// AppFailure tells why work has failed.
type AppFailure struct {
	Verb Verb   `json:"verb"`
	Why  string `json:"why"`
	// Switched means that the data is in its new place, and only the pods have not become ready.
	Switched bool `json:"switched,omitempty"`
}

// Apps lists the applications by name.
type Apps struct {
	Apps     []App    `json:"apps"`
	Unknown  string   `json:"unknown,omitempty"`  // why it is not known which are installed
	Warnings []string `json:"warnings,omitempty"` // about the catalogue of the asked board

	Namespaces  []App    `json:"namespaces,omitempty"`          // whose volumes are protected
	Unprotected []string `json:"unprotected_volumes,omitempty"` // as NAMESPACE/CLAIM

	AsOf time.Time `json:"as_of,omitzero"` // see [Workloads.AsOf]
}

// Apps returns the applications.
func (c *Client) Apps(ctx context.Context) (Apps, error) { return get[Apps](ctx, c, "apps") }

// AppPlan tells what an order does.
type AppPlan struct {
	Name      string    `json:"name"`
	Version   string    `json:"version"`
	Before    string    `json:"version_before,omitempty"`
	Board     string    `json:"board,omitempty"`
	Folder    string    `json:"folder,omitempty"`
	CopyBoard string    `json:"copy_board,omitempty"`
	URL       string    `json:"url,omitempty"`
	ByAddress string    `json:"url_by_address,omitempty"`
	Makes     []string  `json:"makes,omitempty"`           // objects, as kubectl names them
	ByHand    []string  `json:"changed_by_hand,omitempty"` // what is overwritten
	Goes      []string  `json:"goes,omitempty"`            // objects and data that are deleted
	Stays     []string  `json:"stays,omitempty"`           // data that is kept
	Warnings  []string  `json:"warnings,omitempty"`
	Obstacles []string  `json:"obstacles,omitempty"` // why it cannot begin
	Steps     []string  `json:"steps"`               // none = nothing is to do
	Copies    []AppCopy `json:"copies,omitempty"`    // what a restore can take
	Moves     []string  `json:"moves,omitempty"`     // claims that change their host, as sentences
	Excluded  []string  `json:"excluded,omitempty"`  // see [AppSpec.Exclude]
	// BackupGap means that a job of the owner would no longer get the data. An obstacle or a warning names it.
	BackupGap bool `json:"backup_gap,omitempty"`
	// Busy means that the first obstacle is other work, so that the order may succeed later. It stays on the master.
	Busy bool `json:"-"`
	// ClaimToExclude is the claim that the first obstacle advises to exclude. It stays on the master too.
	ClaimToExclude string `json:"-"`
	// AutoFailover has the settings, if the order sets any. Nothing is ready before the work has ended.
	AutoFailover *AutoFailover `json:"auto_failover,omitempty"`
	// BackupBoard gives or takes the data of a backup; its directory is below BackupDisk.
	BackupBoard string `json:"backup_board,omitempty"`
	BackupDisk  string `json:"backup_disk,omitempty"`
	// Digest stands for the plan. An order with it is refused if the plan has changed since.
	Digest string `json:"digest"`
	// Logins has the names and new passwords of an order that has begun. They are shown only here.
	Logins []AppLogin `json:"logins,omitempty"`
}

// AppCopy is a state of an application's data on some host.
type AppCopy struct {
	Name    string    `json:"name"`  // HOST/N, or HOST/DIRECTORY
	At      time.Time `json:"at"`    // when it was made, or put aside
	Size    int64     `json:"bytes"` // 0 = unknown
	Version string    `json:"version,omitempty"`
	Aside   bool      `json:"aside,omitempty"`   // it was in use once, and is no regular copy
	Altered bool      `json:"altered,omitempty"` // the files that it is built from were changed outside relevo
}

// AppLogin is the answer to a question of the type name or password.
type AppLogin struct {
	Label Words  `json:"label"`
	Value string `json:"value"`
}
