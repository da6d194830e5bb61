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

// git runs a command of git in the working directory, the root of the source tree.
func git(ctx context.Context, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, "git", args...).Output()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		err = fmt.Errorf("git %s: %s", strings.Join(args, " "), strings.TrimSpace(string(exit.Stderr)))
	}
	return string(out), err
}

// sources are the paths that the program is built from.
var sources = []string{"core", "prod", "go.mod", "go.sum"}

// lastCommit returns the commit before this source tree: HEAD if the program has changes, else its parent.
func lastCommit(ctx context.Context) (string, error) {
	changes, err := git(ctx, append([]string{"status", "--porcelain", "--"}, sources...)...)
	if err != nil {
		return "", err
	}
	name := "HEAD^"
	if changes != "" {
		name = "HEAD"
	}
	commit, err := git(ctx, "rev-parse", "--short", "--verify", name)
	return strings.TrimSpace(commit), err
}

// buildCommit builds the program of a commit in a folder. Its files lie over the source tree (go build
// -overlay), so that unchanged packages come from the build cache.
func buildCommit(ctx context.Context, commit, folder string) (binary string, err error) {
	replace, err := filesOf(ctx, commit, folder)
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

// filesOf writes the files that a commit has differently into a folder. It returns where each is, by its
// path in the source tree; empty if the commit does not have it.
func filesOf(ctx context.Context, commit, folder string) (map[string]string, error) {
	err := os.MkdirAll(folder, 0o700)
	list := func(args ...string) []string {
		out, failed := git(ctx, append(append(args, "-z", "--"), sources...)...)
		err = errors.Join(err, failed)
		return strings.FieldsFunc(out, func(r rune) bool { return r == 0 })
	}
	files := map[string]string{}
	for _, path := range append(list("ls-files", "--others", "--exclude-standard"),
		list("diff", commit, "--name-only", "--no-renames", "--diff-filter=A")...) {
		files[path] = ""
	}
	for i, path := range list("diff", commit, "--name-only", "--no-renames", "--diff-filter=a") {
		text, failed := git(ctx, "show", commit+":"+path)
		files[path] = filepath.Join(folder, fmt.Sprint(i))
		err = errors.Join(err, failed, os.WriteFile(files[path], []byte(text), 0o600))
	}
	return files, err
}
