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

// previousCommit returns the commit that precedes the working tree: HEAD if the program's sources have
// uncommitted changes, and otherwise HEAD's parent.
func previousCommit(ctx context.Context) (string, error) {
	changes, err := runGit(ctx, append([]string{"status", "--porcelain", "--"}, sourcePaths...)...)
	if err != nil {
		return "", err
	}
	name := "HEAD^"
	if changes != "" {
		name = "HEAD"
	}
	commit, err := runGit(ctx, "rev-parse", "--short", "--verify", name)
	return strings.TrimSpace(commit), err
}

// buildCommit builds the granary binary of a commit in a directory. It overlays the commit's files on the
// source tree (go build -overlay), so that unchanged packages come from the build cache.
func buildCommit(ctx context.Context, commit, folder string) (binary string, err error) {
	replace, err := extractChangedFiles(ctx, commit, folder)
	if err != nil {
		return "", err
	}
	binary, overlay := filepath.Join(folder, "granary"), filepath.Join(folder, "overlay.json")
	raw, err := json.Marshal(map[string]any{"Replace": replace})
	if err = errors.Join(err, os.WriteFile(overlay, raw, 0o600)); err != nil {
		return "", err
	}
	out, err := exec.CommandContext(ctx, "go", "build", "-buildvcs=false", "-overlay", overlay, "-ldflags",
		"-s -X granary/prod/cli.version="+commit, "-o", binary, "./prod/cmd/granary").CombinedOutput()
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
