package lint

import (
	"go/ast"
	"slices"
	"testing"
)

// handMadeFileReaders are the directories whose code reads files that people write or save.
var handMadeFileReaders = []string{"prod/internal/cli", "prod/internal/config", "prod/internal/daemon",
	"prod/internal/network", "prod/internal/system/encryption", "prod/internal/telemetry", "experiments/study",
	"netsim/cmd", "plots", "sim/cmd/explore", "sim/cmd/sim"}

// otherFileReaders are the files in those directories that read something else, with the reason. The bytes of
// backup.env must reach its parser unchanged, as they reach systemd.
var otherFileReaders = map[string]string{
	"experiments/study/study.go":                               "programs and cached results",
	"prod/internal/cli/internal/backupcmd/configfile.go":       "an encrypted backup",
	"prod/internal/cli/internal/backupcmd/changepassphrase.go": "backup.env",
	"prod/internal/cli/internal/backupcmd/passphrase.go":       "backup.env",
	"prod/internal/cli/internal/backupcmd/defaults.go":         "backup.env",
	"prod/internal/cli/internal/datacmd/k2vexport.go":          "a stream, through textfile.NewReader",
	"prod/internal/cli/internal/localnode/path.go":             "directories",
	"prod/internal/daemon/dev.go":                              "credentials that the node wrote",
	"prod/internal/network/tcp/key.go":                         "the key that the node wrote",
}

// TestHandMadeFilesUseTextfile keeps commands from reading a file without a size limit, or without decoding it.
func TestHandMadeFilesUseTextfile(t *testing.T) {
	banned := []string{"os.ReadFile", "os.Open", "tls.LoadX509KeyPair"}
	for _, f := range filesOf(t) {
		if f.Test || f.Syntax == nil || !isUnderAny(f.Path, handMadeFileReaders) || otherFileReaders[f.Path] != "" {
			continue
		}
		for node := range ast.Preorder(f.Syntax) {
			sel, ok := node.(*ast.SelectorExpr)
			if !ok {
				continue
			}
			if pkg, ok := sel.X.(*ast.Ident); ok && slices.Contains(banned, pkg.Name+"."+sel.Sel.Name) {
				t.Errorf("%s:%d: %s.%s: use package textfile, or add the file to otherFileReaders if no person "+
					"writes what it reads", f.Path, f.Set.Position(sel.Pos()).Line, pkg.Name, sel.Sel.Name)
			}
		}
	}
}
