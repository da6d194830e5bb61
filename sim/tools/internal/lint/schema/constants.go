package schema

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/types"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/tools/go/packages"
	"golang.org/x/tools/go/types/typeutil"
)

const keyspacePackage = "lib/kv/keyspace"

// addNamedConstant records the constant that an identifier declares or uses, if it is a local key, a string, or a
// number that is used as a byte. Such numbers are the tags and flags of the binary formats.
func (d *discovery) addNamedConstant(f *sourceFile, id *ast.Ident) {
	c, ok := f.ObjectOf(id).(*types.Const)
	if !ok || !d.isInModule(c) {
		return
	}
	_, isPlain := c.Type().(*types.Basic)
	switch {
	case d.packageName(c.Pkg()) == keyspacePackage:
		key := c.Val()
		if key.Kind() == constant.Int {
			n, _ := constant.Int64Val(key)
			key = constant.MakeString(string([]byte{byte(n)}))
		}
		d.add("key", d.recordedName(c), key.ExactString())
	case c.Val().Kind() == constant.String:
		if isPlain && f.Defs[id] != nil {
			d.addString(f, c.Val())
		}
	case types.Identical(f.TypeOf(id), types.Typ[types.Byte]) && !d.rules.skips("const", f.path):
		d.add("const", d.recordedName(c), c.Val().ExactString())
	}
}

// checkKeyPrefixes verifies that a scan of one local key prefix cannot return the records of another.
func (d *discovery) checkKeyPrefixes() {
	var keys []string
	for name, e := range d.found {
		if key, err := strconv.Unquote(e.Value); err == nil && strings.HasPrefix(name, "key ") {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	for i := 1; i < len(keys); i++ {
		if strings.HasPrefix(keys[i], keys[i-1]) {
			d.reportProblem("the local keys %q and %q overlap", keys[i-1], keys[i])
		}
	}
}

var (
	// pathPattern matches the prefixes of names, such as "box/", versioned names, such as "granary-meta/1", and
	// the templates of sortable names, such as "%s%016x".
	pathPattern = regexp.MustCompile(`^"([a-z][a-z0-9-]+/|\S*%0\d+x)\S*"$`)
	// prosePattern matches messages for people: four or more words, text that continues other text, or mere
	// punctuation.
	prosePattern = regexp.MustCompile(`^[ ,;:]|[:,;] |( \S+){3}|^\W*$`)
	// labelPattern matches the magic and domain separation strings, however many words they have.
	labelPattern = regexp.MustCompile(`^granary |[\x00-\x08]`)
)

// addString records a string unless it is prose. Strings are listed by value, so they can be moved and renamed.
// Spaces are escaped to let rules refer to a string as one word.
func (d *discovery) addString(f *sourceFile, v constant.Value) {
	s := constant.StringVal(v)
	if !d.rules.skips("string", f.path) && (labelPattern.MatchString(s) || !prosePattern.MatchString(s)) &&
		!d.rules.skips("string", strings.ReplaceAll(strconv.Quote(s), " ", `\x20`)) {
		d.add("string", strconv.Quote(s), "")
	}
}

// dropRepeatedStrings removes the strings that are also listed as a method, an error code or a local key.
func (d *discovery) dropRepeatedStrings() {
	for name, e := range d.found {
		switch class, quoted, _ := strings.Cut(name, " "); class {
		case "method", "error":
			delete(d.found, "string "+quoted)
		case "key":
			delete(d.found, "string "+e.Value)
		}
	}
}

func (d *discovery) addPathLiteral(e expression) {
	if v := e.file.Types[e.Expr].Value; v != nil && pathPattern.MatchString(v.ExactString()) {
		d.addString(e.file, v)
	}
}

// addByteStrings records the constants that a call turns into bytes, a key derivation or a file name.
func (d *discovery) addByteStrings(f *sourceFile, call *ast.CallExpr, callee string) {
	result, isConversion := f.TypeOf(call), f.Types[call.Fun].IsType()
	if isConversion && types.Identical(result, types.Typ[types.Byte]) && !d.rules.skips("const", f.path) {
		if enum, ok := types.Unalias(f.TypeOf(call.Args[0])).(*types.Named); ok {
			d.addEnumValues(enum)
		}
	}
	if d.rules.skips("string", f.path) {
		return
	}
	makesBytes := (isConversion || callee == "append") && types.Identical(result, types.NewSlice(types.Typ[types.Byte]))
	if makesBytes || slices.Contains([]string{"fmt.Appendf", "io.WriteString", "path/filepath.Join", "crypto/hkdf.Key",
		"crypto/hkdf.Expand", "github.com/zeebo/blake3.DeriveKey", "github.com/zeebo/blake3.NewDeriveKey"}, callee) {
		for _, arg := range call.Args {
			d.addStringParts(expression{f, arg})
		}
	}
}

// addStringParts records the constants from which an expression builds a string.
func (d *discovery) addStringParts(e expression) {
	tv := e.file.Types[e.Expr]
	if basic, ok := tv.Type.(*types.Basic); !ok || basic.Info()&types.IsString == 0 {
		return
	}
	switch o := e.object().(type) {
	case *types.Var:
		d.addStringsOf(o)
		return
	case *types.Const: // recorded where it is declared
		return
	}
	switch n := ast.Unparen(e.Expr).(type) {
	case *ast.BasicLit:
		d.addString(e.file, tv.Value)
	case *ast.BinaryExpr:
		if tv.Value != nil {
			d.addString(e.file, tv.Value)
			return
		}
		d.addStringParts(expression{e.file, n.X})
		d.addStringParts(expression{e.file, n.Y})
	case *ast.CallExpr:
		if callee := typeutil.Callee(e.file.Info, n); d.sourceName(callee) == "fmt.Sprintf" {
			d.addStringParts(expression{e.file, n.Args[0]})
		} else {
			d.addStringsOf(callee)
		}
	}
}

// addStringsOf records the constants that are assigned to a string variable, field or parameter, or that a
// function returns.
func (d *discovery) addStringsOf(v types.Object) {
	if d.isFirstVisit("string", v) && !d.rules.skips("string", d.sourceName(v)) {
		for _, source := range d.sources[v] {
			d.addStringParts(source)
		}
	}
}

// addPinnedValues records the constants, enums and lists of constants that the rules name.
func (d *discovery) addPinnedValues(pkgs []*packages.Package) {
	byName := map[string]types.Object{}
	for _, p := range pkgs {
		for _, name := range p.Types.Scope().Names() {
			o := p.Types.Scope().Lookup(name)
			byName[d.recordedName(o)] = o
		}
	}
	for _, name := range d.rules.pinned {
		if strings.HasPrefix(name, `"`) {
			d.add("string", name, "")
			continue
		}
		switch o := byName[name].(type) {
		case *types.Const:
			d.add("const", name, o.Val().ExactString())
		case *types.TypeName:
			d.addEnumValues(dereference(o.Type()).(*types.Named))
		default:
			d.addPinnedList(name, d.sources[o])
		}
	}
}

func (d *discovery) addPinnedList(name string, sources []expression) {
	var list *ast.CompositeLit
	if len(sources) == 1 {
		list, _ = sources[0].Expr.(*ast.CompositeLit)
	}
	if list == nil {
		d.reportProblem("pin %s: there is no such constant, type or list", name)
		return
	}
	for i, element := range list.Elts {
		f, index := sources[0].file, fmt.Sprint(i)
		if pair, ok := element.(*ast.KeyValueExpr); ok {
			index, element = d.requireConstant(f, pair.Key), pair.Value
		} else if f.TypeOf(element) == types.Typ[types.String] { // names are stored as text, in any order
			index = d.requireConstant(f, element)
		}
		d.add("const", name+"["+index+"]", d.requireConstant(f, element))
	}
}
