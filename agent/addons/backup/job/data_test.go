package job

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"relevo.dev/relevo/agent/addons/backup/archive"
	"relevo.dev/relevo/agent/addons/backup/folder"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/api/server"
	"relevo.dev/relevo/agent/config"
)

type silent struct{}

func (silent) Step(string)        {}
func (silent) Count(int64, int64) {}

// writer returns a Write for an agent with some applications. The stream of the one called torn breaks off.
func writer(t *testing.T, apps api.Apps, known ...api.Backup) Write {
	return (&fakeAgent{list: api.Backups{Backups: known, Owner: "a"}, now: time.Now()}).writer(t, apps)
}

// fakeAgent is a member of a cluster called home.
type fakeAgent struct {
	list api.Backups
	now  time.Time
}

func (a *fakeAgent) writer(t *testing.T, apps api.Apps) Write {
	mux := http.NewServeMux()
	mux.HandleFunc(api.PathBackups, func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(a.list) })
	mux.HandleFunc(api.PathApps, func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(apps) })
	mux.HandleFunc(api.PathWorkloads, func(w http.ResponseWriter, _ *http.Request) {
		json.NewEncoder(w).Encode(api.Workloads{Workloads: []api.WorkloadStatus{{Title: "grafana", Uncopied: true}, {Title: "whoami"}}})
	})
	mux.HandleFunc(api.PathBackupNote, func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc(api.PathBackupRead, func(w http.ResponseWriter, r *http.Request) {
		archive.Write(w, archive.Contents{At: a.now, Cluster: "home", ClusterID: a.list.ClusterID, Datastore: "kine", Applications: r.URL.Query()[api.ParamApp]}, strings.NewReader(""))
	})
	mux.HandleFunc(api.PathAppBackup, func(w http.ResponseWriter, r *http.Request) {
		name := r.URL.Query().Get(api.ParamApp)
		server.Stream(w, func(out io.Writer) error {
			return archive.WriteData(out, archive.DataManifest{Name: name}, func(archive.DataWriter) error {
				return map[string]error{"torn": errors.New("pi2 is off")}[name]
			})
		})
	})
	socket := filepath.Join(t.TempDir(), "s")
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: mux}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	return Write{Agent: api.NewClient(socket), Config: &config.Config{}, Folder: t.TempDir(), Progress: silent{}, NoStart: true}
}

func running(names ...string) api.Apps {
	all := []api.App{{Name: "offered", State: api.AppAvailable}, {Name: "removed", State: api.AppRemoved}}
	for _, name := range names {
		all = append(all, api.App{Name: name, State: api.AppRunning})
	}
	return api.Apps{Apps: all}
}

func TestWriteTellsWhatItLacks(t *testing.T) {
	noMaster := api.Apps{Unknown: "no master"}
	for _, tt := range []struct {
		apps       api.Apps
		before     []string
		asked      bool
		with, says string
	}{
		{apps: running()},
		{apps: running(), asked: true},
		{apps: noMaster},
		{apps: noMaster, asked: true, says: "has not named (no master)"},
		{apps: noMaster, before: []string{"git"}, says: "lacks the data of git: "},
		{apps: running("git", "wiki"), says: "lacks the data of git, wiki: `sudo relevo backup /"},
		{apps: running("git", "wiki"), asked: true, with: "git wiki"},
		{apps: running("torn", "wiki"), asked: true, with: "wiki", says: "lacks the data of torn (torn: pi2 is off)"},
	} {
		w := writer(t, tt.apps, api.Backup{WithData: tt.before})
		w.Config.Backup.Applications = tt.asked
		b, err := w.Run(t.Context())
		files, _ := filepath.Glob(w.Folder + "/relevo-*") // without the index
		if err != nil || strings.Join(b.WithData, " ") != tt.with || len(files) != 1+len(b.WithData) || !strings.Contains(b.Lacks, tt.says) || (b.Lacks == "") != (tt.says == "") {
			t.Errorf("%+v: wrote %+v as %v: %v", tt, b, files, err)
		}
	}
}

func TestBackupHasDataByDefault(t *testing.T) {
	asked := &api.BackupRequest{Outcome: api.BackupRunning}
	for name, tt := range map[string]struct {
		own             api.BackupWriter
		scheduled, want bool
	}{
		"by hand":                      {want: true},
		"at night":                     {scheduled: true, want: true},
		"an old schedule":              {own: api.BackupWriter{DataUndecided: true}, scheduled: true},
		"by hand, beside that":         {own: api.BackupWriter{DataUndecided: true}, want: true},
		"from the web UI, beside that": {own: api.BackupWriter{DataUndecided: true, Request: asked}, scheduled: true, want: true},
	} {
		agent := fakeAgent{list: api.Backups{Owner: "a", Writers: []api.BackupWriter{tt.own}}, now: time.Now()}
		w := agent.writer(t, running("git"))
		w.Config.Backup = config.BackupDefaults()
		w.Scheduled = tt.scheduled
		b, err := w.Run(t.Context())
		listed, errList := folder.List(w.Folder)
		if err := errors.Join(err, errList); err != nil {
			t.Fatal(err)
		}
		if (len(b.WithData) == 1) != tt.want || (b.Size() > b.Bytes) != tt.want || listed[0].Size() != b.Size() || !slices.Equal(b.Uncopied, []string{"grafana"}) {
			t.Errorf("%s: wrote %+v, and the directory has %+v", name, b, listed)
		}
	}
}

func TestCheckAndFindData(t *testing.T) {
	//lint:ignore SA1019 Most backups have a classic key.
	key, _ := age.GenerateX25519Identity()
	w := writer(t, running("git", "torn", "wiki"))
	w.Config.Backup = config.Backup{Applications: true, Recipients: []string{key.Recipient().String()}}
	b, err := w.Run(t.Context())
	file := func(path string) *File { return &File{Path: path, Keys: []archive.Key{key}, Progress: silent{}} }
	c, errRead := file(b.File).Verify(t.Context())
	git, wiki := folder.DataFile(b.File, "git"), folder.DataFile(b.File, "wiki")
	text, errData := os.ReadFile(wiki)
	if err := cmp.Or(err, errRead, errData); err != nil || !bytes.HasPrefix(text, []byte("age-")) {
		t.Fatalf("%v: %.20q", err, text)
	}
	if got, broken := file(b.File).CheckData(t.Context(), c.Manifest); broken || !slices.Equal(got.WithData, b.WithData) || !strings.Contains(got.Lacks, "of torn: ") {
		t.Errorf("the check says %+v, %v", got, broken)
	}
	if err := os.WriteFile(wiki, text[:len(text)-1], 0o600); err != nil {
		t.Fatal(err)
	}
	if got, broken := file(b.File).CheckData(t.Context(), c.Manifest); !broken || len(got.WithData) != 1 || !strings.Contains(got.Lacks, "it is damaged") {
		t.Errorf("with a file that is cut off it says %+v, %v", got, broken)
	}
	for _, tt := range [][3]string{{b.File, "git", ""}, {git, "git", ""}, {git, "wiki", `it has the data of "git"`}, {b.File, "torn", "has no data of torn"}, {b.File, "wiki", "it is damaged"}} {
		if _, err := file(tt[0]).FindData(t.Context(), tt[1]); (err == nil) != (tt[2] == "") || err != nil && !strings.Contains(err.Error(), tt[2]) {
			t.Errorf("%q: %v", tt, err)
		}
	}
	if _, err := file(git).Verify(t.Context()); err == nil || !strings.Contains(err.Error(), "relevo app restore") {
		t.Errorf("the file of an application in the place of a backup: %v", err)
	}
}

// A restore reads its file once for the plan, and again when that is confirmed.
func TestFileThatIsReplacedAfterItsCheck(t *testing.T) {
	path := t.TempDir() + "/latest.tar.gz"
	file := &File{Path: path, Progress: silent{}}
	for i, content := range []string{"the backup that was shown", "a later one"} {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		err := file.Read(t.Context(), "reading", func(io.Reader) error { return nil })
		if refused := err != nil && strings.Contains(err.Error(), "has changed"); refused != (i == 1) {
			t.Errorf("%s: %v", content, err)
		}
	}
}
