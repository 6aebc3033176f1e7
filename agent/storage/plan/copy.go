package plan

import (
	"relevo.dev/relevo/agent/storage/steps"
)

// CopyDecision says whether data has to be sent to bring a copy up to date.
type CopyDecision struct {
	Transfer bool
	// Frequent marks the recurring transfers of automatic failover, which are rate-limited. One that has to read all
	// data once, such as the first, is not.
	Frequent bool
	// NoRoomToStage means that the target cannot keep a duplicate of the copy ready for a failover.
	NoRoomToStage bool
}

// DecideCopy decides whether a transfer is needed, from the facts about the data on the primary (source) and about the
// newest copy on another host (target). It is needed if the checksums differ, if equal checksums cannot be trusted, or
// if the target has to create or delete its staged duplicate of the copy.
func DecideCopy(record *Record, source, target steps.Facts) CopyDecision {
	newest := target.Newest
	if newest == nil {
		return CopyDecision{Transfer: true}
	}
	changed := newest.Sum != source.Sum
	// Sum covers only metadata, and a power cut can leave new content with old times. Older releases report no boot.
	rebooted := target.BootID != "" && newest.BootID != source.BootID
	// Sum also misses recent writes through mmap, changes to the copy, and the times of directories, which a move or
	// an update has to keep. Settled rules out the first, and Altered reports the second. A transfer finds such
	// differences only if both hosts have the current format.
	currentFormat := min(source.Format, target.Format) >= steps.Format
	sumUnreliable := currentFormat && (!newest.Settled || newest.Altered || record.HasDisruptiveWork())

	// The duplicate that stands by for a failover is created or deleted at the end of a transfer.
	lacksStaged := record.NeedsLease() && target.SupportsLeases && !target.Staged
	mustStage := lacksStaged && target.Room > newest.Size
	mustUnstage := target.Staged && !record.NeedsLease() && record.Work != nil

	return CopyDecision{
		Transfer:      changed || rebooted || sumUnreliable || mustStage || mustUnstage,
		Frequent:      record.NeedsLease() && record.Work == nil && !rebooted && !mustStage,
		NoRoomToStage: lacksStaged && !mustStage,
	}
}
