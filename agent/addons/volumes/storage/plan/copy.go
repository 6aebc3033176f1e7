package plan

import (
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
)

// CopyDecision says whether data has to be sent to bring a copy up to date.
type CopyDecision struct {
	Transfer bool
	// NoRoomToStage means that the target cannot keep a duplicate of the copy ready for a failover.
	NoRoomToStage bool
}

// DecideCopy decides whether a transfer is needed, from the facts about the data on the primary (source) and about the
// newest copy on another host (target). It is needed if the checksums differ, if equal checksums cannot be trusted, or
// if the target has to create or delete its staged duplicate of the copy.
func DecideCopy(record *Record, source, target steps.Facts) CopyDecision {
	newest := target.Newest
	if newest == nil { // The target has no copy yet.
		return CopyDecision{Transfer: true}
	}
	changed := newest.Sum != source.Sum
	// Sum hashes only file metadata, and a power cut or a disk that drops off can leave new content with old times. So
	// Sum proves nothing if the data was mounted anew since the copy.
	remounted := newest.MountID != source.MountID
	// Sum can miss four more differences.
	sumUnreliable := !newest.Settled || // The copy may lack recent writes through mmap.
		newest.Altered || // Somebody has changed the files of the copy.
		record.SettlesDispute() || // A disk has damaged them.
		record.HasDisruptiveWork() // A move or an update has to keep the times of directories too.

	// A target that stands by keeps a staged duplicate of the copy, which a move or a failover only has to
	// rename. It is created or deleted at the end of a transfer, so either change needs one.
	lacksStaged := record.StandsBy() && !target.Staged
	mustStage := lacksStaged && target.Room > newest.Size
	scheduled := !record.CopiesForWork() // Otherwise the copy is part of an operation, such as switching the failover off.
	mustUnstage := target.Staged && !record.StandsBy() && !scheduled

	return CopyDecision{
		Transfer:      changed || remounted || sumUnreliable || mustStage || mustUnstage,
		NoRoomToStage: lacksStaged && !mustStage,
	}
}
