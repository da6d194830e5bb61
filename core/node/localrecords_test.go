package node_test

import (
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"testing"

	"granary/core/node"
)

// A new record must be declared vital or disposable, even if no other test stores it.
func TestEveryLocalRecordIsDeclared(t *testing.T) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, "../lib/kv/keyspace/keyspace.go", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	keyspace, err := new(types.Config).Check("keyspace", files, []*ast.File{file}, nil)
	if err != nil {
		t.Fatal(err)
	}

	declarations := map[string]int{}
	for _, prefix := range slices.Concat(node.ListLocalRecordsForTest()) {
		declarations[prefix]++
	}
	for _, name := range keyspace.Scope().Names() {
		var prefix string
		switch value := constant.Val(keyspace.Scope().Lookup(name).(*types.Const).Val()).(type) {
		case string:
			prefix = value
		case int64:
			prefix = string([]byte{byte(value)})
		}
		if name != "Row" && declarations[prefix] != 1 {
			t.Errorf("keyspace.%s has %d entries in localRecords, want 1", name, declarations[prefix])
		}
	}
}
