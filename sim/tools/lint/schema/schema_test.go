package schema

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"strings"
	"testing"

	"golang.org/x/tools/go/packages"
)

// program is a miniature of the repository. Each package starts with "== path", and ' stands for a backquote.
const program = `
== encoding/json
package json
func Marshal(v any) {}
== encoding/binary
package binary
func AppendUvarint(b []byte, n uint64) {}
func AppendVarint(b []byte, n int64) {}
== m/core/lib/codec
package codec
func Register(code, newest int, name string) int { return code }
func Marshal(v any) {}
== m/core/lib/errcode
package errcode
func Register(code string) {}
== m/core/lib/rpc
package rpc
func NewMethod[Req, Resp any](name string) {}
== m/core/lib/kv/keyspace
package keyspace
const Presence = "\x15"
== m/core/app
package app
import ("encoding/binary"; "encoding/json"; "m/core/lib/codec"; "m/core/lib/errcode"; "m/core/lib/rpc")
type state uint8
const (open state = iota; closed)
const formZstd = 1
type row struct {
	Size int64 'cbor:"1,keyasint"'
	State state 'cbor:"2,keyasint,omitempty"'
	// field
}
type pair struct { _ struct{} 'cbor:",toarray"'; A, B int }
type untagged struct{ Count int }
type report struct{ Total int 'json:"total"' }
func encrypt(label string, v any) []byte { codec.Marshal(v); return append([]byte(label), formZstd) }
func save[T any](v T) { json.Marshal(&v) }
func purposeOf() string { return "signing" }
func run() {
	codec.Register(0x30, 1, "object")
	errcode.Register("app.full")
	rpc.NewMethod[row, pair]("app.get")
	encrypt(purposeOf(), untagged{})
	save(report{})
	binary.AppendUvarint(nil, 1)
	// statement
}
// declaration
`

type importer map[string]*types.Package

func (i importer) Import(path string) (*types.Package, error) { return i[path], nil }

func discoverIn(t *testing.T, source, rulesText string) (File, error) {
	t.Helper()
	fset, imported := token.NewFileSet(), importer{}
	var pkgs []*packages.Package
	for _, part := range strings.Split(strings.ReplaceAll(source, "'", "`"), "\n== ")[1:] {
		path, text, _ := strings.Cut(part, "\n")
		file, err := parser.ParseFile(fset, "file.go", text, 0)
		if err != nil {
			t.Fatal(err)
		}
		p := &packages.Package{PkgPath: path, Fset: fset, Syntax: []*ast.File{file}, TypesInfo: &types.Info{
			Types: map[ast.Expr]types.TypeAndValue{}, Instances: map[*ast.Ident]types.Instance{},
			Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}}}
		if p.Types, err = (&types.Config{Importer: imported}).Check(path, fset, p.Syntax, p.TypesInfo); err != nil {
			t.Fatal(err)
		}
		imported[path], pkgs = p.Types, append(pkgs, p)
	}
	rules, err := ParseRules(rulesText)
	if err != nil {
		t.Fatal(err)
	}
	return Discover("m", pkgs, rules)
}

func firstLevel(t *testing.T) File {
	t.Helper()
	found, err := discoverIn(t, program, "")
	if err == nil {
		found, err = File{}.Reconcile(found, 0, 1)
	}
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// TestChangesAfterRelease edits a program whose level 1 is released, with and without declaring a level 2.
func TestChangesAfterRelease(t *testing.T) {
	const free, needsLevel, forbidden = 1, 2, 3 // the lowest LevelMax that permits the edit
	released := firstLevel(t)
	for _, tt := range []struct {
		name, old, new, rules string
		want                  int
	}{
		{"field key", `"1,keyasint`, `"3,keyasint`, "", forbidden},
		{"field type", "Size int64", "Size string", "", forbidden},
		{"omitempty", ",omitempty", "", "", forbidden},
		{"removed field", "State state", "//", "", forbidden},
		{"tuple order", "A, B", "B, A", "", forbidden},
		{"longer tuple", "A, B", "A, B, C", "", forbidden},
		{"enum value", "= iota", "= iota + 1", "", forbidden},
		{"key prefix", `\x15`, `\x16`, "", forbidden},
		{"overlapping prefix", `"\x15"`, `"\x15"; const Other = "\x15a"`, "", forbidden},
		{"kind", "0x30", "0x31", "", forbidden},
		{"method name", "app.get", "app.read", "", forbidden},
		{"response type", "[row, pair]", "[row, row]", "", forbidden},
		{"error code", "app.full", "app.no_space", "", forbidden},
		{"label behind a wrapper", "signing", "use", "", forbidden},
		{"form byte", "formZstd = 1", "formZstd = 2", "", forbidden},
		{"binary integer", "binary.AppendUvarint", "binary.AppendVarint", "", forbidden},
		{"JSON behind a generic wrapper", `"total"`, `"sum"`, "", forbidden},
		{"name that is a key", "Count", "N", "rename app.untagged.Count app.untagged.N", forbidden},
		{"field that is always written", "// field", `New int 'cbor:"3,keyasint"'`, "", forbidden},
		{"array that is never empty", "// field", `New [4]byte 'cbor:"3,keyasint,omitempty"'`, "", forbidden},
		{"reused key", "// field", `New int 'cbor:"2,keyasint,omitempty"'`, "", forbidden},
		{"custom encoder", "// declaration", "func (row) MarshalCBOR() {}", "", forbidden},
		{"skip rule", "Size int64", "Size string", "skip cbor app.row.Size", forbidden},

		{"optional field", "// field", `New int 'cbor:"3,keyasint,omitempty"'`, "", needsLevel},
		{"new struct", "// declaration", `type other struct{ A int 'cbor:"1,keyasint"' }`, "", needsLevel},
		{"new enum value", "closed)", "closed; lost)", "", needsLevel},
		{"new kind version", "0x30, 1", "0x30, 2", "", needsLevel},
		{"new method", "// statement", `rpc.NewMethod[row, row]("app.put")`, "", needsLevel},
		{"prefix outside keyspace", "// declaration", `var key = []byte("\x01new")`, "", needsLevel},

		{"field that is not stored", "// field", "cache int", "", free},
		{"renamed wrapper", "encrypt", "seal", "", free},
		{"renamed field", "Size", "Length", "rename app.row.Size app.row.Length", free},
		{"renamed type", "row", "record", "rename app.row app.record", free},
		{"moved package", "m/core/app", "m/core/store/app", "rename app store/app", free},
	} {
		t.Run(tt.name, func(t *testing.T) {
			found, problem := discoverIn(t, strings.ReplaceAll(program, tt.old, tt.new), tt.rules)
			for levelMax := 1; levelMax <= 2; levelMax++ {
				next, err := released.Reconcile(found, 1, levelMax)
				if ok := problem == nil && err == nil; ok != (levelMax >= tt.want) {
					t.Errorf("LevelMax %d: accepted is %v: %v, %v", levelMax, ok, problem, err)
				} else if ok && next.ReleaseLine(1) != released.ReleaseLine(1) {
					t.Errorf("LevelMax %d: level 1 has changed:\n%v", levelMax, next)
				}
			}
			if _, err := released.Reconcile(found, 0, 1); err != nil {
				t.Errorf("before the release: %v", err)
			}
		})
	}
}

func TestEditedFileIsDetected(t *testing.T) {
	released := firstLevel(t)
	text := released.String()
	for edited, want := range map[string]bool{
		text:                        true,
		text + "2\terror \"new\"\n": true,
		text + "1\terror \"new\"\n": false,
		text + "0\terror \"new\"\n": false,
		"":                          false,
		strings.Replace(text, "int64", "string", 1):  false,
		strings.Replace(text, "1\tkey", "2\tkey", 1): false,
	} {
		f, err := Parse(edited)
		if err == nil {
			_, err = f.VerifyReleased(released.ReleaseLine(1))
		}
		if (err == nil) != want {
			t.Errorf("error %v for:\n%s", err, edited)
		}
	}
}
