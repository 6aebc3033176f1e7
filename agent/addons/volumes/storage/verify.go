package storage

import (
	"context"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
)

// verificationDue reports whether a share of the copy should be verified now, which is only just after a scheduled copy.
func (t *Task) verificationDue() bool {
	justCopied := t.worker.mayVerify
	t.worker.mayVerify = false
	return justCopied && t.Record.Copy != nil && t.worker.verification.Due(t.Hosts.Now(), t.Record.Copy.Size)
}

// verifyCopy compares the next share of the newest copy with the data. If the copy is known to be the damaged one, the
// next copy, which repairs it, is due at once. Any other difference is left to the owner.
func (t *Task) verifyCopy(ctx context.Context) error {
	record := t.Record
	w := t.worker
	now := t.Hosts.Now()
	share, next := w.verification.Next(now, record.Copy.Size, record.Interval())
	w.verification.TriedAt = now
	ticket := jobs.NewID()
	var result steps.Verified
	attest := func(ctx context.Context) error {
		return t.RunOnHost(ctx, record.Primary, steps.Attest, steps.Args{Ticket: ticket, Share: share, Trace: record.WantsTrace()}, nil)
	}
	verify := func(ctx context.Context) error {
		return t.RunOnHost(ctx, record.Copy.Place, steps.Verify, steps.Args{Ticket: ticket, From: record.Primary.Host}, &result)
	}
	if err := runBothEnds(ctx, attest, verify); err != nil {
		return err
	}
	w.verification = next
	t.updateState(func(state *workerState) { state.copies.verifyErr = nil })
	if result.Damaged == "" {
		return nil
	}
	host := record.Copy.Place.Host
	if result.Disputed != 0 {
		t.controller.log.Warn("a copy differs from data that nobody has written, and both are kept", "application", record.Name, "node", host, "file", result.File)
		record.NoteDispute(host, result.Disputed, result.File, now.UTC())
		return nil
	}
	t.controller.log.Warn("a copy differs from the data, and is made again", "application", record.Name, "node", host, "file", result.Damaged)
	t.Warn(fmt.Sprintf("on %s its copy on %s differed from the data in %.150q, so relevo began a repair: check the disk of %[2]s; %[4]s ends this warning",
		now.UTC().Format(time.DateOnly), host, result.Damaged, api.AppCommand("copy", record.Name)))
	w.nextCopyAt = time.Time{}
	return nil
}

// disputeProblem returns a problem while the owner has to choose between the data and a copy that differs from it.
func (c *Controller) disputeProblem(record *plan.Record) *api.Problem {
	dispute := record.Dispute
	if dispute == nil || !record.WantsCopies() {
		return nil
	}
	primary := record.Primary.Host
	restore := RestoreCommand(record.Name, "--copy "+dispute.CopyName()) + " goes back to that copy, and sets the present data aside"
	if !Usable(c.Hosts, dispute.Host) {
		restore = "bring " + dispute.Host + " back, and " + restore
	}
	return &api.Problem{
		Severity: api.Warning,
		Code:     api.CodeAppDiffers,
		Values:   api.Values{Name: record.Name, Node: primary, Other: dispute.CopyName()},
		What:     "a disk has damaged " + api.AppSubject(record.Name) + " or its copy",
		Why: fmt.Sprintf("since %s its copy %s differs from the data in %.150q, which nobody has written; relevo keeps both",
			dispute.At.Format(time.DateOnly), dispute.CopyName(), api.SomeOf(dispute.Files)),
		Do: "check that in " + plan.DataFolder(record.Name, record.Primary) + " on " + primary + ". If it is damaged, " + restore +
			"; if it is sound, " + api.AppCommand("copy", record.Name, flagAcceptLoss) + " repairs the copy",
	}
}

// noteVerifyFailure keeps the error of a verification for the status. The copies go on.
func (t *Task) noteVerifyFailure(err error) {
	t.Hosts.WarnOnce("the copy of "+api.AppSubject(t.Record.Name)+" is not verified", err)
	t.updateState(func(state *workerState) { state.copies.verifyErr = err })
}
