package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"granary/bench/internal/proctest"
)

// sourcePaths lists the files and directories from which the granary binary is built.
var sourcePaths = []string{"core", "prod", "go.mod", "go.sum"}

// releasesFile has a line with the version and the commit of each release, oldest first.
const releasesFile = "prod/package/releases.txt"

func runGit(t *proctest.T, args ...string) string {
	cmd := exec.CommandContext(t.Context(), "git", args...)
	cmd.Stderr = t.Output()
	return string(t.Get(cmd.Output()))
}

// findRelease returns the commit of a version.
func findRelease(t *proctest.T, version string) string {
	for line := range strings.Lines(string(t.Get(os.ReadFile(releasesFile)))) {
		if fields := strings.Fields(line); len(fields) == 2 && fields[0] == version {
			return fields[1]
		}
	}
	t.Fatalf("%s does not list version %s", releasesFile, version)
	return ""
}

// buildTurn makes the builds of releases take turns. Several tests need the same release at the same time, and
// all but the first then find its packages in the build cache.
var buildTurn sync.Mutex

// buildCommit builds the granary binary of a commit. It overlays the commit's files on the source tree (go build
// -overlay), so that unchanged packages come from the build cache.
func buildCommit(t *proctest.T, commit string) (binary string) {
	// Every full clone must have the commit. After a rebase, only the local repository may have it.
	if err := exec.Command("git", "merge-base", "--is-ancestor", commit, "HEAD").Run(); err != nil {
		t.Fatalf("the commit %s is not in the history; in a shallow clone, run git fetch --unshallow: %v", commit, err)
	}
	// The module may have been renamed since the commit.
	module, _, _ := strings.Cut(strings.TrimPrefix(runGit(t, "show", commit+":go.mod"), "module "), "\n")
	folder := t.Get(os.MkdirTemp(t.Dir, "release"))
	binary, overlay := filepath.Join(folder, "granary"), filepath.Join(folder, "overlay.json")
	files := extractChangedFiles(t, commit, folder)
	t.Must(os.WriteFile(overlay, t.Get(json.Marshal(map[string]any{"Replace": files})), 0o600))

	buildTurn.Lock()
	defer buildTurn.Unlock()

	// Release 0.1.0 has the variable in another package. The linker ignores the name that does not exist.
	stamp := fmt.Sprintf("-s -X %[1]s/prod/internal/cli.version=%[2]s -X %[1]s/prod/cli.version=%[2]s", module, commit)
	runProgram(t, "go", "build", "-buildvcs=false", "-overlay", overlay, "-ldflags", stamp, "-o", binary,
		"./prod/cmd/granary")
	return binary
}

// extractChangedFiles writes the files that differ between a commit and the working tree into a directory. It
// returns a map from source path to extracted path, which is empty for files that the commit lacks.
func extractChangedFiles(t *proctest.T, commit, folder string) map[string]string {
	list := func(args ...string) []string {
		out := runGit(t, append(append(args, "-z", "--"), sourcePaths...)...)
		return strings.FieldsFunc(out, func(r rune) bool { return r == 0 })
	}
	files := map[string]string{}
	for _, path := range append(list("ls-files", "--others", "--exclude-standard"),
		list("diff", commit, "--name-only", "--no-renames", "--diff-filter=A")...) {
		files[path] = ""
	}
	for i, path := range list("diff", commit, "--name-only", "--no-renames", "--diff-filter=a") {
		files[path] = filepath.Join(folder, fmt.Sprint(i))
		t.Must(os.WriteFile(files[path], []byte(runGit(t, "show", commit+":"+path)), 0o600))
	}
	return files
}

// startRelease starts three nodes of a release's binary.
func startRelease(t *proctest.T, binary string) *populatedCluster {
	opts := t.Options()
	opts.Binary = binary
	c := startPopulatedCluster(t, opts)
	t.Must(c.WaitConnected(t.Context()))
	return c
}
