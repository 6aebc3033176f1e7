package catalog

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"relevo.dev/relevo/avahi"
)

// Have identifies one version of a member's list.
type Have struct {
	Epoch   string `json:"epoch"`   // 4 random characters; new with each start of the owner's agent
	Version uint64 `json:"version"` // counts the changes within the epoch
	Digest  string `json:"digest"`  // of the list as it is sent: 11 characters
}

// tag returns h as it is gossiped: epoch.version.digest.
func (h Have) tag() string { return h.Epoch + "." + strconv.FormatUint(h.Version, 36) + "." + h.Digest }

const (
	epochLen  = 4
	digestLen = 11
)

func newEpoch(n uint32) string {
	var b [4]byte
	binary.BigEndian.PutUint32(b[:], n)
	return base64.RawURLEncoding.EncodeToString(b[:3])
}

func digest(text []byte) string {
	sum := sha256.Sum256(text)
	return base64.RawURLEncoding.EncodeToString(sum[:8])
}

var errTag = errors.New("this is not the tag of a catalog")

func parseTag(s string) (Have, error) {
	p := strings.Split(s[:min(len(s), 64)], ".")
	if len(p) != 3 || len(p[0]) != epochLen || len(p[2]) != digestLen {
		return Have{}, errTag
	}
	for _, t := range []string{p[0], p[2]} {
		if _, err := base64.RawURLEncoding.DecodeString(t); err != nil {
			return Have{}, errTag
		}
	}
	v, err := strconv.ParseUint(p[1], 36, 64)
	if err != nil {
		return Have{}, errTag
	}
	return Have{p[0], v, p[2]}, nil
}

// covers reports whether a member that has h need not fetch the list with this tag: it has the
// same one, or already a newer one.
func (h Have) covers(tag Have) bool {
	return h.Digest == tag.Digest || h.Epoch == tag.Epoch && h.Version >= tag.Version
}

// Answer carries a list to another member.
type Answer struct {
	Have
	Same     bool            `json:"same,omitempty"` // the other member has this list already
	Entries  json.RawMessage `json:"entries,omitempty"`
	Problems []Problem       `json:"problems,omitempty"`
	Complete bool            `json:"complete,omitempty"` // see [Catalog.SetComplete]
}

// list is what a member offers, as it sends it to others.
type list struct {
	have     Have
	entries  []Entry // cleaned
	problems []Problem
	text     json.RawMessage // entries as JSON
}

// encode replaces the list by own and problems, and reports whether it changed. Entries beyond
// the limit for one host are left out from the end, and reported as a problem.
func (l *list) encode(own []Entry, problems []Problem, complete bool) (changed bool) {
	entries := make([]Entry, 0, len(own))
	var b bytes.Buffer
	b.WriteByte('[')
	for _, e := range own {
		e, ok := e.clean()
		if !ok {
			problems = append(problems, Problem{Text: fmt.Sprintf("service %s: a name, a type and a port up to 65535 are needed", avahi.Printable(e.Name, 60))})
			continue
		}
		text, err := json.Marshal(e)
		if err != nil || b.Len()+len(text) > maxList {
			problems = append(problems, Problem{Text: fmt.Sprintf("%d services are left out: the list of a host may have %d KiB", len(own)-len(entries), maxList>>10)})
			break
		}
		if b.Len() > 1 {
			b.WriteByte(',')
		}
		b.Write(text)
		entries = append(entries, e)
	}
	b.WriteByte(']')
	l.problems = cleanProblems(problems, "")
	problemText, _ := json.Marshal(l.problems) // only texts: this cannot fail
	d := digest(slices.Concat(b.Bytes(), problemText, strconv.AppendBool(nil, complete)))
	if changed = d != l.have.Digest; changed {
		l.have.Version++
		l.have.Digest, l.entries, l.text = d, entries, b.Bytes()
	}
	return changed
}

func cleanProblems(ps []Problem, node string) []Problem {
	var out []Problem
	for i, p := range ps {
		if i == maxProblems {
			out = append(out, Problem{Node: node, Text: fmt.Sprintf("and %d more", len(ps)-i)})
			break
		}
		out = append(out, Problem{node, avahi.Printable(p.Text, maxWhy), p.Balancer, p.API})
	}
	return out
}

// decodeEntries reads the list of the member owner. It drops entries that are not valid and
// those beyond the limit. Text that is not a list is an error.
func decodeEntries(text []byte, owner string) (out []Entry, err error) {
	if len(text) > maxList+2 {
		return nil, fmt.Errorf("the list has %d bytes, %d are allowed", len(text), maxList+2)
	}
	dec := json.NewDecoder(bytes.NewReader(text))
	if t, err := dec.Token(); err != nil {
		return nil, fmt.Errorf("the answer is not JSON: %w", err)
	} else if t != json.Delim('[') {
		return nil, fmt.Errorf("the answer is not a list of services: it begins with %.20q", fmt.Sprint(t))
	}
	for n := 0; dec.More() && n < maxEntries; n++ {
		var e Entry
		if err := dec.Decode(&e); err != nil {
			return nil, fmt.Errorf("service %d of the list: %w", n+1, err)
		}
		e, ok := e.clean()
		if !ok {
			continue
		}
		e.Owner = owner
		if e.Origin != Cloudy {
			e.Node = owner // a member only speaks for itself
		}
		out = append(out, e)
	}
	return out, nil
}
