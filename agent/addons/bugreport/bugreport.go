// Package bugreport collects what a maintainer needs to find a fault of one host, and saves it as an archive that
// may be published. It runs outside the agent, and changes nothing but that archive.
//
// Secrets are kept out in three steps:
//
//  1. Only listed sources are read, and of those only listed fields and kinds of line. So the text of relevo.yaml,
//     and the logs of sudo, hooks and Kubernetes never enter.
//  2. A message of relevo ends where it begins to quote a file, the API server or another program.
//  3. The rest is searched for the secrets that this host stores, and for words that look like one.
//
// redact.go has the last two.
package bugreport

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/config"
)

// The time limits. With stopGrace after each of the last three, they add up to less than Limit.
const (
	Limit         = 57 * time.Second // of a whole report
	settingsLimit = 5 * time.Second
	collectLimit  = 33 * time.Second
	saveLimit     = 10 * time.Second
	stopGrace     = 2 * time.Second // for work that has noticed its limit to return what it has
)

// Contents tells people what an archive holds.
const Contents = `It has versions, board, kernel, configuration, status, doctor, history, the
recent journal of relevo and the kernel, and the agent's goroutine stacks. These
show host names, addresses, user names, the names of Kubernetes objects, and
reasons given with --why. Keys, tokens, notification URLs and the content of
Kubernetes objects are left out.
`

var errTimeLimit = errors.New("it did not finish within the time limit")

// Sources tells where a report comes from.
type Sources struct {
	Version    string // of this program
	ConfigPath string
	Agent      *api.Client
	Root       string // the directory below which the host's other files are read; "/" except in tests
	Doctor     func(context.Context, *config.Config, *api.Client) []api.Finding
}

// File is one file of a report. It may have both a text and a reason why the rest is missing.
type File struct {
	Name    string
	Text    string
	Missing string
}

// collector makes the files of one report. Each of its sources returns text that is fit to publish.
type collector struct {
	Sources
	settings
}

// source returns the text of a file, and the reason why some or all of it is missing.
type source struct {
	name string
	read func(context.Context) (string, error)
}

// Collect returns the files of a report, with README.txt first. A source that fails or hangs costs only its own file.
func Collect(ctx context.Context, from Sources) []File {
	c := collector{Sources: from, settings: loadSettings(ctx, from.ConfigPath, from.Root)}
	files := c.readAll(ctx, []source{
		{"versions.txt", c.versions},
		{"host.txt", c.host},
		{"units.txt", c.units},
		{"config.txt", c.configuration},
		{"status.json", c.query("status")},
		{"members.json", c.query("members")},
		{"health.json", c.query("health")},
		{"history.json", c.query("history")},
		{"explain.json", c.query("explain")},
		{"doctor.json", c.doctor},
		{"stacks.txt", c.stacks},
		{"journal.txt", c.relevoJournal},
		{"last-lines.txt", c.keptLog},
		{"kernel.txt", c.kernelJournal},
	})
	return append([]File{c.readme(files)}, files...)
}

// readAll reads all sources at once, so that their waits do not add up.
func (c *collector) readAll(ctx context.Context, sources []source) []File {
	files := make([]File, len(sources))
	var wg sync.WaitGroup
	for i, s := range sources {
		wg.Go(func() {
			text, err := withLimit(ctx, collectLimit, s.read)
			files[i] = File{Name: s.name, Text: text}
			if err != nil {
				files[i].Missing = c.redactor.text(err.Error())
			}
		})
	}
	wg.Wait()
	return files
}

// withLimit also returns if work ignores its context, as a read from a failing card does. It then abandons work.
func withLimit[T any](ctx context.Context, limit time.Duration, work func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var value T
	done := make(chan error, 1)
	go func() {
		var err error
		value, err = work(ctx)
		done <- err
	}()
	select {
	case err := <-done:
		return value, err
	case <-time.After(limit + stopGrace):
		var none T
		return none, errTimeLimit
	}
}

func (c *collector) readme(files []File) File {
	var text strings.Builder
	fmt.Fprintf(&text, "A bug report of relevo, made at %s by this host's clock.\n\n", time.Now().Format(time.RFC3339))
	fmt.Fprintf(&text, "%s%s marks text that could have held any of these.\n\n", Contents, removed)
	for _, file := range files {
		switch {
		case file.Missing == "":
			fmt.Fprintf(&text, "%s: collected\n", file.Name)
		case file.Text == "":
			fmt.Fprintf(&text, "%s: not collected: %s\n", file.Name, file.Missing)
		default:
			fmt.Fprintf(&text, "%s: incomplete: %s\n", file.Name, file.Missing)
		}
	}
	readme := File{Name: "README.txt"}
	if c.secretsErr != nil {
		readme.Missing = "not all stored secrets could be read, so only their form was searched for: " + c.redactor.text(c.secretsErr.Error())
		fmt.Fprintf(&text, "\nNote: %s\n", readme.Missing)
	}
	readme.Text = text.String()
	return readme
}
