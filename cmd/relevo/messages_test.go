package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// advice matches what tells a person to do something: a command, or a verb at the beginning of a
// part of the sentence.
var advice = regexp.MustCompile("`(sudo |relevo |systemctl |journalctl |kubectl )" +
	"|(^|[:;,] |, or )(add|answer|check|choose|correct|delete|give|leave|name|put|remove|run|set|start|stop|try|type|upgrade|use|wait|write) " +
	"|did you mean ")

// parts has messages that get their advice from a value, or from the longer one that they end up in.
var parts = []string{
	"%s: %s", "%s; %s", "--%s %s: %s", "the name is too long",
	// relevo init
	"this host is %s, and its server is at %s: %s; %s", "this host is %s: %s; %s", "this host has %s, which relevo cannot manage: %s (%s); %s",
	"the cluster %s was created a moment ago, with %s: to join it, %s; %s", "it has not started yet",
	"nothing was founded: %s, also the cluster; %s",
	"%q is not an IPv4 address of this network", "%s is in use: %s", "%s is in use: %s answers for it",
	// relevo rename
	"this host has left the cluster as %s: %s",
	// the gossip port, kubeconfigs, and the wait for a master
	"it names a port of its own", "cannot act as user %d",
	"it is a link to %s, which Kubernetes' own tools write anew", "the agent has not answered",
	// the boot partition
	"%s is not a regular file of at most %d KiB",
	"this host is not in a cluster yet: ",     // a constant follows
	"the standard input is not a unix socket", // of the command for relevo-packet.socket
	"this host does not hold the master lease",
}

// TestMessages checks that each error that a command finds itself tells what to do next. Errors
// that wrap another one are left out, since that one may tell it.
func TestMessages(t *testing.T) {
	files, err := filepath.Glob("cli/*.go")
	if err != nil {
		t.Fatal(err)
	}
	ofAddons, _ := filepath.Glob("../../agent/addons/*/command/*.go")
	if len(ofAddons) == 0 && included.Commands != nil {
		t.Fatal("the commands of the add-ons were not found")
	}
	files = append(files, ofAddons...)
	found := 0
	for _, path := range files {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		set := token.NewFileSet()
		file, err := parser.ParseFile(set, path, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			call, ok := n.(*ast.CallExpr)
			if !ok || len(call.Args) == 0 {
				return true
			}
			f, ok := call.Fun.(*ast.SelectorExpr)
			if !ok || f.Sel.Name != "Errorf" && (f.Sel.Name != "New" || f.X.(*ast.Ident).Name != "errors") {
				return true
			}
			text := literal(call.Args[0])
			if text == "" || strings.Contains(text, "%w") {
				return true
			}
			found++
			if !slices.Contains(parts, text) && !advice.MatchString(text) {
				t.Errorf("%s: the message does not tell what to do next: %q", set.Position(call.Pos()), text)
			}
			return true
		})
	}
	if found < 50 {
		t.Errorf("only %d messages were found", found)
	}
}

// literal returns the text of a string, or of the strings that are added to others.
func literal(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		s, _ := strconv.Unquote(e.Value)
		return s
	case *ast.BinaryExpr:
		return literal(e.X) + literal(e.Y)
	}
	return ""
}
