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
	"relevo.dev/relevo/agent/util/sorting"
)

// Directory is the data of a claim that is protected, or is about to be.
type Directory struct {
	Record string // its name
	Claim  plan.Claim
	Place  plan.Place
	// Former has the deleted claims of the record. A job that saved one of the same name is meant to save this one.
	Former []plan.FormerClaim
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
	oldNodes []string // empty = unknown
	// formerNodes had a deleted claim of the same name.
	formerNodes []string
	hasLink     bool   // its present Node has the link at the old path, as far as is known
	path        string // without links
}

func (c Cluster) locate(dir Directory) located {
	var original claims.Volume
	_ = json.Unmarshal(dir.Claim.Volume, &original) // The claim's own path will do.
	found := located{
		Directory: dir,
		volume:    original.Metadata.Name,
		oldPaths:  []string{dir.Claim.Path, path.Clean(cmp.Or(original.Path(), dir.Claim.Path))},
		path:      path.Join(steps.Dir(dir.Record, dir.Place.Disk), "data", dir.Claim.Name),
	}
	if original.Spec.ClaimRef != nil {
		found.oldNodes = original.Nodes(c.Nodes, nil)
	}
	found.hasLink = original.Spec.NodeAffinity == nil || slices.Contains(found.oldNodes, dir.Place.Node)
	for _, former := range dir.Former {
		if former.Name != dir.Claim.Name {
			continue
		}
		found.formerNodes = append(found.formerNodes, former.Place.Node)
		var volume claims.Volume
		if json.Unmarshal(former.Volume, &volume) == nil && volume.Spec.ClaimRef != nil {
			found.formerNodes = append(found.formerNodes, volume.Nodes(c.Nodes, nil)...)
		}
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
	sorting.By(gaps, func(a, b api.BackupGap) int { return cmp.Compare(a.Title(), b.Title()) })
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

// addIfLacking adds a directory to the gap of a reader that is meant to have it, and does not.
func (c Cluster) addIfLacking(gap *api.BackupGap, r Reader, dir located) {
	mounts := c.mountsOf(r, dir)
	if !slices.ContainsFunc(mounts, func(m mount) bool { return r.expects(m, dir) }) {
		return
	}
	runsThere := c.runsOn(r, dir.Place.Node, dir)
	earlierNodes := slices.Concat(dir.oldNodes, dir.formerNodes)
	ranThere := len(dir.oldNodes) == 0 || slices.ContainsFunc(earlierNodes, func(node string) bool { return c.runsOn(r, node, dir) })
	if !runsThere && !ranThere { // It is the backup of another host.
		return
	}
	saves := r.saves(mounts, dir)
	surelyThere := c.surelyRunsThere(r, dir)
	if saves && surelyThere {
		return
	}
	coveredThere := surelyThere || slices.ContainsFunc(c.Readers, func(other Reader) bool {
		return other.lasting && other.saves(c.mountsOf(other, dir), dir) && c.surelyRunsThere(other, dir)
	})
	if saves && coveredThere {
		return
	}
	gap.Claims = append(gap.Claims, api.AppNamespace(dir.Record)+"/"+dir.Claim.Name)
	if !saves {
		gap.Mount = api.AddDistinct(gap.Mount, Root(dir.Place))
	}
	if !coveredThere {
		gap.RunOn = api.AddDistinct(gap.RunOn, dir.Place.Host)
	}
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

// surelyRunsThere reports whether a reader runs on the Node of a directory each time. One that has the choice may well
// save another.
func (c Cluster) surelyRunsThere(r Reader, dir located) bool {
	mayRunInstead := func(node kube.Node) bool { return node.Name != dir.Place.Node && c.runsOn(r, node.Name, dir) }
	return c.runsOn(r, dir.Place.Node, dir) && (r.follows || !slices.ContainsFunc(c.Nodes, mayRunInstead))
}

// contains reports whether inner is dir, or lies in it.
func contains(dir, inner string) bool {
	return strings.HasPrefix(inner+"/", strings.TrimSuffix(dir, "/")+"/")
}

// expects reports whether a reader has a mount in order to read a directory, at its old path or at its new one.
func (r Reader) expects(m mount, dir located) bool {
	reachesNew := contains(m.path(), dir.path) || contains(m.path(), steps.ClaimPath(dir.Record, dir.Claim.Name))
	if reachesNew && r.namesNew(m) {
		return true
	}
	return slices.ContainsFunc(dir.oldPaths, func(old string) bool {
		// Monitors and the like mount / or /var/lib for other reasons.
		return steps.Overlap(m.path(), old) && (!reachesNew || r.likely || r.namesOld(m, old, dir.path))
	})
}

// saves reports whether a reader gets a directory if it runs on its host.
func (r Reader) saves(mounts []mount, dir located) bool {
	// The host follows the link at the old path, or the one to another disk, if that is part of the mount's source.
	return slices.ContainsFunc(mounts, func(m mount) bool {
		byOldLink := dir.hasLink && slices.ContainsFunc(dir.oldPaths, func(old string) bool { return contains(old, m.source) })
		byDiskLink := contains(steps.Dir(dir.Record, ""), m.source) && contains(m.path(), steps.ClaimPath(dir.Record, dir.Claim.Name))
		return byOldLink || ((contains(m.path(), dir.path) || byDiskLink) && r.namesNew(m))
	})
}

// namesNew reports whether a reader's command names relevo's directory in a mount. A mount alone saves nothing.
func (r Reader) namesNew(m mount) bool {
	if r.declared == "true" {
		return true
	}
	root := path.Base(steps.Root)
	return slices.ContainsFunc(r.words, func(word string) bool {
		if !strings.Contains(m.path(), root) {
			return strings.Contains(word, root)
		}
		word = strings.TrimRight(word, "/*")
		return word != "" && (contains(m.target, word) || contains(word, m.target))
	})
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
