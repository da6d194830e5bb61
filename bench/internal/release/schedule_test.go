//go:build linux

package release

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	repositoryRoot = "../../.."
	// targetsMax keeps "make help" short enough to read.
	targetsMax = 40
)

// notChecks lists the commands that need no schedule. Any other command counts as a check.
var notChecks = []string{
	// These build or write something.
	"make help", "make run", "make schema", "make fixtures", "make package", "make release", "make release-checks",
	"make set-home",
	// These measure. The release procedure runs those whose figures are in the manual.
	"make bench", "make bench-erasure", "make bench-harddisk", "make bench-scale", "make figures", "make latency",
	"make latency-real", "make study", "console/speed.js",
	"bench erasure", "bench harddisk", "bench load", "bench s3lat", "bench scale",
	// These are tools, or parts of other commands.
	"bench console", "bench record", "bench release", "sim/cmd/s3test",
	"prod/package/check-backup.sh", "prod/package/check-cluster.sh", "ONLY=architectures",
}

// TestEveryCheckIsScheduled fails if a check runs neither in CI, nor nightly, nor before a release.
func TestEveryCheckIsScheduled(t *testing.T) {
	t.Chdir(repositoryRoot)
	scheduled := expandScheduledCommands(t)
	commands := listCommands(t)
	for _, command := range commands {
		runs := regexp.MustCompile(`\b` + regexp.QuoteMeta(command) + `([^\w-]|$)`).MatchString(scheduled)
		if !runs && !slices.Contains(notChecks, command) {
			t.Errorf("nothing runs %q: add it to .ci/stages, to allChecks or to notChecks", command)
		}
	}
	for _, command := range notChecks {
		if !slices.Contains(commands, command) {
			t.Errorf("notChecks lists %q, which does not exist", command)
		}
	}
}

func TestMakeTargetsAreFew(t *testing.T) {
	t.Chdir(repositoryRoot)
	if targets := listTargets(t); len(targets) > targetsMax {
		t.Errorf("the Makefile has %d targets, at most %d: %q", len(targets), targetsMax, targets)
	}
}

// TestCitedTargetsExist searches for make commands in quotes, and on lines of their own. The changelog and the tables
// of releases describe the past.
func TestCitedTargetsExist(t *testing.T) {
	t.Chdir(repositoryRoot)
	targets := listTargets(t)
	const command = "make [a-z][a-z0-9-]*"
	const citation = "`" + command + `|"` + command + `("| [A-Z]+=)|^(\$ )?` + command + `($|  | [A-Z]+=)`
	found := runGitCommand(t, "grep", "-oE", citation, "--", "*.md", "*.go", "*.sh", "*.js", "*.yml",
		":!CHANGELOG.md", ":!bench/results/releases")
	for _, line := range findAll(`(?m)^(.*:\W*make [\w-]+)`, found) {
		if target := line[strings.LastIndex(line, " ")+1:]; !slices.Contains(targets, target) {
			t.Errorf("%s: the Makefile has no such target", line)
		}
	}
}

// listCommands returns everything that can be a check: make targets, the tests that they run only on request, the
// subcommands of bench, the simulator's programs, the browser's scripts, and the shell scripts named after checking.
func listCommands(t *testing.T) (commands []string) {
	for _, target := range listTargets(t) {
		commands = append(commands, "make "+target)
	}
	for _, names := range findAll(`call run_process_tests,.*,([\w|]+)\)`, readFile(t, "Makefile")) {
		for name := range strings.SplitSeq(strings.ToLower(names), "|") {
			commands = append(commands, "ONLY="+name)
		}
	}
	for _, name := range findAll(`Name: "([\w-]+)"`, readFile(t, "bench/main.go")+readFile(t, "bench/main_linux.go")) {
		commands = append(commands, "bench "+name)
	}
	files := runGitCommand(t, "ls-files")
	return slices.Concat(commands,
		findAll(`(?m)^(sim/cmd/\w+|sim/tools/fuzz)/main\.go$`, files),
		findAll(`(?m)/(console/(?:check|journey|speed|docs-site)\.js)$`, files),
		findAll(`(?m)^(.*/check(?:-\w+|/run)?\.sh)$`, files))
}

func listTargets(t *testing.T) []string {
	targets := findAll(`(?m)^([a-z0-9-]+):`, readFile(t, "Makefile"))
	slices.Sort(targets)
	return slices.Compact(targets)
}

// expandScheduledCommands returns the commands of .ci/stages and of a release, and the recipes that make runs for them.
func expandScheduledCommands(t *testing.T) string {
	commands := findAll(`(?m)^(?:first|foreground|background|nightly) +\S+ +(.*)$`, readFile(t, ".ci/stages"))
	for _, c := range allChecks("1.0.0") {
		commands = append(commands, c.command)
	}
	text := strings.Join(commands, "\n")

	// Only these variables select a recipe.
	invocations := findAll(`\bmake ([\w-]+(?: (?:SCRIPT|CHECK)=\w+)?)`, text)
	slices.Sort(invocations)
	for _, arguments := range slices.Compact(invocations) {
		cmd := exec.Command("make", strings.Fields("--dry-run VERSION=1.0.0 "+arguments)...)
		cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
		recipe, err := cmd.CombinedOutput()
		if err != nil {
			t.Errorf("make %s: %v\n%s", arguments, err, recipe)
		}
		text += "\n" + string(recipe)
	}
	return text
}

// findAll returns the first group of each match.
func findAll(pattern, text string) (found []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, match[1])
	}
	return found
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func runGitCommand(t *testing.T, args ...string) string {
	t.Helper()
	if _, err := os.Stat(".git"); err != nil {
		t.Skip("needs a git checkout:", err)
	}
	out, err := runGit(t.Context(), args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}
