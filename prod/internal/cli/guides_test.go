package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// guide supplies what a how-to guide assumes, or describes only in prose. A guide without an entry in guides runs on
// a new single node.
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
	// omit lists the headings of the sections that another test runs.
	omit []string
}

var (
	fencedBlock  = regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```")
	shellComment = regexp.MustCompile(`(?m)(^| +)# .*`)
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
	paths, err := filepath.Glob("../../../docs/how-to/*.md")
	if err != nil || len(paths) < len(guides) {
		t.Fatal(paths, err)
	}
	for _, path := range paths {
		name := strings.TrimSuffix(filepath.Base(path), ".md")
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			page, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			guides[name].follow(newSandbox(t), string(page))
		})
	}
}

// findSection returns a section of a page, with its subsections.
func findSection(t *testing.T, page, heading string) string {
	t.Helper()
	_, section, ok := strings.Cut(page, "\n## "+heading+"\n")
	if !ok {
		t.Fatalf("the guide no longer has the section %q", heading)
	}
	section, _, _ = strings.Cut(section, "\n## ")
	return section
}

func (g guide) follow(s *sandbox, page string) {
	for _, heading := range g.omit {
		page = strings.Replace(page, findSection(s.t, page, heading), "", 1)
	}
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
