package job

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"path/filepath"
	"slices"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/addons/backup/folder"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/util/sanitize"
)

// spareBackups is for how many backups of the cluster the data of applications leaves room.
const spareBackups = 8

// protectedNames returns the names of the applications and protected namespaces, and the other local claims. If the master
// does not tell them, they are those of the last backup.
func (w Write) protectedNames(ctx context.Context, known []api.Backup) (names, unprotected []string, err error) {
	all, err := w.Agent.Apps(ctx)
	if err == nil && all.Unknown != "" {
		err = errors.New(all.Unknown)
	}
	if err != nil && len(known) > 0 {
		return slices.Concat(known[0].WithData, known[0].WithoutData), nil, err
	}
	for _, a := range all.WithNamespaces() {
		if a.State != api.AppAvailable && a.State != api.AppRemoved {
			names = append(names, a.Name)
		}
	}
	return names, all.Unprotected, err
}

func (w Write) unprotectedServices(ctx context.Context) (titles []string) {
	all, _ := w.Agent.Workloads(ctx) // [Write.protectedNames] reports a master that does not answer.
	for _, service := range all.Workloads {
		if service.Uncopied {
			titles = append(titles, service.Title)
		}
	}
	slices.Sort(titles)
	return titles
}

// wantsData reports whether the backup gets the data of applications. A person who asks for one gets the default even
// while the schedule waits for the owner's answer.
func (w Write) wantsData(own api.BackupWriter) bool {
	requested := own.Request != nil && own.Request.Outcome == api.BackupRunning
	waits := own.DataUndecided && w.Scheduled && !requested && !w.Config.Backup.ApplicationsSet
	return w.Config.Backup.Applications && !waits
}

// addData writes the data of applications beside a backup, if that is asked for, and notes what it lacks. unknown is
// why there may be others.
func (w Write) addData(ctx context.Context, dir *folder.Folder, b *Written, names []string, unknown error) {
	asked := b.WantsData
	classifyData(&b.Backup, names, func(name string) (bool, error) {
		if !asked {
			return false, nil
		}
		return true, w.writeData(ctx, dir, b, name)
	})
	if asked {
		b.entry.Missing = b.WithoutData
	}
	if asked && unknown != nil && b.Lacks == "" {
		b.Lacks = describeOmission(b.File, "applications that the master has not named", unknown)
	}
}

func classifyData(b *api.Backup, names []string, has func(name string) (bool, error)) {
	var why error
	for _, name := range names {
		switch there, err := has(name); {
		case there && err == nil:
			b.WithData = append(b.WithData, name)
			continue
		case err != nil && why == nil:
			why = fmt.Errorf("%s: %w", api.AppPath(name), err)
		}
		b.WithoutData = append(b.WithoutData, name)
	}
	if len(b.WithoutData) > 0 {
		b.Lacks = describeOmission(b.File, api.AppPaths(b.WithoutData), why)
	}
}

func describeOmission(file, what string, why error) string {
	again := "`sudo relevo backup " + filepath.Dir(file) + " --applications`"
	if why == nil {
		return "the backup lacks the data of " + what + ": " + again + " writes one with it"
	}
	return fmt.Sprintf("the backup lacks the data of %s (%s): mend that, and type %s", what, sanitize.Line(why.Error(), 500), again)
}

// writeData gives the file its name only when it was read back.
func (w Write) writeData(ctx context.Context, dir *folder.Folder, b *Written, name string) error {
	part, err := dir.Create()
	if err != nil {
		return err
	}
	defer part.Discard()
	part.Spare = spareBackups * b.Bytes
	w.Progress.Step("copying the data of " + name + ", and writing it")
	keys, err := w.fetch(ctx, part, api.PathAppBackup, url.Values{api.ParamApp: {name}}, func(bare io.Reader, _ *progressReader) error {
		_, err := archive.ReadData(bare, name, nil)
		return err
	})
	if err != nil {
		return err
	}
	if _, err := (&File{Path: part.Name(), Keys: keys, Progress: w.Progress}).VerifyData(ctx, name); err != nil {
		return fmt.Errorf("the disk does not return what was written to it: %w", err)
	}
	file, err := part.Publish(filepath.Base(folder.DataFile(b.File, name)))
	if err != nil {
		return err
	}
	file.Application = name
	b.entry.Data = append(b.entry.Data, file)
	b.DataBytes += file.Bytes
	return nil
}

// VerifyData checks the sum of a file with the data of an application.
func (f *File) VerifyData(ctx context.Context, name string) (m archive.DataManifest, err error) {
	err = f.Read(ctx, "checking the data of "+name, func(bare io.Reader) error {
		m, err = archive.ReadData(bare, name, nil)
		return err
	})
	return m, err
}

// CheckData checks the files of applications beside a backup, and tells what it has and lacks. broken means that a
// file is there and cannot be used.
func (f *File) CheckData(ctx context.Context, m archive.Manifest) (b api.Backup, broken bool) {
	b.File = f.Path
	beside := folder.DataBeside(f.Path)
	classifyData(&b, slices.Compact(slices.Sorted(slices.Values(slices.Concat(beside, m.Applications)))), func(name string) (bool, error) {
		if !slices.Contains(beside, name) {
			return false, nil
		}
		_, err := (&File{Path: folder.DataFile(f.Path, name), Keys: f.Keys, Progress: f.Progress}).VerifyData(ctx, name)
		broken = broken || err != nil
		return true, err
	})
	b.DataBytes = folder.DataBytes(f.Path, b.WithData)
	if b.Lacks != "" && !broken {
		b.Lacks += "; if this one was written so, put the files that were beside it into the same directory"
	}
	return b, broken
}

// FindData turns a backup into the file beside it with the data of an application, and checks that. It may be that
// file already.
func (f *File) FindData(ctx context.Context, name string) (archive.DataManifest, error) {
	beside := folder.DataBeside(f.Path)
	if slices.Contains(beside, name) {
		f.Path = folder.DataFile(f.Path, name)
	} else if whole := api.NamespaceApp(api.AppNamespace(name)); slices.Contains(beside, whole) { // A service may have been part of it.
		f.Path = folder.DataFile(f.Path, whole)
	}
	m, err := f.VerifyData(ctx, name)
	if errors.Is(err, archive.ErrForeign) && m.Name == "" {
		err = fmt.Errorf("%s has no data of %s, and %s is not beside it: `sudo relevo backup list %s` shows which backups have some",
			f.Path, name, filepath.Base(folder.DataFile(f.Path, name)), filepath.Dir(f.Path))
	}
	return m, err
}

// SendData has a board unpack a file with the data of an application, beside the present data. Only an order to
// restore it with that ticket puts it to use.
func (f *File) SendData(ctx context.Context, agent *api.Client, p *api.AppPlan, ticket, by string) error {
	q := url.Values{api.ParamApp: {p.Name}, api.ParamNode: {p.BackupBoard}, api.ParamDisk: {p.BackupDisk}, api.ParamTicket: {ticket}, api.ParamBy: {by}}
	return f.Read(ctx, "sending it to "+p.BackupBoard, func(bare io.Reader) error {
		answer, err := agent.Stream(ctx, api.PathAppUnpack, q, bare)
		if err != nil {
			return err
		}
		return answer.Close()
	})
}
