package parley

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"testing"
)

func TestEveryQueryHasACompleteRow(t *testing.T) {
	hasRow := make(map[string]bool)
	for query := range queriesByType {
		hasRow[query.Name()] = true
	}
	paths, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	declared := 0
	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range file.Decls {
			method, ok := decl.(*ast.FuncDecl)
			if !ok || method.Recv == nil || method.Name.Name != "query" {
				continue
			}
			declared++
			if query := types.ExprString(method.Recv.List[0].Type); !hasRow[query] {
				t.Errorf("%s needs a row in queryTable with Number, Access, Consistency, Cost, and a Reader that fits its Access", query)
			}
		}
	}
	if len(queryTable) != declared || len(queriesByNumber) != declared {
		t.Errorf("%d queries have %d rows and %d numbers", declared, len(queryTable), len(queriesByNumber))
	}
}

func TestIncompleteQueryRowsAreLeftOut(t *testing.T) {
	for fault, spoil := range map[string]func(*QuerySpec){
		"no access":                    func(s *QuerySpec) { s.Access = 0 },
		"no consistency":               func(s *QuerySpec) { s.Consistency = 0 },
		"no cost":                      func(s *QuerySpec) { s.Cost = 0 },
		"no rule for the reader":       func(s *QuerySpec) { s.Reader = QueryReader{} },
		"private data of nobody":       func(s *QuerySpec) { s.Reader = noReader },
		"an unknown reader field":      func(s *QuerySpec) { s.Reader = replaced("Who") },
		"an unknown room field":        func(s *QuerySpec) { s.RoomField = "Where" },
		"a reader that nothing checks": func(s *QuerySpec) { s.Access = QueryShared },
	} {
		spec, _ := QuerySpecOf(Inbox{})
		spoil(&spec)
		if byType, byNumber := indexQueries([]QuerySpec{spec}); len(byType)+len(byNumber) != 0 {
			t.Errorf("a row with %s is accepted", fault)
		}
	}
}
