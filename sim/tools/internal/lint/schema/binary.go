package schema

import (
	"errors"
	"go/ast"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/tools/go/packages"
	"golang.org/x/tools/go/types/typeutil"
)

// addGoldenBytes records the file that golden.CheckEncodings maintains for a package. The package's own test
// compares that file with the code, and the copy in the schema keeps -update from changing it after a release.
func (d *discovery) addGoldenBytes(p *packages.Package) {
	text, err := os.ReadFile(filepath.Join(p.Dir, "testdata", "encodings.hex"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.problems = append(d.problems, err)
	}
	for _, line := range contentLines(string(text)) {
		name, value, _ := strings.Cut(line, "\t")
		function, variant, _ := strings.Cut(name, " ")
		function = d.rules.recordedName(d.packageName(p.Types) + "." + function)
		d.vectors[function] = true
		d.add("bytes", strings.TrimSpace(function+" "+variant), value)
	}
}

var binaryWriterPattern = regexp.MustCompile(`^encoding/binary\.(\w+\.)?(?:Put|Append|Write|Encode)(\w*)$`)

// addBinaryLayout records the width and byte order of the integers that a function writes, in source order. This is
// weaker than golden bytes, which replace it, but it ensures that a new binary format is noticed.
func (d *discovery) addBinaryLayout(f *sourceFile, function *ast.FuncDecl) {
	name := d.recordedName(f.Defs[function.Name])
	if d.vectors[name] || d.rules.skips("binary", f.path) {
		return
	}
	var writes []string
	for n := range ast.Preorder(function) {
		if call, ok := n.(*ast.CallExpr); ok {
			if m := binaryWriterPattern.FindStringSubmatch(d.sourceName(typeutil.Callee(f.Info, call))); m != nil {
				writes = append(writes, m[1]+m[2])
			}
		}
	}
	if len(writes) > 0 {
		d.add("binary", name, strings.TrimSpace(strings.Join(writes, " ")))
	}
}
