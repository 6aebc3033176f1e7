package files

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/hex"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/html/charset"

	"relevo.dev/relevo/agent/util/plaintext"
	"relevo.dev/relevo/agent/util/yamlread"
	"relevo.dev/relevo/avahi"
)

// element is an XML element with its position in the file.
type element struct {
	name         string
	attrs        map[string]string
	text         string
	inner        []*element
	line, column int
}

// maxDepth limits how deep elements are nested; the format needs three levels.
const maxDepth = 8

// ParseXML reads a service-group in the format of avahi-daemon. Everything that this program
// cannot do as the file says is an error. Services without errors are returned as well.
func ParseXML(name string, text []byte) (out []Service, errs []*Error) {
	root, err := tree(name, text)
	if err != nil {
		return nil, []*Error{err}
	}
	fail := func(e *element, format string, args ...any) {
		errs = append(errs, &Error{File: name, Line: e.line, Column: e.column, Msg: fmt.Sprintf(format, args...)})
	}
	var notes []*Error // what is left out of a service that is announced all the same
	note := func(e *element, format string, args ...any) {
		notes = append(notes, &Error{File: name, Line: e.line, Column: e.column, Msg: fmt.Sprintf(format, args...)})
	}
	if root.name != "service-group" {
		fail(root, "<%.40s>: a <service-group> is needed", root.name)
		return nil, errs
	}
	group := Service{}
	for _, e := range root.inner {
		if e.name == "name" {
			group.Name = e.text
			if w := e.attrs["replace-wildcards"]; w != "yes" {
				group.Name = strings.ReplaceAll(group.Name, "%", "%%")
			}
		}
	}
	if group.Name == "" {
		fail(root, "<name> is missing")
		return nil, errs
	}
	services := 0
	for _, e := range root.inner {
		switch e.name {
		case "name":
		case "service":
			before := len(errs)
			s := xmlService(e, group, fail, note)
			switch services++; {
			case services == maxServices+1:
				fail(e, "only the first %d services of a file are read: move the others to another file", maxServices)
			case len(errs) == before && services <= maxServices:
				out = append(out, s)
			}
		default:
			fail(e, "<%.40s> is not known: only <name> and <service> are allowed", e.name)
		}
	}
	if services == 0 && len(errs) == 0 {
		fail(root, "there is no <service> in it")
	}
	return out, append(errs, notes...)
}

func xmlService(e *element, s Service, fail, note func(*element, string, ...any)) Service {
	if p := e.attrs["protocol"]; p != "" && p != "any" && p != "ipv4" {
		fail(e, "protocol %.20q: only any or ipv4 is allowed", p)
	}
	for _, f := range e.inner {
		switch f.name {
		case "type":
			var err error
			if s.Type, err = serviceType(f.text); err != nil {
				fail(f, "type %v", err)
			}
		case "subtype":
			sub, err := subtype(f.text)
			if err != nil {
				note(f, "the subtype is left out: %v", err)
				continue
			}
			s.Subtypes = append(s.Subtypes, sub)
		case "port": // none or 0 is in order: _device-info._tcp only has texts
			n, err := strconv.Atoi(cmp.Or(f.text, "0"))
			if err != nil || n < 0 || n > 65535 {
				fail(f, "port %s: a number from 0 to 65535 is needed", yamlread.Quote(f.text))
			}
			s.Port = n
		case "txt-record":
			t, err := txtRecord(f)
			if err != nil {
				fail(f, "txt-record: %v", err)
			}
			if t == "" {
				continue
			}
			if len(t) > avahi.MaxTXT { // avahi-daemon cuts it without a word
				note(f, "txt-record: it has %d bytes, and only the first %d are announced", len(t), avahi.MaxTXT)
				t = avahi.Cut(t, avahi.MaxTXT)
			}
			if s.TXT, err = avahi.AddTXT(s.TXT, t); err != nil {
				note(f, "txt-record: %v", err)
			}
		case "host-name":
			label, rest, _ := strings.Cut(strings.TrimSuffix(f.text, "."), ".")
			if rest != "" && !strings.EqualFold(rest, "local") {
				fail(f, "host-name %s: only hosts in .local can be announced", yamlread.Quote(f.text))
			}
			s.Host = label
		case "domain-name":
			if d := strings.TrimSuffix(f.text, "."); d != "" && !strings.EqualFold(d, "local") {
				fail(f, "domain-name %s: only local can be announced", yamlread.Quote(f.text))
			}
		default:
			advice := ": there are <" + strings.Join(serviceElements, ">, <") + ">"
			if small := strings.ToLower(f.name); slices.Contains(serviceElements, small) {
				advice = ": write <" + small + ">"
			}
			fail(f, "<%.40s> is not known in a <service>%s", f.name, advice)
		}
	}
	if !slices.ContainsFunc(e.inner, func(f *element) bool { return strings.EqualFold(f.name, "type") }) {
		fail(e, "<type> is missing")
	}
	if len(s.TXT) > maxTXT || len(s.Subtypes) > maxTXT {
		fail(e, "%d texts and %d subtypes: %d are allowed", len(s.TXT), len(s.Subtypes), maxTXT)
	}
	return s
}

var serviceElements = []string{"type", "subtype", "port", "txt-record", "host-name", "domain-name"}

func txtRecord(e *element) (string, error) {
	switch e.attrs["value-format"] {
	case "", "text":
		return e.text, nil
	case "binary-hex", "binary-base64":
		key, value, _ := strings.Cut(e.text, "=")
		decode := hex.DecodeString
		if e.attrs["value-format"] == "binary-base64" {
			decode = base64.StdEncoding.DecodeString
		}
		b, err := decode(value)
		if err != nil {
			return "", fmt.Errorf("the value of %s: %w", yamlread.Quote(key), err)
		}
		return key + "=" + string(b), nil
	}
	return "", fmt.Errorf("value-format %.20q: only text, binary-hex or binary-base64 is allowed", e.attrs["value-format"])
}

func isXML(text []byte) bool { return bytes.HasPrefix(bytes.TrimSpace(text), []byte("<")) }

// decodeXML returns the text of an XML file. A file that is not Unicode has to declare its encoding. Any other
// declaration is ignored, since editors keep it when they convert a file.
func decodeXML(raw []byte) []byte {
	text := plaintext.Decode(raw)
	if !plaintext.IsGarbled(string(text)) {
		return text
	}
	declaration := xml.NewDecoder(bytes.NewReader(text))
	declaration.CharsetReader = func(label string, rest io.Reader) (io.Reader, error) {
		if r, err := charset.NewReaderLabel(label, bytes.NewReader(raw)); err == nil {
			converted, _ := io.ReadAll(r) // from memory
			text = plaintext.Decode(converted)
		}
		return rest, nil
	}
	_, _ = declaration.RawToken() // tree reports any mistake
	return text
}

// tree reads the elements. The decoder only knows the entities of XML itself, so a small file
// cannot become large.
func tree(name string, text []byte) (*element, *Error) {
	text = decodeXML(text)
	if !isXML(text) {
		return nil, &Error{File: name, Line: 1, Column: 1, Msg: "<service-group> is needed here: the name of a file in YAML ends in .yaml"}
	}
	dec := xml.NewDecoder(bytes.NewReader(text))
	dec.CharsetReader = func(_ string, r io.Reader) (io.Reader, error) { return r, nil } // the text is UTF-8 now
	var open []*element
	var root *element
	count := 0
	bad := func(err error) *Error {
		line, column := dec.InputPos()
		msg := "is not valid XML here: " + strings.TrimPrefix(err.Error(), fmt.Sprintf("XML syntax error on line %d: ", line))
		switch lines := bytes.Split(text, []byte("\n")); {
		case line <= len(lines) && plaintext.IsGarbled(string(lines[line-1])):
			msg = plaintext.SaveAsUTF8
		case strings.Contains(msg, "attribute value") && line <= len(lines) && bytes.ContainsAny(lines[line-1], plaintext.Quotes):
			msg = `has the quotes of a word processor: write " around a value`
		case strings.Contains(msg, "entity &"):
			msg += ": write &amp; for a single &"
		}
		return &Error{File: name, Line: line, Column: column, Msg: msg}
	}
	for {
		line, column := dec.InputPos()
		tok, err := dec.Token()
		if errors.Is(err, io.EOF) && root != nil {
			return root, nil
		}
		if err != nil {
			return nil, bad(err)
		}
		switch t := tok.(type) {
		case xml.StartElement:
			e := &element{name: t.Name.Local, attrs: map[string]string{}, line: line, column: column}
			for _, a := range t.Attr {
				e.attrs[a.Name.Local] = a.Value
			}
			if count++; count > 20*maxServices || len(open) == maxDepth {
				return nil, bad(errors.New("it has too many elements"))
			}
			if len(open) > 0 {
				in := open[len(open)-1]
				in.inner = append(in.inner, e)
			} else if root != nil {
				return nil, bad(errors.New("a file can only have one <service-group>"))
			} else {
				root = e
			}
			open = append(open, e)
		case xml.EndElement:
			e := open[len(open)-1]
			e.text = strings.TrimSpace(e.text)
			if plaintext.IsGarbled(e.text) {
				return nil, &Error{File: name, Line: e.line, Column: e.column, Msg: plaintext.SaveAsUTF8}
			}
			open = open[:len(open)-1]
		case xml.CharData:
			if len(open) > 0 {
				open[len(open)-1].text += string(t)
			}
		}
	}
}
