package cli

import (
	"fmt"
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

type helpCmd struct {
	Command []string `arg:"" optional:"" help:"Command to describe, such as: bucket create."`
}

// Run prints the same text as the command's --help flag.
func (c helpCmd) Run(a *app.App) error {
	if _, err := new(commandGrammar).newParser(Invocation(a.Invocation)).Parse(append(c.Command,
		"--help")); err != nil {
		return app.UsageError(err)
	}
	return nil
}

// printHelp is the kong.HelpPrinter. It lists the top-level commands by topic, and leaves the help of
// individual commands to kong.
func printHelp(options kong.HelpOptions, ctx *kong.Context) error {
	root := ctx.Model.Node
	if ctx.Selected() != nil {
		return kong.DefaultHelpPrinter(options, ctx)
	}

	var b strings.Builder
	fmt.Fprintf(&b, "Usage: granary <command> [flags]\n\n%s\nTo try it, run: granary server --dev\n", root.Help)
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

	b.WriteString("\nRun \"granary help <command>\" for its subcommands and flags.\n")
	_, err := fmt.Fprint(ctx.Stdout, b.String())
	return err
}
