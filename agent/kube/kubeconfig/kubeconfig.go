// Package kubeconfig reads, writes and repairs kubeconfig files. It knows only the fields that relevo uses, and leaves
// all others as they are. client-go's clientcmd is too large for the ARMv6 binary, and would drop comments.
package kubeconfig

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/util/durable"
)

// maxSize limits a kubeconfig and each file that it names, in bytes.
const maxSize = 4 << 20

// File is a parsed kubeconfig.
type File struct {
	APIVersion string  `yaml:"apiVersion"`
	Kind       string  `yaml:"kind"`
	Clusters   []Entry `yaml:"clusters"`
	Users      []Entry `yaml:"users"`
	Contexts   []Entry `yaml:"contexts"`
	Current    string  `yaml:"current-context"`
}

// Entry is an entry of any of the three lists.
type Entry struct {
	Name    string  `yaml:"name"`
	Cluster Cluster `yaml:"cluster,omitempty"`
	User    User    `yaml:"user,omitempty"`
	Context Context `yaml:"context,omitempty"`
}

// Cluster says where an API server is, and how it is verified.
type Cluster struct {
	Server     string `yaml:"server"`
	ServerName string `yaml:"tls-server-name,omitempty"`
	CAData     string `yaml:"certificate-authority-data,omitempty"`
	CAFile     string `yaml:"certificate-authority,omitempty"`
}

// User holds the credentials of a client.
type User struct {
	CertData string `yaml:"client-certificate-data,omitempty"`
	CertFile string `yaml:"client-certificate,omitempty"`
	KeyData  string `yaml:"client-key-data,omitempty"`
	KeyFile  string `yaml:"client-key,omitempty"`
	Token    string `yaml:"token,omitempty"`
}

// Context pairs a cluster with a user, by their names.
type Context struct {
	Cluster string `yaml:"cluster"`
	User    string `yaml:"user"`
}

// ReadFile reads a kubeconfig, or a file that one names. It does not wait for a pipe or a device.
func ReadFile(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	return durable.ReadBounded(path, maxSize)
}

// Parse decodes a kubeconfig.
func Parse(text []byte) (*File, error) {
	var doc yaml.Node
	if err := yaml.Unmarshal(text, &doc); err != nil {
		return nil, fmt.Errorf("the kubeconfig cannot be read: %w", err)
	}
	if len(doc.Content) == 0 {
		return &File{}, nil
	}
	dropRepeatedKeys(&doc)
	var f File
	if err := doc.Decode(&f); err != nil {
		return nil, fmt.Errorf("the kubeconfig cannot be read: %w", err)
	}
	return &f, nil
}

// dropRepeatedKeys keeps the last of each key, as kubectl does. The decoder would refuse the file.
func dropRepeatedKeys(node *yaml.Node) {
	for _, child := range node.Content {
		dropRepeatedKeys(child)
	}
	if node.Kind != yaml.MappingNode {
		return
	}
	seen := map[string]bool{}
	for i := len(node.Content) - 2; i >= 0; i -= 2 {
		key := node.Content[i].Value
		if seen[key] {
			node.Content = slices.Delete(node.Content, i, i+2)
		}
		seen[key] = true
	}
}

// Marshal returns a kubeconfig with one cluster, one user, and a context with the cluster's name.
func Marshal(clusterName string, cluster Cluster, userName string, user User) ([]byte, error) {
	var text bytes.Buffer
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	err := encoder.Encode(File{
		APIVersion: "v1",
		Kind:       "Config",
		Clusters:   []Entry{{Name: clusterName, Cluster: cluster}},
		Users:      []Entry{{Name: userName, User: user}},
		Contexts:   []Entry{{Name: clusterName, Context: Context{Cluster: clusterName, User: userName}}},
		Current:    clusterName,
	})
	if err != nil {
		return nil, err
	}
	if err := encoder.Close(); err != nil {
		return nil, err
	}
	return text.Bytes(), nil
}

// CurrentCluster returns the cluster of the current context. Without one, as in cluster-info, it returns the only cluster.
func (f *File) CurrentCluster() (Cluster, error) {
	i, err := f.currentClusterIndex()
	if err != nil {
		return Cluster{}, err
	}
	return f.Clusters[i].Cluster, nil
}

func (f *File) currentClusterIndex() (int, error) {
	i := -1
	if current := indexOf(f.Contexts, f.Current); current >= 0 {
		i = indexOf(f.Clusters, f.Contexts[current].Context.Cluster)
	} else if len(f.Clusters) == 1 {
		i = 0
	}
	if i < 0 || f.Clusters[i].Cluster.Server == "" {
		return 0, errors.New("the kubeconfig does not say which server is used")
	}
	return i, nil
}

// CurrentUser returns the user of the current context.
func (f *File) CurrentUser() (User, error) {
	i := -1
	if current := indexOf(f.Contexts, f.Current); current >= 0 {
		i = indexOf(f.Users, f.Contexts[current].Context.User)
	}
	if i < 0 || f.Users[i].User == (User{}) {
		return User{}, errors.New("the current context has no user with a certificate or a token")
	}
	return f.Users[i].User, nil
}

// Server returns the URL of the current cluster in a kubeconfig.
func Server(text []byte) (string, error) {
	f, err := Parse(text)
	if err != nil {
		return "", err
	}
	cluster, err := f.CurrentCluster()
	return cluster.Server, err
}

func indexOf(list []Entry, name string) int {
	return slices.IndexFunc(list, func(e Entry) bool { return e.Name == name })
}
