package cli

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// guide supplies what a how-to guide, or a part of one, assumes or describes only in prose.
//
// The keys of guides have the form "page" or "page#Heading". The page is a path from docs/how-to, without ".md". An
// entry with a heading runs that section and its subsections, on nodes of its own. The entry without one runs the rest
// of the page, and defaults to a new single node for each page in docs/how-to.
type guide struct {
	start func(*sandbox) // starts the nodes; nil for a single node
	setup string         // shell commands that create what the guide assumes to exist
	// files maps a file name to a text that identifies the code block to save there.
	files map[string]string
	// The keys of before and skip are parts of commands, and each must match one. A function in before runs ahead of
	// its first match. skip gives the reason why all of its matches cannot run.
	before map[string]func(*sandbox)
	skip   map[string]string
	check  func(*sandbox) // checks the guide's promises at the end
	// also lists the headings of further sections that an entry with a heading runs, in this order, after its own.
	also []string
	// omit lists the headings of the sections that another test runs.
	omit []string
}

var (
	fencedBlock  = regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```")
	shellComment = regexp.MustCompile(`(?m)(^| +)# .*`)
	// codeOrHeading matches a heading, and its level and text. Code is matched only so that its comments are not.
	codeOrHeading = regexp.MustCompile("(?m)^ *```(?s:.*?)^ *```|^(#+) (.*)")
	// shellCommand matches a line, together with any here-document, continuation lines and quoted line breaks.
	shellCommand = regexp.MustCompile(`(?m)^.*<<'?EOF'?\n(?s:.*?)^EOF|(?:\\\n|'[^']*'|.)+`)
	// transcriptCommand matches a command after a prompt, and the start of the error message if one is shown.
	transcriptCommand = regexp.MustCompile(`(?m)^ *\$ (.*)\n( *granary: )?`)
	sudoPrefix        = regexp.MustCompile(`(^|\$\()sudo (?:-u granary )?(granary |curl )`)
	// outsideCommand matches the commands that change the system, or belong to other software.
	outsideCommand = regexp.MustCompile(`\b(sudo|docker) |^(cd /etc|go|make|ssh|journalctl|helm|kubectl|mc|git|` +
		`juicefs|kopia|proxmox-backup-manager|swaks)\b`)
	optionalClient = regexp.MustCompile(`^(aws|curl|rclone|restic)\b`)
	assignment     = regexp.MustCompile(`^(export \w+=|\w+=\S*$|eval "[^"]*"$)`)
	nodeCommand    = regexp.MustCompile(`^(\w+=\S+ )?granary (init|join|server)\b`)
)

// commandsOfGuide returns the commands in a page's shell blocks and transcripts, except for examples of errors.
func commandsOfGuide(page string) (commands []string) {
	for _, block := range fencedBlock.FindAllStringSubmatch(page, -1) {
		code := shellComment.ReplaceAllString(block[2], "")
		if block[1] == "sh" {
			commands = append(commands, shellCommand.FindAllString(code, -1)...)
		}
		for _, m := range transcriptCommand.FindAllStringSubmatch(code, -1) {
			if m[2] == "" {
				commands = append(commands, m[1])
			}
		}
	}
	for i, command := range commands {
		commands[i] = sudoPrefix.ReplaceAllString(strings.TrimSpace(command), "$1$2")
	}
	return commands
}

// TestGuides runs the commands of each how-to guide in their order, against real nodes. With -v, it lists the
// commands that it cannot run.
func TestGuides(t *testing.T) {
	t.Parallel()
	paths, err := filepath.Glob(guideDir + "*.md")
	if err != nil || len(paths) == 0 {
		t.Fatal(paths, err)
	}
	entries := maps.Clone(guides)
	for _, path := range paths {
		name := strings.TrimSuffix(filepath.Base(path), ".md")
		entries[name] = guides[name]
	}
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		t.Run(strings.ReplaceAll(strings.TrimPrefix(key, "../"), "/", "-"), func(t *testing.T) {
			t.Parallel()
			name, _, _ := strings.Cut(key, "#")
			text := selectText(t, readGuide(t, name), key, entries)
			entries[key].follow(newSandbox(t), text)
		})
	}
}

func TestEachCommandBelongsToOneEntry(t *testing.T) {
	page := regexp.MustCompile(`(?m)^\w+$`).ReplaceAllString(
		"# Title\nfirst\n## A\na\n### A1\na1\n### A2\na2\n## B\nb\n## Omitted\nomitted\n## C\nc\n## D\nd\n",
		"```sh\n## B\n$0\n```")
	entries := map[string]guide{
		"page":    {omit: []string{"Omitted"}},
		"page#A":  {also: []string{"C"}},
		"page#A1": {},
		"other#B": {},
	}
	for key, want := range map[string]string{"page": "first b d", "page#A": "a a2 c", "page#A1": "a1"} {
		text := strings.ReplaceAll(selectText(t, page, key, entries), "sh\n## B", "sh")
		if got := strings.Join(commandsOfGuide(text), " "); got != want {
			t.Errorf("%s runs %q, want %q", key, got, want)
		}
	}
}

const guideDir = "../../../docs/how-to/"

func readGuide(t *testing.T, name string) string {
	t.Helper()
	page, err := os.ReadFile(guideDir + name + ".md")
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}

// selectText returns the text that the entry with a key runs: its sections, or else the whole page, without the
// sections that have another entry or are omitted.
func selectText(t *testing.T, page, key string, entries map[string]guide) string {
	t.Helper()
	name, _, isSection := strings.Cut(key, "#")
	var own, foreign []string
	for other, g := range entries {
		otherName, first, hasHeading := strings.Cut(other, "#")
		if otherName != name {
			continue
		}
		for _, heading := range g.omit {
			foreign = append(foreign, findSection(t, page, heading))
		}
		if !hasHeading {
			continue
		}
		for _, heading := range append([]string{first}, g.also...) {
			if other == key {
				own = append(own, findSection(t, page, heading))
			} else {
				foreign = append(foreign, findSection(t, page, heading))
			}
		}
	}

	text := page
	if isSection {
		text = strings.Join(own, "")
	}
	// A section must go before its subsections, or it would no longer match.
	slices.SortFunc(foreign, func(a, b string) int { return len(b) - len(a) })
	for _, section := range foreign {
		text = strings.Replace(text, section, "", 1)
	}
	return text
}

// findSection returns the first section of a page that has a heading, including that heading and its subsections.
func findSection(t *testing.T, page, heading string) string {
	t.Helper()
	start, level := 0, 0
	for _, m := range codeOrHeading.FindAllStringSubmatchIndex(page, -1) {
		switch depth := m[3] - m[2]; {
		case depth == 0: // code
		case depth <= level:
			return page[start:m[0]]
		case level == 0 && page[m[4]:m[5]] == heading:
			start, level = m[0], depth
		}
	}
	if level == 0 {
		t.Fatalf("the guide no longer has the section %q", heading)
	}
	return page[start:]
}

func (g guide) follow(s *sandbox, page string) {
	commands := commandsOfGuide(page)
	indexOf := func(part string) int {
		i := slices.IndexFunc(commands, func(c string) bool { return strings.Contains(c, part) })
		if i < 0 {
			s.t.Fatalf("the guide no longer has a command with %q: update its entry in guides", part)
		}
		return i
	}
	before := map[int]func(*sandbox){}
	for part, prepare := range g.before {
		before[indexOf(part)] = prepare
	}
	for part := range g.skip {
		indexOf(part)
	}
	if !slices.ContainsFunc(commands, func(c string) bool { return g.reasonToSkip(c) == "" }) {
		s.t.Skip("the guide has no command that can run here")
	}

	for _, block := range fencedBlock.FindAllStringSubmatch(page, -1) {
		for name, text := range g.files {
			if strings.Contains(block[2], text) {
				writeTestFile(s.t, filepath.Join(s.dir, name), block[2])
			}
		}
	}
	if g.start != nil {
		g.start(s)
	} else {
		s.startSingleNode("oak")
	}
	s.runLines(g.setup)

	variables := "" // each command has its own shell, so the assignments are repeated
	for i, command := range commands {
		if prepare := before[i]; prepare != nil {
			prepare(s)
		}
		reason := g.reasonToSkip(command)
		switch command = s.fill(command); {
		case reason != "":
			s.t.Logf("skipped, because %s: %s", reason, command)
		case assignment.MatchString(command):
			variables += command + "\n"
		case nodeCommand.MatchString(command):
			s.startNode(fmt.Sprint("node", len(s.nodes)), command)
		case strings.HasPrefix(command, "granary trace"):
			runUntilInterrupted(s, command)
		default:
			s.runForBuckets(variables + strings.Replace(command, "curl ", "curl --fail ", 1))
		}
	}
	if g.check != nil {
		g.check(s)
	}
}

func (g guide) reasonToSkip(command string) string {
	for part, reason := range g.skip {
		if strings.Contains(command, part) {
			return reason
		}
	}
	if outsideCommand.MatchString(command) {
		return "it needs root or other software"
	}
	if strings.HasPrefix(command, "aws --profile") && findOldAWSCLI() != "" {
		return "this version of aws would ask Amazon for the role"
	}
	if client := optionalClient.FindString(command); client != "" {
		if _, err := exec.LookPath(client); err != nil {
			return client + " is not installed"
		}
	}
	return ""
}

// runUntilInterrupted checks that a trace starts, and then ends it.
func runUntilInterrupted(s *sandbox, command string) {
	p := s.start("exec " + command)
	p.awaitOutput("(?i)tracing")
	p.signal(syscall.SIGINT)
	p.awaitExit()
}
