package layout

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
)

// TestProblemsHaveActions reads the source of the program: whoever writes an api.Problem has to fill in
// What and Do, and in the agent the Code.
func TestProblemsHaveActions(t *testing.T) {
	found := 0
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		if path == "../../test" {
			return fs.SkipDir
		}
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		files := token.NewFileSet()
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		ast.Inspect(file, func(n ast.Node) bool {
			lit, ok := n.(*ast.CompositeLit)
			if !ok {
				return true
			}
			problems := []ast.Expr{lit}
			kind := lit.Type
			if list, ok := kind.(*ast.ArrayType); ok {
				problems, kind = lit.Elts, list.Elt
			}
			if name, ok := kind.(*ast.SelectorExpr); !ok || name.Sel.Name != "Problem" || fmt.Sprint(name.X) != "api" {
				return true
			}
			for _, p := range problems {
				literal, ok := p.(*ast.CompositeLit)
				if !ok { // a problem that was made elsewhere
					continue
				}
				keys := map[string]bool{}
				for _, e := range literal.Elts {
					if kv, ok := e.(*ast.KeyValueExpr); ok {
						keys[fmt.Sprint(kv.Key)] = true
					}
				}
				if !keys["Code"] && strings.HasPrefix(path, "../../agent/") {
					t.Errorf("%s: a problem without a Code", files.Position(p.Pos()))
				}
				if found++; !keys["What"] || !keys["Do"] {
					t.Errorf("%s: a problem without What or Do", files.Position(p.Pos()))
				}
			}
			return true
		})
		return nil
	})
	if err != nil || found < 8 {
		t.Errorf("%d problems found, %v", found, err)
	}
}
