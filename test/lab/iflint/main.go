// Iflint reports each if or switch statement whose init statement has nothing to do with its
// condition:
//
//	if a.Body = "A new message"; a.Urgent {
//
// A reader takes the init statement for a part of the condition, and misses that it always runs.
// Such a statement belongs on a line of its own.
//
// The arguments are directories, which are searched recursively; the default is the current one.
// The exit status is 1 if anything is reported. "make lint" runs it.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

func main() {
	dirs := os.Args[1:]
	if len(dirs) == 0 {
		dirs = []string{"."}
	}
	failed := false
	for _, dir := range dirs {
		positions, err := checkDir(dir)
		if err != nil {
			fmt.Fprintln(os.Stderr, "iflint:", err)
			os.Exit(2)
		}
		for _, position := range positions {
			fmt.Printf("%v: the condition uses nothing that this statement sets: move it to its own line\n", position)
			failed = true
		}
	}
	if failed {
		os.Exit(1)
	}
}

// checkDir returns the positions of the unrelated init statements in all Go files below dir.
func checkDir(dir string) ([]token.Position, error) {
	var positions []token.Position
	files := token.NewFileSet()
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || filepath.Ext(path) != ".go" {
			return err
		}
		file, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, statement := range findUnrelated(file) {
			positions = append(positions, files.Position(statement.Pos()))
		}
		return nil
	})
	return positions, err
}

// findUnrelated returns the init statements that set nothing that their condition reads.
func findUnrelated(file *ast.File) []ast.Stmt {
	var unrelated []ast.Stmt
	for node := range ast.Preorder(file) {
		init, conditions := splitHeader(node)
		if init == nil {
			continue
		}
		targets := assignedBy(init)
		if !slices.ContainsFunc(conditions, func(c ast.Node) bool { return readsAny(c, targets) }) {
			unrelated = append(unrelated, init)
		}
	}
	return unrelated
}

// splitHeader returns the init statement of an if or a switch, and all that decides which branch
// is taken. For other nodes, init is nil.
func splitHeader(node ast.Node) (init ast.Stmt, conditions []ast.Node) {
	switch s := node.(type) {
	case *ast.IfStmt:
		return s.Init, []ast.Node{s.Cond}
	case *ast.TypeSwitchStmt:
		return s.Init, []ast.Node{s.Assign}
	case *ast.SwitchStmt:
		if s.Tag != nil {
			conditions = append(conditions, s.Tag)
		}
		for _, clause := range s.Body.List {
			for _, c := range clause.(*ast.CaseClause).List {
				conditions = append(conditions, c)
			}
		}
		return s.Init, conditions
	}
	return nil, nil
}

// assignedBy returns the source text of each variable, field or element that a statement sets.
func assignedBy(statement ast.Stmt) []string {
	var targets []string
	switch s := statement.(type) {
	case *ast.AssignStmt:
		for _, target := range s.Lhs {
			targets = append(targets, types.ExprString(target))
		}
	case *ast.IncDecStmt:
		targets = append(targets, types.ExprString(s.X))
	}
	return targets
}

// readsAny reports whether one of the targets occurs in the condition.
func readsAny(condition ast.Node, targets []string) bool {
	found := false
	ast.Inspect(condition, func(node ast.Node) bool {
		if expr, ok := node.(ast.Expr); ok && slices.Contains(targets, types.ExprString(expr)) {
			found = true
		}
		if selector, ok := node.(*ast.SelectorExpr); ok { // the field in x.n is not the variable n
			found = found || readsAny(selector.X, targets)
			return false
		}
		return !found
	})
	return found
}
