package files

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"sort"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"relevo.dev/relevo/agent/services/catalog"
	"relevo.dev/relevo/agent/services/catalog/check"
	"relevo.dev/relevo/agent/util/yamlread"
)

// maxChecks limits the checks from all files together.
const maxChecks = 200

// Source turns the files of a directory into entries of the catalog.
type Source struct {
	Dir    string
	Node   string // this host's name, which replaces %h
	Runner *check.Runner
	Log    *slog.Logger
	// Set receives all entries and problems after each change.
	Set func([]catalog.Entry, []catalog.Problem)

	mu       sync.Mutex
	entries  []catalog.Entry
	checked  map[string]bool // IDs of entries with a check
	problems []catalog.Problem
	logged   map[string]bool // problems that are in the log already
}

// Run watches the directory and checks the services until ctx ends.
func (s *Source) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		s.Runner.Run(ctx)
		return nil
	})
	g.Go(func() error {
		watch(ctx, s.Dir, s.Log, s.load)
		return nil
	})
	g.Go(func() error {
		for {
			select {
			case <-ctx.Done():
				return nil
			case <-s.Runner.Changes():
				s.declare()
			}
		}
	})
	return g.Wait()
}

// load takes over the new content of the directory.
func (s *Source) load(c content) {
	entries, specs, problems := parse(c, s.Node)
	logged := map[string]bool{}
	for _, p := range problems {
		logged[p.Text] = true
		if !s.logged[p.Text] {
			s.Log.Warn("a service file has a mistake", "err", p.Text)
		}
	}
	s.logged = logged
	s.mu.Lock()
	s.entries, s.problems, s.checked = entries, problems, map[string]bool{}
	for id := range specs {
		s.checked[id] = true
	}
	s.mu.Unlock()
	s.Runner.Set(specs)
	s.declare()
}

// declare gives the catalog all entries with their present health.
func (s *Source) declare() {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := slices.Clone(s.entries)
	for i := range out {
		e := &out[i]
		if !s.checked[e.ID] {
			continue
		}
		switch st := s.Runner.State(e.ID); {
		case !st.Known:
			e.Health = catalog.Checking
		case st.OK:
			e.Health = catalog.OK
		default:
			e.Health, e.Why = catalog.Failing, st.Why
		}
	}
	s.Set(out, s.problems)
}

// parse turns files into entries, in the order of their names. The same files always give the
// same entries.
func parse(c content, node string) (entries []catalog.Entry, specs map[string]check.Spec, problems []catalog.Problem) {
	specs = map[string]check.Spec{}
	var errs []*Error
	errs = append(errs, c.faults...)
	used := map[string]int{}
	paths := make([]string, 0, len(c.texts))
	for p := range c.texts {
		paths = append(paths, p)
	}
	slices.Sort(paths)
	wild := strings.NewReplacer("%%", "%", "%h", node)
	for _, path := range paths {
		form, _ := formOf(path)
		services, wrong := form(path, c.texts[path])
		errs = append(errs, wrong...)
		for _, sv := range services {
			// The ID does not contain the position in the file, which changes when an earlier
			// service is removed.
			id := fmt.Sprintf("%s:%s:%d", filepath.Base(path), sv.Type, sv.Port)
			if used[id]++; used[id] > 1 {
				id += fmt.Sprintf(":%d", used[id])
			}
			e := catalog.Entry{ID: id, Name: wild.Replace(sv.Name), Type: sv.Type, Subtypes: sv.Subtypes, Description: sv.Description, Host: sv.Host, Port: sv.Port, TXT: sv.TXT, Public: sv.Public,
				Marked: sv.Marked, Withheld: sv.Withheld}
			if sv.OwnsHost {
				e.Names = []string{strings.ToLower(sv.Host)}
			}
			if sv.Addr.IsValid() {
				e.Addrs = []netip.Addr{sv.Addr}
			}
			if sv.Check != nil {
				if len(specs) == maxChecks {
					errs = append(errs, &Error{File: path, Msg: fmt.Sprintf("%s: a host can have %d checks: this service is left out", yamlread.Quote(e.Name), maxChecks)})
					continue
				}
				specs[id] = *sv.Check
			}
			entries = append(entries, e)
		}
	}
	sort.SliceStable(errs, func(i, j int) bool {
		return cmp.Or(cmp.Compare(errs[i].File, errs[j].File), cmp.Compare(errs[i].Line, errs[j].Line)) < 0
	})
	for _, e := range errs {
		problems = append(problems, catalog.Problem{Text: e.Error()})
	}
	return entries, specs, problems
}
