package lint

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"golang.org/x/tools/go/analysis"
)

// Analyzer reports code that could make two runs of the same seed differ. Its result is the package's
// []Suppression. It skips those of granary's own packages for which [MustBeDeterministic] is false, and checks
// every package of another module that it is given.
var Analyzer = &analysis.Analyzer{
	Name: "detlint",
	Doc: "find goroutines, channels, clocks, global randomness, locks and map order in deterministic " +
		"code\n\ncore, netsim, sim and the stores of sim/testbed reach the outside world only through " +
		"core/rt. //det:ok reason suppresses a finding.",
	ResultType: reflect.TypeFor[[]Suppression](),
	Run:        run,
}

// The parts of the tree that must be deterministic, and the exceptions within them.
var (
	checkedParts = []string{"core", "netsim", "sim"}
	exemptParts  = []string{"netsim/wan", "netsim/loopback", "netsim/cmd", "sim/cmd", "sim/tools", "core/lib/golden",
		"sim/s3test"} // connects the simulator to the goroutines and the clock of an application
	// These switch coroutines, run seeds in parallel, and observe a run from outside.
	exemptFiles = []string{"sim/sched/coro.go", "sim/explore/seeds.go", "sim/testbed/watchdog.go"}
	spawners    = []string{"core/rt", "sim/sched"}
)

// MustBeDeterministic reports whether the analyzer applies to the package with the given import path.
func MustBeDeterministic(path string) bool {
	path, _, _ = strings.Cut(path, " ")
	if !inModule(path) || strings.HasSuffix(path, ".test") { // a generated test main
		return false
	}
	path = relativePath(path)
	return isUnderAny(path, checkedParts) && !isUnderAny(path, exemptParts)
}

// determinismChecker checks the files of one package for nondeterminism.
type determinismChecker struct {
	pass    *analysis.Pass
	path    string // package path, relative to the module
	parents map[ast.Node]ast.Node
	found   []analysis.Diagnostic
}

func run(pass *analysis.Pass) (any, error) {
	c := &determinismChecker{pass: pass, path: relativePath(strings.TrimSuffix(pass.Pkg.Path(), "_test"))}
	var suppressions []Suppression
	path := strings.TrimSuffix(pass.Pkg.Path(), "_test")
	isForeign := !inModule(path) && !strings.HasSuffix(path, ".test")
	if !isForeign && !MustBeDeterministic(pass.Pkg.Path()) {
		return suppressions, nil
	}
	for _, f := range pass.Files {
		base := filepath.Base(pass.Fset.Position(f.FileStart).Filename)
		if strings.HasSuffix(base, "_test.go") || slices.Contains(exemptFiles, c.path+"/"+base) {
			continue
		}
		c.found = nil
		c.checkFile(f)
		es := suppressionsIn(pass.Fset, f)
		for _, d := range applySuppressions(pass.Fset, c.found, es) {
			pass.Report(d)
		}
		suppressions = append(suppressions, es...)
	}
	return suppressions, nil
}

func (c *determinismChecker) report(at ast.Node, format string, args ...any) {
	c.found = append(c.found, analysis.Diagnostic{Pos: at.Pos(), Message: fmt.Sprintf(format, args...)})
}

func (c *determinismChecker) checkFile(f *ast.File) {
	c.parents = map[ast.Node]ast.Node{}
	var stack []ast.Node
	ast.Inspect(f, func(n ast.Node) bool {
		if n == nil {
			stack = stack[:len(stack)-1]
			return true
		}
		if len(stack) > 0 {
			c.parents[n] = stack[len(stack)-1]
		}
		stack = append(stack, n)
		return true
	})
	ast.Inspect(f, func(n ast.Node) bool {
		if n != nil {
			c.checkNode(n)
		}
		return true
	})
}

const (
	insteadOfGo   = "start tasks by rt.Group.Go"
	insteadOfChan = "use rt.Queue, rt.Future or rt.Waiter"
	insteadOfMap  = "sort the keys first, for example with slices.Sorted(maps.Keys(m))"
)

// checkNode reports nondeterminism in n itself; its children are visited separately.
func (c *determinismChecker) checkNode(n ast.Node) {
	switch n := n.(type) {
	case *ast.GoStmt:
		c.report(n, "go statement: %s", insteadOfGo)
	case *ast.SelectStmt:
		c.report(n, "select: %s", insteadOfChan)
	case *ast.SendStmt:
		c.report(n, "channel send: %s", insteadOfChan)
	case *ast.ChanType:
		c.report(n, "channel type: %s", insteadOfChan)
	case *ast.UnaryExpr:
		if n.Op == token.ARROW {
			c.report(n, "channel receive: %s", insteadOfChan)
		}
	case *ast.RangeStmt:
		t := c.pass.TypesInfo.TypeOf(n.X)
		if isChan(t) {
			c.report(n, "range over a channel: %s", insteadOfChan)
		}
		if isMap(t) && !c.loopIgnoresMapOrder(n) {
			c.report(n, "range over a map: %s", insteadOfMap)
		}
	case *ast.ImportSpec:
		if path := strings.Trim(n.Path.Value, `"`); path == "unsafe" || path == "C" {
			c.report(n, "import of %s: addresses and foreign code differ from run to run", path)
		}
	case *ast.CallExpr:
		c.checkPointerVerb(n)
	case *ast.Ident:
		c.checkForbiddenName(n)
	}
}

// checkPointerVerb reports a %p verb in a call to package fmt.
func (c *determinismChecker) checkPointerVerb(call *ast.CallExpr) {
	if pkg, _ := c.calleeName(call); pkg != "fmt" {
		return
	}
	for _, a := range call.Args {
		v := c.pass.TypesInfo.Types[a].Value
		if v != nil && v.Kind() == constant.String && strings.Contains(constant.StringVal(v), "%p") {
			c.report(call, "%%p: addresses differ from run to run; print an id")
		}
	}
}

// checkForbiddenName reports any use of a forbidden name, whether or not it is called.
func (c *determinismChecker) checkForbiddenName(id *ast.Ident) {
	obj := c.pass.TypesInfo.Uses[id]
	if obj == nil {
		return
	}
	if f, ok := obj.(*types.Func); ok && f.Name() == "Spawn" && c.isEnvSpawn(id, f) {
		c.report(id, "Env.Spawn: %s; only rt itself spawns", insteadOfGo)
		return
	}
	pkg, name := qualifiedName(obj)
	if b := lookupBan(pkg, name); b != nil && (b.unless == nil || !b.unless(c, id)) {
		if pkg != "" {
			name = pkg + "." + name
		}
		c.report(id, "%s: %s", name, b.instead)
	}
}

// isEnvSpawn reports whether f is the Spawn method of rt.Env or of a type that implements it, used outside
// the packages that may call it.
func (c *determinismChecker) isEnvSpawn(id *ast.Ident, f *types.Func) bool {
	if slices.Contains(spawners, c.path) {
		return false
	}
	recv := f.Signature().Recv()
	if recv == nil {
		return false
	}
	if named, ok := types.Unalias(recv.Type()).(*types.Named); ok && named.Obj().Pkg() != nil {
		if named.Obj().Pkg().Path() == Module+"/core/rt" {
			return true
		}
	}
	for _, imp := range c.pass.Pkg.Imports() {
		if imp.Path() != Module+"/core/rt" {
			continue
		}
		if env := imp.Scope().Lookup("Env"); env != nil {
			iface, ok := env.Type().Underlying().(*types.Interface)
			return ok && types.Implements(recv.Type(), iface)
		}
	}
	return false
}

// qualifiedName returns the package path of obj and its name in that package: "Now", or "Value.MapRange" for a
// method. A builtin has no package. For locals and fields it returns "", "".
func qualifiedName(obj types.Object) (pkg, name string) {
	if _, ok := obj.(*types.Builtin); ok && obj.Pkg() == nil {
		return "", obj.Name()
	}
	if obj.Pkg() == nil {
		return "", ""
	}
	if f, ok := obj.(*types.Func); ok && f.Signature().Recv() != nil {
		t := f.Signature().Recv().Type()
		if p, ok := types.Unalias(t).(*types.Pointer); ok {
			t = p.Elem()
		}
		if named, ok := types.Unalias(t).(*types.Named); ok {
			return obj.Pkg().Path(), named.Obj().Name() + "." + obj.Name()
		}
		return "", ""
	}
	if obj.Parent() != obj.Pkg().Scope() {
		return "", ""
	}
	return obj.Pkg().Path(), obj.Name()
}

// calleeName returns the package path and name of the function that call invokes, or empty strings if the
// callee is not a named function or method.
func (c *determinismChecker) calleeName(call *ast.CallExpr) (pkg, name string) {
	fun := ast.Unparen(call.Fun)
	switch x := fun.(type) {
	case *ast.IndexExpr:
		fun = x.X
	case *ast.IndexListExpr:
		fun = x.X
	}
	var id *ast.Ident
	switch x := fun.(type) {
	case *ast.Ident:
		id = x
	case *ast.SelectorExpr:
		id = x.Sel
	default:
		return "", ""
	}
	if obj := c.pass.TypesInfo.Uses[id]; obj != nil {
		return qualifiedName(obj)
	}
	return "", ""
}

// callOf returns the call whose function is the name id, nil if id is used as a value.
func (c *determinismChecker) callOf(id *ast.Ident) *ast.CallExpr {
	var fun ast.Node = id
	for {
		switch p := c.parents[fun].(type) {
		case *ast.SelectorExpr, *ast.ParenExpr, *ast.IndexListExpr:
			fun = p
		case *ast.IndexExpr:
			if p.X != fun {
				return nil
			}
			fun = p
		case *ast.CallExpr:
			if p.Fun == fun {
				return p
			}
			return nil
		default:
			return nil
		}
	}
}

// enclosingFunc returns the innermost function, declared or literal, around n, nil at package level.
func (c *determinismChecker) enclosingFunc(n ast.Node) ast.Node {
	for n = c.parents[n]; n != nil; n = c.parents[n] {
		switch n.(type) {
		case *ast.FuncDecl, *ast.FuncLit:
			return n
		}
	}
	return nil
}

func isChan(t types.Type) bool {
	return anyUnderlyingType(t, func(u types.Type) bool { _, ok := u.(*types.Chan); return ok })
}

func isMap(t types.Type) bool {
	return anyUnderlyingType(t, func(u types.Type) bool { _, ok := u.(*types.Map); return ok })
}

// anyUnderlyingType reports whether the predicate holds for t's underlying type or, if t is a type parameter, for any
// term of its constraint.
func anyUnderlyingType(t types.Type, is func(types.Type) bool) bool {
	if t == nil {
		return false
	}
	tp, ok := types.Unalias(t).(*types.TypeParam)
	if !ok {
		return is(t.Underlying())
	}
	iface, _ := tp.Constraint().Underlying().(*types.Interface)
	for i := range iface.NumEmbeddeds() {
		switch e := iface.EmbeddedType(i).(type) {
		case *types.Union:
			for j := range e.Len() {
				if is(e.Term(j).Type().Underlying()) {
					return true
				}
			}
		default:
			if is(e.Underlying()) {
				return true
			}
		}
	}
	return false
}
