package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/alecthomas/kong"
)

// Manual returns the page granary(1) for man, with every command and flag of the grammar.
func Manual() string {
	root := new(grammar).parser(World{Out: io.Discard, Err: io.Discard}).Model.Node
	hideAliases(root)
	var b strings.Builder
	b.WriteString(`.TH GRANARY 1
.SH NAME
granary \- a geo-distributed, S3-compatible object store
.SH SYNOPSIS
.B granary
.I command
.RI [ flags ]
.SH DESCRIPTION
granary runs a storage node and administers the cluster that the nodes form.
Commands locate the node by its data directory: ./granary-data if it exists, otherwise the directory set in
/etc/granary/granary.toml.
.SH GLOBAL FLAGS
`)
	writeFlags(&b, root)
	b.WriteString(".SH COMMANDS\n")
	for _, n := range root.Leaves(true) {
		fmt.Fprintf(&b, ".SS \"%s\"\n%s\n", roff("granary "+strings.TrimSuffix(n.Summary(), " [flags]")),
			roff(n.Help))
		writeFlags(&b, n)
	}
	b.WriteString(`.SH FILES
.TP
/etc/granary/granary.toml
Configuration of the system service.
.B granary config example
documents every setting.
.TP
/var/lib/granary
Data directory of the system service.
.SH EXIT STATUS
0: success. 1: the operation was denied or failed. 2: invalid command line or configuration. 3: the node
stopped itself to protect data.
.SH SEE ALSO
/usr/share/doc/granary
`)
	return b.String()
}

// writeFlags describes the arguments and flags of a command.
func writeFlags(b *strings.Builder, n *kong.Node) {
	for _, v := range n.Positional {
		fmt.Fprintf(b, ".TP\n.I %s\n%s\n", roff(v.Summary()), roff(v.Help))
	}
	for _, f := range n.Flags {
		if !f.Hidden {
			fmt.Fprintf(b, ".TP\n.B %s\n%s\n", roff(strings.TrimSpace(f.String())), roff(f.Help))
		}
	}
}

// roff returns text as troff shows it unchanged.
func roff(text string) string {
	text = strings.NewReplacer(`\`, `\e`, "-", `\-`, "\n", " ", `"`, `\(dq`).Replace(text)
	if strings.HasPrefix(text, ".") || strings.HasPrefix(text, "'") {
		text = `\&` + text
	}
	return text
}
