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
		p := &packages.Package{
			PkgPath: path,
			Fset:    fset,
			Syntax:  []*ast.File{file},
			TypesInfo: &types.Info{
				Types:     map[ast.Expr]types.TypeAndValue{},
				Instances: map[*ast.Ident]types.Instance{},
				Defs:      map[*ast.Ident]types.Object{},
				Uses:      map[*ast.Ident]types.Object{},
			},
		}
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
	// The lowest LevelMax that permits an edit.
	const (
		free       = 1
		needsLevel = 2
		forbidden  = 3
	)
	released := firstLevel(t)
	for _, tt := range []struct {
		name, old, new, rules string
		want                  int
	}{
		{name: "field key", old: `"1,keyasint`, new: `"3,keyasint`, want: forbidden},
		{name: "field type", old: "Size int64", new: "Size string", want: forbidden},
		{name: "omitempty", old: ",omitempty", want: forbidden},
		{name: "removed field", old: "State state", new: "//", want: forbidden},
		{name: "tuple order", old: "A, B", new: "B, A", want: forbidden},
		{name: "longer tuple", old: "A, B", new: "A, B, C", want: forbidden},
		{name: "enum value", old: "= iota", new: "= iota + 1", want: forbidden},
		{name: "key prefix", old: `\x15`, new: `\x16`, want: forbidden},
		{name: "overlapping prefix", old: `"\x15"`, new: `"\x15"; const Other = "\x15a"`, want: forbidden},
		{name: "kind", old: "0x30", new: "0x31", want: forbidden},
		{name: "method name", old: "app.get", new: "app.read", want: forbidden},
		{name: "response type", old: "[row, pair]", new: "[row, row]", want: forbidden},
		{name: "error code", old: "app.full", new: "app.no_space", want: forbidden},
		{name: "label behind a wrapper", old: "signing", new: "use", want: forbidden},
		{name: "form byte", old: "formZstd = 1", new: "formZstd = 2", want: forbidden},
		{name: "binary integer", old: "binary.AppendUvarint", new: "binary.AppendVarint", want: forbidden},
		{name: "JSON behind a generic wrapper", old: `"total"`, new: `"sum"`, want: forbidden},
		{
			name:  "name that is a key",
			old:   "Count",
			new:   "N",
			rules: "rename app.untagged.Count app.untagged.N",
			want:  forbidden,
		},
		{name: "field that is always written", old: "// field", new: `New int 'cbor:"3,keyasint"'`, want: forbidden},
		{
			name: "array that is never empty",
			old:  "// field",
			new:  `New [4]byte 'cbor:"3,keyasint,omitempty"'`,
			want: forbidden,
		},
		{name: "reused key", old: "// field", new: `New int 'cbor:"2,keyasint,omitempty"'`, want: forbidden},
		{name: "custom encoder", old: "// declaration", new: "func (row) MarshalCBOR() {}", want: forbidden},
		{name: "skip rule", old: "Size int64", new: "Size string", rules: "skip cbor app.row.Size", want: forbidden},

		{name: "optional field", old: "// field", new: `New int 'cbor:"3,keyasint,omitempty"'`, want: needsLevel},
		{
			name: "new struct",
			old:  "// declaration",
			new:  `type other struct{ A int 'cbor:"1,keyasint"' }`,
			want: needsLevel,
		},
		{name: "new enum value", old: "closed)", new: "closed; lost)", want: needsLevel},
		{name: "new kind version", old: "0x30, 1", new: "0x30, 2", want: needsLevel},
		{name: "new method", old: "// statement", new: `rpc.NewMethod[row, row]("app.put")`, want: needsLevel},
		{name: "prefix outside keyspace", old: "// declaration", new: `var key = []byte("\x01new")`, want: needsLevel},

		{name: "field that is not stored", old: "// field", new: "cache int", want: free},
		{name: "renamed wrapper", old: "encrypt", new: "seal", want: free},
		{name: "renamed field", old: "Size", new: "Length", rules: "rename app.row.Size app.row.Length", want: free},
		{name: "renamed type", old: "row", new: "record", rules: "rename app.row app.record", want: free},
		{name: "moved package", old: "m/core/app", new: "m/core/store/app", rules: "rename app store/app", want: free},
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

func TestRetiredEntryStaysRecorded(t *testing.T) {
	released := firstLevel(t)
	without := strings.Replace(program, `errcode.Register("app.full")`, "_ = errcode.Register", 1)
	for _, tt := range []struct {
		name, source, rules string
		want                bool
	}{
		{"retired", without, `retire error "app.full"`, true},
		{"no rule", without, "", false},
		{"still in the source", program, `retire error "app.full"`, false},
		{"never recorded", program, `retire error "app.other"`, false},
	} {
		found, err := discoverIn(t, tt.source, tt.rules)
		if err != nil {
			t.Fatal(err)
		}
		rules, _ := ParseRules(tt.rules) // discoverIn has checked them
		var next File
		if err = rules.KeepRetired(found, released); err == nil {
			next, err = released.Reconcile(found, 1, 2)
		}
		if (err == nil) != tt.want || (tt.want && next.String() != released.String()) {
			t.Errorf("%s: error %v, schema:\n%v", tt.name, err, next)
		}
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
