package backups

import (
	"cmp"
	"encoding/json"
	"path"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/addons/volumes/storage/plan"
	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/addons/volumes/volumes/claims"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
)

// Directory is the data of a claim that is protected, or is about to be.
type Directory struct {
	Record string // its name
	Claim  plan.Claim
	Place  plan.Place
}

// Cluster has what decides whether a backup lacks a [Directory].
type Cluster struct {
	Readers []Reader
	Volumes []claims.Volume
	Nodes   []kube.Node
}

// Root returns relevo's directory for all data and copies at a place.
func Root(place plan.Place) string { return path.Dir(steps.Dir("any", place.Disk)) }

// located is a [Directory] with its paths and Nodes.
type located struct {
	Directory
	volume   string   // the name of its PersistentVolume
	oldPaths []string // as its volume had it, and without links
	nodes    []string // its present Node, and those that had it before its protection
	path     string   // without links
}

func (c Cluster) locate(dir Directory) located {
	var original claims.Volume
	_ = json.Unmarshal(dir.Claim.Volume, &original) // The claim's own path will do.
	found := located{
		Directory: dir,
		volume:    original.Metadata.Name,
		nodes:     []string{dir.Place.Node},
		oldPaths:  []string{dir.Claim.Path, path.Clean(cmp.Or(original.Path(), dir.Claim.Path))},
		path:      path.Join(steps.Dir(dir.Record, dir.Place.Disk), "data", dir.Claim.Name),
	}
	if original.Spec.ClaimRef != nil {
		found.nodes = append(found.nodes, original.Nodes(c.Nodes, nil)...)
	}
	return found
}

// Gaps returns the readers that lack some of the directories, sorted by name.
func (c Cluster) Gaps(dirs []Directory) (gaps []api.BackupGap) {
	c.Readers = slices.DeleteFunc(slices.Clone(c.Readers), c.mountsOnlyOwnData)
	if len(c.Readers) == 0 {
		return nil
	}
	var all []located
	for _, dir := range dirs {
		all = append(all, c.locate(dir))
	}
	for _, r := range c.Readers {
		gap := api.BackupGap{Namespace: r.namespace, Object: r.object}
		for _, dir := range all {
			c.addIfLacking(&gap, r, dir)
		}
		if gap.Claims != nil {
			gaps = append(gaps, gap)
		}
	}
	slices.SortStableFunc(gaps, func(a, b api.BackupGap) int { return cmp.Compare(a.Title(), b.Title()) })
	return gaps
}

// mountsOnlyOwnData reports whether a reader has no mount that could lead to a directory of another claim.
func (c Cluster) mountsOnlyOwnData(r Reader) bool {
	for _, m := range r.mounts {
		if m.source != "" || slices.ContainsFunc(c.Volumes, func(v claims.Volume) bool { return r.binds(m, &v) && !v.IsProtected() }) {
			return false
		}
	}
	return true
}

// binds reports whether a local volume belongs to the claim of a mount.
func (r *Reader) binds(m mount, volume *claims.Volume) bool {
	ref := volume.Spec.ClaimRef
	return ref != nil && ref.Namespace == r.namespace && ref.Name == m.claim && volume.Foreign()
}

// addIfLacking adds a directory to the gap of a reader that is meant to have it, and would succeed without it. All others
// get the data or its newest copy at the old path, or fail there.
func (c Cluster) addIfLacking(gap *api.BackupGap, r Reader, dir located) {
	mounts := c.mountsOf(r, dir)
	misses := func(m mount) bool { return r.expects(m, dir) && !r.seesLaterMounts(m) }
	runsThere := func(node string) bool { return c.runsOn(r, node, dir) }
	if !slices.ContainsFunc(mounts, misses) || r.savesNewPath(mounts, dir) || !slices.ContainsFunc(dir.nodes, runsThere) {
		return
	}
	gap.Claims = append(gap.Claims, api.AppNamespace(dir.Record)+"/"+dir.Claim.Name)
	gap.Mount = api.AddDistinct(gap.Mount, Root(dir.Place))
	gap.MissesMounts = true
}

// seesLaterMounts reports whether a container has the host's present mounts below one of its own. The kubelet leaves them
// out of a local volume and of a subPath.
func (r Reader) seesLaterMounts(m mount) bool {
	return !m.local && m.subPath == "" && (m.follows || !r.lasting)
}

// volumeOf returns the local volume behind a mount. That of the directory itself does not count: it follows the data.
func (c Cluster) volumeOf(r Reader, m mount, dir located) (claims.Volume, bool) {
	for _, volume := range c.Volumes {
		if r.binds(m, &volume) && volume.Metadata.Name != dir.volume {
			return volume, true
		}
	}
	return claims.Volume{}, false
}

// mountsOf returns the mounts of a reader that have a directory of the host.
func (c Cluster) mountsOf(r Reader, dir located) (mounts []mount) {
	for _, m := range r.mounts {
		if volume, found := c.volumeOf(r, m, dir); found && !volume.IsProtected() {
			m.source = volume.Path()
			m.local = volume.Spec.Local != nil
		}
		if m.source != "" {
			m.source = path.Clean(m.source)
			mounts = append(mounts, m)
		}
	}
	return mounts
}

// runsOn reports whether the rules of a reader and of its volumes allow a Node.
func (c Cluster) runsOn(r Reader, name string, dir located) bool {
	node := kube.Node{Name: name}
	if i := slices.IndexFunc(c.Nodes, func(n kube.Node) bool { return n.Name == name }); i >= 0 {
		node = c.Nodes[i]
	}
	if r.node != "" {
		return r.node == name
	}
	for _, m := range r.mounts {
		if volume, found := c.volumeOf(r, m, dir); found && len(volume.Nodes([]kube.Node{node}, nil)) == 0 {
			return false
		}
	}
	return claims.Consumers{r.consumer}.WhyUnfit(node) == ""
}

// contains reports whether inner is dir, or lies in it.
func contains(dir, inner string) bool {
	return strings.HasPrefix(inner+"/", strings.TrimSuffix(dir, "/")+"/")
}

// expects reports whether a reader has mounted a parent of a directory's old path in order to read it.
func (r Reader) expects(m mount, dir located) bool {
	return slices.ContainsFunc(dir.oldPaths, func(old string) bool {
		isParent := contains(m.path(), old) && m.path() != old
		// Monitors and the like mount / or /var/lib for other reasons.
		return isParent && (!contains(m.path(), dir.path) || r.likely || r.namesOld(m, old, dir.path))
	})
}

// savesNewPath reports whether a reader has a directory where it is now, and says so. A mount alone saves nothing.
func (r Reader) savesNewPath(mounts []mount, dir located) bool {
	root := path.Base(steps.Root)
	named := r.declared == "true" || slices.ContainsFunc(r.words, func(word string) bool { return strings.Contains(word, root) })
	return named && slices.ContainsFunc(mounts, func(m mount) bool { return contains(m.path(), dir.path) })
}

// namesOld reports whether a reader's command names a directory in a mount that has the old path, and not the new one.
func (r Reader) namesOld(m mount, old, now string) bool {
	for dir := old; path.IsAbs(dir) && !contains(dir, now) && !contains(dir, m.path()); dir = path.Dir(dir) {
		inMount := path.Join("/", strings.TrimPrefix(dir, m.path()))
		if slices.ContainsFunc(r.words, func(word string) bool { return strings.HasSuffix("/"+strings.TrimRight(word, "/*."), inMount) }) {
			return true
		}
	}
	return false
}
