package setup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/spf13/pflag"

	"relevo.dev/relevo/agent/cluster/peer"
	"relevo.dev/relevo/agent/util/plaintext"
)

// joinFile holds the content of a file with which a host joins.
type joinFile struct {
	secret string   // a token in its usual form, or an invitation
	flags  []string // flags of `relevo join`
}

var errNoToken = errors.New("the file holds no token and no invitation: `relevo token create` on a server prints a token")

// readJoinFile reads a token, an invitation, or the command that `relevo token create` printed,
// also with the text around it or broken into two lines. Flags stand before or after the token, and
// on lines of their own, also as node: NAME. Lines that begin with # are comments. Errors never
// contain the secret.
func readJoinFile(text []byte) (j joinFile, err error) {
	all := straight(string(plaintext.Decode(text)))
	switch {
	case strings.TrimSpace(all) == "":
		return j, errors.New("the file is empty: write the token into it again")
	case strings.HasPrefix(all, `{\rtf`):
		return j, errors.New("the file is rich text: choose Format, Make Plain Text in TextEdit, or write it with an editor for plain text")
	}
	s := withoutComments(all)
	if strings.Contains(s, "BEGIN RELEVO") {
		j.secret = strings.TrimSpace(s)
		_, err := peer.ReadInvitation([]byte(j.secret))
		return j, err
	}
	token, from, to := findToken(s)
	if to == 0 {
		if _, from, to := findToken(all); to > 0 {
			return j, fmt.Errorf("the # before the token makes line %d a comment: remove it", lineOf(all, from))
		}
		return j, whyNoToken(s)
	}
	j.secret = token.String()
	first, last := lineOf(s, from), lineOf(s, to)
	if i := afterJoin(s[:from]); i >= 0 {
		first = lineOf(s, i)
	}
	// What is left has the same lines, without the token and the comment behind it.
	behind, later, _ := strings.Cut(s[to:], "\n")
	behind, _, _ = strings.Cut(behind, "#")
	left, rest := "", s[:to]+behind+"\n"+later
	for to > 0 {
		left += rest[:from] + strings.Repeat("\n", strings.Count(rest[from:to], "\n"))
		rest = rest[to:]
		var again peer.Token
		if again, from, to = findToken(rest); to > 0 && again != token {
			return j, errors.New("the file holds two different tokens: remove one")
		}
	}
	j.flags, err = readFlags(strings.Split(left+rest, "\n"), first, last)
	return j, err
}

// straight undoes what word processors make of hyphens and quotes.
func straight(s string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case unicode.Is(unicode.Pd, r):
			return '-'
		case strings.ContainsRune("`'\"“”„‘’‚«»", r):
			return -1
		}
		return r
	}, s)
}

// withoutComments empties the lines that begin with #.
func withoutComments(s string) string {
	lines := strings.Split(s, "\n")
	for i, line := range lines {
		if strings.HasPrefix(strings.TrimSpace(line), "#") {
			lines[i] = ""
		}
	}
	return strings.Join(lines, "\n")
}

// afterJoin returns where the last word join of a command ends in s; -1 = there is none.
func afterJoin(s string) int {
	i := strings.LastIndex(s, "join")
	if i < 0 || i > 0 && isLetter(s[i-1]) || i+4 < len(s) && isLetter(s[i+4]) {
		return -1
	}
	return i + 4
}

// lineOf returns the number of the line in which s[at] stands.
func lineOf(s string, at int) int { return 1 + strings.Count(s[:at], "\n") }

func isLetter(c byte) bool {
	return c >= '0' && c <= '9' || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z'
}

// findToken returns the first token without a mistake, and where it stands; to = 0: there is none.
// The check symbols of a token tell it from all other words. Mail programs break it into lines and
// put > in front of them.
func findToken(s string) (t peer.Token, from, to int) {
	const most = 2 * peer.TokenLetters // with what stands between the letters
	for from = range len(s) {
		if !isLetter(s[from]) || from > 0 && isLetter(s[from-1]) {
			continue
		}
		var letters []byte
		for to = from; to < min(len(s), from+most) && len(letters) < peer.TokenLetters; to++ {
			if isLetter(s[to]) {
				letters = append(letters, s[to])
			} else if !strings.ContainsRune("- \t\n>", rune(s[to])) {
				break
			}
		}
		if len(letters) < peer.TokenLetters || to < len(s) && isLetter(s[to]) {
			continue
		}
		if t, err := peer.ParseToken(string(letters)); err == nil {
			return t, from, to
		}
	}
	return t, 0, 0
}

// whyNoToken returns what is wrong with the words that are probably meant as a token.
func whyNoToken(s string) error {
	s = s[max(afterJoin(s), 0):]
	token, letters := "", 0
	words := strings.Fields(s)
	for i, w := range words {
		w = strings.Trim(w, ":;,.()<>*|")
		n := len(w) - strings.Count(w, "-")
		isValue := i > 0 && strings.HasPrefix(words[i-1], "--") && !strings.Contains(words[i-1], "=")
		looksLike := n == 8 || n >= 4 && strings.ContainsAny(w, "0123456789")
		if isValue || strings.HasPrefix(w, "--") || !looksLike || letters >= peer.TokenLetters {
			continue
		}
		token += strings.ToUpper(w) + " "
		letters += n
	}
	if letters == 0 {
		return errNoToken
	}
	_, err := peer.ParseToken(token)
	if err == nil {
		return errNoToken
	}
	return errors.New(hideToken(err.Error()))
}

// readFlags returns the flags in the command, which goes from line first to last, and on lines of
// their own. The value of a flag may stand on the next line.
func readFlags(lines []string, first, last int) (flags []string, err error) {
	open := "" // the flag that has no value yet
	for i, line := range lines {
		number := i + 1
		command := first <= number && number <= last
		if line = strings.TrimLeft(line, "> \t"); !command {
			line, _, _ = strings.Cut(line, " #")
		}
		if i := strings.IndexAny(line, ":="); i > 0 && open == "" {
			value := strings.Fields(line[i+1:])
			switch key := strings.ToLower(strings.TrimSpace(line[:i])); {
			case len(value) != 1:
			case key == "node" || key == "address":
				flags = append(flags, "--"+key+"="+value[0])
				continue
			case slices.Contains([]string{"name", "host", "hostname", "ip", "member"}, key):
				return flags, fmt.Errorf("line %d: %s is not supported in this file: use only node and address", number, key)
			}
		}
		if !command && open == "" && (len(line) < 2 || line[0] != '-' || line[1] == ' ') {
			continue // text around the command
		}
		for word := range strings.FieldsSeq(line) {
			flag := strings.TrimLeft(word, "-")
			name, _, whole := strings.Cut(flag, "=")
			switch {
			case open != "":
				flags, open = append(flags, open, word), ""
			case flag == word || flag == "", flag == "yes": // a first boot asks nothing
			case flag == "candidate":
				flags = append(flags, "--candidate")
			case name != "address" && name != "node":
				if strings.Trim(name, "abcdefghijklmnopqrstuvwxyz-") != "" {
					name = "…" // it may be part of a secret
				}
				return flags, fmt.Errorf("line %d: --%s is not supported in this file: use only --address and --node, or --candidate", number, name)
			case whole:
				flags = append(flags, "--"+flag)
			default:
				open = "--" + flag
			}
		}
	}
	if open != "" {
		return flags, fmt.Errorf("%s has no value: write it behind %[1]s", open)
	}
	return flags, nil
}

// take uses the flags of a file where the command line has none.
func (j *Join) take(flags []string) error {
	file := pflag.NewFlagSet("", pflag.ContinueOnError)
	node, address, candidate := file.String("node", "", ""), file.StringArray("address", nil, ""), file.Bool("candidate", false, "")
	if err := file.Parse(flags); err != nil {
		return err
	}
	j.Node, j.Candidate = cmp.Or(j.Node, *node), j.Candidate || *candidate
	if len(j.Address) == 0 {
		j.Address = *address
	}
	return nil
}

// hideToken replaces the groups of a token in an error text. No other words there have so many
// capitals and digits.
func hideToken(s string) string {
	words := strings.Fields(s)
	for i, w := range words {
		if letters := strings.Trim(w, "(),:;."); len(letters) > 4 && letters == strings.ToUpper(letters) {
			words[i] = strings.Replace(w, letters, "…", 1)
		}
	}
	return strings.Join(words, " ")
}
