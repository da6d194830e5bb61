// Command mutants runs mutation tests: it injects deliberate bugs into protocol steps and runs the tests that
// must detect them.
//
// Each mutant is a patch in the directory of its subject below sim/mutants, and starts with the mutant's name and
// the invariant it violates. The patched code is active only where env.Mutant(name) is true, so all patches are
// applied together, as one overlay for the go command. Every test that mentions a mutant's name runs in that
// build, and uses [sched.MutantsToTest] to choose the mutants to enable.
//
// Run it from the repository root. The overlay is kept in bin/_mutants for replays:
//
//	go run -tags mutants -overlay bin/_mutants/overlay.json ./sim/cmd/sim -mutant "quorum of one" -seed 7
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const (
	patchDir    = "sim/mutants"
	switchPatch = "sim/mutants/switch.patch" // adds env.Mutant
	revertDir   = "sim/mutants/reverts"
	overlayDir  = "bin/_mutants" // the underscore excludes it from ./...
)

func main() {
	buildOnly := flag.Bool("build", false, "write the overlay without running tests")
	checkOnly := flag.Bool("check", false, "only check that every patch applies, compiles and has a test")
	flag.Parse()
	if err := run(*buildOnly, *checkOnly); err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		os.Exit(1)
	}
}

func run(buildOnly, checkOnly bool) error {
	names, overlay, err := buildOverlay()
	if err != nil || buildOnly {
		return err
	}
	tests, packages, err := findMutantTests(names)
	if err != nil {
		return err
	}
	if checkOnly {
		if err := checkTypes(overlay, packages); err != nil {
			return err
		}
		fmt.Printf("All %d mutants apply, compile and have a test. \"make mutants\" runs those tests.\n", len(names))
		return nil
	}

	args := append([]string{"test", "-vet=off", "-timeout", "40m", "-tags", "mutants", "-overlay", overlay,
		"-run", "^(" + strings.Join(tests, "|") + ")$"}, packages...)
	cmd := exec.Command("go", args...)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	return cmd.Run()
}

// buildOverlay writes the patched sources and the overlay file. It returns the names of all mutants and the
// overlay's path.
func buildOverlay() (names []string, overlay string, err error) {
	files, err := listPatches()
	if err != nil {
		return nil, "", err
	}
	if err := os.RemoveAll(overlayDir); err != nil {
		return nil, "", err
	}
	replace := map[string]string{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, "", err
		}
		names = append(names, mutantNames(string(text))...)
		for _, m := range regexp.MustCompile(`(?m)^--- a/(.+)$`).FindAllSubmatch(text, -1) {
			source := string(m[1])
			if replace[source] != "" {
				continue
			}
			replace[source] = filepath.Join(overlayDir, source)
			if err := copyFile(source, replace[source]); err != nil {
				return nil, "", fmt.Errorf("%s: %w", file, err)
			}
		}
	}
	// Independent patches may touch neighboring lines, so require only one line of context.
	apply := []string{"apply", "-C1", "--whitespace=nowarn", "--directory", overlayDir}
	out, err := exec.Command("git", append(apply, files...)...).CombinedOutput()
	if err != nil {
		return nil, "", fmt.Errorf("a patch no longer applies; update it:\n%s%w", out, err)
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return nil, "", err
	}
	overlay = filepath.Join(overlayDir, "overlay.json")
	slices.Sort(names)
	return slices.Compact(names), overlay, os.WriteFile(overlay, text, 0o644)
}

// listPatches returns the paths of all patches, in the order in which they are applied.
func listPatches() ([]string, error) {
	files, err := filepath.Glob(patchDir + "/*.patch")
	if err != nil || len(files) == 0 {
		return nil, fmt.Errorf("run this from the root of the repository: %w", errors.Join(err, fs.ErrNotExist))
	}
	for _, file := range files {
		if file != switchPatch {
			return nil, fmt.Errorf("%s belongs in the directory of its subject; see %s/README.md", file, patchDir)
		}
	}

	patches, err := filepath.Glob(patchDir + "/*/*.patch")
	var reverts []string
	for _, file := range patches {
		if filepath.Dir(file) == revertDir {
			reverts = append(reverts, file)
		} else {
			files = append(files, file)
		}
	}
	return append(files, reverts...), err
}

// mutantNames returns the names that a patch passes to env.Mutant. A patch for a package without an Env tests for
// the name in its first line in some other way.
func mutantNames(patch string) (names []string) {
	for _, m := range regexp.MustCompile(`(?m)^\+.*\.Mutant\("([^"]+)"\)`).FindAllStringSubmatch(patch, -1) {
		names = append(names, m[1])
	}
	if title, body, _ := strings.Cut(patch, "\n"); names == nil && strings.Contains(body, `"`+title+`"`) {
		return []string{title}
	}
	return names
}

func copyFile(from, to string) error {
	text, err := os.ReadFile(from)
	if err == nil {
		err = os.MkdirAll(filepath.Dir(to), 0o755)
	}
	if err != nil {
		return err
	}
	return os.WriteFile(to, text, 0o644)
}
