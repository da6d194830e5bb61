package cli

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"granary/core/lib/golden"
)

const commandsPage = "../../../docs/reference/commands.md"

const commandsIntroduction = `# Commands

<!-- Generated from the declarations of the commands by: go test ./prod/internal/cli -run TestCommandsPage -update -->

This page has the text of "granary help" for every command. Other pages describe the forms of
[times and durations](bucket-settings.md#times-and-durations) and the [exit codes](configuration.md#exit-codes).
`

var markdownPunct = regexp.MustCompile(`[\\*<|]`)

// TestCommandsPage generates the reference of all commands that the help lists.
func TestCommandsPage(t *testing.T) {
	root := new(commandGrammar).newParser(Invocation{Out: io.Discard, Err: io.Discard}).Model.Node
	removeAliases(root)

	var b strings.Builder
	b.WriteString(strings.ReplaceAll(commandsIntroduction, `"`, "`"))
	for _, n := range root.Children {
		if topic := n.Tag.Get("topic"); topic != "" {
			fmt.Fprintf(&b, "\n* %s:", topic)
		}
		if !n.Hidden {
			fmt.Fprintf(&b, " [`%s`](#granary-%[1]s)", n.Name)
		}
	}

	b.WriteString("\n\nThese verbs are interchangeable, unless a command has two of them, as `group` does:\n\n")
	for _, verbs := range verbSynonyms {
		fmt.Fprintf(&b, "* `%s`\n", strings.Join(verbs, "`, `"))
	}
	b.WriteString("\n## Global flags\n")
	writeParameters(&b, root)
	for _, n := range root.Children {
		writeCommand(&b, "##", n)
	}
	golden.Check(t, commandsPage, b.String())
}

// writeCommand writes the sections of a command and its subcommands. level is the prefix of its heading.
func writeCommand(b *strings.Builder, level string, n *kong.Node) {
	if n.Hidden {
		return
	}
	fmt.Fprintf(b, "\n%s granary %s\n\n%s\n", level, commandPath(n), escapeMarkdown(n.Help))
	if commandPath(n) == "restore" {
		fmt.Fprintf(b, "\n```text%s```\n", formatRestoreGuide())
		return
	}
	if n.Leaf() {
		fmt.Fprintf(b, "\n```text\ngranary %s\n```\n", strings.TrimSuffix(n.Summary(), " [flags]"))
	}
	for paragraph := range strings.SplitSeq(n.Detail, "\n\n") {
		if strings.HasPrefix(paragraph, " ") { // kong does not wrap these either
			fmt.Fprintf(b, "\n```text\n%s\n```\n", paragraph)
		} else if paragraph != "" {
			fmt.Fprintf(b, "\n%s\n", escapeMarkdown(paragraph))
		}
	}
	writeParameters(b, n)
	if list := examples[commandPath(n)]; len(list) > 0 {
		b.WriteString("\n```sh\n")
		for _, e := range list {
			fmt.Fprintf(b, "# %s\ngranary %s\n", e.purpose, e.args)
		}
		b.WriteString("```\n")
	}
	for _, child := range n.Children {
		writeCommand(b, "###", child)
	}
}

// writeParameters writes a list of a command's own arguments and flags.
func writeParameters(b *strings.Builder, n *kong.Node) {
	var list string
	add := func(name string, v *kong.Value) {
		list += fmt.Sprintf("* `%s`: %s\n", strings.TrimSpace(name), escapeMarkdown(kong.DefaultHelpValueFormatter(v)))
	}
	for _, v := range n.Positional {
		add(v.Summary(), v)
	}
	for _, f := range n.Flags {
		if !f.Hidden {
			add(f.String(), f.Value)
		}
	}
	if list != "" {
		b.WriteString("\n" + list)
	}
}

func escapeMarkdown(text string) string { return markdownPunct.ReplaceAllString(text, `\$0`) }
