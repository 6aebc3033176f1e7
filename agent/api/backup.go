package api

import (
	"context"
	"time"
)

// VerbBackup has the board To write a backup into its backup.folder now; "" = the first that has one. It does not wait:
// [BackupWriter.Request] has the result under the ID in [Done.Backup].
const VerbBackup Verb = "backup"

// VerbBackupForget ends the expectation of backups from a writer that is missing.
const VerbBackupForget Verb = "backup-forget"

// PathBackups is the question that [Backups] answers.
const PathBackups = "/v1/backups"

// The streams of a backup. Members call each other at the same paths.
const (
	PathBackupRead    = "/v1/backup/read"    // answers with a bare archive
	PathBackupExamine = "/v1/backup/examine" // takes one, and answers with lines of [Progress]
	PathBackupRestore = "/v1/backup/restore" // restores the one that was examined last; likewise
	PathBackupNote    = "/v1/backup/note"    // takes a [BackupNote]
)

// Parameters of these streams.
const (
	ParamBy     = "by"     // the person behind sudo
	ParamFile   = "file"   // names the backup in the audit
	ParamFor    = "for"    // one of the next
	ForCheck    = "check"  // a standby starts it
	ForDryRun   = "dryrun" // the master does, and compares it
	ForRestore  = "restore"
	ParamKeys   = "keys"   // present = the control plane's keys are restored, too
	ParamForce  = "force"  // present = a failed rehearsal does not prevent the restore
	ParamCancel = "cancel" // present = the backup is removed from the host, and not restored
	ParamNode   = "node"   // [Examined.Node]
	ParamTicket = "ticket" // [Examined.Ticket]
	ParamApp    = "app"    // an application; for PathBackupRead each that is installed
	ParamDisk   = "disk"   // [AppPlan.BackupDisk]
)

// The streams with the data of the application ParamApp, as a bare archive. Only root calls them, at its own agent.
const (
	PathAppBackup = "/v1/backup/application" // answers with one, from a fresh copy
	PathAppUnpack = "/v1/backup/unpack"      // takes one to ParamNode, which keeps it under ParamTicket
)

// AppBackup marks the copy of an application as that for a backup, or has its restore take the data of one.
type AppBackup struct {
	At      time.Time `json:"at,omitzero"`
	Ticket  string    `json:"ticket,omitempty"`  // under which [AppPlan.BackupBoard] has unpacked it
	Version string    `json:"version,omitempty"` // of the application that wrote the data
	Bytes   int64     `json:"bytes,omitempty"`   // that the board needs room for
}

// Backup describes a file that was written whole, and read back.
type Backup struct {
	Node      string    `json:"node,omitempty"` // that has the file
	File      string    `json:"file"`
	At        time.Time `json:"at"`
	Bytes     int64     `json:"bytes"`                // of File
	DataBytes int64     `json:"data_bytes,omitempty"` // of the files beside it, see WithData
	Revision  int64     `json:"revision,omitempty"`
	Encrypted bool      `json:"encrypted"`
	// Key is the public half of the key that its host has generated, if the backup is encrypted to that.
	Key string `json:"generated_key,omitempty"`
	// Readable means that it is not encrypted, and its disk does not keep other users out.
	Readable bool `json:"readable_by_others,omitempty"`
	// Checked tells what became of the last start of a control plane on it; null = there was none.
	Checked *Rehearsal `json:"checked"`
	// WithData lists the applications whose data lies beside File, in a file each, and WithoutData the others.
	WithData    []string `json:"applications_with_data,omitempty"`
	WithoutData []string `json:"applications_without_data,omitempty"`
	Lacks       string   `json:"lacks,omitempty"`  // tells people of those, and what to type
	Manual      bool     `json:"manual,omitempty"` // written by hand, and so never pruned
	// Unprotected names the local volumes that no backup can have, for people.
	Unprotected string `json:"unprotected_volumes,omitempty"`
	// Uncopied has the titles of the services with [WorkloadStatus.Uncopied] data.
	Uncopied []string `json:"services_with_unprotected_data,omitempty"`
	// Retention tells people why the backup is kept, or that it is not; "" = not known.
	Retention string `json:"retention,omitempty"`
}

// Size returns the bytes of all its files.
func (b Backup) Size() int64 { return b.Bytes + b.DataBytes }

// Good reports whether nothing is known against it.
func (b Backup) Good() bool { return !b.Checked.Failed() }

// Started reports whether a control plane has served it.
func (b Backup) Started() bool { return b.Checked != nil && b.Checked.OK && b.Checked.Why == "" }

// Backups lists what the members have written.
type Backups struct {
	Backups []Backup       `json:"backups"` // newest first
	Writers []BackupWriter `json:"writers"` // by name
	// Missing is the host that is expected to write backups, while no member reports a schedule.
	Missing *BackupWriter `json:"missing_writer,omitempty"`
	// Owner identifies the asked host as a writer: by cluster ID, name and hardware.
	Owner     string   `json:"owner,omitempty"`
	ClusterID string   `json:"cluster_id,omitempty"`
	Failed    []string `json:"members_without_answer,omitempty"`
}

// BackupWriter describes a board that has a directory for backups, or has written one.
type BackupWriter struct {
	Node    string  `json:"node"`
	Folder  string  `json:"folder,omitempty"`        // "" = it writes where a person says
	Every   float64 `json:"every_seconds,omitempty"` // 0 = only on request
	Running bool    `json:"running,omitempty"`
	// Missing is set if the host does not report its schedule. The other fields then have what the cluster remembers,
	// which includes no test and no applications. It has a problem once backups count as stopped.
	Missing MissingWriter `json:"missing,omitempty"`
	// Applications means that its backups are meant to include the data of applications and protected services.
	Applications bool `json:"applications,omitempty"`
	// DataUndecided means that its schedule leaves that data out as release 9 did, and the owner has not said whether it should.
	DataUndecided bool `json:"data_undecided,omitempty"`
	// Request is the last [VerbBackup] since its agent started.
	Request *BackupRequest `json:"request,omitempty"`
	// Apart means that Folder has been on another file system than the system's.
	Apart    bool      `json:"apart,omitempty"`
	Newest   *Backup   `json:"newest"`  // good one; null = there is none
	Started  *Backup   `json:"started"` // the newest that a control plane has served
	Problems []Problem `json:"problems,omitempty"`
	// StoredKey is the [Backup.Key] of which the owner has shown a copy.
	StoredKey string `json:"stored_key,omitempty"`
	// Unencrypted lists the directories into which it has written backups that are not encrypted.
	Unencrypted []string `json:"unencrypted_folders,omitempty"`
}

// MissingWriter tells why the host that is expected to write backups does not.
type MissingWriter string

// The reasons.
const (
	WriterAway         MissingWriter = "away"         // it does not answer, or its disk has failed
	WriterRemoved      MissingWriter = "removed"      // it is no longer a member
	WriterUnconfigured MissingWriter = "unconfigured" // it answers without its settings, as with a new card
)

// BackupRequest tells what became of a [VerbBackup].
type BackupRequest struct {
	ID           string        `json:"id"`
	Node         string        `json:"node"`                   // that writes it
	Applications bool          `json:"applications,omitempty"` // see [Order.Applications]
	Outcome      BackupOutcome `json:"outcome"`
	Why          string        `json:"why,omitempty"`    // for people, unless it is running or good
	Backup       *Backup       `json:"backup,omitempty"` // if one was written
}

// BackupOutcome is the state of a [BackupRequest].
type BackupOutcome string

// The outcomes.
const (
	BackupRunning    BackupOutcome = "running"
	BackupGood       BackupOutcome = "good"        // written and read back; [Backup.Checked] has the restore test, if one was due
	BackupIncomplete BackupOutcome = "incomplete"  // good, but it lacks data of applications that it is meant to have
	BackupTestFailed BackupOutcome = "test-failed" // written, but the control plane does not start on it
	BackupFailed     BackupOutcome = "failed"
)

// BackupNote tells the agent what became of a backup on its host.
type BackupNote struct {
	Written *Backup  `json:"written,omitempty"`
	Checked *Backup  `json:"checked,omitempty"` // an older one, with its File
	Opened  string   `json:"opened,omitempty"`  // the file of one whose API a person has started
	Folder  string   `json:"folder,omitempty"`
	Apart   bool     `json:"apart,omitempty"`   // see BackupWriter
	Failure string   `json:"failure,omitempty"` // why none was written
	Pruned  []string `json:"pruned,omitempty"`
	Gone    []string `json:"gone,omitempty"` // files that somebody else has taken out of the directory
	// Plan has the File and the Retention of the backups that are left in the directory.
	Plan []Backup `json:"plan,omitempty"`
	// NewKey comes alone, and means that this host may have generated a key, which the candidates should get.
	NewKey bool `json:"new_key,omitempty"`
	// StoredKey comes alone; see BackupWriter.
	StoredKey string `json:"stored_key,omitempty"`
}

// Progress is one line of a long answer.
type Progress struct {
	Step     string    `json:"step,omitempty"` // what begins now
	Examined *Examined `json:"examined,omitempty"`
	// Promote names a host that waits to be promoted by force, since there is no master.
	Promote string `json:"promote,omitempty"`
	Done    string `json:"done,omitempty"`
}

// Examined tells what a candidate has found in a backup.
type Examined struct {
	Node      string    `json:"node"`
	Rehearsal Rehearsal `json:"rehearsal"`
	// The rest is for a restore.
	Changes  []KindChange `json:"changes,omitempty"`
	Keys     []string     `json:"keys,omitempty"` // files of the control plane that differ in the backup
	KeysStay bool         `json:"keys_stay,omitempty"`
	NoMaster bool         `json:"no_master,omitempty"`
	Warnings []string     `json:"warnings,omitempty"`
	Ticket   string       `json:"ticket,omitempty"` // "" = the backup was not kept
}

// Restorable reports whether the backup may be restored. force overrides the result of a rehearsal, but not unusable
// keys, which keep one from beginning: the promotion would refuse them, too.
func (e Examined) Restorable(force bool) bool {
	return e.Rehearsal.OK || force && e.Rehearsal.Depth != ""
}

// KindChange counts what a restore does to the objects of one kind.
type KindChange struct {
	Resource string `json:"resource"`
	Returns  int    `json:"returns"` // were deleted since the backup
	Reverts  int    `json:"reverts"` // were changed
	Goes     int    `json:"goes"`    // were created
	// Examples has a few of their names, each after +, ~ or -.
	Examples []string `json:"examples"`
}

// Backups returns the backups of all members.
func (c *Client) Backups(ctx context.Context) (Backups, error) {
	return get[Backups](ctx, c, "backups")
}
