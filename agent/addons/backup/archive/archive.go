// Package archive writes and reads the file of a backup: a tar archive, compressed by gzip, and encrypted with age if
// a person asks for that. Between agents the same archive travels bare. docs/backup.md has its layout.
//
// The package knows the names and the limits of the files in it, and nothing of what they mean. It touches no disk,
// so no name in an archive ever becomes a path here.
package archive

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"relevo.dev/relevo/agent/api"
)

// Format is the version that this release writes. It reads all up to this one.
const Format = 1

// Names in an archive. The manifest is its first file, and the sums are its last.
const (
	manifestFile = "backup.json"
	sumsFile     = "SHA256SUMS"
	datastoreDir = "datastore/"

	// IdentityList describes the files below IdentityDir, with owners, modes and links.
	IdentityList = "control-plane.json"
	IdentityDir  = "control-plane" // the path on the host follows
	SettingsDir  = "settings"      // likewise
	ConfigFile   = "relevo/relevo.yaml"
	CACertFile   = "relevo/pki/ca.crt"
	CAKeyFile    = "relevo/pki/ca.key"
	GossipFile   = "relevo/gossip.key"
	StateFile    = "relevo/state.json"
)

// ExpectationFile tells which backups the cluster expects.
const ExpectationFile = "relevo/backups-expected.json"

// Books lists the files that every member keeps in its data directory: the peerings, the notification targets, and
// the expected backups.
var Books = []string{"relevo/domains.json", "relevo/notify.json", ExpectationFile}

// Limits of an archive.
const (
	MaxDatastore = 16 << 30 // twice what etcd advises
	maxSmall     = 80 << 20 // all other files together, which are held in memory
	maxFiles     = 8192
	maxManifest  = 256 << 10
)

// Manifest describes a backup.
type Manifest struct {
	Format    int       `json:"format"`
	At        time.Time `json:"at"`
	Cluster   string    `json:"cluster"`
	ClusterID string    `json:"cluster_id"`
	Relevo    string    `json:"relevo"`               // the version that wrote it
	Kind      string    `json:"kind"`                 // of the control plane: k3s, kubeadm, units
	Version   string    `json:"kubernetes,omitempty"` // of k3s, or of the API server
	Datastore string    `json:"datastore"`            // kine, etcd
	Term      uint64    `json:"term"`                 // of the master that wrote the data
	Revision  int64     `json:"revision"`
	// Node is the host whose copy and settings these are. Its settings may name it by the next two.
	Node           string `json:"node"`
	KubernetesNode string `json:"kubernetes_node"`
	Address        string `json:"address,omitempty"`
	// Programs lists those that its units run, which are not in the backup.
	Programs []string `json:"programs,omitempty"`
	// Links has the symbolic links among the settings, with their targets.
	Links map[string]string `json:"links,omitempty"`
	// Applications lists those that were installed. Their data is not in this file.
	Applications []string `json:"applications,omitempty"`
	// Objects counts the workloads, claims, ConfigMaps and Secrets outside the system's namespaces; nil = not known.
	Objects *int64 `json:"objects,omitempty"`
	// DatastoreBytes is the size of the database, and OtherBytes that of the other files without manifest and sums.
	DatastoreBytes int64 `json:"datastore_bytes"`
	OtherBytes     int64 `json:"other_bytes"`
}

// AboutData tells whoever restores the cluster what that leaves out; "" = nothing.
func (m *Manifest) AboutData() string {
	if len(m.Applications) == 0 {
		return ""
	}
	var subjects []string
	for _, name := range m.Applications {
		subjects = append(subjects, api.AppSubject(name))
	}
	first := m.Applications[0]
	return "The data of " + strings.Join(subjects, ", ") + " is not restored with the cluster. Afterwards, " + api.AppCommand("restore", first, "--from FILE") +
		" does that for " + subjects[0] + ", if the backup has a file with `app-" + first + "` in its name."
}

// Contents holds all of a backup but its database.
type Contents struct {
	Manifest
	Files map[string][]byte // by their names in the archive
}

// Below returns the files in IdentityDir or SettingsDir by their paths on the host.
func (c *Contents) Below(dir string) map[string][]byte {
	out := map[string][]byte{}
	for name, data := range c.Files {
		if len(name) > len(dir) && name[:len(dir)+1] == dir+"/" {
			out[name[len(dir):]] = data
		}
	}
	return out
}

// Put adds files to IdentityDir or SettingsDir.
func (c *Contents) Put(dir string, byPath map[string][]byte) {
	for path, data := range byPath {
		c.Files[dir+path] = data
	}
}

// databaseName returns the name of the database in an archive; "" = the kind is unknown.
func (m *Manifest) databaseName() string {
	return map[string]string{"kine": datastoreDir + "state.db", "etcd": datastoreDir + "etcd.db"}[m.Datastore]
}

// Write writes a bare archive. database has c.DatastoreBytes bytes.
func Write(w io.Writer, c Contents, database io.Reader) error {
	c.Format, c.OtherBytes = Format, 0
	for _, data := range c.Files {
		c.OtherBytes += int64(len(data))
	}
	if err := c.validate(); err != nil { // nobody could read it
		return fmt.Errorf("write a backup: %w", err)
	}
	manifest, err := json.MarshalIndent(c.Manifest, "", "  ")
	if err != nil {
		return err
	}
	tw := tar.NewWriter(w)
	var sums bytes.Buffer
	add := func(name string, size int64, r io.Reader) error {
		if err := tw.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Size: size, Mode: 0o600, ModTime: c.At.Truncate(time.Second)}); err != nil {
			return err
		}
		h := sha256.New()
		if _, err := io.CopyN(io.MultiWriter(tw, h), r, size); err != nil {
			return err
		}
		if name != sumsFile {
			fmt.Fprintf(&sums, "%x  %s\n", h.Sum(nil), name)
		}
		return nil
	}
	if err := add(manifestFile, int64(len(manifest)), bytes.NewReader(manifest)); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(c.Files)) {
		if err := add(name, int64(len(c.Files[name])), bytes.NewReader(c.Files[name])); err != nil {
			return err
		}
	}
	if err := add(c.databaseName(), c.DatastoreBytes, database); err != nil {
		return err
	}
	if err := add(sumsFile, int64(sums.Len()), &sums); err != nil {
		return err
	}
	return tw.Close()
}
