package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"granary/core/cluster/membership"
)

// runGit runs git in the working directory, which must be the root of the source tree.
func runGit(ctx context.Context, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, "git", args...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("git %s: %s", strings.Join(args, " "), strings.TrimSpace(string(exit.Stderr)))
	}
	return string(out), err
}

// sourcePaths lists the files and directories from which the granary binary is built.
var sourcePaths = []string{"core", "prod", "go.mod", "go.sum"}

// releasesFile has a line with the version and the commit of each release, oldest first.
const releasesFile = "prod/package/releases.txt"

type release struct{ version, commit string }

// previousRelease is the release beside which this build can run.
var previousRelease = release{membership.PreviousRelease, membership.PreviousCommit}

// findRelease looks a version up in releasesFile.
func findRelease(version string) (release, error) {
	text, err := os.ReadFile(releasesFile)
	if err != nil {
		return release{}, err
	}
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) == 2 && fields[0] == version {
			return release{version, fields[1]}, nil
		}
	}
	return release{}, fmt.Errorf("%s does not list version %s", releasesFile, version)
}

// buildRelease returns the binary of a release, which it builds unless this scenario already has.
func (s *testEnv) buildRelease(ctx context.Context, r release) (binary string, err error) {
	folder := filepath.Join(s.folder, "release-"+r.version)
	if binary, err := exec.LookPath(filepath.Join(folder, "granary")); err == nil {
		return binary, nil
	}
	return buildCommit(ctx, r.commit, folder)
}

// checkInHistory checks that every full clone has a commit. After a rebase, only the local repository may have it.
func checkInHistory(ctx context.Context, commit string) error {
	if _, err := runGit(ctx, "merge-base", "--is-ancestor", commit, "HEAD"); err != nil {
		return fmt.Errorf("%s names a commit that is not in the history; in a shallow clone, run git fetch "+
			"--unshallow: %w", releasesFile, err)
	}
	return nil
}

// buildTurn makes the builds of releases take turns. Several scenarios need the same release at the same time, and
// all but the first then find its packages in the build cache.
var buildTurn sync.Mutex

// buildCommit builds the granary binary of a commit in a directory. It overlays the commit's files on the
// source tree (go build -overlay), so that unchanged packages come from the build cache.
func buildCommit(ctx context.Context, commit, folder string) (binary string, err error) {
	if err := checkInHistory(ctx, commit); err != nil {
		return "", err
	}
	// The module may have been renamed since the commit.
	goMod, err := runGit(ctx, "show", commit+":go.mod")
	if err != nil {
		return "", err
	}
	module, _, _ := strings.Cut(strings.TrimPrefix(goMod, "module "), "\n")
	replace, err := extractChangedFiles(ctx, commit, folder)
	if err != nil {
		return "", err
	}
	binary, overlay := filepath.Join(folder, "granary"), filepath.Join(folder, "overlay.json")
	raw, err := json.Marshal(map[string]any{"Replace": replace})
	if err = errors.Join(err, os.WriteFile(overlay, raw, 0o600)); err != nil {
		return "", err
	}

	buildTurn.Lock()
	defer buildTurn.Unlock()

	// Release 0.1.0 has the variable in another package. The linker ignores the name that does not exist.
	stamp := fmt.Sprintf("-s -X %[1]s/prod/internal/cli.version=%[2]s -X %[1]s/prod/cli.version=%[2]s", module, commit)
	out, err := exec.CommandContext(ctx, "go", "build", "-buildvcs=false", "-overlay", overlay, "-ldflags", stamp,
		"-o", binary, "./prod/cmd/granary").CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	return binary, nil
}

// extractChangedFiles writes the files that differ between a commit and the working tree into a directory. It
// returns a map from source path to extracted path, which is empty for files that the commit lacks.
func extractChangedFiles(ctx context.Context, commit, folder string) (map[string]string, error) {
	err := os.MkdirAll(folder, 0o700)
	list := func(args ...string) []string {
		out, failed := runGit(ctx, append(append(args, "-z", "--"), sourcePaths...)...)
		err = errors.Join(err, failed)
		return strings.FieldsFunc(out, func(r rune) bool { return r == 0 })
	}
	files := map[string]string{}
	for _, path := range append(list("ls-files", "--others", "--exclude-standard"),
		list("diff", commit, "--name-only", "--no-renames", "--diff-filter=A")...) {
		files[path] = ""
	}
	for i, path := range list("diff", commit, "--name-only", "--no-renames", "--diff-filter=a") {
		text, failed := runGit(ctx, "show", commit+":"+path)
		files[path] = filepath.Join(folder, fmt.Sprint(i))
		err = errors.Join(err, failed, os.WriteFile(files[path], []byte(text), 0o600))
	}
	return files, err
}
