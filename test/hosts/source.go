package hosts

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

// packageSources has the declarations of each package by directory. They are read once, so that an edit does not change
// the keys of a test that is running.
var packageSources sync.Map

// codeDigest returns a digest of a function of this repository, named as the runtime does, and of all that it uses of its
// package.
func codeDigest(function string) (string, error) {
	root, err := repoRoot()
	if err != nil {
		return "", err
	}
	parent, rest := path.Split(strings.TrimPrefix(function, "relevo.dev/relevo/"))
	names := strings.FieldsFunc(rest, func(r rune) bool { return strings.ContainsRune(".(*)[]", r) })
	dir := filepath.Join(root, parent, names[0])
	read, _ := packageSources.LoadOrStore(dir, sync.OnceValues(func() ([]declaration, error) { return readDeclarations(os.DirFS(dir)) }))
	all, err := read.(func() ([]declaration, error))()
	if err != nil {
		return "", err
	}
	for _, name := range names[2:] {
		names = append(names, "."+name)
	}
	code := reachableCode(all, names[1:]...)
	if len(code) == 0 {
		return "", fmt.Errorf("%s is not declared in %s", function, dir)
	}
	return digest(code), nil
}

// declaration is a function, method, type, variable or constant at the top level of a package.
type declaration struct {
	names    []string // that of a method begins with a dot
	receiver string   // the type of a method
	tokens   []string // without comments, with the content of embedded files
}

// reachableCode returns the declarations of names, and of all that they mention in turn. A method counts if both its name
// and its type are mentioned. Going by name alone may include too much, which only costs time.
func reachableCode(all []declaration, names ...string) (code []string) {
	mentioned := map[string]bool{"": true}
	for left := slices.Clone(all); len(names) > 0; {
		for _, name := range names {
			mentioned[name] = name != "_"
		}
		names = nil
		left = slices.DeleteFunc(left, func(d declaration) bool {
			if !mentioned[d.receiver] || !slices.ContainsFunc(d.names, func(name string) bool { return mentioned[name] }) {
				return false
			}
			names = append(names, d.tokens...)
			code = append(code, strings.Join(d.tokens, " "))
			return true
		})
	}
	slices.Sort(code)
	return code
}

// readDeclarations parses the Go files of a directory.
func readDeclarations(dir fs.FS) (all []declaration, err error) {
	files, err := fs.Glob(dir, "*.go")
	if err != nil {
		return nil, err
	}
	for _, name := range files {
		text, err := fs.ReadFile(dir, name)
		if err != nil {
			return nil, err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		start := file.Name.End() // of what follows the last declaration, which includes go:embed
		for _, node := range file.Decls {
			d := declare(node)
			if d.tokens, err = tokens(dir, text[start-file.FileStart:node.End()-file.FileStart]); err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
			all, start = append(all, d), node.End()
		}
	}
	return all, nil
}

// declare returns what a node declares. A group in parentheses is one declaration, because of iota.
func declare(node ast.Decl) (d declaration) {
	switch node := node.(type) {
	case *ast.FuncDecl:
		d.names = []string{node.Name.Name}
		if node.Recv != nil {
			d.names[0] = "." + d.names[0]
			for n := range ast.Preorder(node.Recv.List[0].Type) {
				if name, ok := n.(*ast.Ident); ok && d.receiver == "" {
					d.receiver = name.Name
				}
			}
		}
	case *ast.GenDecl:
		for _, spec := range node.Specs {
			switch spec := spec.(type) {
			case *ast.TypeSpec:
				d.names = append(d.names, spec.Name.Name)
			case *ast.ValueSpec:
				for _, name := range spec.Names {
					d.names = append(d.names, name.Name)
				}
			}
		}
	}
	return d
}

// tokens splits Go code. It replaces go:embed by the file, and drops other comments.
func tokens(dir fs.FS, code []byte) (out []string, err error) {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(code)), code, nil, scanner.ScanComments)
	for {
		switch _, kind, text := s.Scan(); {
		case kind == token.EOF:
			return out, nil
		case kind == token.IDENT && len(out) > 0 && out[len(out)-1] == ".":
			out[len(out)-1] += text // errors.New does not mention this package's New
		case kind.IsLiteral():
			out = append(out, text)
		case kind != token.COMMENT:
			out = append(out, kind.String())
		case strings.HasPrefix(text, "//go:embed "):
			content, err := fs.ReadFile(dir, strings.TrimPrefix(text, "//go:embed "))
			if err != nil {
				return nil, err
			}
			out = append(out, string(content))
		}
	}
}
