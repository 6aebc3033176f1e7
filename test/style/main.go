// Command style refuses ways to pack Go code into few lines; its constants list them. It checks the directories that
// it is given, except tests. As for the go command, DIR/... includes all directories below.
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
	"slices"
	"strings"
)

const (
	parallelAssignment = "parallel assignment: write one on each line"
	mixedOperators     = "&& inside ||: name the condition, or put it in brackets"
	crowdedLiteral     = "more than four keyed fields on a line: write one on each line"
	unrelatedCondition = "the condition ignores what the if statement assigns: assign it on the line before"
)

const maxFieldsOnLine = 4

func main() {
	exitCode := 0
	for _, dir := range os.Args[1:] {
		findings, err := checkDirectory(dir)
		if err != nil {
			findings = append(findings, fmt.Sprintf("checking the style of %s: %v", dir, err))
		}
		for _, finding := range findings {
			fmt.Fprintln(os.Stderr, finding)
			exitCode = 1
		}
	}
	os.Exit(exitCode)
}

// checkDirectory returns one line for each finding. A missing directory has none, since an add-on may be removed.
func checkDirectory(pattern string) ([]string, error) {
	dir, recursive := strings.CutSuffix(pattern, "/...")
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var findings []string
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && path != dir && !recursive {
			return fs.SkipDir
		}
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
		if objection := objectTo(positions, node); objection != "" {
			findings = append(findings, fmt.Sprintf("%v: %s", positions.Position(node.Pos()), objection))
		}
	}
	return findings, nil
}

// objectTo returns what is wrong with a node, or "".
func objectTo(positions *token.FileSet, node ast.Node) string {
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
	case *ast.CompositeLit:
		if isCrowded(positions, node) {
			return crowdedLiteral
		}
	case *ast.IfStmt:
		if ignoresAssignment(node) {
			return unrelatedCondition
		}
	}
	return ""
}

// isCrowded reports whether a line of the literal has too many named fields.
func isCrowded(positions *token.FileSet, literal *ast.CompositeLit) bool {
	fieldsOnLine := map[int]int{}
	for _, element := range literal.Elts {
		field, isKeyed := element.(*ast.KeyValueExpr)
		if !isKeyed {
			continue
		}
		if _, isNamed := field.Key.(*ast.Ident); !isNamed {
			continue
		}
		line := positions.Position(field.Pos()).Line
		fieldsOnLine[line]++
		if fieldsOnLine[line] > maxFieldsOnLine {
			return true
		}
	}
	return false
}

// ignoresAssignment reports whether s has the form `if x = …; condition`, with a condition that does not use x.
func ignoresAssignment(s *ast.IfStmt) bool {
	assignment, isAssignment := s.Init.(*ast.AssignStmt)
	if !isAssignment || assignment.Tok == token.DEFINE {
		return false
	}
	for node := range ast.Preorder(s.Cond) {
		used, isExpression := node.(ast.Expr)
		if isExpression && slices.ContainsFunc(assignment.Lhs, func(target ast.Expr) bool { return isSame(target, used) }) {
			return false
		}
	}
	return true
}

func isSwap(s *ast.AssignStmt) bool {
	return len(s.Lhs) == 2 && isSame(s.Lhs[0], s.Rhs[1]) && isSame(s.Lhs[1], s.Rhs[0])
}

func isSame(x, y ast.Expr) bool { return types.ExprString(x) == types.ExprString(y) }

func isAnd(e ast.Expr) bool {
	binary, ok := e.(*ast.BinaryExpr)
	return ok && binary.Op == token.LAND
}
