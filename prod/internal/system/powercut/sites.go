package powercut

import (
	_ "embed"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
)

const tableName = "prod/internal/system/powercut/syncs.txt"

//go:embed syncs.txt
var tableText string

// parseTable returns the verdict for each site: the name of a test, or "none: " and a reason.
func parseTable(text string) map[string]string {
	verdicts := map[string]string{}
	for line := range strings.Lines(text) {
		if name, verdict, ok := strings.Cut(line, " | "); ok && !strings.HasPrefix(line, "#") {
			verdicts[strings.TrimSpace(name)] = strings.TrimSpace(verdict)
		}
	}
	return verdicts
}

// site is a call in the source code that syncs something.
type site struct {
	// name consists of the package, the enclosing function, the callee with its first argument, and a number if these
	// repeat. Unlike a line number, it survives most edits.
	name    string
	file    string // relative to prod
	line    int
	verdict string // from syncs.txt; empty if the site is not listed
}

func (s site) isOnStack(st step) bool {
	return slices.ContainsFunc(st.stack, func(f runtime.Frame) bool {
		return f.Line == s.line && strings.HasSuffix(f.File, "/prod/"+s.file)
	})
}

// syncFunctions lists the functions whose calls are sites: those of package durable, and thin wrappers of them.
var syncFunctions = []string{"SyncFile", "SyncData", "SyncDir", "SyncFileSystem", "SyncWith", "durable.Commit",
	"syncFile", "syncDir", "commitTx"}

// workDir is the directory of the package under test. It is read at once, because a test may leave it.
var workDir, _ = os.Getwd()

// sourceTree returns the directory prod.
func sourceTree() fs.FS {
	dir := workDir
	for filepath.Base(dir) != "prod" && dir != filepath.Dir(dir) {
		dir = filepath.Dir(dir)
	}
	return os.DirFS(dir)
}

var loadSites = sync.OnceValues(func() ([]site, error) { return findSites(sourceTree(), parseTable(tableText)) })

// findSites returns the sites in the Go files of a tree, except for tests and the generator of test stores.
//
// Errors: syntax errors, syncs that bypass package durable, and sites that share a line.
func findSites(tree fs.FS, verdicts map[string]string) ([]site, error) {
	f := siteFinder{files: token.NewFileSet(), counts: map[string]int{}}
	err := fs.WalkDir(tree, ".", func(name string, _ fs.DirEntry, err error) error {
		if name == "internal/storage/datadir/fillstore" {
			return fs.SkipDir
		}
		if err != nil || path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") {
			return err
		}
		source, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(f.files, name, source, parser.SkipObjectResolution)
		if err == nil {
			f.inspectFile(name, file)
		}
		return err
	})

	for i, s := range f.sites {
		f.sites[i].verdict = verdicts[s.name]
	}
	return f.sites, errors.Join(append(f.errs, err)...)
}

type siteFinder struct {
	files  *token.FileSet
	counts map[string]int // of the sites with each name
	sites  []site
	errs   []error
}

func (f *siteFinder) inspectFile(name string, file *ast.File) {
	isSeam := strings.HasPrefix(name, "internal/system/durable/sync")
	usesBolt := slices.ContainsFunc(file.Imports, func(i *ast.ImportSpec) bool {
		return i.Path.Value == `"go.etcd.io/bbolt"`
	})

	for _, decl := range file.Decls {
		scope := file.Name.Name
		if fn, ok := decl.(*ast.FuncDecl); ok {
			scope += "." + fn.Name.Name
		}
		ast.Inspect(decl, func(n ast.Node) bool {
			if call, ok := n.(*ast.CallExpr); ok && f.addIfSite(scope, call) {
				return false // its arguments may name the library's function
			}
			if !isSeam && isDirectSync(n, usesBolt) {
				f.errs = append(f.errs, fmt.Errorf("%s: this sync bypasses package durable, or is not a plain call",
					f.files.Position(n.Pos())))
			}
			return true
		})
	}
}

func (f *siteFinder) addIfSite(scope string, call *ast.CallExpr) bool {
	full := types.ExprString(call.Fun)
	callee := full[strings.LastIndex(full, ".")+1:]
	if len(call.Args) == 0 || (!slices.Contains(syncFunctions, callee) && !slices.Contains(syncFunctions, full)) {
		return false
	}
	at := f.files.Position(call.Lparen)
	s := site{
		name: fmt.Sprintf("%s %s(%s)", scope, callee, types.ExprString(call.Args[0])),
		file: at.Filename,
		line: at.Line,
	}
	f.counts[s.name]++
	if f.counts[s.name] > 1 {
		s.name += fmt.Sprint(" ", f.counts[s.name])
	}
	if slices.ContainsFunc(f.sites, func(other site) bool { return other.file == s.file && other.line == s.line }) {
		f.errs = append(f.errs, fmt.Errorf("%s: a stack trace cannot tell two syncs on one line apart", at))
	}
	f.sites = append(f.sites, s)
	return true
}

// isDirectSync reports whether a piece of syntax outside any site syncs a file, or commits a bbolt transaction.
func isDirectSync(n ast.Node, usesBolt bool) bool {
	switch n := n.(type) {
	case *ast.SelectorExpr:
		switch n.Sel.Name {
		case "Sync", "Fdatasync", "Syncfs", "Msync", "O_SYNC", "O_DSYNC":
			return true
		case "Fsync": // also the name of a setting
			return slices.Contains([]string{"syscall", "unix"}, types.ExprString(n.X))
		case "Commit", "Batch":
			return usesBolt
		}
		return slices.Contains(syncFunctions, n.Sel.Name)
	case *ast.CallExpr: // the Update of kv.Store has two arguments
		method, ok := n.Fun.(*ast.SelectorExpr)
		return usesBolt && ok && method.Sel.Name == "Update" && len(n.Args) == 1
	}
	return false
}
