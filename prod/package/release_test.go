package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"granary/core/cluster/membership"
	"granary/prod/internal/cli"
)

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestVersionsAgree(t *testing.T) {
	t.Chdir("../..")
	v := cli.Release
	heading := regexp.MustCompile(`(?m)^## (\d\S+) - (\S+)$`).FindStringSubmatch(readText(t, "CHANGELOG.md"))
	if heading == nil || heading[1] != v {
		t.Fatalf("the latest release in the changelog is %q, want %s", heading, v)
	}
	for path, want := range map[string]string{
		"README.md":                                   "Version " + v + " ",
		"SECURITY.md":                                 "release, " + v + ",",
		"CITATION.cff":                                "\nversion: " + v + "\ndate-released: " + heading[2] + "\n",
		"prod/package/releases.txt":                   membership.PreviousRelease + " " + membership.PreviousCommit,
		"prod/package/helm/granary/Chart.yaml":        "\nversion: " + v + "\nappVersion: \"" + v + "\"\n",
		"prod/package/container/Dockerfile":           "-t granary:" + v + " ",
		"prod/package/container/compose.yaml":         "image: granary:" + v + "\n",
		"prod/package/container/compose-cluster.yaml": "image: granary:" + v + "\n",
		"docs/how-to/containers.md":                   "-t granary:" + v + " ",
	} {
		if !strings.Contains(readText(t, path), want) {
			t.Errorf("%s does not contain %q", path, want)
		}
	}
}

// The experiments of "make figures" were run with the latest release, or with a later development build.
func TestExperimentsNameTheRelease(t *testing.T) {
	t.Chdir("../..")
	recipe := regexp.MustCompile(`\nfigures:.*(\n\t.*)+`).FindString(readText(t, "Makefile"))
	commands := regexp.MustCompile(`(?:\) run .*\./experiments/|run_study,)([\w-]+)`).FindAllStringSubmatch(recipe, -1)
	if len(commands) == 0 {
		t.Fatal("the Makefile runs no experiment")
	}
	want := "Measured with granary " + cli.Release
	for _, command := range commands {
		if page := "experiments/" + command[1] + "/README.md"; !strings.Contains(readText(t, page), want) {
			t.Errorf("%s does not contain %q; run make figures, and update the page", page, want)
		}
	}
}

// enterScratchRepository changes to a new git repository with copies of some paths of the source tree. It returns
// a function that runs shell commands there.
func enterScratchRepository(t *testing.T, paths ...string) (shell func(string) string) {
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(t.TempDir())
	shell = func(script string) string {
		t.Helper()
		cmd := exec.Command("bash", "-euc", "commit() { git add -A; git commit -qm change; }\n"+script)
		// Inherited variables could point git at the real repository.
		cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "ROOT=" + root, "GIT_CONFIG_NOSYSTEM=1"}
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	shell(`tar -C "$ROOT" -cf - ` + strings.Join(paths, " ") + ` | tar -xf -
		git init -q; git config user.name test; git config user.email test@example.org
		git config maintenance.auto false; commit`)
	return shell
}

func TestOnlyRecordedSourcesAreARelease(t *testing.T) {
	shell := enterScratchRepository(t, "go.mod", "prod/package/version.sh")
	const development = `\+dev\.\d{14}\.[0-9a-f]{12}`
	for _, step := range []struct{ change, want string }{
		{change: "echo 1.2.2 0123456789 >prod/package/releases.txt; commit", want: "1.2.2" + development},
		{change: "echo 1.2.3 $(git rev-parse HEAD) >>prod/package/releases.txt; commit", want: "1.2.3"},
		{change: "touch prod/DESIGN.md prod/a_test.go; commit", want: "1.2.3"},
		{change: "touch prod/a.go", want: "1.2.3" + development + ".modified"},
		{change: "commit", want: "1.2.3" + development},
		{change: "rm -rf .git", want: `1.2.3\+dev`},
	} {
		got := shell(step.change + "; prod/package/version.sh")
		if !regexp.MustCompile("^" + step.want + "$").MatchString(got) {
			t.Errorf("after %q the version is %s, want %s", step.change, got, step.want)
		}
	}
}

// TestSetHome moves the project twice, with one real file for each way in which the module path is used.
func TestSetHome(t *testing.T) {
	wants := map[string]string{
		"go.mod":                               "module MODULE\n",
		"Makefile":                             "-X MODULE/prod/internal/cli.version=",
		"README.md":                            "(https://MODULE/files)",
		"CITATION.cff":                         "repository-artifact: https://MODULE/files\n",
		"docs/how-to/install.md":               "(https://MODULE/files)",
		"docs/research.md":                     "\ngo get MODULE@latest\n",
		"docs/tutorial/run-a-study.md":         "\ngo install MODULE/experiments/cmd/study@latest",
		"core/lib/crdt/testdata/encodings.txt": "[MODULE/core/rt.NodeID,MODULE/core/",
		"core/lib/rpc/frame.go":                `= "granary"`, // the protocol's magic must not change
		"prod/internal/cli/version.go":         `"MODULE/prod/internal/storage/datadir"`,
		"prod/internal/daemon/openapi/comments_test.go": `module = "MODULE"`,
		"prod/package/helm/granary/Chart.yaml":          "home: https://MODULE/files\n",
		"sim/tools/internal/lint/tree.go":               `Module = "MODULE"`,
	}
	paths := []string{"prod/package/set-home.sh", "sim/tools/internal/lint/testdata/src"}
	for path := range wants {
		paths = append(paths, path)
	}
	shell := enterScratchRepository(t, paths...)
	for _, module := range []string{"first.example/granary", "second.example/a/b"} {
		shell("prod/package/set-home.sh " + module + " https://" + module + "/files; commit")
		shell("test -d sim/tools/internal/lint/testdata/src/" + module + "/core/canary")
		for path, want := range wants {
			if want = strings.ReplaceAll(want, "MODULE", module); !strings.Contains(readText(t, path), want) {
				t.Errorf("%s does not contain %q", path, want)
			}
		}
	}
	shell("! git grep -F first.example")
}
