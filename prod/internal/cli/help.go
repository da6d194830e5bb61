package cli

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"granary/prod/internal/cli/internal/app"
)

// expandHelpAndVersionArgs rewrites an empty command line to the help command, and a leading --version to the version
// command. --version cannot be a global flag, because layout apply has its own flag of that name.
func expandHelpAndVersionArgs(args []string) []string {
	switch {
	case len(args) == 0:
		return []string{"help"}
	case args[0] == "--version":
		return slices.Concat([]string{"version"}, args[1:])
	}
	return args
}

// firstPage lists the commands that an owner needs in the first month. With them, the help has to fit into 40 lines.
var firstPage = []struct {
	title    string
	commands []string
}{
	{"Set up", []string{"server", "init", "join", "console", "config"}},
	{"Store and share files", []string{"key", "env", "bucket", "user", "place", "share", "import"}},
	{"Operate", []string{"status", "alert", "usage", "node", "disk", "layout"}},
	{"Keep data safe", slices.Concat([]string{"backup", "restore"}, integrityCommands)},
}

// integrityCommands are easily confused, so the help of each one lists all three.
var integrityCommands = []string{"verify", "scrub", "check"}

type helpCmd struct {
	Command []string `arg:"" optional:"" help:"Command to describe, such as: bucket create."`
	All     bool     `help:"List all commands, and the global flags."`
}

// Run prints the same text as the command's --help flag, or the list of all commands.
func (c helpCmd) Run(a *app.App) error {
	if c.All && len(c.Command) == 0 {
		_, err := io.WriteString(a.Out, formatAllCommands(new(commandGrammar).newParser(a.Invocation).Model.Node))
		return err
	}
	args := append(c.Command, "--help")
	if _, err := new(commandGrammar).parseWithSynonyms(Invocation(a.Invocation), args); err != nil {
		return app.UsageError(err)
	}
	return nil
}

// printHelp is the kong.HelpPrinter. It leaves the arguments and flags of a command to kong, and adds the examples
// at the end, where they stay on the screen.
func printHelp(options kong.HelpOptions, ctx *kong.Context) error {
	root := ctx.Model.Node
	removeAliases(root)
	command := ctx.Selected()
	if command == nil {
		_, err := io.WriteString(ctx.Stdout, formatFirstPage(root))
		return err
	}
	if commandPath(command) == "restore" {
		const summary = "To get back a file, choose a command by where the earlier copy is kept.\n"
		_, err := io.WriteString(ctx.Stdout, summary+formatRestoreGuide())
		return err
	}

	// kong lists flags that have a group after those that have none.
	for _, f := range root.Flags {
		f.Group = &kong.Group{Key: "global", Title: "Global flags:"}
	}
	options.FlagsLast = true
	if err := kong.DefaultHelpPrinter(options, ctx); err != nil {
		return err
	}
	var b strings.Builder
	if slices.Contains(integrityCommands, commandPath(command)) {
		writeSection(&b, "Three commands look for damage", formatCommands(root, integrityCommands))
	}
	writeSection(&b, "Examples", formatExamples(listExamples(command)))
	_, err := io.WriteString(ctx.Stdout, b.String())
	return err
}

func formatFirstPage(root *kong.Node) string {
	var b strings.Builder
	fmt.Fprintf(&b, "Usage: granary <command> [flags]\n\n%s\nTo try it, run: granary server --dev\n", root.Help)
	for _, section := range firstPage {
		writeSection(&b, section.title, formatCommands(root, section.commands))
	}
	b.WriteString("\nRun \"granary help <command>\" for its flags and examples,\n" +
		"and \"granary help --all\" for all other commands.\n")
	return b.String()
}

// formatAllCommands lists the top-level commands by topic, and the global flags.
func formatAllCommands(root *kong.Node) string {
	var b strings.Builder
	fmt.Fprintf(&b, "Usage: granary <command> [flags]\n\n%s\n", root.Help)
	for _, n := range root.Children {
		if topic := n.Tag.Get("topic"); topic != "" {
			fmt.Fprintf(&b, "\n%s:\n", topic)
		}
		if !n.Hidden {
			fmt.Fprintf(&b, "  %-18s %s\n", n.Name, n.Help)
		}
	}

	b.WriteString("\nGlobal flags:\n")
	for _, f := range root.Flags {
		fmt.Fprintf(&b, "  %-18s %s\n", strings.TrimSpace(f.String()), f.Help)
	}

	b.WriteString("\nThese verbs are interchangeable, unless a command has two of them, as group does:\n")
	for _, verbs := range verbSynonyms {
		fmt.Fprintf(&b, "  %s\n", strings.Join(verbs, ", "))
	}

	b.WriteString("\nRun \"granary help <command>\" for its subcommands and flags.\n")
	return b.String()
}

func formatRestoreGuide() string {
	var b strings.Builder
	for _, way := range restoreGuide {
		var list []example
		for _, command := range way.commands {
			list = append(list, examples[command]...)
		}
		writeSection(&b, way.situation, formatExamples(list))
	}
	return b.String() + "\n" + restoreGuideEnd
}

// formatCommands returns a line for each of the named subcommands of group.
func formatCommands(group *kong.Node, names []string) string {
	width := len("console") // aligns the sections of the first page
	for _, name := range names {
		width = max(width, len(name))
	}
	var b strings.Builder
	for _, name := range names {
		fmt.Fprintf(&b, "  %-*s  %s\n", width, name, findSubcommand(group, name).Help)
	}
	return b.String()
}

// writeSection writes an empty line, a title and a body, unless the body is empty.
func writeSection(b *strings.Builder, title, body string) {
	if body != "" {
		fmt.Fprintf(b, "\n%s:\n%s", title, body)
	}
}

// findFailedCommand returns the command whose usage helps with err. That is the last one that the parser had
// recognized if err comes from the parser, and otherwise the running command. The result is nil if there is none.
func findFailedCommand(err error, running *kong.Node) *kong.Node {
	if parseErr, ok := errors.AsType[*kong.ParseError](err); ok && parseErr.Context != nil {
		return parseErr.Context.Selected()
	}
	return running
}

// printUsage prints the short usage that follows an error in the command line: the command's arguments and its first
// example, or the subcommands of a group. A nil command stands for an unknown one.
func printUsage(w io.Writer, command *kong.Node) {
	if command == nil {
		fmt.Fprintln(w, `Run "granary help" for the common commands, or "granary help --all" for all.`)
		return
	}
	path := commandPath(command)
	if path == "restore" {
		fmt.Fprint(w, formatRestoreGuide())
		return
	}

	removeAliases(command.Parent)
	fmt.Fprintf(w, "\nUsage: granary %s\n", command.Summary())
	var subcommands []string
	for _, n := range command.Children {
		if !n.Hidden {
			subcommands = append(subcommands, n.Name)
		}
	}
	fmt.Fprint(w, formatCommands(command, subcommands))
	if own := examples[path]; len(own) > 0 && own[0].args != path {
		fmt.Fprintf(w, "Example: granary %s\n", own[0].args)
	}
	fmt.Fprintf(w, "Run \"granary help %s\" for details.\n", path)
}
