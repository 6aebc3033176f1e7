package services

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/config"
	"relevo.dev/relevo/agent/services/catalog"
)

// Every candidate answers for the host names of Kubernetes' Services and routes, with the addresses that the master has
// given them. Equal answers are no conflict in mDNS. So a name needs no takeover, and lasts without a master or a quorum.

// nameKeeper chooses the host names that this host announces. It belongs to the goroutine of announceServices.
type nameKeeper struct {
	a        *Announcer
	file     string            // in memory, so that the names outlast a restart of the agent; "" = none
	problems []catalog.Problem // names that another device has
}

func (a *Announcer) newNameKeeper() *nameKeeper {
	k := &nameKeeper{a: a}
	if socket := a.cluster.Config.Socket; socket != "" && a.host != nil {
		k.file = filepath.Join(filepath.Dir(socket), "names")
		var kept []catalog.Entry
		if text, err := os.ReadFile(k.file); err == nil && json.Unmarshal(text, &kept) == nil {
			a.keptNames.Store(&kept)
		}
	}
	return k
}

// wanted returns the host labels to announce, given this host's own entries.
func (k *nameKeeper) wanted(own []catalog.Entry) map[string]netip.Addr {
	k.follow()
	hosts := map[string]netip.Addr{}
	for _, e := range *k.a.keptNames.Load() {
		for _, name := range e.Names {
			if len(e.Addrs) > 0 {
				hosts[name] = e.Addrs[0]
			}
		}
	}
	// Of two entries with one label the first gets it, unless the other is of Kubernetes: the standbys answer for that too.
	ofKubernetes := map[string]bool{}
	for _, e := range slices.Backward(own) {
		for _, label := range k.a.labelsOf(e) {
			if e.Origin == catalog.Kubernetes || !ofKubernetes[label] {
				hosts[label], ofKubernetes[label] = k.a.addressOf(e), e.Origin == catalog.Kubernetes
			}
		}
	}
	return hosts
}

// follow takes the names from the master's list. While there is no complete one, those of the last stay.
func (k *nameKeeper) follow() {
	a := k.a
	if a.host == nil {
		return
	}
	entries, complete := a.Catalog.Complete(a.cluster.Quorum.State().Holder)
	if a.cluster.Live.Load().Kubernetes.Services == config.ServicesOff {
		entries, complete = nil, true
	}
	if !complete {
		return
	}
	var named []catalog.Entry
	for _, e := range entries {
		if e.Names, e.Taken = e.HeldNames(), nil; len(e.Names) > 0 && len(e.Addrs) > 0 {
			named = append(named, e)
		}
	}
	if !reflect.DeepEqual(named, *a.keptNames.Load()) {
		a.keptNames.Store(&named)
		k.save(named)
	}
}

func (k *nameKeeper) save(entries []catalog.Entry) {
	if k.file == "" {
		return
	}
	text, err := json.Marshal(entries)
	if err == nil {
		err = os.WriteFile(k.file, text, 0o600)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		k.a.log.Warn("cannot keep the host names of Kubernetes for the next start of the agent", "err", err)
	}
}

// noteTaken reports a name that somebody has asked for, since whoever types it reaches the other device.
func (k *nameKeeper) noteTaken(e catalog.Entry, labels []string) {
	for _, label := range labels {
		problem := catalog.Problem{Text: fmt.Sprintf("the service %q asks for %s.local, but another device or service has that name, and keeps it: give one of the two another", e.Name, label)}
		if slices.Contains(e.Names, label) && !slices.Contains(k.problems, problem) {
			k.problems = append(k.problems, problem)
		}
	}
}

// labelsOf returns the host labels that this host has to announce for an entry of its own, in lower case.
func (a *Announcer) labelsOf(e catalog.Entry) []string {
	labels := slices.Clone(e.Names)
	if len(labels) == 0 && e.Host != "" && len(e.Addrs) > 0 { // relevo has made it up
		labels = []string{strings.ToLower(e.Host)}
	}
	if a.addressOf(e) == *a.cluster.Addr.Load() {
		return slices.DeleteFunc(labels, isSystemName) // That one is announced in any case.
	}
	return labels
}

func (a *Announcer) addressOf(e catalog.Entry) netip.Addr {
	if len(e.Addrs) > 0 {
		return e.Addrs[0]
	}
	return *a.cluster.Addr.Load()
}

func isSystemName(label string) bool {
	system, _ := os.Hostname()
	system, _, _ = strings.Cut(system, ".")
	return strings.EqualFold(label, system)
}

// unlistedNames returns the entries whose names this host answers for although no member lists them.
func (a *Announcer) unlistedNames(listed []catalog.Entry) (out []catalog.Entry) {
	if slices.ContainsFunc(listed, func(e catalog.Entry) bool { return e.Origin == catalog.Kubernetes }) {
		return nil
	}
	for _, e := range *a.keptNames.Load() {
		e.Why = "there is no master; " + a.node + " answers for its name"
		out = append(out, e)
	}
	return out
}
