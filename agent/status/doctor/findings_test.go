package doctor

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// sources has the files in which findings of `relevo doctor` are written.
var sources = []string{"*.go", "../../../agent/status/*.go", "../../../agent/services/neighbours.go", "../../../agent/membership/removedagent.go",
	"../../../agent/controlplane/detect/*.go", "../../../agent/controlplane/*.go", "../../../agent/failover/readiness/*.go"}

// TestFindingsHaveActions lists every finding that `relevo doctor` can have, and fails if one that is not ok does
// not say what to type or to look at next.
func TestFindingsHaveActions(t *testing.T) {
	found := 0
	for _, pattern := range sources {
		paths, err := filepath.Glob(pattern)
		if err != nil || len(paths) == 0 {
			t.Fatalf("%s: %v", pattern, err)
		}
		for _, path := range paths {
			if strings.HasSuffix(path, "_test.go") {
				continue
			}
			set := token.NewFileSet()
			file, err := parser.ParseFile(set, path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(file, func(n ast.Node) bool {
				var f map[string]string
				switch n := n.(type) {
				case *ast.BlockStmt:
					f = assigned(n.List)
				case *ast.CaseClause:
					f = assigned(n.Body)
				case *ast.CompositeLit:
					if list, ok := n.Type.(*ast.ArrayType); ok && isFinding(list.Elt) {
						for _, e := range n.Elts {
							if lit, ok := e.(*ast.CompositeLit); ok && lit.Type == nil {
								found++
								complain(t, set.Position(lit.Pos()), fields(lit))
							}
						}
					} else if isFinding(n.Type) {
						f = fields(n)
					}
				}
				if f != nil {
					found++
					complain(t, set.Position(n.Pos()), f)
				}
				return true
			})
		}
	}
	if found < 100 {
		t.Errorf("only %d findings", found)
	}
}

// complain fails the test if a finding is not ok and has no action.
func complain(t *testing.T, at token.Position, f map[string]string) {
	t.Helper()
	ok := strings.HasSuffix(f["Result"], "OK")
	if _, says := f["What"]; !says {
		return // the rest is assigned later
	}
	t.Logf("%s:%d: %s", filepath.Base(at.Filename), at.Line, f["What"])
	if do := f["Do"]; !ok && (do == "" || do == `""`) {
		t.Errorf("%s: a finding without an action: %s", at, f["What"])
	}
}

func isFinding(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name == "Obstacle"
	case *ast.SelectorExpr:
		return e.Sel.Name == "Finding" || e.Sel.Name == "Obstacle"
	}
	return false
}

// fields returns the source of each field of a finding.
func fields(lit *ast.CompositeLit) map[string]string {
	out := map[string]string{}
	for i, e := range lit.Elts {
		if kv, ok := e.(*ast.KeyValueExpr); ok {
			out[fmt.Sprint(kv.Key)] = source(kv.Value)
		} else {
			out[[]string{"Check", "Result", "What", "Do"}[i]] = source(e)
		}
	}
	return out
}

// assigned returns the fields of a finding to which the statements of a block assign, if the result is among them.
func assigned(block []ast.Stmt) map[string]string {
	out := map[string]string{}
	for _, statement := range block {
		a, ok := statement.(*ast.AssignStmt)
		if !ok {
			continue
		}
		for i, e := range a.Lhs {
			if s, ok := e.(*ast.SelectorExpr); ok {
				out[s.Sel.Name] = source(a.Rhs[min(i, len(a.Rhs)-1)]) // one call may return all values
			}
		}
	}
	if len(out) == 1 {
		return nil // a finding that has an action gets graver
	}
	if !slices.ContainsFunc([]string{"OK", "Warning", "Wrong", "Unknown"}, func(r string) bool { return strings.HasSuffix(out["Result"], r) }) {
		return nil
	}
	return out
}

// source returns an expression in short, as far as the test needs it.
func source(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		return e.Value
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return source(e.X) + "." + e.Sel.Name
	case *ast.BinaryExpr:
		return source(e.X) + " + " + source(e.Y)
	case *ast.CallExpr:
		var args []string
		for _, a := range e.Args {
			args = append(args, source(a))
		}
		return source(e.Fun) + "(" + strings.Join(args, ", ") + ")"
	}
	return fmt.Sprintf("%T", e)
}
