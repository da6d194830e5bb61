package schema

import (
	"errors"
	"fmt"
	"go/ast"
	"go/constant"
	"go/types"
	"path"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/tools/go/packages"
	"golang.org/x/tools/go/types/typeutil"
)

// sourceFile is a file of a type-checked package.
type sourceFile struct {
	*types.Info
	syntax *ast.File
	pkg    *types.Package
	path   string // relative to the module
}

// expression is an expression together with the file that it appears in.
type expression struct {
	file *sourceFile
	ast.Expr
}

// discovery is the state of Discover.
type discovery struct {
	rules  Rules
	module string
	files  []*sourceFile
	dataFlow
	found    File
	vectors  map[string]bool // the functions that have golden bytes
	visited  map[visit]bool
	problems []error
}

// visit identifies a type or a variable that has been examined for one class of entries.
type visit struct {
	class   string
	subject any
}

// Discover lists the formats that some packages of a module define. The packages must have been loaded together,
// with their syntax and types.
func Discover(module string, pkgs []*packages.Package, rules Rules) (File, error) {
	d := &discovery{rules: rules, module: module, found: File{}, vectors: map[string]bool{}, visited: map[visit]bool{}}
	for _, p := range pkgs {
		for _, syntax := range p.Syntax {
			name := filepath.Base(p.Fset.File(syntax.Pos()).Name())
			if name == "testhooks.go" {
				continue // only tests run this code
			}
			d.files = append(d.files, &sourceFile{p.TypesInfo, syntax, p.Types,
				path.Join(strings.TrimPrefix(p.PkgPath, module+"/"), name)})
		}
		d.addGoldenBytes(p)
	}
	d.dataFlow = traceDataFlow(d.files)
	for _, f := range d.files {
		ast.Inspect(f.syntax, func(n ast.Node) bool { return d.inspectNode(f, n) })
	}
	d.addPinnedValues(pkgs)
	d.checkKeyPrefixes()
	d.dropRepeatedStrings()
	return d.found, errors.Join(d.problems...)
}

func (d *discovery) inspectNode(f *sourceFile, n ast.Node) (descend bool) {
	switch n := n.(type) {
	case *ast.ImportSpec:
		return false
	case *ast.TypeSpec:
		if t := f.TypeOf(n.Name); hasCBORTags(t) {
			d.describeType("cbor", t)
		}
	case *ast.FuncDecl:
		d.addBinaryLayout(f, n)
	case *ast.CompositeLit:
		d.addTable(f, n)
	case *ast.Ident:
		d.addNamedConstant(f, n)
	case *ast.BasicLit:
		d.addPathLiteral(expression{f, n})
	case *ast.CallExpr:
		callee := d.sourceName(typeutil.Callee(f.Info, n))
		if callee == "rt.Env.Rand" || callee == "rt.JitterOnTick" || callee == "prod/internal/system/failpoint.Pass" {
			return false // their labels look like key prefixes
		}
		d.addRegistration(f, n, callee)
		d.addEncodedValue(f, n, callee)
		d.addByteStrings(f, n, callee)
	}
	return true
}

// add records an entry, unless a rule excludes it.
func (d *discovery) add(class, name, value string) {
	if d.rules.skips(class, name) {
		return
	}
	name = class + " " + name
	if old, ok := d.found[name]; ok && old.Value != value {
		d.reportProblem("%s is both `%s` and `%s`", name, old.Value, value)
	}
	d.found[name] = Entry{Value: value}
}

func (d *discovery) reportProblem(format string, args ...any) {
	d.problems = append(d.problems, fmt.Errorf(format, args...))
}

// isFirstVisit reports whether this is the first call with these arguments.
func (d *discovery) isFirstVisit(class string, subject any) bool {
	seen := d.visited[visit{class, subject}]
	d.visited[visit{class, subject}] = true
	return !seen
}

func (d *discovery) isInModule(o types.Object) bool {
	return o.Pkg() != nil && strings.HasPrefix(o.Pkg().Path(), d.module+"/")
}

// packageName returns a package's path without the module and "core/".
func (d *discovery) packageName(p *types.Package) string {
	return strings.TrimPrefix(strings.TrimPrefix(p.Path(), d.module+"/"), "core/")
}

// sourceName returns a name such as "lib/codec.Seal" or "layout.Version.Hash", or "" for nil.
func (d *discovery) sourceName(o types.Object) string {
	if o == nil {
		return ""
	}
	if f, ok := o.(*types.Func); ok && f.Signature().Recv() != nil {
		if receiver, ok := dereference(f.Signature().Recv().Type()).(*types.Named); ok {
			return d.sourceName(receiver.Obj()) + "." + o.Name()
		}
	}
	if o.Pkg() == nil {
		return o.Name()
	}
	return d.packageName(o.Pkg()) + "." + o.Name()
}

func (d *discovery) recordedName(o types.Object) string { return d.rules.recordedName(d.sourceName(o)) }

// requireConstant formats the value of an expression that the schema must be able to evaluate.
func (d *discovery) requireConstant(f *sourceFile, e ast.Expr) string {
	v := f.Types[e].Value
	if v == nil {
		d.reportProblem("%s: %s is part of a format, and must be a constant", f.path, types.ExprString(e))
		return ""
	}
	return v.ExactString()
}

// addRegistration records the declaration of a record kind, an RPC method or an error code.
func (d *discovery) addRegistration(f *sourceFile, call *ast.CallExpr, callee string) {
	switch callee {
	case "lib/codec.Register":
		newest, _ := strconv.Atoi(d.requireConstant(f, call.Args[1]))
		for version := 1; version <= newest; version++ {
			name := fmt.Sprintf("%s version %d", d.kindCode(f, call), version)
			d.add("kind", name, d.requireConstant(f, call.Args[2]))
		}
	case "lib/rpc.NewMethod":
		args := f.Instances[identifierOf(call.Fun)].TypeArgs
		name := d.requireConstant(f, call.Args[0])
		d.add("method", name, "")
		for i, role := range []string{"request", "response"} {
			// An empty message has no entry, so that a later level can give it a type with fields.
			if message := d.describeType("cbor", args.At(i)); message != "{}" {
				d.add("method", name+" "+role, message)
			}
		}
	case "lib/errcode.Register":
		d.visitOrigins("error", expression{f, call.Args[0]}, func(code expression) {
			d.add("error", d.requireConstant(code.file, code.Expr), "")
		})
	}
}

// visitOrigins calls f with e or, if e is a variable, with the expressions that supply its value.
func (d *discovery) visitOrigins(class string, e expression, f func(expression)) {
	if v, ok := e.object().(*types.Var); !ok {
		f(e)
	} else if d.isFirstVisit(class, v) {
		for _, source := range d.sources[v] {
			d.visitOrigins(class, source, f)
		}
	}
}

// kindCode returns the code in a call of codec.Register, or in the one that initializes a variable. It returns ""
// for other expressions.
func (d *discovery) kindCode(f *sourceFile, kind ast.Expr) string {
	e := expression{f, kind}
	if sources := d.sources[e.object()]; len(sources) == 1 {
		e = sources[0]
	}
	call, ok := e.Expr.(*ast.CallExpr)
	if !ok || d.sourceName(typeutil.Callee(e.file.Info, call)) != "lib/codec.Register" {
		return ""
	}
	code, _ := strconv.Atoi(d.requireConstant(e.file, call.Args[0]))
	return fmt.Sprintf("0x%02x", code)
}

// addTable records a literal if it is the definition of a table.
func (d *discovery) addTable(f *sourceFile, literal *ast.CompositeLit) {
	t, ok := dereference(f.TypeOf(literal)).(*types.Named)
	if !ok || d.sourceName(t.Obj()) != "store/table/replica.TableDef" {
		return
	}
	fields := map[string]ast.Expr{}
	for _, e := range literal.Elts {
		pair := e.(*ast.KeyValueExpr)
		fields[types.ExprString(pair.Key)] = pair.Value
	}
	value := d.describeType("cbor", t.TypeArgs().At(0)) + " Kind=" + d.kindCode(f, fields["Kind"])
	for _, name := range []string{"Name", "PKLen", "Global", "Derived"} {
		if e := fields[name]; e != nil {
			value += " " + name + "=" + d.requireConstant(f, e)
		}
	}
	d.add("table", d.requireConstant(f, fields["ID"]), value)
}

// LevelMax returns the value of membership.LevelMax, or 0 if the packages do not declare it.
func LevelMax(pkgs []*packages.Package) int {
	for _, p := range pkgs {
		if c, ok := p.Types.Scope().Lookup("LevelMax").(*types.Const); ok && p.Name == "membership" {
			level, _ := constant.Int64Val(c.Val())
			return int(level)
		}
	}
	return 0
}
