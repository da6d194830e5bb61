package lint

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// versionNote matches prose that names a feature level or a release of granary.
var versionNote = regexp.MustCompile(`(?i)\bfeature\s+level\s+\d|\b(versions?|upgrade\s+from)\s+0\.\d`)

// TestGuidesDescribeTheCurrentVersion keeps notes on earlier versions in one place, where new users need not read them.
func TestGuidesDescribeTheCurrentVersion(t *testing.T) {
	guides, err := filepath.Glob(filepath.Join(rootOf(t), "docs/how-to/*.md"))
	if err != nil || len(guides) == 0 {
		t.Fatalf("%d guides, %v", len(guides), err)
	}
	for _, guide := range guides {
		text, err := os.ReadFile(guide)
		if err != nil {
			t.Fatal(err)
		}
		prose := inlineCode.ReplaceAllString(fencedCode.ReplaceAllString(string(text), ""), "")
		for _, note := range versionNote.FindAllString(prose, -1) {
			t.Errorf("%s mentions %q: move the note to CHANGELOG.md#upgrade-steps",
				filepath.Base(guide), note)
		}
	}
}

// confirmedLoss matches a command that gives up data, with the flag that skips its warning.
var confirmedLoss = regexp.MustCompile("granary (node accept-loss|lost (discard|mark)|disk (adopt|forget))[^`\n]*--yes")

// TestGuidesKeepWarningsOfLoss lets a reader who pastes such a command see its consequences first.
func TestGuidesKeepWarningsOfLoss(t *testing.T) {
	guides, err := filepath.Glob(filepath.Join(rootOf(t), "docs/how-to/*.md"))
	if err != nil || len(guides) == 0 {
		t.Fatalf("%d guides, %v", len(guides), err)
	}
	for _, guide := range guides {
		text, err := os.ReadFile(guide)
		if err != nil {
			t.Fatal(err)
		}
		for _, command := range confirmedLoss.FindAll(text, -1) {
			t.Errorf("%s has %q: leave out --yes", filepath.Base(guide), command)
		}
	}
}
