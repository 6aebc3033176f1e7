package folder

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"relevo.dev/relevo/agent/addons/volumes/storage/steps"
	"relevo.dev/relevo/agent/api"
	"relevo.dev/relevo/agent/kube"
	"relevo.dev/relevo/agent/util/plaintext"
)

// info is app.yaml.
type info struct {
	Name, About                               words
	Version, Licence, License, Upstream, Icon string
	Architectures                             []string
	Memory                                    string
	HTTPS                                     bool
	Data                                      struct {
		Owner   string
		Folders []string
	}
	Security  struct{ Level, Why string }
	Questions []struct {
		Key, Type, Default string
		Label              words
		Choices            []string
		Once               bool
	}
}

// words is one text, or one for each language.
type words api.Words

// UnmarshalYAML accepts a map from language to text, or a single text, which counts as English.
func (w *words) UnmarshalYAML(n *yaml.Node) error {
	if n.Kind == yaml.ScalarNode {
		*w = words{"en": n.Value}
		return nil
	}
	return n.Decode((*map[string]string)(w))
}

const (
	maxWords     = 200 // bytes of a name, a sentence or a label
	maxQuestions = 16
	maxAnswer    = 1024
	lower        = "abcdefghijklmnopqrstuvwxyz"
	digits       = "0123456789"
)

// The levels of Pod Security.
const (
	Restricted = "restricted"
	privileged = "privileged"
)

// architectures has Kubernetes' names, by those that people know from Debian, Docker and uname.
var architectures = map[string]string{
	"amd64":   "amd64",
	"x86_64":  "amd64",
	"arm64":   "arm64",
	"aarch64": "arm64",
	"arm":     "arm",
	"armhf":   "arm",
	"armv7":   "arm",
	"armv7l":  "arm",
	"arm/v7":  "arm",
}

// readInfo parses app.yaml into the directory, and adds a mistake for each invalid field.
func (f *Folder) readInfo(m *mistakes, file string, text []byte) {
	var raw info
	dec := yaml.NewDecoder(bytes.NewReader(text))
	dec.KnownFields(true)
	if err := dec.Decode(&raw); err != nil && err != io.EOF { // An empty file is reported field by field below.
		m.addYAML(file, err)
		return
	}
	require := func(key string, good bool, what string) {
		if !good {
			m.add(file, "%s: %s", key, what)
		}
	}
	translations := func(key string, w words) api.Words {
		require(key, w["en"] != "", "give a text, or one for each language with at least en")
		for lang, text := range w {
			require(key, len(lang) == 2 && len(text) <= maxWords && len(w) <= 8, fmt.Sprintf("a language has two letters, and its text %d bytes at most", maxWords))
		}
		return api.Words(w)
	}
	f.Title = translations("name", raw.Name)
	f.About = translations("about", raw.About)
	f.Version = raw.Version
	f.Licence = cmp.Or(raw.Licence, raw.License)
	f.Upstream = raw.Upstream
	f.Icon = raw.Icon
	f.HTTPS = raw.HTTPS
	require("version", f.Version != "" && len(f.Version) <= 40, "give that of the application")
	require("licence", f.Licence != "" && len(f.Licence) <= 80, "give its name, such as MIT")
	require("upstream", strings.HasPrefix(f.Upstream, "http") && len(f.Upstream) <= maxWords, "give the address of the project's page")
	require("icon", len(f.Icon) <= 1000 &&
		consistsOf(strings.ToLower(f.Icon), "mlhvcsqtaz+-., \n"+digits), "give one SVG path of up to 1000 bytes, such as M4 4h16v16H4z")

	require("architectures", len(raw.Architectures) > 0, "name those that its images have: amd64, arm64, arm")
	for _, name := range raw.Architectures {
		arch := architectures[strings.TrimPrefix(strings.ToLower(name), "linux/")]
		require("architectures", arch != "", fmt.Sprintf("%.20q is none of amd64, arm64, arm", name))
		f.Architectures = append(f.Architectures, arch)
	}
	// Accept "256 MiB" for Kubernetes' "256Mi".
	f.Memory = ParseBytes(strings.TrimSuffix(strings.ReplaceAll(raw.Memory, " ", ""), "B"))
	require("memory", f.Memory >= 1<<20, "give what must be free on its host, such as 256Mi")

	const defaultOwner = "1000" // An owner is UID or UID:GID.
	uid, gid, _ := strings.Cut(cmp.Or(raw.Data.Owner, defaultOwner), ":")
	var errUID, errGID error
	f.Data.UID, errUID = strconv.Atoi(uid)
	f.Data.GID, errGID = strconv.Atoi(cmp.Or(gid, uid))
	f.Data.Folders = raw.Data.Folders
	if err := f.Data.Check(); err != nil || errUID != nil || errGID != nil {
		m.add(file, "data: %v", cmp.Or(err, steps.ErrOwner))
	}
	f.Level = strings.ToLower(cmp.Or(raw.Security.Level, Restricted))
	f.LevelWhy = raw.Security.Why
	require("security", f.Level == Restricted ||
		((f.Level == "baseline" || f.Level == privileged) && f.LevelWhy != ""), "give level: baseline or privileged, and why")

	require("questions", len(raw.Questions) <= maxQuestions, fmt.Sprintf("%d are the limit", maxQuestions))
	for _, in := range raw.Questions {
		key := fmt.Sprintf("the question %.40q", in.Key)
		question := api.AppQuestion{
			Key:     in.Key,
			Type:    strings.ToLower(cmp.Or(in.Type, api.AskText)),
			Label:   translations(key+": label", in.Label),
			Choices: in.Choices,
			Once:    in.Once,
		}
		require(key, question.Key != "" &&
			len(question.Key) <= 40 &&
			consistsOf(question.Key, strings.ToUpper(lower)+digits+"_") &&
			!strings.HasPrefix(question.Key, "APP_"),
			"a key has capitals, digits and _, and does not begin with APP_")
		require(key, !slices.ContainsFunc(f.Questions, func(o api.AppQuestion) bool {
			return o.Key == question.Key
		}), "it is there twice")
		require(key, slices.Contains([]string{api.AskText, api.AskName, api.AskNumber, api.AskBool, api.AskChoice, api.AskPassword}, question.Type), "the types are text, name, number, bool, choice and password")
		require(key, (question.Type == api.AskChoice) == (len(question.Choices) > 0), "the type choice needs choices, and no other has them")
		require(key, question.Type != api.AskPassword || in.Default == "", "a password has no default: one is made up")
		if in.Default != "" {
			var err error
			if question.Default, err = normalizeAnswer(question, in.Default); err != nil {
				m.add(file, "%s: its default %v", key, err)
			}
		}
		f.Questions = append(f.Questions, question)
	}
}

// ParseBytes parses a Kubernetes quantity such as 256Mi. It returns 0 for invalid text.
func ParseBytes(text string) int64 {
	const maxLength = 20 // more than any real quantity has
	if len(text) > maxLength {
		return 0
	}
	return kube.Quantity(text)
}

// normalizeAnswer validates an answer against its question's type, and returns it in canonical form. The error does
// not repeat the answer, which may be secret.
func normalizeAnswer(question api.AppQuestion, answer string) (string, error) {
	word := strings.TrimSpace(answer)
	switch {
	case len(answer) > maxAnswer || !utf8.ValidString(answer) || strings.ContainsRune(answer, 0):
		return "", fmt.Errorf("must be UTF-8 text of up to %d bytes", maxAnswer)
	case question.Type == api.AskName:
		word = strings.ToLower(word)
		if word == "" ||
			len(word) > 32 ||
			!consistsOf(word, lower+digits+"._-") ||
			!consistsOf(word[:1], lower+digits) {
			return "", errors.New("must have up to 32 letters from a to z, digits, or . _ - within")
		}
		return word, nil
	case question.Type == api.AskNumber:
		n, err := strconv.ParseInt(word, 10, 64)
		if err != nil {
			return "", errors.New("must be a whole number")
		}
		return strconv.FormatInt(n, 10), nil
	case question.Type == api.AskBool:
		yes, ok := plaintext.Truth(word)
		if !ok {
			return "", errors.New("must be true or false")
		}
		return strconv.FormatBool(yes), nil
	case question.Type == api.AskChoice:
		i := slices.IndexFunc(question.Choices, func(c string) bool { return strings.EqualFold(c, word) })
		if i < 0 {
			return "", errors.New("must be one of " + strings.Join(question.Choices, ", "))
		}
		return question.Choices[i], nil
	case question.Type == api.AskPassword &&
		(len(answer) < 8 || len(answer) > 72 || strings.ContainsFunc(answer, unicode.IsControl)): // bcrypt reads 72
		return "", errors.New("must have 8 to 72 bytes in one line; leave it out to have one made up")
	}
	return answer, nil
}

// ResolveAnswers returns an answer to each question: the given one, else that from before, else the default or a
// generated password. wrong describes the invalid answers and unknown keys.
func (f *Folder) ResolveAnswers(given, before map[string]string) (answers map[string]string, wrong []string) {
	answers = map[string]string{}
	unmatched := map[string]string{}
	var keys []string
	for key, answer := range given {
		// Accept admin-name for the key ADMIN_NAME.
		unmatched[strings.ToUpper(strings.ReplaceAll(key, "-", "_"))] = answer
	}
	for _, question := range f.Questions {
		answer, isGiven := unmatched[question.Key]
		old, hadBefore := before[question.Key]
		delete(unmatched, question.Key)
		keys = append(keys, question.Key)
		// An empty answer counts as not given, except for free text.
		isGiven = isGiven && (answer != "" || question.Type == api.AskText)
		switch {
		case !isGiven && hadBefore:
			answers[question.Key] = old
			continue
		case !isGiven && question.Type == api.AskPassword:
			answer = strings.ToLower(rand.Text()[:20])
		case !isGiven:
			answer = question.Default
		}
		answer, err := normalizeAnswer(question, answer)
		answers[question.Key] = answer
		switch {
		case err != nil:
			wrong = append(wrong, fmt.Sprintf("the answer to %s (%s) %v", question.Key, question.Label["en"], err))
		case question.Once && hadBefore && answer != old:
			wrong = append(wrong, fmt.Sprintf("%s reads %s only at its first start: change that inside the application",
				f.Name, question.Key))
		}
	}
	for _, key := range slices.Sorted(maps.Keys(unmatched)) {
		wrong = append(wrong, fmt.Sprintf("%s has no question %.40q; it asks for %s", f.Name, key, cmp.Or(strings.Join(keys, ", "), "nothing")))
	}
	return answers, wrong
}
