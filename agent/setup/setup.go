// Package setup makes a host a member, and ends that: [Init], [Join], [FirstBoot], [Rename] and [BeforeRemoval]. They run
// beside the agent, as root. They print to a writer, and ask only if they have a reader.
package setup

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/controlplane/detect"
	"relevo.dev/relevo/agent/util/durable"
	"relevo.dev/relevo/agent/util/yamledit"
	"relevo.dev/relevo/health/storage"
)

// BootstrapMarker names a file in the data directory. With it the agent starts the vote of a new
// cluster, instead of waiting until the members of an existing one add it.
const BootstrapMarker = "bootstrap"

// Paths holds the flags for the paths of configuration, keys and state. A missing flag means
// the path in the configuration or, without a configuration, the default.
type Paths struct{ Config, PKI, Gossip, Data string }

// target holds the resolved paths of a host, and what goes into a new configuration.
type target struct {
	Paths
	existing *config.Config // nil = there is no configuration yet
	preset   *config.Config // what the drop-ins say without relevo.yaml; see settings
	dropIns  config.Files
	written  bool // this command wrote the configuration

	port      int  // the cluster's gossip port; 0 = not known
	portAdded bool // this command added it to the configuration that was there

	ttl      time.Duration // the same two for the cluster's lease_ttl
	ttlAdded bool

	joinList  []string // gossip addresses of members
	candidate string   // the section `candidate:`; "" = an example in comments
	guest     bool     // this host joined as a guest
	// wanted means that the host shall become a candidate even if parts of the control plane are missing.
	wanted   bool
	told     *peer.Candidacy // what the master runs; nil = the members did not tell
	asMaster bool            // this host becomes a candidate with the master's units
	lacks    []string        // files of these units that this host does not have
	noDir    string          // the directory of the datastore, if it is missing
	// copySection means that a person has to copy the section `candidate:` from the master.
	copySection bool
	promotion   string // the step that makes this host a server; "" = it needs none
}

// resolve fills in the paths that no flag sets.
func (f Paths) resolve() (*target, error) {
	p := &target{Paths: f}
	for _, path := range []*string{&p.Config, &p.PKI, &p.Gossip, &p.Data} {
		if *path == "" {
			continue
		}
		abs, err := filepath.Abs(*path)
		if err != nil {
			return nil, err
		}
		*path = abs
	}
	var err error
	if p.existing, err = config.Load(p.Config); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if p.dropIns, err = config.WithDropIns(config.File{Path: p.Config}, p.Config); err != nil {
		return nil, err
	}
	// Drop-ins that only add to the control plane in relevo.yaml are not valid without it.
	if p.preset, err = p.dropIns.Preset(); err != nil && p.existing == nil {
		return nil, err
	}
	c := p.settings()
	p.PKI, p.Gossip, p.Data = cmp.Or(p.PKI, c.Peer.PKIDir), cmp.Or(p.Gossip, c.Gossip.KeyFile), cmp.Or(p.Data, c.DataDir)
	return p, nil
}

// settings returns the configuration or, if there is none yet, the defaults with the drop-ins. Cluster and Node may
// then be empty.
func (p *target) settings() *config.Config {
	if c := cmp.Or(p.existing, p.preset); c != nil {
		return c
	}
	defaults, _ := config.Files{}.Preset() // without a file there is no mistake
	return defaults
}

// described returns the configuration if it already decides whether this host is a candidate, and the file or
// directory that does so. It returns nil if this command has to find that out.
func (p *target) described() (c *config.Config, where string) {
	switch {
	case p.existing != nil:
		return p.existing, p.Config
	case p.settings().Candidate != nil || p.dropIns.Written("candidate") != "": // a section has no value, but false is one
		return p.settings(), config.DropInDir(p.Config)
	}
	return nil, ""
}

// checkConfig refuses an existing configuration that contradicts the names or the paths.
func (p *target) checkConfig(cluster, node string) error {
	if c := p.existing; c != nil {
		if c.Cluster != cluster {
			return fmt.Errorf("%s has `cluster: %s`, but this cluster is %s: correct the name there, or remove the file to get a new one", p.Config, c.Cluster, cluster)
		}
		if c.Node != node {
			return fmt.Errorf("%s calls this host %s, but it joins as %s: write `node: %[3]s` there, or remove the file to get a new one", p.Config, c.Node, node)
		}
		for _, d := range []struct{ key, have, want string }{{"peer.pki_dir", c.Peer.PKIDir, p.PKI}, {"gossip.key_file", c.Gossip.KeyFile, p.Gossip}, {"data_dir", c.DataDir, p.Data}} {
			if d.have != d.want {
				return fmt.Errorf("%s has `%s: %s`, but the command line says %s, where the agent would not look: use the same path in both", p.Config, d.key, d.have, d.want)
			}
		}
	}
	return nil
}

// forgotten returns what this host would forget at its next boot, since it lies in memory, and what to do;
// "" = nothing. membership means that the keys are forgotten as well. inMemory is storage.InMemory for this
// machine.
func (p *target) forgotten(inMemory func(folder string) (string, error)) (what string, membership bool) {
	for _, folder := range []string{p.PKI, p.Data} {
		if kind, err := inMemory(folder); err == nil && kind != "" {
			return fmt.Sprintf("%s lies in memory (%s), so this host forgets at its next boot what is written there", folder, kind), folder == p.PKI
		}
	}
	return "", false
}

// warnOfMemory tells a person who has let this host join what the next boot will do.
func (p *target) warnOfMemory(out io.Writer, inMemory func(folder string) (string, error)) {
	what, membership := p.forgotten(inMemory)
	switch {
	case what == "":
	case membership:
		fmt.Fprintf(out, "\n%s: its membership, too. Switch the overlay file system off with `sudo raspi-config`, reboot, and join again.\n", what)
	case !p.guest: // a guest has neither
		fmt.Fprintf(out, "\n%s. It is a member without a vote, and no standby. If it should be more: %s.\n", what, detect.StateAdvice)
	}
}

// Here tells in which kind of memory a directory of this machine lies.
func Here(folder string) (string, error) { return storage.InMemory("/", folder) }

// OwnName returns the name of this host in the cluster: node, or by default the host name.
func OwnName(node string, hostname func() (string, error)) (string, error) {
	if node == "" {
		name, err := hostname()
		if err != nil {
			return "", fmt.Errorf("read the host name: %w; set a name with --node", err)
		}
		if node, _, _ = strings.Cut(strings.ToLower(name), "."); node == "localhost" {
			return "", errors.New("the host name is localhost, which is not unique: change it with `sudo hostnamectl set-hostname NAME`, or set a name with --node")
		}
	}
	if err := peer.ValidNode(node); err != nil {
		return "", fmt.Errorf("%w; set another name with --node", err)
	}
	return node, nil
}

// configState describes the configuration after this command.
func (p *target) configState() string {
	if p.written {
		return "new: please check it"
	}
	if p.portAdded {
		return fmt.Sprintf("the cluster's gossip port, %d, was added", p.port)
	}
	if p.ttlAdded {
		return "the cluster's lease_ttl was added"
	}
	return "not changed"
}

// removeBootstrapMarker removes what an interrupted `relevo init` may have left: this host must not
// start a vote of its own.
func (p *target) removeBootstrapMarker() error {
	if err := os.Remove(filepath.Join(p.Data, BootstrapMarker)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the marker of an earlier `relevo init`: %w", err)
	}
	return nil
}

// writeConfig writes a configuration if there is none.
func (p *target) writeConfig(cluster, node string) error {
	if p.existing != nil {
		return nil
	}
	text := []byte(p.configText(cluster, node))
	if err := p.checkDropIns(text); err != nil {
		return err
	}
	if err := config.ForgetRoles(p.Data); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(p.Config), 0o755); err != nil {
		return fmt.Errorf("write a configuration: %w", err)
	}
	if err := durable.New(p.Config, text, 0o644); err != nil {
		return fmt.Errorf("write a configuration: %w", err)
	}
	p.written = true
	return nil
}

// checkDropIns refuses drop-ins that contradict the keys, or the control plane, that go with a new configuration.
func (p *target) checkDropIns(text []byte) error {
	if len(p.dropIns.DropIns) == 0 {
		return nil
	}
	keys := []string{"cluster", "node", "data_dir", "gossip.key_file", "peer.pki_dir"}
	if yamledit.Has(text, "candidate", "vip", "address") {
		keys = append(keys, "candidate.vip.address")
	}
	_, err := config.ParseEdited(text, p.Config, keys...)
	return err
}

func (p *target) configText(cluster, node string) string {
	return fmt.Sprintf(`# relevo.yaml: the configuration of relevo on this host. After a change, run:
#   relevo config check && sudo systemctl restart relevo

# Names of the cluster and of this host. The host's certificate has the same names.
cluster: %s
node: %s

# Directory of the agent's state.
data_dir: %q

# Can this host vote on which host is the master? With three voters the cluster
# survives the loss of one, with five the loss of two.
voter: %t

%s# Ports between the agents: gossip uses tcp and udp, everything else tcp with TLS.
gossip:
  port: %d
  key_file: %q
peer:
  port: 7947
  pki_dir: %q

# Members are found by mDNS. If mDNS does not reach them, list some of them here.
join: [%s]

%s`, config.Scalar(cluster), config.Scalar(node), p.Data, !p.guest, p.newLeaseLines(), p.newPort(), p.Gossip, p.PKI, strings.Join(p.joinList, ", "), cmp.Or(p.candidate, exampleCandidate))
}

// exampleCandidate goes into the configuration where no control plane was found.
const exampleCandidate = `# A host that can run the control plane is a candidate. To make this host one, remove
# the # from these lines and adapt them.
#candidate:
#  priority: 0
#  control_plane:
#    kind: units
#    # in the order in which they start
#    units: [kine.service, kube-apiserver.service]
#    datastore: {kind: kine, path: /var/lib/kine/state.db}
#    # files that must be the same on every master: CA, keys, tokens
#    identity: [/etc/kubernetes/pki]
#    api:
#      url: https://127.0.0.1:6443
#      ca_file: /etc/kubernetes/pki/ca.crt
#      token_file: /etc/kubernetes/relevo.token
#  # an unused address of this network, which moves with the master
#  vip: {address: 192.168.1.250/24, port: 6443}
#  # no acknowledged write is lost in a failover
#  replica: {synchronous: true}
`

// withPort adds a port to the addresses that have none.
func withPort(addrs []string, port int) (out []string) {
	for _, a := range addrs {
		if _, _, err := net.SplitHostPort(a); err != nil {
			a = net.JoinHostPort(strings.Trim(a, "[]"), strconv.Itoa(port))
		}
		out = append(out, a)
	}
	return out
}
