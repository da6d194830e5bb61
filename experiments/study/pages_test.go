package study

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"granary/core/lib/golden"
	"granary/sim/fault"
	"granary/sim/testtier"
)

const docs results = "../../docs"

// replaceBlock replaces the text between the comments <!-- begin: NAME --> and <!-- end --> of a page.
func replaceBlock(t *testing.T, page, name, text string) string {
	block := regexp.MustCompile(`(?s)(<!-- begin: ` + name + ` -->\n).*?(<!-- end -->)`)
	if !block.MatchString(page) {
		t.Fatalf("the page has no block %q", name)
	}
	return block.ReplaceAllString(page, "${1}"+strings.ReplaceAll(text, "$", "$$")+"${2}")
}

// TestTutorial compares the listing, the output and the figure of the tutorial with a run. After -update, check that
// the text of the page still describes them.
func TestTutorial(t *testing.T) {
	testtier.SkipSlow(t)
	page, example := docs.readText(t, "tutorial/run-a-study.md"), results("examples").readText(t, "loss.toml")
	figure := regexp.MustCompile("(?s)```toml\n(\\[\\[figure.*?)```").FindStringSubmatch(page)[1]
	commit := findCommit() // before -update modifies the checkout
	var progress strings.Builder
	r := mustRun(t, writeStudy(t, example+figure), Options{Progress: &progress})

	table := strings.Split(progress.String(), "\n\n")[1]
	page = replaceBlock(t, page, "study", "```toml\n"+example+"```\n")
	page = replaceBlock(t, page, "table", "```text\n"+table+"\n```\n")
	golden.Check(t, filepath.Join(string(docs), "tutorial/run-a-study.md"), page)
	golden.Check(t, filepath.Join(string(docs), "tutorial/run-a-study.svg"), r.readText(t, "paper.svg"))

	report := r.readText(t, "report.html")
	for _, want := range []string{"s.toml", "seeds 1 to 5", commit, "home-get-p99.svg", "home-get-time-1.svg",
		"home-get-distribution-2.svg"} {
		if !strings.Contains(report, want) {
			t.Errorf("the report lacks %q", want)
		}
	}
}

// TestReference checks that the reference names every column, and generates its table of faults.
func TestReference(t *testing.T) {
	page := docs.readText(t, "reference/studies.md")
	for _, f := range resultFiles {
		for _, column := range strings.Fields(f.columns) {
			isInterval := strings.HasSuffix(column, "_low") || strings.HasSuffix(column, "_high")
			if !isInterval && !strings.Contains(page, "`"+column+"`") {
				t.Errorf("the column %s of %s is not described", column, f.name)
			}
		}
	}

	table := "\n| Example | Effect | Applies to |\n|---|---|---|\n"
	for _, info := range studyFaults {
		example, scope := exampleFault(t, info.Kind), "Simulator"
		if info.NeedsExtension {
			scope = "granary in the simulator"
		}
		if slices.Contains(realFaults, info.Kind) {
			scope += ", and real processes"
		}
		effect := strings.NewReplacer("{}th", "*n*th", "{}", "*n*").Replace(info.Description)
		table += fmt.Sprintf("| `%s` | %s | %s |\n", example, strings.ToUpper(effect[:1])+effect[1:], scope)
	}
	golden.Check(t, filepath.Join(string(docs), "reference/studies.md"), replaceBlock(t, page, "faults", table+"\n"))
}

func TestExamplesAreValid(t *testing.T) {
	if _, err := load("examples/regions.toml", Options{}); err != nil {
		t.Error(err)
	}
}

// exampleFault returns a valid line for a kind of fault.
func exampleFault(t *testing.T, kind fault.Kind) string {
	topology := mustLoad(t, strings.Replace(validStudy, "3dc-100ms", "homes", 1), Options{}).variants[0].topology
	amounts := []string{"", " 3", " 2s"}
	if kind == fault.Latency || kind == fault.Congestion {
		amounts = []string{" 50ms"}
	} else if kind == fault.PacketLoss {
		amounts = []string{" 10000"}
	}
	for _, target := range []string{"c1", "c", "c>a", "*"} {
		for _, amount := range amounts {
			line := string(kind) + " " + target + amount
			if e, err := fault.Parse("1s " + line + " for 1s"); err == nil && e.Validate(topology) == nil {
				return line
			}
		}
	}
	t.Fatalf("no example for %s", kind)
	return ""
}
