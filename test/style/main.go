// Command style refuses two ways to pack Go code: parallel assignments other than swaps, and && inside || without
// brackets. It checks the folders that it is given and all below them, except tests.
package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

const (
	parallelAssignment = "parallel assignment: write one on each line"
	mixedOperators     = "&& inside ||: name the condition, or put it in brackets"
)

func main() {
	exitCode := 0
	for _, folder := range os.Args[1:] {
		findings, err := checkFolder(folder)
		if err != nil {
			findings = append(findings, fmt.Sprintf("checking the style of %s: %v", folder, err))
		}
		for _, finding := range findings {
			fmt.Fprintln(os.Stderr, finding)
			exitCode = 1
		}
	}
	os.Exit(exitCode)
}

// checkFolder returns one line for each finding. A missing folder has none, since an add-on may be removed.
func checkFolder(folder string) ([]string, error) {
	if _, err := os.Stat(folder); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var findings []string
	err := filepath.WalkDir(folder, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		found, err := checkFile(path)
		findings = append(findings, found...)
		return err
	})
	return findings, err
}

func checkFile(path string) ([]string, error) {
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, path, nil, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	var findings []string
	for node := range ast.Preorder(file) {
		if objection := objectTo(node); objection != "" {
			findings = append(findings, fmt.Sprintf("%v: %s", positions.Position(node.Pos()), objection))
		}
	}
	return findings, nil
}

// objectTo returns what is wrong with a node, or "".
func objectTo(node ast.Node) string {
	switch node := node.(type) {
	case *ast.AssignStmt:
		if len(node.Rhs) > 1 && !isSwap(node) {
			return parallelAssignment
		}
	case *ast.ValueSpec:
		if len(node.Values) > 1 {
			return parallelAssignment
		}
	case *ast.BinaryExpr:
		if node.Op == token.LOR && (isAnd(node.X) || isAnd(node.Y)) {
			return mixedOperators
		}
	}
	return ""
}

func isSwap(s *ast.AssignStmt) bool {
	return len(s.Lhs) == 2 && isSame(s.Lhs[0], s.Rhs[1]) && isSame(s.Lhs[1], s.Rhs[0])
}

func isSame(x, y ast.Expr) bool { return types.ExprString(x) == types.ExprString(y) }

func isAnd(e ast.Expr) bool {
	binary, ok := e.(*ast.BinaryExpr)
	return ok && binary.Op == token.LAND
}
