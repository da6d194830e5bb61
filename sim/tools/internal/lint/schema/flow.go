package schema

import (
	"go/ast"
	"go/types"

	"golang.org/x/tools/go/types/typeutil"
)

// dataFlow records where values and types come from, so that discovery can see through the functions that wrap an
// encoder. It ignores the order of statements, and does not follow calls through interfaces or function values.
type dataFlow struct {
	// sources lists the expressions that are assigned to each variable, field and parameter, and those that
	// each function returns as its first result.
	sources map[types.Object][]expression
	// arguments lists the types that are substituted for each type parameter.
	arguments map[*types.TypeParam][]types.Type
	// constants lists the package-level constants of each type.
	constants map[types.Type][]*types.Const
}

func traceDataFlow(files []*sourceFile) dataFlow {
	flow := dataFlow{map[types.Object][]expression{}, map[*types.TypeParam][]types.Type{},
		map[types.Type][]*types.Const{}}
	for _, f := range files {
		for n := range ast.Preorder(f.syntax) {
			flow.traceValues(f, n)
			if id, ok := n.(*ast.Ident); ok {
				flow.traceTypes(f, id)
			}
		}
	}
	return flow
}

func (flow dataFlow) traceValues(f *sourceFile, n ast.Node) {
	assign := func(to types.Object, from ast.Expr) {
		if v, ok := to.(*types.Var); ok {
			flow.sources[v.Origin()] = append(flow.sources[v.Origin()], expression{f, from})
		}
	}
	switch n := n.(type) {
	case *ast.FuncDecl:
		function := f.Defs[n.Name]
		ast.Inspect(n, func(n ast.Node) bool {
			if r, ok := n.(*ast.ReturnStmt); ok && len(r.Results) > 0 {
				flow.sources[function] = append(flow.sources[function], expression{f, r.Results[0]})
			}
			_, isClosure := n.(*ast.FuncLit)
			return !isClosure
		})
	case *ast.ValueSpec:
		for i, value := range n.Values {
			assign(f.Defs[n.Names[i]], value)
		}
	case *ast.AssignStmt:
		for i, value := range n.Rhs {
			assign(expression{f, n.Lhs[i]}.object(), value)
		}
	case *ast.KeyValueExpr:
		if field, ok := (expression{f, n.Key}).object().(*types.Var); ok && field.IsField() {
			assign(field, n.Value)
		}
	case *ast.CallExpr:
		if callee, ok := typeutil.Callee(f.Info, n).(*types.Func); ok {
			params := callee.Signature().Params()
			for i, arg := range n.Args[:min(len(n.Args), params.Len())] {
				assign(params.At(i), arg)
			}
		}
	}
}

func (flow dataFlow) traceTypes(f *sourceFile, id *ast.Ident) {
	switch o := f.Defs[id].(type) {
	case *types.Const:
		if t := types.Unalias(o.Type()); o.Parent() == f.pkg.Scope() {
			flow.constants[t] = append(flow.constants[t], o)
		}
	case *types.Func: // a method has its own copies of the type parameters of its receiver
		for p := range o.Signature().RecvTypeParams().TypeParams() {
			receiver := dereference(o.Signature().Recv().Type()).(*types.Named)
			flow.arguments[p] = append(flow.arguments[p], receiver.Origin().TypeParams().At(p.Index()))
		}
	}
	if instance, ok := f.Instances[id]; ok {
		generic := f.Uses[id].Type().(interface{ TypeParams() *types.TypeParamList })
		for p := range generic.TypeParams().TypeParams() {
			flow.arguments[p] = append(flow.arguments[p], instance.TypeArgs.At(p.Index()))
		}
	}
}

// object returns the variable, field or constant that the expression names or indexes, or nil.
func (e expression) object() types.Object {
	o := e.file.ObjectOf(identifierOf(e.Expr))
	if v, ok := o.(*types.Var); ok {
		return v.Origin()
	}
	return o
}

// identifierOf returns the x of x, p.x and p.x[T], or nil for other expressions.
func identifierOf(e ast.Expr) *ast.Ident {
	switch e := ast.Unparen(e).(type) {
	case *ast.Ident:
		return e
	case *ast.SelectorExpr:
		return e.Sel
	case *ast.IndexExpr:
		return identifierOf(e.X)
	case *ast.IndexListExpr:
		return identifierOf(e.X)
	}
	return nil
}

// dereference strips aliases and pointers from a type.
func dereference(t types.Type) types.Type {
	if p, ok := types.Unalias(t).(*types.Pointer); ok {
		return dereference(p.Elem())
	}
	return types.Unalias(t)
}
