package plan

import (
	"fmt"
	"slices"
	"strings"

	"relevo.dev/relevo/agent/api"
)

// Undo plans to take back what deployments have added to a board: k3s with its data, or only the role of a candidate.
func Undo(c Cluster, node string) api.Job {
	j := NewBuilder(api.Job{Verb: api.VerbDeployUndo})
	c = c.withoutFormerMaster()
	b := c.board(strings.ToLower(node))
	if b == nil {
		j.Obstacles = []string{fmt.Sprintf("%.70q is no member: `relevo members` lists them", node)}
		return j.Seal()
	}
	// A board that is silent may be a node, or have a copy.
	rest := slices.DeleteFunc(slices.Clone(c.Boards), func(o Board) bool {
		return o.Node == b.Node || !o.Silent && !o.Standby && !o.Candidate && (o.CA == "" || o.CA != b.CA)
	})
	if b.Absent == "" && !wasDeployed(b) && !b.Candidate && !b.Server { // as an undo leaves it
		j.Warnings = []string{nothingToUndo(b)}
		return j.Seal()
	}
	if why := whyNoUndo(c, b, rest); why != "" {
		j.Obstacles = []string{why}
		return j.Seal()
	}
	m := b.Marker
	out := api.JobBoard{Node: b.Node, Role: api.RoleWorker, Why: "its k3s was there before, and stays"}
	switch {
	case b.Server && len(rest) == 0:
		out.Goes = append(out.Goes, "the cluster itself, with all its objects and keys: no other host has a replica, and `sudo relevo backup FOLDER` saves one")
	case m.Candidate:
		out.Goes = append(out.Goes, "its replica of the cluster's data and keys")
	}
	if m.Brought {
		out.Role, out.Why = api.RoleVoter, "k3s is removed, and it stays a member"
		out.Goes = append(out.Goes, fmt.Sprintf("its pods, their images, and k3s's files in %s and /etc/rancher/k3s; a copy of the settings stays in %s", b.DataDir, KeptSettings))
		for _, v := range b.Volumes {
			out.Goes = append(out.Goes, "the volume "+v+", of which there is no copy")
		}
	}
	if m.Candidate && c.Master != "" && len(rest) > 0 && !slices.ContainsFunc(rest, func(o Board) bool { return (o.Candidate || o.Standby) && o.Node != c.Master }) {
		j.Warnings = []string{"no standby is left afterwards, so the loss of " + c.Master + " ends the cluster"}
	}
	for _, name := range when(m.Brought, b.Apps...) {
		j.Warnings = append(j.Warnings, api.AppSubject(name)+" stops, and its data stays on "+b.Node+": "+api.AppCommand("move", name)+" takes it to another host")
	}
	j.Boards = []api.JobBoard{out}
	removesNode := m.Brought && c.Master != "" && c.Master != b.Node
	j.Add(b.Node, Args{Name: b.Name, DataDir: b.DataDir, First: len(rest) == 0, DrainFirst: removesNode && !m.Undoing},
		slices.Concat([]string{Resign}, when(m.Brought, Uninstall), when(removesNode, DeleteNode), []string{Forget})...)
	return j.Seal()
}

func wasDeployed(b *Board) bool { return b.Marker != nil && (b.Marker.Brought || b.Marker.Candidate) }

func nothingToUndo(b *Board) string {
	return "`relevo deploy` has brought neither k3s nor the role of a standby to " + b.Node +
		", so there is nothing to take back: k3s's own scripts in /usr/local/bin remove a k3s"
}

func whyNoUndo(c Cluster, b *Board, rest []Board) string {
	m, master := b.Marker, c.board(c.Master)
	// Without a master, any copy may be the one with the newest data.
	hasData := c.Master == b.Node || c.Master == "" && (b.Candidate || b.Server)
	switch {
	case b.Absent != "":
		return b.Node + " cannot be taken back: " + b.Absent + "; if it is gone for good, `sudo relevo remove " + b.Node + "`"
	case !wasDeployed(b):
		return nothingToUndo(b)
	case m.Candidate && b.Candidate && b.whyStaysCandidate() != "":
		return b.whyStaysCandidate()
	case m.Undoing:
		return ""
	case b.Other != "" || master != nil && b.CA != "" && master.CA != "" && b.CA != master.CA:
		return b.Node + " has another Kubernetes by now, which is left alone"
	case hasData && c.Paused:
		return "failover is paused: `sudo relevo resume` ends that"
	case hasData && (len(rest) > 0 || !m.Brought):
		if c.Master == "" {
			return "there is no master, and " + b.Node + " may have the newest data: `relevo status` tells what to do"
		}
		return b.Node + " is the master: move that with `sudo relevo switchover`; or, to end the cluster, take the other hosts back first"
	}
	return ""
}

// KeptSettings is where an undo leaves a copy of /etc/rancher/k3s.
const KeptSettings = "/etc/rancher/k3s.before-undo"
