package storage

import (
	"context"
	"fmt"
	"time"

	"relevo.dev/relevo/agent/addons/maintenance/jobs"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
)

// verificationDue reports whether a share of the copy should be verified now, which is only just after a scheduled copy.
func (t *Task) verificationDue() bool {
	justCopied := t.worker.mayVerify
	t.worker.mayVerify = false
	return justCopied && t.Record.Copy != nil && t.worker.verification.Due(t.Hosts.Now(), t.Record.Copy.Size)
}

// verifyCopy compares the next share of the newest copy with the data. After a difference the next copy, which repairs
// it, is due at once.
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
	t.controller.log.Warn("a copy differs from the data, and is made again", "application", record.Name, "node", host, "file", result.Damaged)
	t.Warn(fmt.Sprintf("on %s its copy on %s differed from the data in %.150q, so relevo began a repair: check the disks of %[2]s and %[4]s; %s ends this warning",
		now.UTC().Format(time.DateOnly), host, result.Damaged, record.Primary.Host, api.AppCommand("copy", record.Name)))
	w.nextCopyAt = time.Time{}
	return nil
}

// noteVerifyFailure keeps the error of a verification for the status. The copies go on.
func (t *Task) noteVerifyFailure(err error) {
	t.Hosts.WarnOnce("the copy of "+api.AppSubject(t.Record.Name)+" is not verified", err)
	t.updateState(func(state *workerState) { state.copies.verifyErr = err })
}
